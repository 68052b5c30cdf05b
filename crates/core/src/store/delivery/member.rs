//! Messages that are members of a barrier, which is then called their *batch*.
//!
//! The write that ends a member's delivery also sends a [report](BatchAction::Report): of a failure at
//! once, and of a success when the message has no delivery left.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::command::{BatchAction, BatchCommand, is_name};
use crate::error::Result;
use crate::message::Message;
use crate::time::Timestamp;

/// The header that names a message's batch. The message is a member if that barrier lists its id.
pub const BATCH_HEADER: &str = "sendoff-batch";

/// A message in a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchMember {
    /// The barrier's id.
    pub batch: String,
    /// The message's source.
    pub source: String,
    /// The message's id.
    pub id: String,
}

impl BatchMember {
    /// A member gets this many attempts, unless a limit is set. Nor does a deadline wait for a message
    /// that has failed so often.
    pub const ATTEMPTS_MAX: u32 = 10;
    /// How many levels of nested batches a cancellation reaches.
    pub const DEPTH_MAX: usize = 16;
    /// The error of a member whose message or batch was cancelled.
    pub const CANCELLED: &str = "cancelled";
    /// The error of a member whose message was discarded.
    pub const DISCARDED: &str = "discarded";

    /// Reads [`BATCH_HEADER`] from stored headers, even if another one is invalid.
    #[must_use]
    pub fn of(source: &str, id: &str, headers: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Known<'a> {
            #[serde(borrow, rename = "sendoff-batch")]
            batch: Option<&'a RawValue>,
        }
        let json = serde_json::from_slice::<Known<'_>>(headers).ok()?.batch?.get();
        let batch = serde_json::from_str(json).unwrap_or_else(|_| json.to_owned());
        (is_name(&batch) && is_name(id)).then(|| Self {
            batch,
            source: source.to_owned(),
            id: id.to_owned(),
        })
    }

    /// What to send after cancelling a message with these stored headers, if it is a member.
    #[must_use]
    pub fn cancellation(id: &str, headers: &[u8]) -> Option<Message> {
        Self::of("", id, headers)?.report(Some(Self::CANCELLED)).message().ok()
    }

    pub(crate) fn report(&self, error: Option<&str>) -> BatchCommand {
        BatchCommand::new(BatchAction::Report, &self.batch, vec![self.id.clone()], error)
    }
}

/// A member whose message is in the outbox and has had no deliveries. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UndeliveredMember {
    /// The message's seq.
    pub seq: i64,
    /// The member.
    pub member: BatchMember,
    /// It is not due yet.
    pub is_delayed: bool,
    /// How long it is until it is due.
    pub due_in: Duration,
    /// How long it has been quarantined.
    pub quarantined_for: Option<Duration>,
    /// Why it is quarantined.
    pub reason: String,
    /// Its last error.
    pub error: Option<String>,
}

/// A handler's result, which waits until its member is resolved.
#[derive(Clone)]
#[non_exhaustive]
pub struct MemberResult {
    /// The member.
    pub member: BatchMember,
    /// Of several subscribers' results, the first by name counts.
    pub subscriber: String,
    /// JSON.
    pub result: String,
}

impl MemberResult {
    /// The JSON is checked when the member is resolved.
    #[must_use]
    pub fn new(member: BatchMember, subscriber: &str, result: String) -> Self {
        Self { member, subscriber: subscriber.to_owned(), result }
    }

    /// The barrier, member, subscriber and result.
    #[must_use]
    pub fn columns(&self) -> [&str; 4] {
        [&self.member.batch, &self.member.id, &self.subscriber, &self.result]
    }
}

impl std::fmt::Debug for MemberResult {
    /// Omits the result, which must not be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberResult").field("member", &self.member).finish_non_exhaustive()
    }
}

/// What barriers need of a store with subscribers, besides its writes to deliveries.
#[async_trait]
pub trait MemberStore: Send + Sync {
    /// Finds the members among these messages of the outbox.
    ///
    /// # Errors
    /// Database errors.
    async fn members(&self, seqs: &[i64]) -> Result<Vec<UndeliveredMember>>;

    /// The seqs of the outbox's quarantined messages after this one, in order.
    ///
    /// # Errors
    /// Database errors.
    async fn quarantined_seqs(&self, after: i64, rows_max: usize) -> Result<Vec<i64>>;

    /// Sends reports that these members have failed, each with its error.
    ///
    /// # Errors
    /// Database errors. Retrying is safe.
    async fn fail(&self, members: &[(BatchMember, String)]) -> Result<()>;

    /// Stores a result that no transaction of its handler has stored.
    ///
    /// # Errors
    /// Database errors. Retrying is safe.
    async fn keep_result(&self, result: &MemberResult) -> Result<()>;

    /// Since when each topic's messages have waited for the fan-out. The empty topic stands for the
    /// deliveries that are first in line, and has the present time if there are none.
    ///
    /// It leaves out members, and whatever is quarantined, has failed [`BatchMember::ATTEMPTS_MAX`] times
    /// or, for a delivery, will not run `within` this time.
    ///
    /// # Errors
    /// Database errors.
    async fn backlog(&self, within: Duration) -> Result<BTreeMap<String, Timestamp>>;
}

/// Every way in which a member can fail.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MemberFailure<'a> {
    Quarantined {
        reason: &'a str,
        error: Option<&'a str>,
    },
    SubscriberRemoved,
    Discarded,
    Cancelled,
    /// The subscriber has handled another message with the same source and id.
    Duplicate,
}

impl MemberFailure<'_> {
    /// The member's error.
    pub(crate) fn error(self) -> String {
        match self {
            Self::Quarantined { reason, error: None } => reason.to_owned(),
            Self::Quarantined { reason, error: Some(error) } => {
                // A Rust handler's permanent error begins with its reason.
                let prefix = format!("{reason}: ");
                format!("{prefix}{}", error.trim_start_matches(&prefix))
            }
            Self::SubscriberRemoved => "no_route: its subscriber was removed".to_owned(),
            Self::Discarded => BatchMember::DISCARDED.to_owned(),
            Self::Cancelled => BatchMember::CANCELLED.to_owned(),
            Self::Duplicate => "duplicate".to_owned(),
        }
    }
}

impl BatchCommand {
    /// Whether a report's messages are gone, so that their outcomes can no longer change.
    /// PostgreSQL's `barrier_apply` has the same list.
    #[doc(hidden)]
    #[must_use]
    pub fn is_final(&self) -> bool {
        use MemberFailure::{Cancelled, Discarded, Duplicate};
        let errors = [Discarded, Cancelled, Duplicate].map(MemberFailure::error);
        self.error.as_ref().is_none_or(|error| errors.contains(error))
    }
}
