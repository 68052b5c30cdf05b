//! Structured logs, to standard error. No password and no body is ever logged.

mod escape;
mod redirect;

use std::io::IsTerminal;
use std::time::Duration;

use sendoff_core::message::split_subscriber;
use sendoff_core::relay::{Alert, Hold, Report};
use sendoff_core::{Error, Message, PublishError};
use sendoff_server::operations::display;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;

pub(crate) use self::redirect::{Record, redirect};
use crate::configuration::{Configuration, settings};
use crate::terminal::LogWriter;

/// Initializes logging. With `quiet_scripts`, scripts log only errors unless the level is more
/// verbose than `info`.
pub(crate) fn begin(configuration: &Configuration, quiet_scripts: bool) {
    let level = configuration.text(&settings::LOG_LEVEL).unwrap_or("info");
    // Drivers log only warnings and errors, because their other output may contain secrets.
    let drivers = match level {
        "off" | "error" => level,
        _ => "warn",
    };
    let scripts = match level {
        "info" | "warn" if quiet_scripts => "error",
        _ => level,
    };
    // lapin logs several errors for each failure that Sendoff already reports. The NATS connector
    // says that it has given up, although Sendoff connects again.
    let filter = EnvFilter::new(format!(
        "{drivers},sendoff={level},sendoff_core={level},sendoff_stores={level},\
         sendoff_brokers={level},sendoff_script={level},script={scripts},lapin=off,\
         async_nats::connector=off"
    ));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| LogWriter)
        // It would report a failed write with `eprintln!`, which then panics.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    // This fails only if a subscriber is already installed.
    let _ = if configuration.text(&settings::LOG_FORMAT) == Some("json") {
        tracing::subscriber::set_global_default(
            builder
                .json()
                .flatten_event(true)
                .with_writer(|| escape::JsonLines(LogWriter))
                .finish(),
        )
    } else {
        tracing::subscriber::set_global_default(
            builder.fmt_fields(escape::Fields).finish().with(redirect::Redirect),
        )
    };
}

pub(crate) fn stray_variables(configuration: &Configuration) {
    for variable in &configuration.unknown_vars {
        tracing::warn!(event = "stray_variable", variable, "this variable is not a setting");
    }
}

/// Returns a hook that logs each relay report as one line with an `event` field, as listed in
/// `docs/reference/logs.md`. `target` is an address without a password, and `quarantine` is the
/// command that lists quarantined messages.
pub(crate) fn reports(target: &str, quarantine: &str) -> impl Fn(&Report) + Send + Sync + 'static {
    let (target, quarantine) = (target.to_owned(), quarantine.to_owned());
    move |report| log(report, &target, &quarantine)
}

/// The command that lists the quarantined messages of Sendoff's own outbox.
pub(crate) const QUARANTINE: &str = "sendoff messages list --state quarantined";

fn log(report: &Report, target: &str, quarantine: &str) {
    match report {
        Report::Quarantined { seq, message, reason, error, holds, .. } => {
            let details = (message.as_ref(), reason.as_str(), error.as_str());
            quarantined((*seq, *holds), details, target, quarantine);
        }
        Report::PublishFailed { seq, message, error, holds } => {
            publish_failed((*seq, *holds), message, error, target)
        }
        Report::TargetDown { target, error } => tracing::error!(
            event = "target_down", target_address = target, %error,
            "target unavailable; waiting for it"
        ),
        Report::TargetUp { target } => {
            tracing::info!(event = "target_up", target_address = target, "target available again")
        }
        Report::StandingBy { lanes } => tracing::warn!(
            event = "standing_by",
            lanes,
            "standing by: another relay holds the leases; this one takes over when it stops"
        ),
        Report::Waiting(error) => waiting(error),
        Report::StoreFailed(error) => tracing::error!(
            event = "store_failed", kind = error.kind().as_str(), %error,
            "the store failed; trying again"
        ),
        Report::GateFailed(error) => tracing::error!(
            event = "gate_failed", kind = error.kind().as_str(), %error,
            "the gate failed; trying again"
        ),
        Report::Fenced { seqs } => tracing::warn!(
            event = "fenced",
            count = seqs.len(),
            first_seq = seqs.first(),
            "publish results came too late: another relay owns their lanes now"
        ),
        Report::Lagging { oldest_due, bound } => tracing::warn!(
            event = "lagging",
            oldest_due_ms = millis(*oldest_due),
            bound_ms = millis(*bound),
            target_address = target,
            "the oldest due message is too old: check whether the target is down or too slow"
        ),
        Report::Growing { alert, count, bound } => tracing::warn!(
            event = "growing",
            alert = alert.as_str(),
            count,
            bound,
            target_address = target,
            "{}",
            advice(*alert, quarantine)
        ),
        Report::Recovered { alert } => {
            tracing::info!(event = "recovered", alert = alert.as_str(), "alert cleared")
        }
        Report::Stalled(_) | Report::Resumed => stall(report),
        // A report from a newer library. It may contain a message, so it is not printed.
        _ => tracing::warn!(event = "other", "the relay reported an unknown event"),
    }
}

/// Logs a change that a command made, as the admin API logs its own.
pub(crate) fn change(action: &str, selection: serde_json::Value, count: u64) {
    let (user, subject) = (std::env::var("USER").ok(), display::logged(selection));
    tracing::info!(
        event = "admin_change", user, action, %subject, count, "an operator made a change"
    );
}

/// Logs the start or end of a stall.
pub(crate) fn stall(report: &Report) {
    match report {
        Report::Stalled(stall) => tracing::error!(
            event = "stalled",
            cause = stall.cause.as_str(),
            detail = stall.detail,
            advice = stall.advice,
            blocker_pid = stall.blocker.as_ref().and_then(|blocker| blocker.pid),
            "delivery has stalled"
        ),
        Report::Resumed => tracing::info!(
            event = "resumed",
            advice = "single messages may still fail; see `sendoff messages list --state retrying`",
            "the stall has ended"
        ),
        _ => {}
    }
}

fn waiting(error: &Error) {
    tracing::warn!(
        event = "waiting", kind = error.kind().as_str(), %error,
        "rows are blocked by a lock or constraint; retrying"
    );
}

fn publish_failed(
    (seq, holds): (i64, Hold),
    message: &Message,
    error: &PublishError,
    target: &str,
) {
    let delivery = split_subscriber(message.topic());
    let what = delivery.map_or("publish failed and".to_owned(), |(subscriber, topic)| {
        format!("subscriber {subscriber} failed on a message of topic {topic}; the message")
    });
    tracing::warn!(
        event = "publish_failed", subscriber = delivery.map(|(subscriber, _)| subscriber),
        seq, id = message.id(), source = message.source(), topic = message.topic(),
        target_address = target, %error, holds = holds.as_str(),
        "{what} will be retried{}",
        match holds {
            Hold::None => "",
            Hold::Key => ", and the later messages of its key wait for it",
            Hold::All => ", and every later message waits for it",
        }
    );
}

fn quarantined(
    (seq, holds): (i64, Hold),
    (message, reason, error): (Option<&Message>, &str, &str),
    target: &str,
    quarantine: &str,
) {
    let (id, source, topic) =
        message.map_or(("", "", ""), |message| (message.id(), message.source(), message.topic()));
    let delivery = split_subscriber(topic);
    let what = delivery.map_or("a message".to_owned(), |(subscriber, topic)| {
        format!("a message of topic {topic} for subscriber {subscriber}")
    });
    tracing::error!(
        event = "quarantined",
        subscriber = delivery.map(|(subscriber, _)| subscriber),
        seq,
        id,
        source,
        topic,
        target_address = target,
        reason,
        error,
        holds = holds.as_str(),
        "{what} was quarantined{}; see `{quarantine}`",
        match holds {
            Hold::None => ", and later messages continue",
            Hold::Key | Hold::All => " and holds the later messages of its key",
        }
    );
}

fn advice(alert: Alert, quarantine: &str) -> String {
    match alert {
        Alert::Held => "many messages are held: `sendoff status` names what they wait for".into(),
        Alert::Quarantined => {
            format!("messages are quarantined: see `{quarantine}`, fix the cause, requeue")
        }
        _ => "many messages are due: check whether the target is down or too slow, or add a relay"
            .into(),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
