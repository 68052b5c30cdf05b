//! Keeps a relay from publishing the members of a cancelled batch.
//!
//! A fetched message can wait long for its target, so the check comes just before each publish.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::claims::{ClaimCheck, KNOWN_WITHIN, SeqOf};
use super::deadline::is_subscribed;
use crate::error::{ErrorKind, Result};
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};
use crate::store::delivery::{
    BATCH_HEADER, BatchMember, DeliveryStore, MemberFailure, Membership, Subscribers,
};

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const POSTPONE_FOR: Duration = Duration::from_millis(200);

/// Whether a message must be checked before it is published.
pub(crate) fn may_be_member(message: &Message) -> bool {
    message.headers().get(BATCH_HEADER).is_some()
}

/// What a relay does with a message. If an ordered run does not get `Publish`, its messages go one at a time.
#[derive(Clone)]
pub(crate) enum Verdict {
    Publish,
    /// Settle the message without publishing it. Its batch has been told.
    Skip,
    Postpone(PublishError),
}

impl Verdict {
    fn postpone(cause: &str) -> Self {
        let detail = format!("checking whether its batch is cancelled: {cause}");
        Self::Postpone(PublishError::new(PublishClass::Postponed { wait: POSTPONE_FOR }, detail))
    }
}

/// What the check needs of a relay.
pub(crate) struct Context {
    pub(crate) store: Arc<dyn DeliveryStore>,
    pub(crate) subscribers: Option<Arc<Subscribers>>,
    /// The relay keeps a global order, so a message cannot wait for a later command.
    pub(crate) is_strict: bool,
}

/// A message with a batch's header.
struct Candidate {
    seq: i64,
    member: BatchMember,
    /// Its deliveries report how it ends.
    is_subscribed: bool,
}

impl Candidate {
    fn of(context: &Context, seq: i64, message: &Message) -> Option<Self> {
        let member = BatchMember {
            batch: message.headers().get(BATCH_HEADER)?.to_owned(),
            source: message.source().to_owned(),
            id: message.id().to_owned(),
        };
        let is_subscribed =
            context.subscribers.as_ref().is_some_and(|all| is_subscribed(all, message.topic()));
        Some(Self { seq, member, is_subscribed })
    }
}

/// One publish that waits for the result of its check.
struct Request {
    candidates: Vec<Candidate>,
    reply: oneshot::Sender<Verdict>,
}

/// All of a relay's publishes share each check.
#[derive(Default)]
pub(crate) struct PublishCheck {
    /// Each publish in flight has at most one request.
    waiting: Mutex<Vec<Request>>,
    /// When each batch was found not to be cancelled. Whoever has this lock answers all waiting requests.
    clear: tokio::sync::Mutex<BTreeMap<String, Instant>>,
    cancellations: ClaimCheck,
}

impl PublishCheck {
    /// Checks one message, or one ordered run.
    pub(crate) async fn verdict(
        &self,
        context: &Context,
        seqs: &[i64],
        messages: &[Arc<Message>],
    ) -> Verdict {
        let rows = seqs.iter().zip(messages);
        let candidates =
            rows.filter_map(|(seq, message)| Candidate::of(context, *seq, message)).collect();
        let (reply, mut verdict) = oneshot::channel();
        self.waiting().push(Request { candidates, reply });

        let mut clear = self.clear.lock().await;
        if let Ok(verdict) = verdict.try_recv() {
            return verdict;
        }

        let requests = std::mem::take(&mut *self.waiting());
        let stopped =
            timeout(CHECK_TIMEOUT, self.stop_cancelled(context, &requests, &mut clear)).await;
        for Request { candidates, reply } in requests {
            let verdict = match &stopped {
                Ok(Ok(stopped)) => {
                    let first = candidates.iter().find_map(|candidate| stopped.get(&candidate.seq));
                    first.cloned().unwrap_or(Verdict::Publish)
                }
                Ok(Err(error)) => Verdict::postpone(&error.to_string()),
                Err(_) => Verdict::postpone("it timed out"),
            };
            drop(reply.send(verdict));
        }
        verdict.try_recv().unwrap_or_else(|_| Verdict::postpone("it was interrupted"))
    }

    /// By seq, the messages that must not be published now.
    async fn stop_cancelled(
        &self,
        context: &Context,
        requests: &[Request],
        clear: &mut BTreeMap<String, Instant>,
    ) -> Result<BTreeMap<i64, Verdict>> {
        let Some(batches) = context.store.batches() else { return Ok(BTreeMap::new()) };
        let began = Instant::now();
        clear.retain(|_, read_at| *read_at + KNOWN_WITHIN > began);

        let mut candidates =
            Vec::from_iter(requests.iter().flat_map(|request| &request.candidates));
        candidates.retain(|candidate| !clear.contains_key(&candidate.member.batch));
        if candidates.is_empty() {
            return Ok(BTreeMap::new());
        }

        let members = Vec::from_iter(
            candidates.iter().map(|candidate| (candidate.seq, &*candidate.member.batch)),
        );
        let cancelled = match self.cancellations.cancelled(batches, &members, SeqOf::Message).await
        {
            // A relay with grants by hand may be unable to read barriers, and must still publish.
            Err(error) if error.kind() == ErrorKind::Denied => BTreeSet::new(),
            result => result?,
        };
        for (_, batch) in members {
            if !cancelled.contains(batch) {
                clear.insert(batch.to_owned(), began);
            }
        }

        candidates.retain(|candidate| cancelled.contains(&candidate.member.batch));
        let members = Vec::from_iter(candidates.iter().map(|candidate| &candidate.member));
        let memberships = batches.memberships(&members).await?;
        skip_members(context, &candidates, &memberships).await
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Request>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports the listed members of cancelled batches. A message that only has the header is not stopped.
async fn skip_members(
    context: &Context,
    candidates: &[&Candidate],
    memberships: &[Membership],
) -> Result<BTreeMap<i64, Verdict>> {
    let mut stopped = BTreeMap::new();
    let mut failures = Vec::new();
    for (candidate, membership) in candidates.iter().zip(memberships) {
        if *membership == Membership::Listed {
            stopped.insert(candidate.seq, Verdict::Skip);
            if !candidate.is_subscribed {
                failures.push((candidate.member.clone(), MemberFailure::Cancelled.error()));
            }
        } else if *membership == Membership::Undecided && !context.is_strict {
            stopped
                .insert(candidate.seq, Verdict::postpone("the list of members is not up to date"));
        }
    }
    context.store.fail(&failures).await?;

    for skipped in failures.chunk_by(|(member, _), (next, _)| member.batch == next.batch) {
        let (first, _) = &skipped[0];
        tracing::warn!(
            event = "members_skipped",
            barrier = first.batch,
            deliveries = skipped.len(),
            first_id = first.id,
            "did not publish members of a cancelled batch"
        );
    }
    Ok(stopped)
}
