//! The admin API of a store: inspection and repair.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::action::{ActionOutcome, ActionResult, MessageAction, MessageRef};
use super::browse::{Activity, ListedMessage, MessageStatus, Place, QuarantineGroup};
use super::details::MessageDetails;
use super::filter::{MessageCounts, MessageFilter, MessagePage};
use crate::backoff::Backoff;
use crate::error::{Error, Result};
use crate::message::{Headers, Message};
use crate::store::QuarantineReason;
use crate::time::Timestamp;

/// The admin API behind `sendoff migrate`, `status`, `show`, `send` and `quarantine`.
#[async_trait]
pub trait OutboxAdmin: std::fmt::Debug + Send + Sync + 'static {
    /// Upgrades the schema to this program's version. It is safe to repeat and to run concurrently.
    /// A newer schema is left unchanged, and refused if it is incompatible. So is one whose
    /// migrations differ from this program's.
    ///
    /// # Errors
    /// [`crate::ErrorKind::SchemaTooNew`], [`crate::ErrorKind::SchemaChanged`], or database errors.
    async fn migrate(&self) -> Result<Schema>;

    /// Compares the schema with the one this program needs.
    ///
    /// # Errors
    /// Database errors. A missing schema is not an error here.
    async fn schema(&self) -> Result<Schema>;

    /// Sends messages atomically in their own transaction, then notifies relays in other processes
    /// if the store can.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Duplicate`] if a source and id were sent before, or database errors.
    async fn send_all(&self, messages: &[Message]) -> Result<()>;

    /// Counts messages, lanes and relays.
    ///
    /// # Errors
    /// Database errors.
    async fn stats(&self) -> Result<Stats>;

    /// Like [`Self::stats`], but at a bounded cost: a count of `count_max` or more is a lower
    /// bound. The default counts everything.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn stats_up_to(&self, count_max: u32) -> Result<Stats> {
        let _ = count_max;
        self.stats().await
    }

    /// Like [`Self::stats`], but without subscribers' deliveries: what is left for relays.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn relay_stats(&self) -> Result<Stats> {
        self.stats().await
    }

    /// The state of the messages with this id, from one source or all.
    ///
    /// # Errors
    /// Database errors. An id that was never sent gives an empty list.
    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>>;

    /// The quarantine in seq order, above `after_seq`, at most `rows_max` messages. No bodies.
    ///
    /// # Errors
    /// Database errors.
    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>>;

    /// Up to `rows_max` messages that hold back the most others, largest first. Then the first
    /// retrying blocker, if it is not among them: under `hold = all` everything waits for it.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>>;

    /// Requeues quarantined messages, in key order and with their attempts reset.
    ///
    /// # Errors
    /// Database errors.
    async fn requeue(&self, which: &Which) -> Result<RepairResult>;

    /// Like [`Self::requeue`], for up to [`MessageAction::MESSAGES_MAX`] listed messages. Unlike
    /// [`Self::act`], it needs only a relay's privileges. The default requeues them one at a time.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn requeue_listed(&self, messages: &[MessageRef]) -> Result<()> {
        for MessageRef { source, id, .. } in messages {
            self.requeue(&Which::Id { id: id.clone(), source: Some(source.clone()) }).await?;
        }
        Ok(())
    }

    /// Deletes quarantined messages and releases those held behind them. For each key without
    /// another blocker, the lowest held row is retried now, and the others follow once it is
    /// published.
    ///
    /// # Errors
    /// Database errors.
    async fn discard(&self, which: &Which) -> Result<RepairResult>;

    /// Retries, quarantines, discards or cancels messages in any state. It is safe beside running
    /// relays, and waits up to `wait` for them to hand over the messages that they may be publishing.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for more than [`MessageAction::MESSAGES_MAX`] messages. After a
    /// database error some messages may have been changed.
    #[doc(hidden)]
    async fn act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
        wait: Duration,
    ) -> Result<ActionResult> {
        act(self, action, messages, wait).await
    }

    /// One round of [`Self::act`], for stores to implement. In one transaction:
    ///
    /// 1. Lock the rows' lanes. Revoke expired leases, which could otherwise still be renewed.
    /// 2. Lock the rows to change without waiting, and write their [`super::ActionPlan`].
    /// 3. Promote the first held row of each key that has lost its blocker.
    ///
    /// The default can only requeue and discard quarantined messages.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn try_act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
    ) -> Result<ActionResult> {
        act_on_quarantined(self, action, messages).await
    }

    /// Lists unpublished messages. One whose state or retry time changes between two pages may be
    /// listed twice. The default can list only the quarantine.
    ///
    /// # Errors
    /// Database errors, or [`crate::ErrorKind::Invalid`] if the store cannot list these messages.
    #[doc(hidden)]
    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        if filter.only_state() != Some(Place::Quarantined) {
            return Err(Error::invalid("listing messages", "this store finds messages only by id"));
        }
        // Unlike a scan in the database, this one is held in memory.
        let mut filter = filter.clone();
        filter.scan_max = filter.scan_max.min(2_000);
        let scanned = self.quarantined(filter.after, filter.scan_max).await?;
        Ok(filter.page((1..).zip(scanned.into_iter().map(listed))))
    }

    /// Counts the matches by topic and state, scanning [`MessageFilter::scan_max`] rows of each
    /// state at most.
    ///
    /// # Errors
    /// Those of [`Self::browse`].
    #[doc(hidden)]
    async fn count_messages(&self, filter: &MessageFilter) -> Result<MessageCounts> {
        let mut counts = MessageCounts::default();
        for (state, mut filter) in filter.by_state() {
            filter.rows_max = filter.scan_max;
            let page = self.browse(&filter).await?;
            let mut topics = BTreeMap::new();
            for message in page.messages {
                *topics.entry(message.status.topic).or_default() += 1;
            }
            counts.add(state, topics, page.next.is_some());
        }
        Ok(counts)
    }

    /// Describes the message with this seq. Returns `None` if it has left the outbox, and by
    /// default.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        let _ = seq;
        Ok(None)
    }

    /// Counts the first `count_max` quarantined messages by reason, in the order of the reasons.
    /// The count of held messages may also stop at `count_max`.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn quarantine_groups(&self, count_max: u32) -> Result<Vec<QuarantineGroup>> {
        let mut groups = BTreeMap::new();
        for message in self.quarantined(0, count_max).await? {
            let first = |reason: &String| QuarantineGroup::new(reason.clone(), 0, 0, message.seq);
            let group = groups.entry(message.reason).or_insert_with_key(first);
            group.messages += 1;
            group.held += message.holds;
        }
        Ok(groups.into_values().collect())
    }

    /// Reads the published counter and the live relays without scanning messages. By default
    /// both are unknown.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    async fn activity(&self) -> Result<Activity> {
        Ok(Activity::default())
    }
}

/// The delays between rounds while messages are in flight.
const ROUNDS: Backoff =
    Backoff { first: Duration::from_millis(20), max: Duration::from_millis(200) };

/// Repeats [`OutboxAdmin::try_act`] for the messages in flight.
async fn act<A: OutboxAdmin + ?Sized>(
    admin: &A,
    action: MessageAction,
    messages: &[MessageRef],
    wait: Duration,
) -> Result<ActionResult> {
    if messages.len() > MessageAction::MESSAGES_MAX {
        let detail = format!("one call takes at most {} messages", MessageAction::MESSAGES_MAX);
        return Err(Error::invalid("changing messages", detail));
    }
    let started = Instant::now();
    let mut result = ActionResult::new(vec![ActionOutcome::InFlight; messages.len()], 0);
    let mut round = 0;
    loop {
        let all = result.outcomes.iter_mut().zip(messages);
        let (open, asked): (Vec<_>, Vec<_>) = all
            .filter(|(outcome, _)| **outcome == ActionOutcome::InFlight)
            .map(|(outcome, message)| (outcome, message.clone()))
            .unzip();
        let left = wait.saturating_sub(started.elapsed());
        if asked.is_empty() || (round > 0 && left.is_zero()) {
            break;
        }
        if round > 0 {
            sleep(ROUNDS.wait_with_jitter(round).min(left)).await;
        }
        round += 1;
        let answer = admin.try_act(action, &asked).await?;
        open.into_iter().zip(answer.outcomes).for_each(|(outcome, new)| *outcome = new);
        result.released += answer.released;
    }
    Ok(result)
}

/// The default of [`OutboxAdmin::try_act`], which needs only the required methods.
async fn act_on_quarantined<A: OutboxAdmin + ?Sized>(
    admin: &A,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionResult> {
    let mut result = ActionResult::default();
    for MessageRef { source, id, .. } in messages {
        let which = Which::Id { id: id.clone(), source: Some(source.clone()) };
        let repaired = match action {
            MessageAction::Retry => admin.requeue(&which).await?,
            MessageAction::Discard => admin.discard(&which).await?,
            MessageAction::Quarantine | MessageAction::Cancel => Default::default(),
        };
        result.released += repaired.released;
        if repaired.messages > 0 {
            result.outcomes.push(ActionOutcome::Done);
            continue;
        }
        let found = admin.find(id, Some(source)).await?;
        result.outcomes.push(match found.first().map(|status| status.place) {
            None | Some(Place::Gone) => ActionOutcome::Gone,
            Some(Place::Quarantined) if action == MessageAction::Quarantine => {
                ActionOutcome::Unchanged
            }
            Some(_) => ActionOutcome::Unsupported,
        });
    }
    Ok(result)
}

/// Selects quarantined messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Which {
    /// Those with this id, of every source or of one.
    Id {
        /// The id.
        id: String,
        /// The source, if the id alone is ambiguous.
        source: Option<String>,
    },
    /// Those with this reason.
    Reason(QuarantineReason),
    /// All.
    All,
}

/// The result of a requeue or discard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct RepairResult {
    /// Quarantined messages that were requeued or discarded.
    pub messages: u64,
    /// Held rows that were released, directly or behind a released one.
    pub released: u64,
}

/// A schema's version against the program's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Schema {
    /// The store's version; 0 if it was never migrated.
    pub version: u32,
    /// The version that this program needs.
    pub needed: u32,
    /// How they compare.
    pub state: SchemaState,
    /// The names of the missing parts.
    pub missing: Vec<String>,
    /// Versions whose applied migration differs from this program's.
    pub changed: Vec<u32>,
}

impl Schema {
    /// Describes a [`SchemaState::Changed`] schema for error messages.
    #[must_use]
    pub fn changed_words(&self) -> String {
        let versions: Vec<String> = self.changed.iter().map(u32::to_string).collect();
        format!(
            "the applied migration {} differs from the one in this program",
            versions.join(", ")
        )
    }
}

/// How a schema compares with what the program needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SchemaState {
    /// Up to date.
    Current,
    /// Missing, outdated or damaged: run `migrate`.
    Missing,
    /// Newer than this program, but compatible.
    Newer,
    /// Newer than this program, and incompatible.
    TooNew,
    /// An applied migration differs from this program's, so `migrate` changes nothing.
    Changed,
}

/// Counts of an outbox.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Stats {
    /// Messages that are ready, due later, retrying or postponed. Held, paused and quarantined
    /// messages are excluded.
    pub pending: u64,
    /// Pending messages that are due, including retrying ones.
    pub due: u64,
    /// Pending messages that failed and wait for their retry time.
    pub retrying: u64,
    /// Pending messages that are parked for an unavailable target, or whose pause has just ended.
    pub postponed: u64,
    /// Held behind an earlier message of their key.
    pub held: u64,
    /// Parked by a pause. Messages behind them count as held.
    pub paused: u64,
    /// In quarantine.
    pub quarantined: u64,
    /// Published since the store was migrated. Persisted.
    pub published: u64,
    /// The age of the oldest due message, in milliseconds, by the database's clock.
    pub oldest_due_ms: Option<u64>,
    /// How many lanes there are.
    pub lanes: u64,
    /// Lanes with an unexpired lease.
    pub lanes_leased: u64,
    /// Relays that are live.
    pub relays: u64,
}

/// A message that later ones wait for, because it failed or is paused or postponed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Holder {
    /// Its position.
    pub seq: i64,
    /// Its id.
    pub id: String,
    /// Its source.
    pub source: String,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// Its state.
    pub place: Place,
    /// Failed attempts so far.
    pub attempts: u32,
    /// When it will be retried.
    pub retry_at: Option<Timestamp>,
    /// The last error.
    pub error: Option<String>,
    /// Messages marked as held behind it. Others may not have been fetched yet.
    pub holds: u64,
}

/// A message in quarantine.
#[derive(Debug, Clone, Serialize)]
pub struct QuarantinedMessage {
    /// Its position.
    pub seq: i64,
    /// Its id.
    pub id: String,
    /// Its source.
    pub source: String,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// Its headers; empty if they cannot be decoded.
    #[serde(serialize_with = "headers_as_map")]
    pub headers: Headers,
    /// The body's size.
    pub body_bytes: u64,
    /// The reason, as given by [`QuarantineReason::as_str`].
    pub reason: String,
    /// The error text.
    pub error: String,
    /// The number of attempts.
    pub attempts: u32,
    /// When it was quarantined, by the database's clock.
    pub quarantined_at: Timestamp,
    /// How many messages are held behind it.
    pub holds: u64,
}

fn listed(message: QuarantinedMessage) -> ListedMessage {
    let status = MessageStatus {
        topic: message.topic,
        key: message.key,
        seq: Some(message.seq),
        body_bytes: Some(message.body_bytes),
        attempts: message.attempts,
        last_error: Some(message.error),
        ..MessageStatus::new(message.id, message.source, Place::Quarantined)
    };
    ListedMessage::new(status, Some(message.reason), message.holds)
}

fn headers_as_map<S: serde::Serializer>(headers: &Headers, to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(headers.iter())
}
