//! Chooses the transition of a claimed delivery, before and after its handler.

use std::time::Duration;

use super::attempt::AttemptResult;
use crate::message::Message;
use crate::publisher::PublishError;
use crate::relay::{Hold, Report};
use crate::store::delivery::{
    DeliveryRow, DeliveryState, Failure, Line, Membership, Order, Quarantine, QueueKind,
    Subscribers, Transition, Turn, prefixed, queue,
};
use crate::store::{FailedAttempt, PauseScope, QuarantineReason};
use crate::time::whole_micros;
use crate::worker::quarantine::undecodable;
use crate::worker::setup::Setup;
use crate::worker::subscriber::Subscriber;
use crate::worker::suspects;
use crate::worker::ticks;

/// The wait of a delivery that is left to other workers, so that they do not pass it back and forth.
pub(super) const PASS_AFTER: Duration = Duration::from_secs(1);

/// About how long the relay takes to apply a command that adds members.
const LISTED_WITHIN: Duration = Duration::from_millis(200);

/// What to store, and what to report once it is stored.
pub(super) struct Decision {
    pub(super) transition: Transition,
    pub(super) report: Option<Box<Report>>,
    /// See [`Update::result`](crate::store::delivery::Update::result).
    pub(super) result: Option<String>,
}

impl From<Transition> for Decision {
    fn from(transition: Transition) -> Self {
        Self { transition, report: None, result: None }
    }
}

/// Returns the message if its handler may run. If the subscriber does not take the message's topic,
/// `registry` must have been read after the claim.
pub(super) fn before_handler(
    setup: &Setup,
    subscriber: &Subscriber,
    row: &DeliveryRow,
    pauses: &[PauseScope],
    registry: &Subscribers,
) -> Result<Message, Box<Decision>> {
    let quarantine = |reason, error: &str| {
        quarantine(setup, row, reason, &PublishError::permanent(error), false)
    };
    let park = |queue, wait| {
        setup.progress.parked(1);
        Transition::Park { queue, wait }.into()
    };
    let message = row
        .message()
        .map_err(|error| quarantine(QuarantineReason::Undecodable, &error.to_string()))?;
    let topic = message.topic();
    Err(Box::new(if row.is_applied {
        duplicate(setup, row).into()
    } else if row.is_aborted {
        Transition::Skip.into()
    } else if row.is_cancelled && row.membership == Membership::Undecided {
        // Only a member may be skipped, and the list is not up to date yet.
        Transition::Return { wait: LISTED_WITHIN }.into()
    } else if row.is_cancelled {
        Transition::Skip.into()
    } else if row.awaits_quarantine() {
        self::quarantine(setup, row, QuarantineReason::Attempts, &hung_error(setup, row), false)
    } else if let Some(pause) = queue::pause_for(pauses, &row.subscriber, topic, message.key()) {
        park(row.queue_kind().paused(pause.clone()), Duration::ZERO)
    } else if suspects::is_fatal(row) {
        quarantine(
            QuarantineReason::Permanent,
            "the process kept dying while it handled this message",
        )
    } else if let Some(line) = line_to_rejoin(setup, row) {
        Transition::Rejoin(line).into()
    } else if is_outdated(subscriber, row) {
        quarantine(
            QuarantineReason::NoRoute,
            "it had no subscriber until a newer update of its key had overtaken it",
        )
    } else if subscriber.takes(topic) {
        return Ok(message);
    } else if registry.handles(&row.subscriber, topic) {
        let wait = if row.state == DeliveryState::Parked { PASS_AFTER } else { Duration::ZERO };
        park(QueueKind::for_versions_other_than(&subscriber.topics), wait)
    } else {
        quarantine(QuarantineReason::NoRoute, "its subscriber no longer takes this topic")
    }))
}

/// An overtaken update runs only if an operator has requeued it, which moves it to the end of its line.
fn is_outdated(subscriber: &Subscriber, row: &DeliveryRow) -> bool {
    row.is_overtaken && row.first_seq.is_none() && subscriber.coalesces(row)
}

/// Version 0.1.5 requeues a delivery outside its line, where it could run beside another of its key.
fn line_to_rejoin(setup: &Setup, row: &DeliveryRow) -> Option<Line> {
    let Turn::OutOfLine(line) = row.turn() else { return None };

    // A store that was written before schedules existed may not know this change.
    let is_supported =
        setup.deliveries.schedules().is_some() || setup.continues_after_give_up(&row.subscriber);
    (is_supported && keeps_order(setup, row)).then_some(line)
}

/// Whether the update that supersedes this one has anything to inherit. Most have not, which saves a write.
pub(super) fn leaves_inheritance(subscriber: &Subscriber, row: &DeliveryRow) -> bool {
    row.failures_in_a_row() > 0
        || row.suspicion > 0
        || row.disconnects > 0
        || !subscriber.wait.is_zero()
}

/// How much longer the first delivery of a line waits for further messages.
pub(super) fn rest_of_window(
    setup: &Setup,
    subscriber: &Subscriber,
    row: &DeliveryRow,
) -> Option<Duration> {
    let has_waited = row.queue_kind() == QueueKind::Window;
    let is_retried = !row.failures.is_empty() || row.first_seq.is_some();
    if has_waited || is_retried || !setup.has_timers {
        return None;
    }

    let rest = subscriber.wait.checked_sub(row.age?).filter(|rest| !rest.is_zero())?;
    // Deliveries with equal waits share a statement.
    Some(Duration::from_micros(whole_micros(rest).next_multiple_of(10_000)))
}

pub(super) fn after_handler(setup: &Setup, row: &DeliveryRow, result: &AttemptResult) -> Decision {
    let requested = |error| {
        let mut failure = failure(setup, row, error);
        failure.attempt.is_requested = true;
        failure
    };
    Decision::from(match result {
        AttemptResult::Applied => complete(setup, row),
        // The next claim reads whose record the inbox has, which decides the member's outcome.
        AttemptResult::Duplicate if row.member.is_some() && row.failures.is_empty() => {
            Transition::Excuse(failure(
                setup,
                row,
                &PublishError::failed("the inbox has this id already"),
            ))
        }
        AttemptResult::Duplicate => duplicate(setup, row),
        AttemptResult::Cancelled => Transition::Interrupt,
        // The next claim skips it, unless the inbox shows that the handler has committed after all.
        AttemptResult::Aborted(error) => Transition::Retry {
            failure: failure(setup, row, error),
            wait: Duration::ZERO,
            order: order(setup, row),
        },
        AttemptResult::Crashed => Transition::Crash { suspicion: suspects::after_crash(row) },
        AttemptResult::Unavailable(error) | AttemptResult::Stuck(error) => {
            Transition::Excuse(failure(setup, row, error))
        }
        AttemptResult::Postponed(error, wait) => Transition::Postpone {
            failure: requested(error),
            wait: *wait,
            order: order(setup, row),
        },
        AttemptResult::Throttled(error, wait) => {
            Transition::Throttle { failure: requested(error), wait: *wait }
        }
        AttemptResult::Disconnected(error) if row.disconnects == 0 => {
            setup.progress.unknown(1);
            Transition::Reconnect(failure(setup, row, error))
        }
        AttemptResult::Rejected(error, reason) => {
            return quarantine(setup, row, *reason, error, true);
        }
        AttemptResult::Failed(error) | AttemptResult::Disconnected(error) => {
            return failed(setup, row, error);
        }
    })
}

fn complete(setup: &Setup, row: &DeliveryRow) -> Transition {
    Transition::Complete { overtakes: setup.is_latest(&row.subscriber) }
}

fn duplicate(setup: &Setup, row: &DeliveryRow) -> Transition {
    setup.progress.duplicate_delivery();
    // A stop or a crash of the database can interrupt an attempt without a trace, so a record that the
    // claim found in the inbox counts as another message's only on proof.
    let may_have_run = row.is_applied || row.suspicion > 0 || !row.failures.is_empty();
    let (transition, cause) = match may_have_run && !row.is_repeat {
        true => (complete(setup, row), "an interrupted attempt may have committed"),
        false => (Transition::Duplicate, "its id may have been used again"),
    };
    tracing::warn!(
        event = "duplicate",
        subscriber = row.subscriber,
        id = row.names.id,
        source = row.names.source,
        topic = row.names.topic,
        "skipped a message that the subscriber has handled before; {cause}"
    );
    transition
}

fn failed(setup: &Setup, row: &DeliveryRow, error: &PublishError) -> Decision {
    if setup.is_last_attempt(row) {
        return quarantine(setup, row, QuarantineReason::Attempts, error, true);
    }
    setup.progress.failed(1);
    let wait = backoff(setup, row, row.failures_in_a_row().saturating_add(1));

    let order = order(setup, row);
    let seq = row.seq + prefixed::SEQ_OFFSET;
    let holds = reported_hold(order);
    let report = shown(row)
        .map(|message| Report::PublishFailed { seq, message, error: error.clone(), holds }.into());
    let transition = Transition::Retry { failure: failure(setup, row, error), wait, order };
    Decision { report, ..transition.into() }
}

pub(super) fn hung_error(setup: &Setup, row: &DeliveryRow) -> PublishError {
    let timeout = setup.subscriber(&row.subscriber).map_or(Duration::ZERO, |own| own.timeout);
    PublishError::failed(format!("the handler timed out after {timeout:?} and did not return"))
}

pub(super) fn backoff(setup: &Setup, row: &DeliveryRow, failures: u32) -> Duration {
    let wait = setup.policy(&row.subscriber, &row.names.topic).backoff.wait_with_jitter(failures);
    ticks::backoff_max(setup, row).map_or(wait, |wait_max| wait.min(wait_max))
}

pub(super) fn quarantine(
    setup: &Setup,
    row: &DeliveryRow,
    reason: QuarantineReason,
    error: &PublishError,
    counts_attempt: bool,
) -> Decision {
    setup.progress.quarantined(1);
    let may_be_overtaken = error.is_undecodable && setup.is_latest(&row.subscriber);
    let order = if reason == QuarantineReason::NoRoute || may_be_overtaken {
        Order::StepsAside
    } else {
        order_in_quarantine(setup, row)
    };
    let failure = failure(setup, row, error);
    // A body that is tried again at every deploy must run the give-up handler only the first time.
    let runs_give_up = failure.attempt.undecodable.as_ref().is_none_or(|one| one.requeues == 0);
    let report = Report::Quarantined {
        seq: row.seq + prefixed::SEQ_OFFSET,
        message: shown(row),
        reason,
        error: error.to_string(),
        holds: reported_hold(order),
        cause: Box::new(error.clone()),
    };
    let quarantine =
        Quarantine { failure, reason, order, counts_attempt, runs_give_up, keeps_claim: false };
    Decision { report: Some(report.into()), ..Transition::Quarantine(quarantine).into() }
}

pub(super) fn order_in_quarantine(setup: &Setup, row: &DeliveryRow) -> Order {
    // A member frees its key, because its batch could not finish while later members wait.
    if row.member.is_some() || setup.continues_after_give_up(&row.subscriber) {
        return Order::FreesKey;
    }
    order(setup, row)
}

pub(super) fn failure(setup: &Setup, row: &DeliveryRow, error: &PublishError) -> Failure {
    Failure {
        attempt: FailedAttempt {
            undecodable: error.is_undecodable.then(|| undecodable::record(setup, row).into()),
            ..FailedAttempt::new(setup.clock.now(), error.detail())
        },
        stack: error.response().unwrap_or_default().to_owned(),
        full_text: error.full_text().unwrap_or_default().to_owned(),
    }
}

/// Whether the later deliveries of the key wait for this one's retries.
fn keeps_order(setup: &Setup, row: &DeliveryRow) -> bool {
    setup.continues_after_give_up(&row.subscriber)
        || setup.policy(&row.subscriber, &row.names.topic).hold != Hold::None
}

pub(super) fn order(setup: &Setup, row: &DeliveryRow) -> Order {
    if row.line.is_some() && keeps_order(setup, row) { Order::HoldsKey } else { Order::FreesKey }
}

fn reported_hold(order: Order) -> Hold {
    if order == Order::HoldsKey { Hold::Key } else { Hold::None }
}

fn shown(row: &DeliveryRow) -> Option<Message> {
    row.message().ok().map(|message| prefixed::message(&row.subscriber, &message))
}

#[cfg(test)]
mod tests;
