//! The facts about batches that a store supplies. The rules that use them are in `barrier::members`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;

use super::command::BatchCommand;
use super::member::BatchMember;
use crate::error::Result;
use crate::message::TopicPattern;
use crate::time::Timestamp;

/// What a cancellation does to a batch's members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cancellation {
    /// Members that have not started are skipped.
    Skip,
    /// Running handlers are signalled too.
    Abort,
}

impl Cancellation {
    /// The stored form.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Abort => "abort",
        }
    }

    /// Parses the stored form. A later version's value reads as [`Self::Skip`].
    #[must_use]
    pub fn parse(text: &str) -> Self {
        if text == Self::Abort.as_str() { Self::Abort } else { Self::Skip }
    }
}

/// Whether a message's barrier lists it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Membership {
    /// The barrier lists the message's id, and that member has not succeeded yet.
    #[default]
    Listed,
    /// A command that waits in the outbox may add the message to the list.
    Undecided,
    /// The message only has the header, as when a handler has forwarded its headers.
    Unlisted,
}

/// What the rules need of a barrier. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BatchBarrier {
    /// The id of its parent.
    pub parent: Option<String>,
    /// Its own cancellation. A command counts before it is applied, since members may overtake the command.
    pub cancellation: Option<Cancellation>,
    /// The topics that can answer it. Without any, every topic can.
    pub answered_by: Vec<TopicPattern>,
    /// The time until it expires. `None` if it has ended with all its members resolved, or is not created yet.
    pub expires_in: Option<Duration>,
}

/// Where a barrier's pending members are. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct PendingMembers {
    /// How many members are pending.
    pub total: u64,
    /// How many have deliveries, or a report that is not applied yet.
    pub delivered: u64,
    /// By topic, how many of the others are messages in the outbox.
    pub in_outbox: BTreeMap<String, u64>,
    /// Those that are child barriers.
    pub children: Vec<String>,
}

/// Similar messages that are not handled yet, represented by the oldest. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Unhandled {
    /// The id of the oldest message.
    pub id: String,
    /// Their topic.
    pub topic: String,
    /// Their subscriber, unless they wait for the fan-out.
    pub subscriber: Option<String>,
    /// If they are barrier commands, the barrier's id.
    pub command_for: Option<String>,
    /// Set if the oldest message has a batch's header.
    pub member: Option<BatchMember>,
    /// When the oldest message was sent or, if that is later, due.
    pub since: Timestamp,
    /// They wait for earlier deliveries of their keys.
    pub is_behind: bool,
    /// They wait for a backoff or a pause to end.
    pub is_set_aside: bool,
}

/// Each call can fail with a database error, and is safe to repeat. Batches have no tenant.
#[async_trait]
pub trait BatchStore: Send + Sync {
    /// Reads barriers by id. An unknown id may be left out.
    async fn barriers(
        &self,
        tenant: &str,
        ids: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, BatchBarrier>>;

    /// Returns each message's membership, in the order given.
    async fn memberships(&self, members: &[&BatchMember]) -> Result<Vec<Membership>>;

    /// The waiting commands that nest a batch, and were sent at about the same time as this delivery's message.
    async fn nests_near(&self, delivery: i64) -> Result<Vec<BatchCommand>>;

    /// Like [`Self::nests_near`], for a message in the outbox.
    async fn nests_near_message(&self, _seq: i64) -> Result<Vec<BatchCommand>> {
        Ok(Vec::new())
    }

    /// Reads only one barrier's [`BatchBarrier::expires_in`].
    async fn expires_in(&self, id: &str) -> Result<Option<Duration>>;

    /// Finds out where a barrier's pending members are. It may scan the outbox.
    async fn pending_members(&self, batch: &str) -> Result<PendingMembers>;

    /// Returns the database's time, and the due messages and deliveries. It scans the backlog.
    ///
    /// It leaves out whatever is quarantined, has failed [`BatchMember::ATTEMPTS_MAX`] times or, for a
    /// delivery, will not run `within` this time.
    async fn unhandled(&self, within: Duration) -> Result<(Timestamp, Vec<Unhandled>)>;

    /// For each give-up delivery of these ids that is not quarantined, its age and whether it has been tried.
    async fn give_ups(&self, ids: &[String]) -> Result<Vec<(Duration, bool)>>;

    /// Those of these deliveries whose message another subscriber has handled, or has a delivery of.
    async fn shared_deliveries(&self, seqs: &[i64]) -> Result<BTreeSet<i64>>;

    /// Sends reports that these members have succeeded.
    async fn succeed(&self, members: &[BatchMember]) -> Result<()>;

    /// The first hundred barriers whose [`BatchBarrier::expires_in`] is at most this time, and whether each is open.
    async fn expiring(&self, within: Duration) -> Result<Vec<(String, bool)>>;

    /// The barriers that a message, delivery or batch command names, unless it is quarantined. It scans the backlog.
    async fn batches_with_messages(&self) -> Result<Vec<String>>;

    /// Gives these barriers a whole new lifetime, which ends at the same instant for all.
    async fn renew(&self, ids: &BTreeSet<&str>) -> Result<()>;

    /// Up to a thousand parents whose continuations have deliveries, and that expire `within` this time, as a child does.
    async fn continuing_parents(&self, _within: Duration) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Gives their parents' expiry to up to a thousand children that would expire before those, and `within` this time.
    /// Returns whether there were any.
    async fn keep_children(&self, _within: Duration) -> Result<bool> {
        Ok(false)
    }
}
