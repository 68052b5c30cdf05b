//! Defines and renders the metrics of every process. `docs/reference/metrics.md` documents them.
//!
//! There is no metrics library: embedding applications have their own, and a registry would duplicate every
//! counter. Tracing uses only the OpenTelemetry API, since an exporter would add a network client and a
//! queue.

use sendoff_core::consumer::ConsumerStatus;
use sendoff_core::relay::{RelayCounters, Timings};
use sendoff_core::store::delivery::{
    IntakeStatus, ScheduleStatus, SubscriberState, SubscriberStatus,
};
use sendoff_core::store::{AgeFrom, SlotStatus, StallCause};

use super::exposition::{Kind, Metric, Page};
use crate::operations::sample::Sample;

pub(super) const fn counter(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Counter, help }
}

pub(super) const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Gauge, help }
}

const fn histogram(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Histogram, help }
}

const BUILD: Metric = gauge("sendoff_build_info", "Always 1; labelled with the version.");
const READY: Metric = gauge("sendoff_ready", "1 if /health/ready returns 200, else 0.");

const STALLED: Metric =
    gauge("sendoff_stalled", "1 while delivery is stalled for this cause, else 0.");
const DUPLICATES: Metric = counter(
    "sendoff_relay_publishes_duplicate_total",
    "Confirmed publishes that the target dropped as duplicates.",
);

/// A metric and the function that reads it from the relay's counters.
type OfCounters = (Metric, fn(&RelayCounters) -> u64);

/// Publish metrics, labelled by target.
const OF_TARGET: [OfCounters; 6] = [
    (counter("sendoff_relay_publishes_begun_total", "Publishes started."), |t| t.begun),
    (
        counter("sendoff_relay_publishes_confirmed_total", "Publishes confirmed by the target."),
        |t| t.confirmed,
    ),
    (
        counter("sendoff_relay_publishes_failed_total", "Failed publishes that will be retried."),
        |t| t.failed,
    ),
    (counter("sendoff_relay_publishes_unknown_total", "Publishes with an unknown outcome."), |t| {
        t.unknown
    }),
    (gauge("sendoff_relay_publishes_in_flight", "Publishes awaiting a result."), |t| t.in_flight),
    (gauge("sendoff_relay_target_down", "Number of unavailable targets."), |t| t.targets_down),
];

/// Metrics of the whole relay.
const OF_RELAY: [OfCounters; 7] = [
    (counter("sendoff_relay_rows_read_total", "Rows fetched from the store."), |t| t.read),
    (counter("sendoff_relay_messages_settled_total", "Messages recorded as published."), |t| {
        t.settled
    }),
    (counter("sendoff_relay_messages_quarantined_total", "Messages quarantined."), |t| {
        t.quarantined
    }),
    (
        counter(
            "sendoff_relay_verdicts_fenced_total",
            "Publish results ignored after losing a lane.",
        ),
        |t| t.fenced,
    ),
    (counter("sendoff_relay_looks_total", "Polls of the store."), |t| t.looks),
    (counter("sendoff_relay_settlements_total", "Batches of publish results written."), |t| {
        t.settlements
    }),
    (counter("sendoff_relay_store_failures_total", "Failed calls to the store."), |t| {
        t.store_failures
    }),
];

/// Metrics that only a relay with lanes has.
const OF_LANES: [OfCounters; 6] = [
    (counter("sendoff_relay_messages_held_total", "Messages held to preserve key order."), |t| {
        t.held
    }),
    (counter("sendoff_relay_lanes_taken_total", "Lanes acquired."), |t| t.lanes_taken),
    (counter("sendoff_relay_lanes_left_total", "Lanes released or lost."), |t| t.lanes_left),
    (gauge("sendoff_relay_lanes_owned", "Lanes currently owned."), |t| t.lanes_owned),
    (gauge("sendoff_relay_window_rows", "Rows buffered in memory."), |t| t.window_rows),
    (gauge("sendoff_relay_window_bytes", "Message bytes buffered in memory."), |t| t.window_bytes),
];

const PUBLISH: Metric = histogram(
    "sendoff_relay_publish_duration_seconds",
    "Time from the start of a publish to its confirmation.",
);
const LAG: Metric = histogram(
    "sendoff_relay_message_lag_seconds",
    "Time from a message becoming due to its confirmation.",
);
const STORE_UP: Metric =
    gauge("sendoff_store_up", "1 if the last backlog query succeeded, else 0.");
const OLDEST: Metric = gauge(
    "sendoff_outbox_oldest_due_age_seconds",
    "Age of the oldest due message; 0 if none is due.",
);

/// A metric of the backlog, if the store counts it.
type OfBacklog = (Metric, fn(&Sample) -> Option<u64>);

const OF_BACKLOG: [OfBacklog; 7] = [
    (
        gauge("sendoff_outbox_due_messages", "Due messages, including retries; capped at 100000."),
        |s| Some(s.due),
    ),
    (gauge("sendoff_outbox_retrying_messages", "Retrying messages; capped at 100000."), |s| {
        s.retrying
    }),
    (
        gauge(
            "sendoff_outbox_postponed_messages",
            "Messages that wait for their target; capped at 100000.",
        ),
        |s| s.postponed,
    ),
    (
        gauge(
            "sendoff_outbox_delayed_messages",
            "Messages that are not due yet; capped at 100000.",
        ),
        |s| s.delayed,
    ),
    (
        gauge(
            "sendoff_outbox_held_messages",
            "Messages held to preserve key order; capped at 100000.",
        ),
        |s| Some(s.held),
    ),
    (gauge("sendoff_outbox_paused_messages", "Paused messages; capped at 100000."), |s| s.paused),
    (
        gauge("sendoff_outbox_quarantined_messages", "Quarantined messages; capped at 100000."),
        |s| Some(s.quarantined),
    ),
];

const INBOX_QUARANTINED: Metric = gauge(
    "sendoff_inbox_quarantined_messages",
    "Messages that consumers have quarantined; capped at 1000.",
);

const HIDDEN: Metric = gauge(
    "sendoff_outbox_hidden_messages",
    "Rows of an external table found to be neither pending, published nor quarantined.",
);

type OfSubscriber = (Metric, fn(&SubscriberStatus) -> f64);

const OF_SUBSCRIBER: [OfSubscriber; 13] = [
    (gauge("sendoff_subscriber_blocker_pid", "The session that blocks it, or 0."), |s| {
        s.lock.as_ref().and_then(|lock| lock.blocker.as_ref()?.pid).unwrap_or(0).into()
    }),
    (
        gauge("sendoff_subscriber_stuck_workers", "Workers that hung calls keep from running it."),
        |s| s.stuck_workers() as f64,
    ),
    (
        gauge("sendoff_subscriber_throttled_seconds", "Time left of a pause that it asked for."),
        |s| s.throttled_for.as_secs_f64(),
    ),
    (gauge("sendoff_subscriber_lag_seconds", "Longest wait for a free handler."), |s| {
        s.lag.as_secs_f64()
    }),
    (gauge("sendoff_subscriber_workers", "Live workers that run it."), |s| s.workers.len() as f64),
    (gauge("sendoff_subscriber_running_deliveries", "Deliveries being handled."), |s| {
        s.running() as f64
    }),
    (
        gauge(
            "sendoff_subscriber_waiting_deliveries",
            "Deliveries that have not started; capped at 100000.",
        ),
        |s| s.waiting as f64,
    ),
    (
        gauge("sendoff_subscriber_retrying_deliveries", "Retrying deliveries; capped at 100000."),
        |s| s.retrying as f64,
    ),
    (
        gauge(
            "sendoff_subscriber_quarantined_deliveries",
            "Quarantined deliveries; capped at 100000.",
        ),
        |s| s.quarantined as f64,
    ),
    (
        gauge(
            "sendoff_subscriber_oldest_wait_seconds",
            "Age of the oldest waiting or retrying delivery.",
        ),
        |s| s.oldest_wait.as_secs_f64(),
    ),
    (counter("sendoff_subscriber_handled_total", "Successful attempts."), |s| {
        s.total.known().map_or(f64::NAN, |total| total.handled as f64)
    }),
    (counter("sendoff_subscriber_failed_total", "Failed attempts."), |s| {
        s.total.known().map_or(f64::NAN, |total| total.failed as f64)
    }),
    (counter("sendoff_subscriber_handler_seconds_total", "Time that all attempts took."), |s| {
        s.total.known().map_or(f64::NAN, |total| total.busy.as_secs_f64())
    }),
];

type OfBroker = (Metric, fn(&IntakeStatus) -> Option<u64>);

const OF_BROKER: [OfBroker; 4] = [
    (
        gauge("sendoff_subscriber_broker_lag_messages", "Messages that wait at its broker."),
        |intake| intake.lag,
    ),
    (
        gauge(
            "sendoff_subscriber_broker_deleted_messages",
            "Messages that its broker deleted unread, since the live workers started.",
        ),
        IntakeStatus::known_deleted,
    ),
    (
        counter(
            "sendoff_subscriber_broker_ignored_total",
            "Messages of its broker whose topic no subscriber of the queue takes.",
        ),
        |intake| Some(intake.ignored),
    ),
    (
        counter(
            "sendoff_subscriber_broker_duplicates_total",
            "Messages of its broker whose source and id had been stored before.",
        ),
        |intake| Some(intake.duplicates),
    ),
];

const SUBSCRIBER_STATE: Metric =
    gauge("sendoff_subscriber_state", "1 for its current state, else 0.");

type OfSchedule = (Metric, fn(&ScheduleStatus) -> Option<f64>);

const OF_SCHEDULE: [OfSchedule; 5] = [
    (gauge("sendoff_schedule_overdue_seconds", "How long a due tick has waited to start."), |s| {
        Some(s.overdue.as_secs_f64())
    }),
    (gauge("sendoff_schedule_last_tick_timestamp_seconds", "Unix time of the last tick."), |s| {
        s.last_at.map(|at| at.as_duration().as_secs_f64())
    }),
    (gauge("sendoff_schedule_next_tick_timestamp_seconds", "Unix time of the next tick."), |s| {
        Some(s.next_at.as_duration().as_secs_f64())
    }),
    (
        gauge(
            "sendoff_schedule_last_success_timestamp_seconds",
            "Unix time of the last successful run.",
        ),
        |s| s.results.succeeded_at.map(|at| at.as_duration().as_secs_f64()),
    ),
    (gauge("sendoff_schedule_last_run_failed", "1 if the last run failed, else 0."), |s| {
        Some(s.results.failed_at.is_some().into())
    }),
];

type OfSlot = (Metric, fn(&SlotStatus) -> f64);

const OF_SLOT: [OfSlot; 4] = [
    (gauge("sendoff_wal_lag_bytes", "WAL written since the slot's position."), |s| {
        s.lag_bytes as f64
    }),
    (gauge("sendoff_wal_lag_seconds", "Age of the slot's position."), |s| s.lag_ms as f64 / 1e3),
    (gauge("sendoff_wal_retained_bytes", "WAL kept for the slot."), |s| s.retained_bytes as f64),
    (gauge("sendoff_wal_gap", "1 if messages may be missing, else 0."), |s| s.gap.is_some().into()),
];

type OfConsumer = (Metric, fn(&ConsumerStatus) -> u64);

const OF_CONSUMER: [OfConsumer; 11] = [
    (
        counter("sendoff_consumer_messages_handled_total", "Messages that the handler accepted."),
        |c| c.counters.handled + c.counters.repeats,
    ),
    (counter("sendoff_consumer_messages_quarantined_total", "Messages quarantined."), |c| {
        c.counters.quarantined
    }),
    (
        counter(
            "sendoff_consumer_messages_gone_total",
            "Messages that the broker deleted before they were handled.",
        ),
        |c| c.counters.gone,
    ),
    (
        counter("sendoff_consumer_attempts_failed_total", "Failed attempts that will be retried."),
        |c| c.counters.retried,
    ),
    (
        counter(
            "sendoff_consumer_calls_postponed_total",
            "Calls that found the handler unavailable.",
        ),
        |c| c.postponed,
    ),
    (
        counter(
            "sendoff_consumer_store_failures_total",
            "Messages retried because the store failed.",
        ),
        |c| c.counters.store_failures,
    ),
    (
        gauge(
            "sendoff_consumer_active",
            "1 while this process handles messages, 0 while it stands by.",
        ),
        |c| c.is_active.into(),
    ),
    (gauge("sendoff_consumer_handler_down", "1 while the handler is unavailable, else 0."), |c| {
        c.outage.is_some().into()
    }),
    (gauge("sendoff_consumer_messages_in_flight", "Messages being handled."), |c| c.running),
    (gauge("sendoff_consumer_messages_buffered", "Messages in memory."), |c| c.buffered),
    (gauge("sendoff_consumer_stalled", "1 while some messages cannot arrive, else 0."), |c| {
        c.backlog.stall.is_some().into()
    }),
];

const CONSUMER_LAG: Metric =
    gauge("sendoff_consumer_lag_messages", "Messages that the broker holds for this process.");

/// Which of the optional relay metrics have a value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Known {
    /// False for a relay with row locks.
    pub(super) lanes: bool,
    /// False for an external table, which does not give the age of its messages.
    pub(super) lag: bool,
}

pub(super) fn process(page: &mut Page, ready: bool) {
    page.value(&BUILD, &[("version", env!("CARGO_PKG_VERSION"))], 1.0);
    page.value(&READY, &[], u8::from(ready));
}

pub(super) fn relay(
    page: &mut Page,
    target: &str,
    counters: &RelayCounters,
    timings: &Timings,
    known: Known,
) {
    let label = ("target", target);
    for (metric, of) in &OF_TARGET {
        page.count(metric, &[label], of(counters));
    }
    page.histogram(&PUBLISH, label, None, &timings.publish());
    if known.lag {
        for (word, from) in [("commit", AgeFrom::Commit), ("creation", AgeFrom::Creation)] {
            page.histogram(&LAG, label, Some(("since", word)), &timings.lag(from));
        }
    }
    // Omit these for a row-lock relay: zero lanes would suggest that it is not working.
    let of_lanes = if known.lanes { &OF_LANES[..] } else { &[] };
    for (metric, of) in OF_RELAY.iter().chain(of_lanes) {
        page.count(metric, &[], of(counters));
    }
}

pub(super) fn consumer(page: &mut Page, status: &ConsumerStatus) {
    for (metric, of) in &OF_CONSUMER {
        page.count(metric, &[("consumer", &status.name)], of(status));
    }

    page.head(&CONSUMER_LAG);
    if let Some(messages) = status.backlog.messages {
        page.count(&CONSUMER_LAG, &[("consumer", &status.name)], messages);
    }
}

pub(super) fn duplicates(page: &mut Page, target: &str, count: u64) {
    page.count(&DUPLICATES, &[("target", target)], count);
}

pub(super) fn stall(page: &mut Page, current: Option<StallCause>) {
    for cause in StallCause::ALL {
        page.value(&STALLED, &[("cause", cause.as_str())], u8::from(current == Some(*cause)));
    }
}

pub(super) fn outbox(page: &mut Page, sample: Option<&Sample>) {
    page.value(&STORE_UP, &[], u8::from(sample.is_some()));
    // Omit unknown values, because zero would look healthy.
    let Some(sample) = sample else { return };
    if let Some(lag_ms) = sample.lag_ms {
        page.value(&OLDEST, &[], lag_ms as f64 / 1e3);
    }
    for (metric, of) in &OF_BACKLOG {
        if let Some(count) = of(sample) {
            page.count(metric, &[], count);
        }
    }
    page.head(&INBOX_QUARANTINED);
    if let Some(count) = sample.inbox_quarantined {
        page.count(&INBOX_QUARANTINED, &[], count);
    }
}

pub(super) fn subscribers(page: &mut Page, all: &[SubscriberStatus]) {
    page.head(&SUBSCRIBER_STATE);
    for one in all {
        for state in SubscriberState::ALL {
            page.value(
                &SUBSCRIBER_STATE,
                &[("subscriber", &one.name), ("state", state.as_str())],
                one.state() == *state,
            );
        }
    }
    for (metric, of) in &OF_SUBSCRIBER {
        page.head(metric);
        for one in all {
            page.value(metric, &[("subscriber", &one.name)], of(one));
        }
    }

    for (metric, of) in &OF_BROKER {
        page.head(metric);
        for status in all {
            if let Some(value) = status.intake.as_ref().and_then(*of) {
                page.count(metric, &[("subscriber", &status.name)], value);
            }
        }
    }

    for (metric, of) in &OF_SCHEDULE {
        page.head(metric);
        for one in all {
            if let Some(value) = one.schedule.as_ref().and_then(*of) {
                page.value(metric, &[("subscriber", &one.name)], value);
            }
        }
    }
}

pub(super) fn hidden(page: &mut Page, count: Option<u64>) {
    page.head(&HIDDEN);
    if let Some(count) = count {
        page.count(&HIDDEN, &[], count);
    }
}

pub(super) fn slots(page: &mut Page, slots: &[SlotStatus]) {
    for (metric, of) in &OF_SLOT {
        page.head(metric);
        for slot in slots {
            page.value(metric, &[("slot", &slot.slot)], of(slot));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use sendoff_core::store::Stats;

    use super::super::backlog::COUNT_MAX;
    use super::*;

    /// Name and kind of every metric on a page that has all of them.
    fn written() -> BTreeMap<String, String> {
        let mut page = Page::default();
        page.value(&BUILD, &[], 1.0);
        page.value(&READY, &[], 1.0);
        let timings = Timings::default();
        relay(
            &mut page,
            "file:out.jsonl",
            &RelayCounters::default(),
            &timings,
            Known { lanes: true, lag: true },
        );
        outbox(&mut page, Some(&Sample::from(&Stats::default())));
        let text = page.text();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        types
            .map(|line| line.split_once(' ').unwrap())
            .map(|(name, kind)| (name.to_owned(), kind.to_owned()))
            .collect()
    }

    #[test]
    fn unknown_metrics_are_omitted() {
        let mut page = Page::default();
        let (counters, timings) = (RelayCounters::default(), Timings::default());
        relay(&mut page, "file:out.jsonl", &counters, &timings, Known { lanes: false, lag: false });
        outbox(&mut page, Some(&Sample { due: 3, ..Sample::default() }));
        let text = page.text();
        for absent in ["lanes", "message_lag", "oldest_due_age", "retrying"] {
            assert!(!text.contains(absent), "{absent}: {text}");
        }
        assert!(text.contains("sendoff_outbox_due_messages 3\n"), "{text}");
    }

    #[test]
    fn metric_names_have_conventional_suffixes() {
        for (name, kind) in written() {
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
            assert_eq!(name.ends_with("_seconds"), kind == "histogram" || name.contains("_age_"));
        }
    }

    #[test]
    fn help_texts_state_the_count_cap() {
        let word = COUNT_MAX.to_string();
        assert!(OF_BACKLOG.iter().all(|(metric, _)| metric.help.contains(&word)));
    }

    #[test]
    fn a_store_that_does_not_answer_has_no_counts() {
        let mut page = Page::default();
        outbox(&mut page, None);
        let text = page.text();
        assert!(text.contains("sendoff_store_up 0\n"), "{text}");
        assert!(!text.contains("sendoff_outbox"), "{text}");
    }
}
