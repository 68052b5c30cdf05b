//! What workers ask of a store: claims of deliveries, and changes to their columns.
//! `lifecycle` names the changes that Sendoff itself makes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::give_up::GiveUp;
use super::grant::Grant;
use super::history::EndedDelivery;
use super::line::Line;
use super::member::{BatchMember, MemberFailure};
use super::row::{DeliveryRow, DeliveryState, Inherited, MessageNames};
use super::subscribers::Subscribers;
use crate::store::pause::PauseScope;
use crate::time::Timestamp;

/// A request to [`super::DeliveryStore::exchange`]. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Exchange {
    /// The worker.
    pub worker: String,
    /// The token of the new claims, which no other exchange has.
    pub claim: i64,
    /// The results.
    pub updates: Vec<Update>,
    /// What to claim.
    pub wants: Vec<Want>,
    /// Each want ends with the delivery that brings its bodies and headers to this size.
    pub bytes_max: usize,
    /// Lines whose next delivery should be claimed, instead of made ready, after the results. That saves
    /// a write. The delivery must be due, and fit its share of `bytes_max`. A store may ignore this.
    pub successors: BTreeSet<i64>,
    /// Messages to fan out after the results, which makes the exchange durable. A store may ignore this.
    pub fan_out: Option<FanOut>,
    /// Empty unless the store [has grants](super::DeliveryStore::grants).
    #[doc(hidden)]
    pub grant: Grant,
}

impl Exchange {
    /// Whether the exchange may claim a delivery.
    #[must_use]
    pub fn claims(&self) -> bool {
        !self.wants.is_empty()
            || !self.successors.is_empty()
            || self.fan_out.is_some()
            || !self.grant.is_empty()
    }
}

/// A [fan-out](super::DeliveryStore::fan_out) within an exchange. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct FanOut {
    /// The registered subscribers.
    pub subscribers: Arc<Subscribers>,
    /// The messages, in order.
    pub messages: Vec<Original>,
    /// By subscriber, the most new deliveries to claim instead of making them ready. Each must fit its
    /// share of [`Exchange::bytes_max`].
    pub claims_max: BTreeMap<String, usize>,
}

/// A message in the outbox, for [`super::DeliveryStore::fan_out`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Original {
    /// Its seq.
    pub seq: i64,
    /// The store reads them if they are missing. It skips a row with another id.
    pub names: Option<MessageNames>,
    /// The failures of a copy, which its delivery starts with.
    pub failures: Option<Box<Release>>,
    /// Its size, which bounds the transactions that copy it. The store reads it together with missing names.
    #[doc(hidden)]
    pub size: usize,
    /// By subscriber, the groups that are already known. Other deliveries get theirs in a later write.
    #[doc(hidden)]
    pub groups: BTreeMap<String, String>,
}

impl Original {
    /// A message that has not failed.
    #[must_use]
    pub fn new(seq: i64, names: Option<MessageNames>) -> Self {
        Self { seq, names, failures: None, size: 0, groups: BTreeMap::new() }
    }
}

/// Deliveries to claim.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Want {
    /// Ready deliveries that are due, by [`DeliveryRow::run_at`] and then by seq.
    Ready {
        /// Their queue.
        queue: String,
        /// The earliest time. It lets the store skip the remains of deleted rows.
        from: Timestamp,
        /// How many.
        rows_max: usize,
    },
    /// The next deliveries of a line, up to one that is claimed, quarantined, locked or not due. The worker
    /// starts each only if the one before it was applied.
    Behind {
        /// The line.
        line: i64,
        /// The delivery that they follow.
        seq: i64,
        /// The claim that this delivery must still have.
        claim: i64,
        /// How many.
        rows_max: usize,
    },
}

/// The result of an exchange. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Claims {
    /// The claimed deliveries, in seq order.
    pub rows: Vec<DeliveryRow>,
    /// The pauses, if anything was claimed.
    pub pauses: Vec<PauseScope>,
    /// The seqs of updates that changed nothing, because their claim was gone. The list may be incomplete.
    pub lost: Vec<i64>,
    /// The seqs of updates that were left out, because another session has locked a row that they need.
    pub locked: BTreeSet<i64>,
    /// Whether [`Exchange::fan_out`] was done.
    pub has_fanned_out: bool,
    /// A limit had another version than [`Exchange::grant`] expected, so none of its wants was claimed.
    #[doc(hidden)]
    pub is_grant_outdated: bool,
}

/// The result of [`super::DeliveryStore::queues`]. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Queues {
    /// Each queue, the time of its first delivery, and how long it is until then.
    pub ready: Vec<(String, Timestamp, Duration)>,
    /// The pauses.
    pub pauses: Vec<PauseScope>,
}

/// A change to one delivery. Afterwards, the first delivery of its line becomes ready if it can.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Update {
    /// The delivery.
    pub seq: i64,
    /// The claim that it must have. Otherwise it is left alone.
    pub claim: Option<i64>,
    /// Its line.
    pub line: Option<i64>,
    /// Its member.
    pub member: Option<Box<BatchMember>>,
    /// Its [`DeliveryRow::sent_at`], which tells its message from others with the same source and id.
    pub sent_at: Timestamp,
    /// The change.
    pub change: Change,
    /// The handler's process has crashed or frozen, so its transaction may still be open. The delivery
    /// counts as locked until that transaction ends, because another handler could only wait for it.
    pub may_be_running: bool,
    /// The state that it must have. Otherwise it is left alone.
    #[doc(hidden)]
    pub state: Option<DeliveryState>,
    /// Leaves it alone if it [is overtaken](DeliveryRow::is_overtaken), or would be by rejoining its line.
    #[doc(hidden)]
    pub unless_overtaken: bool,
    /// The quarantined deliveries of this line that precede this seq leave the line, and are marked as overtaken.
    #[doc(hidden)]
    pub overtakes: Option<(i64, i64)>,
    /// For a tick, its schedule and the result to record there.
    #[doc(hidden)]
    pub tick_result: Option<Box<(String, TickResult)>>,
    /// Its [`DeliveryRow::message_seq`].
    #[doc(hidden)]
    pub message_seq: i64,
    /// The size of its body, which some changes copy.
    #[doc(hidden)]
    pub size: usize,
    /// The result of a successful handler, unless its transaction has stored that.
    #[doc(hidden)]
    pub result: Option<String>,
}

impl Update {
    /// Changes a delivery, unless its claim has changed since it was read.
    #[must_use]
    pub fn new(row: &DeliveryRow, change: Change) -> Self {
        Self {
            seq: row.seq,
            claim: row.claim,
            line: row.line,
            member: row.member.clone(),
            sent_at: row.sent_at,
            change,
            may_be_running: false,
            state: None,
            unless_overtaken: false,
            overtakes: None,
            tick_result: None,
            message_seq: row.message_seq,
            size: row.body_bytes.min(1 << 30).try_into().unwrap_or_default(),
            result: None,
        }
    }

    /// The line that the delivery leaves, if that is a line which deliveries only ever join at its end.
    #[doc(hidden)]
    #[must_use]
    pub fn advances_line(&self) -> Option<i64> {
        let leaves = match &self.change {
            Change::Release(release) => release.line.is_some(),
            change => change.outcome().is_some(),
        };
        let line = self.line?;
        (leaves && !Line(line).is_aside()).then_some(line)
    }

    /// The member to report as failed if the change is made, and its error.
    #[must_use]
    pub fn failure(&self) -> Option<(&BatchMember, String)> {
        let member = self.member.as_deref()?;
        let failure = match &self.change {
            Change::Discard => MemberFailure::Discarded,
            Change::Skip => MemberFailure::Cancelled,
            Change::Duplicate => MemberFailure::Duplicate,
            Change::Release(change) => {
                let GiveUp { reason, error, .. } = change.give_up.as_ref()?;
                MemberFailure::Quarantined { reason, error: error.as_deref() }
            }
            _ => return None,
        };
        Some((member, failure.error()))
    }

    /// The member to report as successful if it has no delivery left after all updates.
    #[must_use]
    pub fn success(&self) -> Option<&BatchMember> {
        self.member.as_deref().filter(|_| matches!(self.change, Change::Complete | Change::Waive))
    }
}

/// How one attempt of a tick ended. The default is a success.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TickResult {
    /// `None` for a success.
    pub error: Option<String>,
    /// The failure quarantines the tick.
    pub gives_up: bool,
}

/// What to do with a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Delete it, because its handler succeeded.
    Complete,
    /// Delete it, because the subscriber had handled the message before.
    Duplicate,
    /// Delete it.
    Discard,
    /// Delete it, because its message or its batch is cancelled.
    Skip,
    /// Delete it without failing its member, because its subscriber was removed.
    Waive,
    /// End its claim, if it has one.
    Release(Box<Release>),
    /// Keep its claim, and set its suspicion.
    Suspect(u32),
    /// Keep its claim, and allow no further one for this long.
    Delay(Duration),
    /// Delete it, because a later delivery of its line stands in for it.
    Supersede,
    /// Replace it with an unclaimed copy at the end of this line.
    Rejoin(i64),
}

impl Change {
    /// Whether the subscriber has handled the message.
    #[must_use]
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Complete | Self::Duplicate)
    }

    /// The line at whose end an unclaimed copy replaces the delivery.
    #[doc(hidden)]
    #[must_use]
    pub fn rejoins(&self) -> Option<i64> {
        match self {
            Self::Rejoin(line) => Some(*line),
            Self::Release(release) => release.rejoins,
            _ => None,
        }
    }

    /// The outcome to record, if it deletes the delivery.
    #[must_use]
    pub fn outcome(&self) -> Option<&'static str> {
        match self {
            Self::Complete => Some(EndedDelivery::HANDLED),
            Self::Duplicate => Some(EndedDelivery::DUPLICATE),
            Self::Discard | Self::Waive => Some(EndedDelivery::DISCARDED),
            Self::Skip => Some(EndedDelivery::SKIPPED),
            Self::Supersede => Some(EndedDelivery::SUPERSEDED),
            Self::Release(_) | Self::Suspect(_) | Self::Delay(_) | Self::Rejoin(_) => None,
        }
    }
}

/// What a release changes. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Release {
    /// The new state. Any other than quarantined clears the time and reason of a quarantine.
    pub state: Option<DeliveryState>,
    /// Why it is quarantined.
    pub reason: Option<String>,
    /// If the subscriber has [`GiveUp::TOPIC`], the message gets a give-up delivery too, without a line.
    pub give_up: Option<GiveUp>,
    /// The new queue.
    pub queue: Option<String>,
    /// The least time until the next claim.
    pub wait: Duration,
    /// Cancels an earlier wait or delay.
    pub hastens: bool,
    /// The new line. Only a quarantined delivery moves to another one.
    pub line: Option<Option<i64>>,
    /// The new number of failed attempts.
    pub attempts: Option<u32>,
    /// The new number of lost connections.
    pub disconnects: Option<u32>,
    /// The new suspicion.
    pub suspicion: Option<u32>,
    /// The new failures, in their [stored form](crate::store::FailedAttempt::parse_list).
    pub failures: Option<String>,
    /// The new stack trace, which is empty for none.
    pub stack: Option<String>,
    /// The new [`DeliveryRow::error_detail`], which is empty for none.
    pub error_detail: Option<String>,
    /// The new [`DeliveryRow::inherited`].
    #[doc(hidden)]
    pub inherited: Option<Inherited>,
    /// Sets [`DeliveryRow::is_overtaken`].
    #[doc(hidden)]
    pub marks_overtaken: bool,
    /// Afterwards, moves an unclaimed delivery as [`Change::Rejoin`] does.
    #[doc(hidden)]
    pub rejoins: Option<i64>,
    /// Keeps the claim, and sets [`DeliveryRow::has_timed_out`].
    #[doc(hidden)]
    pub keeps_claim: bool,
}

impl Release {
    /// Gives a quarantined delivery a fresh start.
    #[must_use]
    pub fn requeue() -> Self {
        let [attempts, disconnects, suspicion] = [Some(0); 3];
        Self {
            state: Some(DeliveryState::Waiting),
            hastens: true,
            attempts,
            disconnects,
            suspicion,
            inherited: Some(Inherited::default()),
            ..Self::default()
        }
    }
}

impl From<Release> for Change {
    fn from(release: Release) -> Self {
        Self::Release(Box::new(release))
    }
}
