//! Explains what a barrier waits for, with the messages of a batch's pending members.

use std::collections::BTreeSet;

use sendoff_core::backend::Store;
use sendoff_core::barrier::members::{awaited_answer, cancellations};
use sendoff_core::barrier::{
    BATCH_HEADER, BarrierId, BarrierState, DEADLINE_WAIT_MAX, MemberName, OnDeadline, Page, Which,
    Why,
};
use sendoff_core::store::delivery::{
    BatchCommand, DeliveryFilter, DeliveryRow, DeliveryState, DeliveryStore, GiveUp,
};
use sendoff_core::store::{MessageDetails, ParkedFor, Place};
use sendoff_core::time::Clock;
use sendoff_core::{ErrorKind, Result};
use serde::Serialize;
use utoipa::ToSchema;

/// A barrier has stopped after a silence of this many seconds, and of this many of its usual gaps.
const SILENCE: f64 = 5.0;
/// For each member.
const MESSAGES_MAX: usize = 20;
/// For each state.
const CONTINUATIONS_MAX: u32 = 100;

#[derive(Debug, Serialize)]
pub struct Explained {
    #[serde(flatten)]
    pub why: Why,
    /// Of the members in `waiting_for`.
    pub messages: Vec<MemberMessage>,
    /// It is a batch that has stopped, and some of those members have no message left.
    #[serde(skip)]
    pub lacks_messages: bool,
}

/// [`Explained`], with what holds the barrier up.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    #[serde(flatten)]
    pub explained: Explained,
    /// The subscribers in `messages` that no worker runs.
    pub subscribers_without_worker: BTreeSet<String>,
    /// The batch or one of its ancestors is cancelled. Its state may not show that.
    pub skips_members: bool,
    pub deadline_waits_for: Option<AwaitedMessage>,
    /// The deliveries of its continuations that are quarantined or have failed.
    pub failed_continuations: Vec<FailedContinuation>,
}

/// A failed delivery of a barrier's continuation, or of another message that blocks their key.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct FailedContinuation {
    pub id: String,
    pub topic: String,
    pub subscriber: String,
    /// `retrying` or `quarantined`
    #[schema(value_type = String)]
    pub state: Place,
    pub last_error: Option<String>,
    /// Later messages of the barrier wait behind it
    pub blocks_others: bool,
}

impl FailedContinuation {
    fn of(row: DeliveryRow) -> Self {
        let is_quarantined = row.state == DeliveryState::Quarantined;
        Self {
            id: row.names.id,
            topic: row.names.topic,
            subscriber: row.subscriber,
            state: if is_quarantined { Place::Quarantined } else { Place::Retrying },
            last_error: row.failures.into_iter().next().map(|failure| failure.error),
            blocks_others: row.behind > 0,
        }
    }

    fn describe(&self) -> String {
        let Self { id, topic, subscriber, .. } = self;
        let state =
            if self.state == Place::Quarantined { "is quarantined" } else { "keeps failing" };
        let effect = if self.blocks_others {
            ", and later messages of the barrier wait behind it"
        } else {
            ""
        };

        format!(
            "the message {id} of {topic} {state} in the subscriber {subscriber}{effect}; retry or discard it"
        )
    }
}

/// A message that was sent before a barrier's deadline, and may answer the barrier.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct AwaitedMessage {
    pub id: String,
    pub topic: String,
    /// Null while the message is in the outbox
    pub subscriber: Option<String>,
}

impl Diagnosis {
    /// One sentence for each cause. The names in it are not escaped.
    pub fn causes(&self) -> Vec<String> {
        let subscribers = self.subscribers_without_worker.iter().map(|name| {
            format!("no worker runs the subscriber {name}; if it was renamed, run `sendoff subscribers remove {name} --excuse-members`")
        });
        let deadline = self.deadline_waits_for.iter().map(|AwaitedMessage { id, topic, subscriber }| {
            let (taker, limit) = (subscriber.as_deref().unwrap_or("a worker or relay"), DEADLINE_WAIT_MAX.as_secs());
            format!("the deadline waits up to {limit} s for {taker} to handle the earlier message {id} of {topic}, which may be an answer")
        });
        let is_hidden =
            self.skips_members && self.explained.why.status.state != BarrierState::Cancelled;
        let cancelled = is_hidden.then(|| "the batch or its parent is cancelled, so each remaining member is skipped when it is due".to_owned());
        let continuations = self.failed_continuations.iter().map(FailedContinuation::describe);
        subscribers.chain(deadline).chain(cancelled).chain(continuations).collect()
    }

    async fn find_causes(&mut self, store: &dyn DeliveryStore, id: &BarrierId) -> Result<()> {
        let status = &self.explained.why.status;
        self.subscribers_without_worker = without_worker(store, &self.explained.messages).await?;

        let should_close = status.overdue && status.on_deadline == OnDeadline::Continue;
        if let Some(deadline) = status.deadline_at.filter(|_| should_close) {
            let awaited = awaited_answer(store, id, deadline).await?;
            self.deadline_waits_for = awaited.map(|one| AwaitedMessage {
                id: one.id,
                topic: one.topic,
                subscriber: one.subscriber,
            });
        }

        // A tenant's barrier belongs to a script, so no subscriber has its members or continuations.
        if !id.tenant().is_empty() {
            return Ok(());
        }

        if let Some(batches) = store.batches() {
            let cancelled = cancellations(batches, &BTreeSet::from([id.id()])).await?;
            self.skips_members = !cancelled.is_empty();
        }
        if let Some(topic) = &status.continue_with {
            self.failed_continuations = failed_continuations(store, id, topic).await?;
        }
        Ok(())
    }
}

/// The subscribers of these messages that no live worker runs.
async fn without_worker(
    store: &dyn DeliveryStore,
    messages: &[MemberMessage],
) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::from_iter(messages.iter().filter_map(|one| one.subscriber.clone()));
    names.retain(|name| !name.ends_with(GiveUp::SUFFIX));

    if !names.is_empty() {
        let workers = store.peers().await?.workers;
        names.retain(|name| workers.values().all(|own| !own.contains(name)));
    }
    Ok(names)
}

/// All continuations of a barrier have its id as their key, so a failed one blocks those after a retry.
async fn failed_continuations(
    store: &dyn DeliveryStore,
    id: &BarrierId,
    topic: &str,
) -> Result<Vec<FailedContinuation>> {
    let mut failed = Vec::new();
    for state in [DeliveryState::Quarantined, DeliveryState::Retrying] {
        let mut filter = DeliveryFilter::first(CONTINUATIONS_MAX);
        filter.key = Some(id.id().to_owned());
        filter.state = Some(state);
        filter.behind_max = 1;
        failed.extend(store.list(&filter).await?);
    }

    // Another message with that key counts only if it blocks the key.
    failed.retain(|row| row.names.topic == topic || row.behind > 0);
    failed.retain(|row| row.state == DeliveryState::Quarantined || row.attempts > 0);
    Ok(failed.into_iter().map(FailedContinuation::of).collect())
}

pub async fn diagnose(store: &Store, id: &BarrierId) -> Result<Option<Diagnosis>> {
    let Some(explained) = explain(store, id).await? else { return Ok(None) };
    let mut diagnosis = Diagnosis {
        explained,
        subscribers_without_worker: BTreeSet::new(),
        skips_members: false,
        deadline_waits_for: None,
        failed_continuations: Vec::new(),
    };
    // A coordinator's role and a standby can still show the barrier itself.
    if let Ok(deliveries) = store.deliveries()
        && let Err(error) = diagnosis.find_causes(&*deliveries, id).await
        && !matches!(error.kind(), ErrorKind::Denied | ErrorKind::ReadOnly)
    {
        return Err(error);
    }
    Ok(Some(diagnosis))
}

/// A pending member's message, or its delivery to one subscriber.
#[derive(Debug, Serialize, ToSchema)]
pub struct MemberMessage {
    /// The member's name
    pub id: String,
    /// With the id, it selects this message or delivery
    pub source: String,
    pub subscriber: Option<String>,
    /// `running`, or the message's state
    pub state: &'static str,
    #[serde(skip)]
    pub(crate) place: Place,
    pub attempts: u32,
    pub last_error: Option<String>,
}

impl MemberMessage {
    pub(crate) const RUNNING: &str = "running";

    /// The state, as the manual names it.
    pub fn label(&self) -> &'static str {
        if self.state == Self::RUNNING { self.state } else { self.place.name() }
    }

    fn of(details: MessageDetails) -> Self {
        let MessageDetails { message, subscriber, parked_for, .. } = details;
        let status = message.status;
        let place = match parked_for {
            Some(ParkedFor::Pause(_)) if status.place != Place::Quarantined => Place::Paused,
            _ => status.place,
        };
        let state = if subscriber.is_some() && status.owner.is_some() {
            Self::RUNNING
        } else {
            place.as_str()
        };
        Self {
            id: status.id,
            source: status.source,
            subscriber,
            state,
            place,
            attempts: status.attempts,
            last_error: status.last_error,
        }
    }
}

pub async fn explain(store: &Store, id: &BarrierId) -> Result<Option<Explained>> {
    let Some(mut why) = store.barriers()?.barrier_why(id).await? else { return Ok(None) };
    let messages = messages(store, id, &why.waiting_for).await?;
    let silence = why
        .status
        .last_ack_at
        .map_or(0.0, |at| Clock::system().now().duration_since(at).as_secs_f64());
    let is_silent = silence * why.acks_per_s.unwrap_or(0.0).min(1.0) > SILENCE;
    let has_none =
        |member: &MemberName| messages.iter().all(|one| Some(&*one.id) != member.as_text());
    let lacks_messages = why.status.state == BarrierState::Open
        && silence > SILENCE
        && why.waiting_for.iter().any(has_none)
        && is_batch(store, id).await?;
    why.acks_per_s.take_if(|_| is_silent);
    // The rate says nothing about when these will end.
    if is_silent || lacks_messages || messages.iter().any(|one| one.place != Place::Ready) {
        why.estimated_at = None;
    }
    Ok(Some(Explained { why, messages, lacks_messages }))
}

pub(crate) async fn is_batch(store: &Store, id: &BarrierId) -> Result<bool> {
    let page = Page { id: id.clone(), which: Which::Resolved, after: None, limit: 20, only: None };
    let resolved = store.barriers()?.barrier_outcomes(&page).await?;
    Ok(resolved
        .is_some_and(|page| page.members.iter().any(|one| one.channel == BatchCommand::CHANNEL)))
}

pub(crate) async fn messages(
    store: &Store,
    id: &BarrierId,
    members: &[MemberName],
) -> Result<Vec<MemberMessage>> {
    if store.deliveries().is_err() || !id.tenant().is_empty() {
        return Ok(Vec::new());
    }
    match find(store, id, members).await {
        // The coordinator's role reads barriers, but not messages.
        Err(error) if error.kind() == ErrorKind::Denied => Ok(Vec::new()),
        found => found,
    }
}

async fn find(store: &Store, id: &BarrierId, members: &[MemberName]) -> Result<Vec<MemberMessage>> {
    let (admin, mut messages) = (store.admin(), Vec::new());
    let is_member = |one: &MessageDetails| {
        one.headers.iter().any(|(name, value)| name == BATCH_HEADER && value == id.id())
    };
    for member in members {
        let Some(name) = member.as_text().filter(|name| !name.contains(char::is_control)) else {
            continue;
        };
        let mut found = admin.find(name, None).await?;
        found.retain(|one| one.place != Place::Gone);

        // Other sources may use the member's id too, so only its own messages count towards the limit.
        let full_len = messages.len() + MESSAGES_MAX;
        for status in found {
            let details = admin.details(status.seq.unwrap_or_default()).await?;
            messages.extend(details.filter(is_member).map(MemberMessage::of));
            if messages.len() == full_len {
                break;
            }
        }
    }
    Ok(messages)
}
