//! The tables of the inbox, of deliveries and of retained messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uuid::Uuid;

use super::row::Stored;
use crate::inbox::{ConsumerName, INBOX_KEEP_DEFAULT};
use crate::message::Message;
use crate::store::delivery::{
    DeliveryRow, EndedDelivery, MessageNames, Period, Running, ScheduleResults, ScheduleRow,
    StoredLimit,
};
use crate::store::{QuarantineReason, RetainedCursor, Retention};
use crate::time::Timestamp;

/// Consumer, source and id.
pub(super) type Triple = (ConsumerName, String, String);

/// An admission.
#[derive(Clone, Copy)]
pub(super) enum Admission {
    /// Written by an open transaction.
    Claimed(u64),
    /// It was committed, at this time.
    Committed(Timestamp),
}

/// The inbox's tables.
pub(super) struct InboxTables {
    pub(super) admitted: BTreeMap<Triple, Admission>,
    pub(super) keep_for: Duration,
    /// Each value with its expiry.
    pub(super) checkpoints: BTreeMap<(ConsumerName, String), (String, Timestamp)>,
    pub(super) claims: BTreeMap<(ConsumerName, String), Held>,
    pub(super) quarantined: BTreeMap<i64, QuarantinedRow>,
    pub(super) n_last: i64,
}

impl Default for InboxTables {
    fn default() -> Self {
        Self {
            admitted: BTreeMap::new(),
            keep_for: INBOX_KEEP_DEFAULT,
            checkpoints: BTreeMap::new(),
            claims: BTreeMap::new(),
            quarantined: BTreeMap::new(),
            n_last: 0,
        }
    }
}

pub(super) struct Held {
    pub(super) token: Uuid,
    pub(super) at: Timestamp,
    /// The claim's expiry, or `None` if the work is done.
    pub(super) until: Option<Timestamp>,
}

pub(super) struct QuarantinedRow {
    pub(super) consumer: ConsumerName,
    pub(super) message: Message,
    pub(super) reason: QuarantineReason,
    pub(super) error: String,
    pub(super) attempts: u32,
    pub(super) at: Timestamp,
    pub(super) requeued_at: Option<Timestamp>,
    pub(super) line: Option<i64>,
    pub(super) is_held: bool,
}

/// Retained messages and the retention setting.
#[derive(Default)]
pub(super) struct RetentionTables {
    pub(super) retention: Retention,
    /// The most recently set retention period. It still applies if retention is turned off.
    pub(super) keep_for: Duration,
    pub(super) rows: BTreeMap<RetainedCursor, RetainedRow>,
    /// The outbox positions of resent messages, which were retained at their first publish.
    pub(super) resent: BTreeSet<i64>,
}

pub(super) struct RetainedRow {
    pub(super) row: Stored,
    pub(super) target: Option<String>,
}

/// When a subscriber's topic was first and last recorded.
pub(super) struct Registration {
    pub(super) added_at: Timestamp,
    pub(super) seen_at: Timestamp,
}

/// A request to abort a message.
pub(super) struct StoredAbort {
    pub(super) names: MessageNames,
    pub(super) sent_at: Timestamp,
    /// The due time of a message that it has deleted.
    pub(super) due_at: Option<Timestamp>,
    /// The message's seq, if it was still in the outbox.
    pub(super) message_seq: Option<i64>,
    pub(super) requested_at: Timestamp,
    pub(super) settled_at: Option<Timestamp>,
}

/// What only an application reads of an outcome.
#[derive(Clone, Default)]
pub(super) struct OutcomeDetails {
    pub(super) created_at: Option<Timestamp>,
    pub(super) started_at: Option<Timestamp>,
    pub(super) result: Option<String>,
}

/// Subscribers, workers and deliveries.
#[derive(Default)]
pub(super) struct DeliveryTables {
    /// By subscriber and topic.
    pub(super) topics: BTreeMap<(String, String), Registration>,
    /// Each worker's last heartbeat and lease.
    pub(super) workers: BTreeMap<String, (Timestamp, Duration)>,
    /// The outbox's rows for which deliveries were made.
    pub(super) fanned_out: BTreeSet<i64>,
    pub(super) rows: BTreeMap<i64, DeliveryRow>,
    /// Line and seq.
    pub(super) lines: BTreeSet<(i64, i64)>,
    pub(super) ready: BTreeSet<i64>,
    /// By worker, and then by subscriber.
    pub(super) running: BTreeMap<String, BTreeMap<String, Running>>,
    /// By subscriber and length, oldest first.
    pub(super) periods: BTreeMap<(String, Duration), Vec<Period>>,
    /// By seq.
    pub(super) outcomes: BTreeMap<i64, EndedDelivery>,
    /// By the outcome's seq.
    pub(super) outcome_details: BTreeMap<i64, OutcomeDetails>,
    /// By the message's id, source and time.
    pub(super) aborts: BTreeMap<(String, String, Timestamp), StoredAbort>,
    pub(super) outcomes_kept_for: Option<Duration>,
    pub(super) schedules: BTreeMap<String, ScheduleRow>,
    pub(super) schedule_results: BTreeMap<String, ScheduleResults>,
    /// By barrier and member, and then by subscriber.
    pub(super) results: BTreeMap<(String, String), BTreeMap<String, String>>,
    pub(super) limits: BTreeMap<String, StoredLimit>,
    pub(super) seq_last: i64,
}
