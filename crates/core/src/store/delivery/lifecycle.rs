//! Every state of a delivery, and every transition.
//!
//! ```text
//!             earlier deliveries end         a worker claims it          Complete, Duplicate, Skip, Supersede
//! fan-out ──► behind ──────────────► ready ───────────────────► claimed ─────────────────────────► ended
//!                                    ▲   ▲                       │   │
//!                                    │   └───────────────────────┘   │ Quarantine
//!                                    │    Retry, Postpone, Throttle, │
//!                                    │    Excuse, Reconnect, Park,   │
//!                                    │    Return, Interrupt, Crash,  │
//!                                    │    Gather, Rejoin, Unstart    ▼
//!                                    └──────── Requeue ──────── quarantined
//! ```
//!
//! The store moves a delivery from *behind* to *ready* to *claimed*, and can take several of those steps
//! in one write. Every other step is a [`Transition`]. A delivery that returns to a line in which it is
//! not the first is *behind* again. An operator can also discard, waive or withdraw a delivery that is not running.
//! A worker skips such a delivery if its message is aborted, and lets a quarantined one expire if its subscriber asks.
//!
//! A hung call's delivery stays *claimed* through `TimeOut`, `Quarantine` and `Requeue`, until `Abandon`, `Unblock`
//! or the call's own result ends the claim.
//!
//! [`Transition::starts_from`] has the stages that allow each transition, and [`Transition::change`] has its result.

use std::time::Duration;

use super::exchange::{Change, Release, TickResult, Update};
use super::give_up::GiveUp;
use super::line::Line;
use super::queue::{Queue, QueueKind};
use super::row::{DeliveryRow, DeliveryState, Inherited};
use super::stage::{Stage, Turn};
use crate::store::attempt::FailedAttempt;
use crate::store::{QUARANTINED_BY_OPERATOR, QuarantineReason};

/// What a worker or an operator does with a delivery.
pub(crate) enum Transition {
    /// Ends the delivery, because its handler succeeded. If it `overtakes`, no deploy requeues the key's
    /// quarantined deliveries afterwards.
    Complete { overtakes: bool },
    /// Ends the delivery, because the subscriber has handled the message before.
    Duplicate,
    /// Ends the delivery, because its message or its batch is cancelled.
    Skip,
    /// Ends the delivery, because a newer one stands in for it.
    Supersede,
    /// Ends the delivery at an operator's request.
    Discard,
    /// Like `Discard`, but leaves the member's outcome to the message's other subscribers.
    Waive,
    /// Like `Discard`, for a delivery that has been quarantined for long enough.
    Expire,

    /// Counts a failed attempt, and allows the next one after a backoff.
    Retry { failure: Failure, wait: Duration, order: Order },
    /// Waits as the handler asked. No attempt is counted.
    Postpone { failure: Failure, wait: Duration, order: Order },
    /// Like `Postpone`, but no other delivery of the subscriber starts meanwhile.
    Throttle { failure: Failure, wait: Duration },
    /// Records that the handler could not start. No attempt is counted.
    Excuse(Failure),
    /// Records the handler's first lost connection. No attempt is counted.
    Reconnect(Failure),

    /// Counts the attempt of a call that is still running. It keeps its claim, but can no longer commit.
    TimeOut(Failure),
    /// Counts the attempt of a call that timed out and never returned. `None` keeps the stored suspicion.
    Abandon { failure: Failure, wait: Duration, order: Order, suspicion: Option<u32> },
    /// Ends a timed-out claim whose failure is stored already.
    Unblock { wait: Duration, order: Order, if_quarantined: bool },

    /// Sets the delivery aside in another queue, without calling its handler.
    Park { queue: QueueKind, wait: Duration },
    /// Waits for further updates of the key, without calling the handler.
    Gather { wait: Duration },
    /// Gives up the claim of a delivery whose turn has not come.
    Return { wait: Duration },
    /// Gives up the claim of a delivery whose turn had come, but whose handler has not started.
    Unstart,
    /// Gives up the claim of a delivery whose handler was cancelled, without suspecting the delivery.
    Interrupt,
    /// Gives up the claim of a delivery whose process died or froze. `None` keeps the stored suspicion.
    Crash { suspicion: Option<u32> },

    /// Stops trying the delivery.
    Quarantine(Quarantine),
    /// Quarantines the delivery at an operator's request, and lets its key go on.
    Withdraw,
    /// Lets the key of a quarantined delivery go on.
    FreeKey(Order),
    /// Leaves a quarantined delivery to operators, because a newer update of its key may have run.
    Overtake,
    /// Gives a quarantined delivery a fresh start. If its key went on, it goes to the end of its line.
    Requeue,
    /// Like `Requeue`, after a deploy. `latest` replaces the record of its latest failure.
    Revive { latest: Option<FailedAttempt>, unless_overtaken: bool },

    /// Gives a delivery the crashes, backoff and age of this one, which it supersedes.
    Inherit(Box<DeliveryRow>),
    /// Moves a delivery to the end of its line, if an earlier version requeued it outside that line.
    Rejoin(Line),

    /// Ends the delivery's wait. A claimed delivery keeps its claim.
    Hasten,
    /// Keeps the claim, and forbids the next claim for this long, so that an operator gets a turn.
    Reserve(Duration),
    /// Keeps the claim, and stores the suspicion that a crash during this attempt should leave.
    Suspect(u32),
}

/// What is stored of an attempt that did not succeed.
pub(crate) struct Failure {
    pub(crate) attempt: FailedAttempt,
    pub(crate) stack: String,
    /// The whole error, which may hold values from the body.
    pub(crate) full_text: String,
}

/// Why and how a worker quarantines a delivery.
pub(crate) struct Quarantine {
    pub(crate) failure: Failure,
    pub(crate) reason: QuarantineReason,
    pub(crate) order: Order,
    /// False if the handler was not called.
    pub(crate) counts_attempt: bool,
    pub(crate) runs_give_up: bool,
    /// The handler is still running, so `order` does not apply yet.
    pub(crate) keeps_claim: bool,
}

/// What a transition means for the later deliveries of the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// The later deliveries wait.
    HoldsKey,
    /// The delivery leaves its line, so the later deliveries overtake it.
    FreesKey,
    /// The delivery moves to [another line](Line::aside), so the later deliveries overtake it.
    StepsAside,
}

impl Transition {
    /// Gives up a claim, so that any worker can take the delivery at once.
    pub(crate) const RETURN: Self = Self::Return { wait: Duration::ZERO };

    /// The request that makes a store apply this transition.
    pub(crate) fn of(self, row: &DeliveryRow) -> Update {
        let is_hung_in_quarantine = row.has_timed_out && row.state == DeliveryState::Quarantined;
        let stage = match self {
            Self::Requeue if is_hung_in_quarantine => Stage::Quarantined,
            _ => row.stage(),
        };
        debug_assert!(self.starts_from(stage), "an illegal transition of {row:?}");

        // A claim shows that nobody else has changed the row. Without one, the store must check the state.
        let checks_state = row.claim.is_none()
            && matches!(
                self,
                Self::Supersede
                    | Self::Inherit(_)
                    | Self::FreeKey(_)
                    | Self::Overtake
                    | Self::Expire
                    | Self::Revive { .. }
            );
        let state = match self {
            // These keep the claim, so only the state stops an update that is sent twice.
            Self::TimeOut(_)
            | Self::Quarantine(Quarantine { keeps_claim: true, .. })
            | Self::Requeue => Some(row.state),
            Self::Unblock { if_quarantined: true, .. } => Some(DeliveryState::Quarantined),
            _ => checks_state.then_some(row.state),
        };
        let overtakes = match self {
            Self::Complete { overtakes: true } => {
                row.line.map(|line| (Line(line).aside().0, row.original_seq()))
            }
            _ => None,
        };
        let line = match self {
            Self::Rejoin(line) => row.line.or(Some(line.0)),
            _ => row.line,
        };

        Update {
            line,
            overtakes,
            state,
            may_be_running: matches!(
                self,
                Self::Crash { .. } | Self::Abandon { .. } | Self::Unblock { .. }
            ),
            unless_overtaken: matches!(self, Self::Revive { unless_overtaken: true, .. }),
            tick_result: self
                .tick_result(row)
                .map(|result| (row.subscriber.clone(), result).into()),
            ..Update::new(row, self.change(row))
        }
    }

    fn starts_from(&self, stage: Stage) -> bool {
        match self {
            Self::Complete { .. }
            | Self::Duplicate
            | Self::Retry { .. }
            | Self::Postpone { .. }
            | Self::Throttle { .. }
            | Self::Excuse(_)
            | Self::Reconnect(_)
            | Self::TimeOut(_)
            | Self::Abandon { .. }
            | Self::Unblock { .. }
            | Self::Park { .. }
            | Self::Gather { .. }
            | Self::Return { .. }
            | Self::Unstart
            | Self::Interrupt
            | Self::Crash { .. }
            | Self::Quarantine(_)
            | Self::Rejoin(_)
            | Self::Reserve(_)
            | Self::Suspect(_) => stage == Stage::Claimed,
            Self::Inherit(_) => matches!(stage, Stage::Queued(_)),
            Self::Supersede | Self::Withdraw | Self::Hasten => stage != Stage::Quarantined,
            Self::FreeKey(_)
            | Self::Overtake
            | Self::Requeue
            | Self::Revive { .. }
            | Self::Expire => stage == Stage::Quarantined,
            Self::Skip | Self::Discard | Self::Waive => true,
        }
    }

    fn change(self, row: &DeliveryRow) -> Change {
        use DeliveryState::{Parked, Retrying, Waiting};
        use Order::HoldsKey;
        use QueueKind::{Retry, Window};

        let to = |state, queue, order| moved(row, state, queue, order);
        let in_place = Release::default();

        match self {
            Self::Complete { .. } => Change::Complete,
            Self::Duplicate => Change::Duplicate,
            Self::Skip => Change::Skip,
            Self::Supersede => Change::Supersede,
            Self::Discard | Self::Expire => Change::Discard,
            Self::Waive => Change::Waive,

            Self::Retry { failure, wait, order } => {
                failure.counted(row, Release { wait, ..to(Retrying, Retry, order) }).into()
            }
            Self::Postpone { failure, wait, order } => {
                failure.uncounted(row, Release { wait, ..to(Retrying, Retry, order) }).into()
            }
            Self::Throttle { failure, wait } => {
                let (queue, wait) = QueueKind::throttled(failure.attempt.at, wait);
                // An operator's reservation of this delivery must not lengthen the whole subscriber's wait.
                let release = Release { wait, hastens: true, ..to(Retrying, queue, HoldsKey) };
                failure.uncounted(row, release).into()
            }
            Self::Excuse(failure) => failure.uncounted(row, to(Retrying, Retry, HoldsKey)).into(),
            Self::Reconnect(failure) => {
                let release = Release { disconnects: Some(1), ..to(Retrying, Retry, HoldsKey) };
                failure.uncounted(row, release).into()
            }

            Self::TimeOut(failure) => {
                let release = failure.timed_out(row, HoldsKey);
                Release { keeps_claim: true, suspicion: None, ..release }.into()
            }
            Self::Abandon { failure, wait, order, suspicion } => {
                Release { wait, suspicion, ..failure.timed_out(row, order) }.into()
            }
            Self::Unblock { wait, order, .. } => {
                Release { wait, line: order.new_line(row), suspicion: Some(0), ..in_place }.into()
            }

            Self::Park { queue, wait } => Release { wait, ..to(Parked, queue, HoldsKey) }.into(),
            Self::Gather { wait } => Release { wait, ..to(Waiting, Window, HoldsKey) }.into(),
            Self::Return { wait } => Release { wait, ..unclaimed(row) }.into(),
            Self::Unstart => unclaimed_in(row, row.queue_kind().front_of_backlog()).into(),
            Self::Interrupt => interrupted(row, Some(row.suspicion)).into(),
            Self::Crash { suspicion } => interrupted(row, suspicion).into(),

            Self::Quarantine(quarantine) => quarantine.release(row).into(),
            Self::Withdraw => withdrawn(row).into(),
            Self::FreeKey(order) => Release { line: order.new_line(row), ..in_place }.into(),
            Self::Overtake => Release { marks_overtaken: true, ..in_place }.into(),
            Self::Requeue if row.has_timed_out => {
                Release { keeps_claim: true, rejoins: None, ..requeued(row) }.into()
            }
            Self::Requeue => requeued(row).into(),
            Self::Revive { latest, .. } => {
                let earlier = row.failures.get(1..).unwrap_or_default();
                let failures = latest.map(|failure| failure.prepend_to(earlier));
                Release { failures, ..requeued(row) }.into()
            }

            Self::Inherit(predecessor) => inheritance(&predecessor).into(),
            Self::Rejoin(line) => Change::Rejoin(line.0),

            Self::Hasten if row.stage() == Stage::Claimed => Change::Delay(Duration::ZERO),
            Self::Hasten => Release { hastens: true, ..in_place }.into(),
            Self::Reserve(time) => Change::Delay(time),
            Self::Suspect(suspicion) => Change::Suspect(suspicion),
        }
    }

    fn tick_result(&self, row: &DeliveryRow) -> Option<TickResult> {
        if !row.is_tick() {
            return None;
        }

        let error = match self {
            Self::Complete { .. } => None,
            Self::Retry { failure, .. }
            | Self::TimeOut(failure)
            | Self::Abandon { failure, .. }
            | Self::Excuse(failure)
            | Self::Reconnect(failure)
            | Self::Quarantine(Quarantine { failure, .. }) => Some(failure.attempt.error.clone()),
            Self::Crash { .. } => Some("its process died or froze".to_owned()),
            _ => return None,
        };
        Some(TickResult { error, gives_up: matches!(self, Self::Quarantine(_)) })
    }
}

/// Sets the state, queue and line together, so that none is left over from an earlier transition.
fn moved(row: &DeliveryRow, state: DeliveryState, kind: QueueKind, order: Order) -> Release {
    Release {
        state: Some(state),
        queue: Some(queue(row, kind)),
        line: order.new_line(row),
        ..Release::default()
    }
}

/// Keeps the state and line. The delivery leaves a throttle's queue, where any new wait would stop its subscriber.
fn unclaimed(row: &DeliveryRow) -> Release {
    let was_throttled = matches!(row.queue_kind(), QueueKind::Throttled { .. });
    Release { queue: was_throttled.then(|| queue(row, QueueKind::Retry)), ..Release::default() }
}

fn interrupted(row: &DeliveryRow, suspicion: Option<u32>) -> Release {
    Release { suspicion, ..unclaimed_in(row, row.queue_kind().ahead_of_backlog()) }
}

/// Like [`unclaimed`], for a delivery that must not go to the back of the main queue.
fn unclaimed_in(row: &DeliveryRow, kind: Option<QueueKind>) -> Release {
    match kind {
        Some(kind) => Release { queue: Some(queue(row, kind)), ..Release::default() },
        None => unclaimed(row),
    }
}

fn queue(row: &DeliveryRow, kind: QueueKind) -> String {
    Queue { subscriber: &row.subscriber, kind }.to_string()
}

fn withdrawn(row: &DeliveryRow) -> Release {
    let give_up = GiveUp {
        reason: QUARANTINED_BY_OPERATOR.to_owned(),
        error: row.failures.first().map(|failure| failure.error.clone()),
        attempts: row.attempts,
    };

    Release {
        reason: Some(give_up.reason.clone()),
        give_up: Some(give_up),
        ..moved(row, DeliveryState::Quarantined, QueueKind::Main, Order::FreesKey)
    }
}

fn requeued(row: &DeliveryRow) -> Release {
    let rejoins = match row.turn() {
        Turn::OutOfLine(line) => Some(line.0),
        Turn::InLine(_) | Turn::Unordered => None,
    };

    Release { rejoins, queue: Some(queue(row, QueueKind::Retry)), ..Release::requeue() }
}

/// What a new tick or a newer update takes over. Its own attempts start at 1, and it does not wait.
pub(super) fn inheritance(predecessor: &DeliveryRow) -> Release {
    let failures = predecessor.failures_in_a_row();
    // A wait that an operator or the handler asked for is not an age to alert on.
    let has_age = failures > 0 || predecessor.state == DeliveryState::Waiting;
    let since = has_age.then(|| predecessor.waiting_since());
    let mut release = Release {
        suspicion: Some(predecessor.suspicion),
        disconnects: Some(predecessor.disconnects),
        inherited: Some(Inherited { failures, since }),
        ..Release::default()
    };

    // Operators must go on seeing that the work fails, and why.
    if failures > 0
        && let Some(last) = predecessor.failures.first()
    {
        release.state = Some(DeliveryState::Retrying);
        release.failures = Some(last.prepend_to(&[]));
        release.stack.clone_from(&predecessor.stack);
    }
    release
}

impl Failure {
    /// The process survived the attempt, so this undoes any [`Transition::Suspect`].
    fn uncounted(self, row: &DeliveryRow, release: Release) -> Release {
        Release {
            suspicion: Some(row.suspicion),
            failures: Some(self.attempt.prepend_to(&row.failures)),
            stack: Some(self.stack),
            error_detail: Some(self.full_text),
            ..release
        }
    }

    /// A handler that ran to its failure has shown that the delivery does not kill its process.
    fn counted(self, row: &DeliveryRow, release: Release) -> Release {
        Release {
            attempts: Some(row.attempts.saturating_add(1)),
            suspicion: Some(0),
            ..self.uncounted(row, release)
        }
    }

    /// A call that hangs again takes its place until the process ends, so its retry goes behind the backlog.
    /// A last attempt is followed only by the quarantine, which need not wait.
    fn timed_out(self, row: &DeliveryRow, order: Order) -> Release {
        let kind = if self.attempt.is_last_timeout { QueueKind::Retry } else { QueueKind::Main };
        self.counted(row, moved(row, DeliveryState::Retrying, kind, order))
    }
}

impl Quarantine {
    fn release(self, row: &DeliveryRow) -> Release {
        let Self { failure, reason, order, counts_attempt, runs_give_up, keeps_claim } = self;
        let order = if keeps_claim { Order::HoldsKey } else { order };
        let give_up = GiveUp {
            reason: reason.as_str().to_owned(),
            error: Some(failure.attempt.error.clone()),
            attempts: row.attempts.saturating_add(counts_attempt.into()),
        };
        let release = Release {
            reason: Some(give_up.reason.clone()),
            give_up: runs_give_up.then_some(give_up),
            marks_overtaken: row.is_overtaken,
            keeps_claim,
            ..moved(row, DeliveryState::Quarantined, QueueKind::Main, order)
        };

        if counts_attempt {
            failure.counted(row, release)
        } else if row.awaits_quarantine() {
            // The timeout is in the history already.
            release
        } else {
            failure.uncounted(row, release)
        }
    }
}

impl Order {
    /// The value of [`Release::line`].
    fn new_line(self, row: &DeliveryRow) -> Option<Option<i64>> {
        match self {
            Self::HoldsKey => None,
            Self::FreesKey => Some(None),
            Self::StepsAside => Some(row.line.map(|line| Line(line).aside().0)),
        }
    }
}
