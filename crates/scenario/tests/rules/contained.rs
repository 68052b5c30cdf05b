//! Rule 4: failure is contained. Backoffs and limits hold, crashes are bounded, and a signal reaches only its own message.

use std::collections::BTreeMap;
use std::time::Duration;

use super::facts::{CANCELS, DELETES, Facts, REPEATS, REQUEUES, SECOND, overlap, until};
use crate::entries::{Command, Conduct, Fault, Setting};
use crate::handler::RETRY_AFTER;
use crate::ledger::{Act, Call, Job, Span};

const CRASHES_MAX: usize = 8;
const MEMBER_ATTEMPTS: u32 = 10;

pub(super) fn check(facts: &Facts<'_>) {
    for call in &facts.ledger.calls {
        keeps_limits(facts, call);
        timeout_is_counted(facts, call);
        heeds_cancellation(facts, call);
        throttle_holds(facts, call);
        period_is_capped(facts, call);
    }

    for (job, history) in &facts.jobs {
        if !job.is_give_up() {
            history.calls.windows(2).for_each(|pair| waits_to_retry(facts, pair[0], pair[1]));
            attempts_are_counted(facts, &history.calls);
        }
    }
    for ((subscriber, _), calls) in &facts.lines {
        if facts.always_has(subscriber, Setting::Latest) {
            updates_share_a_backoff(facts, calls);
        }
    }

    crashes_are_bounded(facts);
    for (id, at) in &facts.ledger.published {
        let job = Job::new("", id);
        let is_late = facts.acts(CANCELS, &job).any(|act| act.span.end + SECOND < *at);
        if is_late && facts.is_calm(&(*at..*at)) && facts.stays_member(&job) {
            facts.report("a cancelled member was published", *at, id);
        }
    }
}

fn keeps_limits(facts: &Facts<'_>, call: &Call) {
    let definition = facts.definition(call);
    let running = facts.running(call.process, call.span.start);
    let transactions =
        running.iter().filter(|other| facts.holds_transaction(other, call.span.start)).count();
    let own = running.iter().filter(|other| other.job.subscriber == call.job.subscriber).count();

    let own_max = definition.get(Setting::Concurrency).unwrap_or(100) as usize;
    if transactions > facts.scenario.concurrency
        || (own > own_max && !call.job.is_give_up())
        || call.assignment.len() > definition.get(Setting::BatchMax).unwrap_or(1) as usize
    {
        facts.report("a worker exceeded a limit", call.span.start, &call.job);
    }
}

/// The attempt is stored, and a last one is quarantined, while the call still hangs.
fn timeout_is_counted(facts: &Facts<'_>, call: &Call) {
    let Call { job, span, .. } = call;
    if !call.is_overdue
        || facts.acted(REQUEUES, job, span)
        || facts.copies(job) > 1
        || facts.is_applied(job, span.end)
    {
        return;
    }

    let hung = facts.timeout_at(call) + SECOND * 6..span.end;
    for (at, row) in facts.rows(job).iter().filter(|(at, _)| hung.contains(at)) {
        let is_counted =
            row.attempts == call.attempt && row.is_quarantined() == call.is_last_attempt;
        if !is_counted && facts.is_calm(&(span.start..*at)) {
            facts.report("a hung call's timeout is not counted", *at, job);
        }
    }
}

fn heeds_cancellation(facts: &Facts<'_>, call: &Call) {
    let Call { job, span, .. } = call;
    let abort = facts.acts(&[Command::AbortBatch], job).next();
    let is_aborted = |act: &Act| act.span.start < span.end && !job.is_give_up();
    if call.is_signalled
        && abort.is_none_or(|act| act.span.start > span.end)
        && !facts.acts(&[Command::Abort], job).any(is_aborted)
    {
        facts.report("a signal reached another message", span.end, job);
    }

    if job.is_give_up() || !facts.is_calm(span) || !facts.stays_member(job) {
        return;
    }
    if facts.acts(CANCELS, job).any(|act| act.span.end + SECOND * 2 < span.start) {
        facts.report("a cancelled member started", span.start, job);
    }
    if abort.is_some_and(|act| act.span.end.max(span.start) + SECOND * 5 < span.end)
        && !call.is_signalled
    {
        facts.report("an abort did not reach its handler", span.end, job);
    }
}

/// Whether an operator or an abort may have ended one of the subscriber's waits.
fn was_hastened(facts: &Facts<'_>, subscriber: &str, span: &Span) -> bool {
    has_abort(facts, span) || was_hastened_by_operator(facts, subscriber, span)
}

fn has_abort(facts: &Facts<'_>, span: &Span) -> bool {
    facts.ledger.acts.iter().any(|act| act.command == Command::Abort && overlap(&act.span, span))
}

fn was_hastened_by_operator(facts: &Facts<'_>, subscriber: &str, span: &Span) -> bool {
    facts.ledger.acts.iter().any(|act| {
        [REQUEUES, DELETES, &[Command::Quarantine]]
            .iter()
            .any(|commands| commands.contains(&act.command))
            && act.subscriber.as_ref().is_none_or(|name| name == subscriber)
            && overlap(&act.span, span)
    })
}

fn throttle_holds(facts: &Facts<'_>, call: &Call) {
    // An aborted call's failure is not stored, so it starts no pause.
    if call.conduct != Conduct::Throttles || has_abort(facts, &(call.claimed_at..call.span.end)) {
        return;
    }

    let subscriber = &call.job.subscriber;
    let pause = call.span.end + SECOND * 2..call.span.end + facts.world.beats(RETRY_AFTER - 1);
    for other in facts.ledger.calls.iter().filter(|other| pause.contains(&other.span.start)) {
        let since = call.span.start..other.span.start;
        if other.job.subscriber == *subscriber
            && facts.is_calm(&since)
            && !was_hastened_by_operator(facts, subscriber, &since)
        {
            facts.report(
                "a throttled subscriber ran",
                since.end,
                format_args!("{} after {}", other.job, call.job.id),
            );
        }
    }
}

fn period_is_capped(facts: &Facts<'_>, call: &Call) {
    let Some(tick) = call.tick else { return };
    let caps = facts.scenario.versions_of(call.job.owner()).map(|definition| {
        let cap = facts.world.time_of(definition, Setting::PeriodMax).unwrap_or(Duration::MAX);
        cap.max(facts.world.interval(definition))
    });

    // Run now does not know the cap.
    let is_manual = facts.acted(
        &[Command::RunNow],
        &Job::new(call.job.owner(), &call.job.id),
        &until(call.span.end),
    );
    if !is_manual && Some(tick.at.duration_since(tick.since).unsigned_abs()) > caps.max() {
        facts.report("a tick's period is too long", call.span.start, &call.job);
    }
}

fn waits_to_retry(facts: &Facts<'_>, call: &Call, next: &Call) {
    let between = call.span.start..next.span.start;
    let is_requested = facts.acted(REQUEUES, &call.job, &between)
        || facts.acted(REPEATS, &call.job, &until(between.end));

    // A higher attempt proves that the failure was stored.
    let is_stored = facts.is_calm(&between)
        || (call.kept_claim && call.has_failed() && next.attempt > call.attempt);
    // A cap makes the same tick anew, after Run now has replaced it.
    let is_remade = facts.ledger.acts.iter().any(|act| {
        act.command == Command::RunNow
            && act.subscriber.as_ref() == Some(&call.job.subscriber)
            && overlap(&act.span, &between)
    });
    if is_requested || is_remade || !is_stored || !call.is_alone() || call.is_signalled {
        return;
    }

    // The backoff of a tick that has reached its cap ends at the next scheduled time.
    let is_capped = facts.ever_has(&call.job.subscriber, Setting::PeriodMax);
    let wait = match call.conduct {
        Conduct::Postpones => facts.world.beats(RETRY_AFTER),
        Conduct::Rejects => {
            return facts.report("a rejected message ran again", between.end, &call.job);
        }
        _ if !call.has_failed() => return,
        _ if call.is_last_attempt => {
            return facts.report("a last attempt was not the last", between.end, &call.job);
        }
        _ if is_capped => until_next_tick(facts, call).min(facts.backoff(call, call.attempt) / 2),
        _ => facts.backoff(call, call.attempt) / 2,
    };
    if next.span.start < call.span.end + wait.mul_f64(0.95) {
        facts.report("a retry came early", between.end, &call.job);
    }
}

fn until_next_tick(facts: &Facts<'_>, call: &Call) -> Duration {
    let started_at = (facts.world.origin + call.span.start).as_duration().as_secs_f64();
    let waits = facts.scenario.versions_of(&call.job.subscriber).map(|definition| {
        let interval = facts.world.interval(definition).as_secs_f64();
        Duration::from_secs_f64(interval - started_at % interval)
    });
    waits.min().unwrap().saturating_sub(call.span.end - call.span.start + SECOND)
}

fn attempts_are_counted(facts: &Facts<'_>, calls: &[&Call]) {
    let mut failures = 0;
    for call in calls {
        let limit = facts.definition(call).get(Setting::AttemptsMax);
        let limit = limit.or(call.batch.as_ref().map(|_| MEMBER_ATTEMPTS));
        let is_last = limit.is_some_and(|limit| call.attempt >= limit);

        if call.attempt > failures + 1 || call.is_last_attempt != is_last {
            facts.report("attempts are miscounted", call.span.start, &call.job);
        }
        failures += u32::from(call.is_alone() && call.may_use_attempt());
    }
}

fn updates_share_a_backoff(facts: &Facts<'_>, calls: &[&Call]) {
    let mut failures = 0;
    for pair in calls.windows(2) {
        let [call, next] = [pair[0], pair[1]];
        let between = call.span.start..next.span.start;
        let continues = call.has_failed()
            && call.is_alone()
            && !call.gives_up()
            && call.batch.is_none()
            && call.topic == next.topic
            && facts.is_calm(&between)
            && !has_abort(facts, &(call.claimed_at..call.span.start))
            && !was_hastened(facts, &call.job.subscriber, &between);

        failures = if continues { failures + 1 } else { 0 };
        if continues
            && next.span.start < call.span.end + facts.backoff(call, failures).mul_f64(0.45)
        {
            facts.report(
                "an update defeated the backoff",
                between.end,
                format_args!("{} after {}", next.job, call.job.id),
            );
        }
    }
}

/// A tick that replaces another has the same `since`, and shares its crashes.
fn crashes_are_bounded(facts: &Facts<'_>) {
    let mut streaks = BTreeMap::<_, Vec<&Call>>::new();

    for call in facts.ledger.calls.iter().filter(|call| !call.job.is_give_up()) {
        let work = call.tick.map_or(call.job.id.clone(), |tick| tick.since.to_string());
        let streak = streaks.entry((&call.job.subscriber, work)).or_default();
        let since = streak.first().unwrap_or(&call).span.start..call.span.end;
        let lost_count = facts
            .ledger
            .faults
            .iter()
            .any(|(fault, span)| *fault == Fault::Freeze && overlap(span, &since));
        if !call.has_crashed()
            || lost_count
            || was_hastened(facts, &call.job.subscriber, &since)
            || facts.acted(REPEATS, &call.job, &since)
        {
            streak.clear();
            continue;
        }

        streak.push(call);
        if streak.len() > CRASHES_MAX * facts.copies(&call.job) {
            facts.report(
                "crashes are not bounded",
                call.span.end,
                format_args!("{} keeps crashing", call.job.subscriber),
            );
        }
    }
}
