//! Decides what becomes of a claimed delivery, before and after its handler.

use std::time::Duration;

use super::handler::Outcome;
use super::parts::Parts;
use super::subscriber::Subscriber;
use super::{suspects, undecodable};
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};
use crate::relay::{Hold, Report};
use crate::store::delivery::{
    Change, DeliveryRow, DeliveryState, GiveUp, Release, Subscribers, prefixed, queue,
};
use crate::store::{FailedAttempt, PauseScope, QuarantineReason};

/// Keeps workers from passing a delivery back and forth.
pub(super) const PASS_AFTER: Duration = Duration::from_secs(1);

/// What to store, and what to report once it is stored.
pub(super) struct Decision {
    pub(super) change: Change,
    pub(super) report: Option<Box<Report>>,
}

impl From<Release> for Decision {
    fn from(release: Release) -> Self {
        Self { change: release.into(), report: None }
    }
}

/// Returns the message if its handler may run. `all` must have been read after the claim if the
/// subscriber does not take its topic.
pub(super) fn screen(
    parts: &Parts,
    subscriber: &Subscriber,
    row: &DeliveryRow,
    pauses: &[PauseScope],
    all: &Subscribers,
) -> Result<Message, Decision> {
    let quarantine = |reason, error: &str| {
        quarantine(parts, row, Release::default(), reason, &PublishError::permanent(error))
    };
    let park = |queue, wait| {
        parts.progress.parked(1);
        Release {
            state: Some(DeliveryState::Parked),
            queue: Some(queue),
            wait,
            ..Release::default()
        }
        .into()
    };
    let message = row
        .message()
        .map_err(|error| quarantine(QuarantineReason::Undecodable, &error.to_string()))?;
    let topic = message.topic();
    Err(if row.is_applied {
        duplicate(parts, row)
    } else if row.is_cancelled {
        Decision { change: Change::Skip, report: None }
    } else if let Some(pause) = queue::pause_for(pauses, &row.subscriber, topic, message.key()) {
        park(queue::of_pause(&row.subscriber, pause), Duration::ZERO)
    } else if suspects::is_fatal(row) {
        quarantine(
            QuarantineReason::Permanent,
            "the process kept dying while it handled this message",
        )
    } else if subscriber.takes(topic) {
        return Ok(message);
    } else if all.takes(&row.subscriber, topic) {
        park(
            subscriber.queue_for_others(),
            PASS_AFTER * u32::from(row.state == DeliveryState::Parked),
        )
    } else {
        quarantine(QuarantineReason::NoRoute, "its subscriber no longer takes this topic")
    })
}

pub(super) fn decide(parts: &Parts, row: &DeliveryRow, outcome: &Outcome) -> Decision {
    match outcome {
        Outcome::Applied => Decision { change: Change::Complete, report: None },
        Outcome::Duplicate => duplicate(parts, row),
        Outcome::Failed(error) => failed(parts, row, error),
        Outcome::Cancelled => {
            Release { suspicion: Some(row.suspicion), ..Release::default() }.into()
        }
        Outcome::Crashed => {
            Release { suspicion: suspects::after_crash(row), ..Release::default() }.into()
        }
    }
}

fn duplicate(parts: &Parts, row: &DeliveryRow) -> Decision {
    parts.progress.duplicate_delivery();
    let (change, cause) = match row.suspicion > 0 || !row.failures.is_empty() {
        true => (Change::Complete, "an interrupted attempt may have committed"),
        false => (Change::Duplicate, "its id may have been used again"),
    };
    tracing::warn!(
        event = "duplicate",
        subscriber = row.subscriber,
        id = row.names.id,
        source = row.names.source,
        topic = row.names.topic,
        "skipped a message that the subscriber has handled before; {cause}"
    );
    Decision { change, report: None }
}

/// Bounds a wait that a handler asks for, which uses no attempt.
pub(super) fn requested(wait: Duration) -> Duration {
    wait.clamp(Duration::from_millis(50), Duration::from_secs(86_400))
}

fn failed(parts: &Parts, row: &DeliveryRow, error: &PublishError) -> Decision {
    let (policy, attempts) =
        (parts.policy(&row.subscriber, &row.names.topic), row.attempts.saturating_add(1));
    let retry = Release {
        suspicion: Some(row.suspicion),
        ..with_failure(parts, row, error, Release::default())
    };
    let line = (holds(parts, row) == Hold::None).then_some(None);
    match error.class() {
        PublishClass::Unreachable => return retry.into(),
        PublishClass::Postponed { wait } => {
            return Release { wait: requested(wait), line, ..retry }.into();
        }
        PublishClass::Throttled { wait } => {
            let (queue, wait) =
                queue::of_throttle(&row.subscriber, parts.clock.now(), requested(wait));
            return Release { queue: Some(queue), wait, ..retry }.into();
        }
        PublishClass::Lost if row.disconnects == 0 => {
            parts.progress.unknown(1);
            return Release { disconnects: Some(1), ..retry }.into();
        }
        _ => {}
    }
    let counted = Release { attempts: Some(attempts), suspicion: Some(0), ..retry };
    let is_last = parts.is_last_attempt(row);
    if let Some(reason) =
        error.quarantine_reason().or(is_last.then_some(QuarantineReason::Attempts))
    {
        return quarantine(parts, row, counted, reason, error);
    }
    parts.progress.failed(1);
    let (holds, wait) = (holds(parts, row), policy.backoff.wait_with_jitter(attempts));
    let seq = row.seq + prefixed::SEQ_OFFSET;
    let report = shown(row)
        .map(|message| Report::PublishFailed { seq, message, error: error.clone(), holds }.into());
    Decision { report, ..Release { wait, line, ..counted }.into() }
}

fn quarantine(
    parts: &Parts,
    row: &DeliveryRow,
    release: Release,
    reason: QuarantineReason,
    error: &PublishError,
) -> Decision {
    parts.progress.quarantined(1);
    let (holds, line) = match holds(parts, row) {
        // Its key goes on. It keeps its order with others like it, in case the deploy is rolled back.
        _ if reason == QuarantineReason::NoRoute => {
            (Hold::None, Some(row.line.map(|line| line | 1)))
        }
        // A member would keep the later ones of its key, and so its batch, from finishing.
        holds if holds == Hold::None || row.member.is_some() => (Hold::None, Some(None)),
        holds => (holds, None),
    };
    // The give-up handler has heard of this body already, and must not run again at every deploy.
    let is_repeat = error.is_undecodable && undecodable::record(parts, row).requeues > 0;
    let release = Release {
        state: Some(DeliveryState::Quarantined),
        reason: Some(reason.as_str().to_owned()),
        give_up: (!is_repeat).then(|| GiveUp {
            reason: reason.as_str().to_owned(),
            error: Some(error.detail().to_owned()),
            attempts: release.attempts.unwrap_or(row.attempts),
        }),
        line,
        ..with_failure(parts, row, error, release)
    };
    let (seq, cause, error) =
        (row.seq + prefixed::SEQ_OFFSET, Box::new(error.clone()), error.to_string());
    let report = Report::Quarantined { seq, message: shown(row), reason, error, holds, cause };
    Decision { report: Some(report.into()), ..release.into() }
}

fn with_failure(
    parts: &Parts,
    row: &DeliveryRow,
    error: &PublishError,
    release: Release,
) -> Release {
    let failure = FailedAttempt {
        undecodable: error.is_undecodable.then(|| undecodable::record(parts, row).into()),
        ..FailedAttempt::new(parts.clock.now(), error.detail())
    };
    Release {
        state: Some(DeliveryState::Retrying),
        queue: Some(row.subscriber.clone()),
        failures: Some(failure.prepend_to(&row.failures)),
        stack: Some(error.response().unwrap_or_default().to_owned()),
        error_detail: Some(error.full_text().unwrap_or_default().to_owned()),
        ..release
    }
}

fn holds(parts: &Parts, row: &DeliveryRow) -> Hold {
    row.line.map_or(Hold::None, |_| parts.policy(&row.subscriber, &row.names.topic).hold)
}

fn shown(row: &DeliveryRow) -> Option<Message> {
    row.message().ok().map(|message| prefixed::message(&row.subscriber, &message))
}
