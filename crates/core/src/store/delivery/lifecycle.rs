//! Every state of a delivery, and every transition.
//!
//! ```text
//!             earlier deliveries end         a worker claims it          Complete, Duplicate, Skip, Supersede
//! fan-out ──► behind ──────────────► ready ───────────────────► claimed ─────────────────────────► ended
//!                                    ▲   ▲                       │   │
//!                                    │   └───────────────────────┘   │ Quarantine
//!                                    │    Retry, Postpone, Throttle, │
//!                                    │    Excuse, Reconnect, Park,   │
//!                                    │    Return, Interrupt, Crash   ▼
//!                                    └──────── Requeue ──────── quarantined
//! ```
//!
//! The store moves a delivery from *behind* to *ready* to *claimed*, and can take several of those steps
//! in one write. Every other step is a [`Transition`]. A delivery that returns to a line in which it is
//! not the first is *behind* again. An operator can also discard, waive or withdraw a delivery that is not running.
//! `Supersede` also ends deliveries that are *behind*, and ticks that are *ready*. `Rejoin` leads from *claimed* to *behind*.
//!
//! Besides its position in that diagram, a delivery has a stored [`DeliveryState`], which operators see:
//!
//! | State | Set by |
//! | --- | --- |
//! | `Waiting` | The fan-out, and `Requeue` |
//! | `Retrying` | `Retry`, `Postpone`, `Throttle`, `Excuse` and `Reconnect` |
//! | `Parked` | `Park` |
//! | `Quarantined` | `Quarantine` and `Withdraw` |

use std::time::Duration;

use super::exchange::{Change, Release, Update};
use super::give_up::GiveUp;
use super::line::Line;
use super::queue::{Queue, QueueKind};
use super::row::{DeliveryRow, DeliveryState};
use crate::store::attempt::FailedAttempt;
use crate::store::{QUARANTINED_BY_OPERATOR, QuarantineReason};

/// What a worker or an operator does with a delivery.
pub(crate) enum Transition {
    /// Ends the delivery, because its handler succeeded.
    Complete,
    /// Ends the delivery, because the subscriber has handled the message before.
    Duplicate,
    /// Ends the delivery, because its batch is cancelled.
    Skip,
    /// Ends the delivery, because a newer one stands in for it.
    Supersede,
    /// Ends the delivery at an operator's request.
    Discard,
    /// Like `Discard`, but leaves the member's outcome to the message's other subscribers.
    Waive,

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

    /// Sets the delivery aside in another queue, without calling its handler.
    Park { queue: QueueKind, wait: Duration },
    /// Gives up the claim of a delivery that has not started.
    Return { wait: Duration },
    /// Gives up the claim of a delivery whose handler was cancelled, without suspecting the delivery.
    Interrupt,
    /// Gives up the claim of a delivery whose process died or froze. `None` keeps the stored suspicion.
    Crash { suspicion: Option<u32> },

    /// Stops trying the delivery.
    Quarantine(Quarantine),
    /// Quarantines the delivery at an operator's request, and lets its key go on.
    Withdraw,
    /// Lets the key of a quarantined delivery go on.
    FreeKey,
    /// Gives a quarantined delivery a fresh start. `latest` replaces the record of its latest failure.
    Requeue { latest: Option<FailedAttempt> },

    /// Moves a requeued delivery to the end of the line that it left when it was quarantined.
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
}

/// What a transition means for the later deliveries of the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// The later deliveries wait.
    HoldsKey,
    /// The delivery leaves its line, so the later deliveries overtake it.
    FreesKey,
    /// The delivery moves to [another line](Line::for_dropped_topic), so the later deliveries overtake it.
    DroppedTopic,
}

impl Transition {
    /// Gives up a claim, so that any worker can take the delivery at once.
    pub(crate) const RETURN: Self = Self::Return { wait: Duration::ZERO };

    /// The request that makes a store apply this transition.
    pub(crate) fn of(self, row: &DeliveryRow) -> Update {
        let may_be_running = matches!(self, Self::Crash { .. });
        let line = if let Self::Rejoin(line) = self { Some(line.0) } else { row.line };
        Update { may_be_running, line, ..Update::new(row, self.change(row)) }
    }

    fn change(self, row: &DeliveryRow) -> Change {
        let unchanged = Release::default();
        let queue = |kind| Some(Queue { subscriber: &row.subscriber, kind }.to_string());
        Change::from(match self {
            Self::Complete => return Change::Complete,
            Self::Duplicate => return Change::Duplicate,
            Self::Skip => return Change::Skip,
            Self::Supersede => return Change::Supersede,
            Self::Rejoin(line) => return Change::Rejoin(line.0),
            Self::Discard => return Change::Discard,
            Self::Waive => return Change::Waive,
            Self::Retry { failure, wait, order } => {
                Release { wait, line: order.new_line(row), ..failure.counted(row) }
            }
            Self::Postpone { failure, wait, order } => {
                Release { wait, line: order.new_line(row), ..failure.uncounted(row) }
            }
            Self::Throttle { failure, wait } => {
                let (kind, wait) = QueueKind::throttled(failure.attempt.at, wait);
                Release { wait, queue: queue(kind), ..failure.uncounted(row) }
            }
            Self::Excuse(failure) => failure.uncounted(row),
            Self::Reconnect(failure) => Release { disconnects: Some(1), ..failure.uncounted(row) },
            Self::Park { queue: kind, wait } => Release {
                state: Some(DeliveryState::Parked),
                queue: queue(kind),
                wait,
                ..unchanged
            },
            Self::Return { wait } => Release { wait, ..unchanged },
            Self::Interrupt => Release { suspicion: Some(row.suspicion), ..unchanged },
            Self::Crash { suspicion } => Release { suspicion, ..unchanged },
            Self::Quarantine(quarantine) => quarantine.release(row),
            Self::Withdraw => Release {
                state: Some(DeliveryState::Quarantined),
                reason: Some(QUARANTINED_BY_OPERATOR.to_owned()),
                give_up: Some(GiveUp {
                    reason: QUARANTINED_BY_OPERATOR.to_owned(),
                    error: row.failures.first().map(|failure| failure.error.clone()),
                    attempts: row.attempts,
                }),
                queue: queue(QueueKind::Main),
                line: Order::FreesKey.new_line(row),
                ..unchanged
            },
            Self::FreeKey => Release { line: Order::FreesKey.new_line(row), ..unchanged },
            Self::Requeue { latest } => {
                let earlier = row.failures.get(1..).unwrap_or_default();
                Release {
                    failures: latest.map(|one| one.prepend_to(earlier)),
                    ..Release::requeue()
                }
            }
            Self::Hasten if row.claim.is_some() => return Change::Delay(Duration::ZERO),
            Self::Hasten => Release { hastens: true, ..unchanged },
            Self::Reserve(time) => return Change::Delay(time),
            Self::Suspect(suspicion) => return Change::Suspect(suspicion),
        })
    }
}

impl Failure {
    /// The process survived the attempt, so this undoes any [`Transition::Suspect`].
    fn uncounted(self, row: &DeliveryRow) -> Release {
        Release {
            state: Some(DeliveryState::Retrying),
            queue: Some(row.subscriber.clone()),
            suspicion: Some(row.suspicion),
            failures: Some(self.attempt.prepend_to(&row.failures)),
            stack: Some(self.stack),
            error_detail: Some(self.full_text),
            ..Release::default()
        }
    }

    /// A handler that ran to its failure has shown that the delivery does not kill its process.
    fn counted(self, row: &DeliveryRow) -> Release {
        Release {
            attempts: Some(row.attempts.saturating_add(1)),
            suspicion: Some(0),
            ..self.uncounted(row)
        }
    }
}

impl Quarantine {
    fn release(self, row: &DeliveryRow) -> Release {
        let Self { failure, reason, order, counts_attempt, runs_give_up } = self;
        let (reason, error) = (reason.as_str().to_owned(), Some(failure.attempt.error.clone()));
        let failed = if counts_attempt { failure.counted(row) } else { failure.uncounted(row) };
        let attempts = failed.attempts.unwrap_or(row.attempts);
        Release {
            state: Some(DeliveryState::Quarantined),
            reason: Some(reason.clone()),
            give_up: runs_give_up.then_some(GiveUp { reason, error, attempts }),
            line: order.new_line(row),
            ..failed
        }
    }
}

impl Order {
    /// The value of [`Release::line`].
    fn new_line(self, row: &DeliveryRow) -> Option<Option<i64>> {
        match self {
            Self::HoldsKey => None,
            Self::FreesKey => Some(None),
            Self::DroppedTopic => Some(row.line.map(|line| Line(line).for_dropped_topic().0)),
        }
    }
}
