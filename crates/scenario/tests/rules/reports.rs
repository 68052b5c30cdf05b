//! Rule 5, for subscribers and messages: outcomes, reasons, states and explanations are true.

use sendoff_core::store::WaitsFor;
use sendoff_core::store::delivery::{
    DeliveryState, EndedDelivery, SubscriberState, SubscriberStatus,
};
use sendoff_core::time::Timestamp;

use super::facts::{
    CANCELS, DELETES, EVER, Facts, REPEATS, REQUEUES, SECOND, last, overlap, until,
};
use super::limits;
use crate::entries::{Command, Conduct, Feature, Setting};
use crate::ledger::{Call, Job, Moment, NEVER};
use crate::scenario::RETIRED;
use crate::view::{Row, View};

pub(super) fn check(facts: &Facts<'_>) {
    facts.ledger.outcomes.iter().for_each(|ended| outcome_is_true(facts, ended));

    for (job, history) in &facts.jobs {
        if let Some((at, row)) = history.rows.iter().find(|(_, row)| row.is_quarantined()) {
            quarantine_is_deserved(facts, row, *at);
        }

        let needs_outcome = !job.is_give_up()
            && !facts.scenario.has(Feature::NoOutcomes)
            && facts.ledger.message(&job.id).is_some()
            && facts.ledger.unfinished.is_none();
        let is_own =
            |ended: &EndedDelivery| ended.names.id == job.id && ended.subscriber == job.subscriber;
        if needs_outcome && !facts.ledger.outcomes.iter().any(is_own) {
            facts.report("an outcome is missing", NEVER, job);
        }
    }

    for message in &facts.ledger.outbox_quarantine {
        if !["operator", "no_route"].contains(&message.reason.as_str()) {
            facts.report(
                "a message without a subscriber has a wrong reason",
                NEVER,
                format_args!("{} is {}", message.id, message.reason),
            );
        }
    }

    for view in facts.ledger.views.iter().filter(|view| facts.is_calm(&(view.at..view.at))) {
        view.subscribers.iter().for_each(|status| state_is_true(facts, view, status));
        if let Some((row, waits_for)) = &view.why {
            explanation_is_true(facts, view, row, waits_for);
        }
    }
}

fn outcome_is_true(facts: &Facts<'_>, ended: &EndedDelivery) {
    let job = Job::new(&ended.subscriber, &ended.names.id);
    let is_applied = facts.is_applied(&job, NEVER);
    let is_repeated = facts.acted(REPEATS, &job, &EVER);
    let found_duplicate =
        facts.calls(&job).iter().any(|call| call.conduct == Conduct::FindsDuplicate);
    let is_replaceable = [Setting::Latest, Setting::Every]
        .iter()
        .any(|setting| facts.ever_has(&job.subscriber, *setting));
    // A cap can split a period, and so make a superseded tick anew.
    let is_remade = facts.ever_has(&job.subscriber, Setting::PeriodMax)
        && facts.calls(&job).iter().any(|call| {
            call.is_applied
                && facts.world.origin + call.span.end + facts.world.beats(1) / 2 >= ended.ended_at
        });

    let is_true = match ended.outcome.as_str() {
        "handled" => is_applied,
        "duplicate" => is_applied && (is_repeated || found_duplicate),
        "discarded" => job.subscriber == RETIRED || facts.acted(DELETES, &job, &EVER),
        "skipped" => (is_repeated || !is_applied) && facts.acted(CANCELS, &job, &EVER),
        "superseded" => (is_repeated || is_remade || !is_applied) && is_replaceable,
        _ => false,
    };
    if !is_true {
        facts.report("an outcome is false", NEVER, format_args!("{job} is {}", ended.outcome));
    }
}

fn quarantine_is_deserved(facts: &Facts<'_>, row: &Row, at: Moment) {
    let job = &row.job;
    let mut calls = facts.calls(job).iter().filter(|call| call.span.start < at && call.is_alone());

    let is_deserved = match row.reason.as_deref() {
        Some("operator") => facts.acted(&[Command::Quarantine], job, &until(at)),
        Some("attempts") => calls.any(|call| call.is_last_attempt && call.may_use_attempt()),
        Some("permanent") => {
            calls.any(|call| call.has_rejected())
                || facts.crashes_max(job, at + SECOND) >= 4
                || !facts.world.is_virtual()
        }
        Some("no_route") => !facts.always_takes(&job.subscriber, &row.topic),
        _ => false,
    };
    if !is_deserved {
        facts.report("a quarantine has no cause", at, job);
    }
}

fn state_is_true(facts: &Facts<'_>, view: &View, status: &SubscriberStatus) {
    let name = &status.name;
    let at = view.at;
    let is_paused = facts.pauses(&Job::new(name, ""), "", None).any(|pause| pause.contains(&at));
    let calls = Vec::from_iter(
        facts
            .ledger
            .calls
            .iter()
            .filter(|call| call.job.subscriber == *name && call.span.start < at),
    );
    let has_workers = facts
        .ledger
        .processes
        .iter()
        .any(|process| process.span.start + SECOND < at && at < process.span.end);

    let is_true = match status.state() {
        SubscriberState::Paused => is_paused,
        _ if is_paused => false,
        SubscriberState::NoWorker | SubscriberState::Removed => name == RETIRED || !has_workers,
        SubscriberState::Failing | SubscriberState::KeyBlocked => {
            calls.iter().any(|call| !call.is_applied)
        }
        SubscriberState::Limited => limits::may_be_limited(facts, name, at),
        SubscriberState::Ok => name != RETIRED,
        _ => true,
    };
    if !is_true {
        facts.report("a state is false", at, format_args!("{name} is {:?}", status.state()));
    }

    results_are_true(facts, status, &calls, at);

    // A limit is no fault, so it must not hide one.
    if !matches!(status.state(), SubscriberState::Ok | SubscriberState::Limited) {
        return;
    }
    if keeps_failing(facts, view, &calls) {
        let kind = if status.schedule.is_some() {
            "a failing schedule is ok"
        } else {
            "a failing subscriber is ok"
        };
        facts.report(kind, at, name);
    }
    if calls.iter().any(|call| {
        call.tick.is_some() && call.span.contains(&at) && at > facts.timeout_at(call) + SECOND * 6
    }) {
        facts.report("a hung schedule is ok", at, name);
    }
    if status.state() == SubscriberState::Ok
        && calls.is_empty()
        && view
            .rows
            .iter()
            .any(|row| row.job.subscriber == *name && has_waited_long(facts, row, at))
    {
        facts.report("a waiting subscriber is ok", at, name);
    }
}

/// A schedule shows its last success and its last failure, however long ago they were.
fn results_are_true(facts: &Facts<'_>, status: &SubscriberStatus, calls: &[&Call], at: Moment) {
    let Some(schedule) = &status.schedule else { return };
    let is_shown = |time: Option<Timestamp>, call: &Call| {
        // A hung last attempt is quarantined, and so has failed, before it returns.
        // An abort's signal can make it return in another way.
        let has_hung = call.conduct == Conduct::Hangs || (call.is_overdue && call.is_signalled);
        let ended_at =
            if has_hung { call.span.end.min(facts.timeout_at(call)) } else { call.span.end };
        time.is_some_and(|time| time + SECOND > facts.world.origin + ended_at)
    };
    let succeeded_at = schedule.results.succeeded_at;

    let mut stored = calls.iter().filter(|call| {
        call.span.end + SECOND < at && facts.is_calm(&(call.span.start..call.span.end + SECOND))
    });
    let hides_run = stored.any(|call| match call.conduct {
        Conduct::Succeeds | Conduct::Slow => !is_shown(succeeded_at, call),
        Conduct::Fails | Conduct::Hangs | Conduct::Rejects => {
            !is_shown(succeeded_at.max(schedule.results.failed_at), call)
        }
        _ => false,
    });
    if hides_run || (succeeded_at.is_some() && !calls.iter().any(|call| call.is_applied)) {
        facts.report("a schedule's results are false", at, &status.name);
    }
}

fn has_waited_long(facts: &Facts<'_>, row: &Row, at: Moment) -> bool {
    let waited = last(SECOND * 75, at);
    row.state == DeliveryState::Waiting
        && facts.rows(&row.job)[0].0 < waited.start
        && facts.ledger.acts.iter().all(|act| !overlap(&act.span, &waited))
        && facts.is_calm(&waited)
}

/// Three attempts in a row have failed, with no success for five seconds, and the work is still undone.
fn keeps_failing(facts: &Facts<'_>, view: &View, calls: &[&Call]) -> bool {
    let successes = calls.iter().filter(|call| call.is_applied && call.span.end < view.at);
    let since = successes.map(|call| call.span.end + SECOND * 2).max().unwrap_or_default();

    // Workers report every two seconds.
    let failures = Vec::from_iter(calls.iter().filter(|call| {
        call.is_alone()
            && !call.is_signalled
            && (call.has_failed() || call.has_rejected())
            && since < call.span.end
            && call.span.end + SECOND * 2 < view.at
    }));
    let [first, _, .., latest] = failures[..] else { return false };
    if view.at < first.span.end + SECOND * 8 || !facts.is_calm(&(since..view.at)) {
        return false;
    }

    let is_touched =
        facts.ledger.acts.iter().any(|act| overlap(&act.span, &(latest.span.start..view.at)));
    let has_ended = calls.iter().any(|call| call.span.end >= latest.span.end && call.gives_up());
    let is_cancelled = facts.acted(CANCELS, &latest.job, &until(view.at));
    let is_paused = facts.ledger.pauses.iter().any(|(_, pause)| pause.contains(&view.at));
    let is_dropped = !facts.always_takes(&latest.job.subscriber, &latest.topic);
    latest.tick.is_some() || !(is_touched || has_ended || is_cancelled || is_paused || is_dropped)
}

fn explanation_is_true(facts: &Facts<'_>, view: &View, row: &Row, waits_for: &WaitsFor) {
    let Row { job, topic, key, .. } = row;
    let at = view.at;
    if job.is_give_up() || facts.acted(REPEATS, job, &until(at)) {
        return;
    }

    let is_running = facts
        .calls(job)
        .iter()
        .any(|call| call.is_alone() && call.span.contains(&at) && facts.had_lease(call));
    let is_paused = facts.pauses(job, topic, key.as_deref()).any(|pause| pause.contains(&at));
    let is_true = match waits_for {
        WaitsFor::Operator => row.is_quarantined(),
        WaitsFor::HungHandler(_) => row.is_claimed,
        _ if row.is_quarantined() => false,
        WaitsFor::Handler(_) => row.is_claimed,
        WaitsFor::Message { id, .. } => view
            .rows
            .iter()
            .any(|other| other.job == Job::new(&job.subscriber, id) && other.key == *key),
        WaitsFor::Pause { .. } => is_paused,
        _ if is_running || is_paused => false,
        WaitsFor::Backoff(_) => row.state == DeliveryState::Retrying,
        WaitsFor::Worker(_) => !has_only_its_window(facts, view, row),
        _ => true,
    };
    if !is_true {
        facts.report(
            "an explanation is false",
            at,
            format_args!("{job} waits for {}", waits_for.as_str()),
        );
    }
}

/// Whether a message is in its window, and the workers have had nothing else to do.
fn has_only_its_window(facts: &Facts<'_>, view: &View, row: &Row) -> bool {
    let Some(sent) = facts.ledger.message(&row.job.id) else { return false };
    let definition = facts.current(&row.job.subscriber, view.at);
    let Some(window) = definition.and_then(|own| facts.world.time_of(own, Setting::Wait)) else {
        return false;
    };

    let recently = last(SECOND * 8, view.at);
    sent.key.is_some()
        && sent.batch.is_none()
        && view.at + SECOND < sent.transaction.start + window
        && facts.rows(&row.job)[0].0 + SECOND * 2 < view.at
        && facts.always_takes(&row.job.subscriber, sent.topic)
        && !facts.acted(REQUEUES, &row.job, &recently)
        && facts
            .ledger
            .acts
            .iter()
            .all(|act| act.span.end + SECOND * 2 < view.at || act.span.start > view.at)
        && facts.ledger.calls.iter().all(|call| !overlap(&call.span, &recently))
}
