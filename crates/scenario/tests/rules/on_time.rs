//! Rule 3: a message starts soon after the manual says that it may, and never earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::schedule::Tick;
use sendoff_core::store::PauseScope;

use super::facts::{CANCELS, DELETES, Facts, REPEATS, REQUEUES, SECOND, last, overlap, until};
use super::{limits, newest};
use crate::entries::{Command, Conduct, Fault, Feature, Intake, Setting};
use crate::handler::RETRY_AFTER;
use crate::ledger::{Call, Job, Moment, Sent, Span, is_within};
use crate::limits::PLACE_CHANGES_HANDS_IN;
use crate::scenario::{Definition, REMOTE};
use crate::view::{Row, View};

/// A few polls.
pub(super) const STARTS_WITHIN: Duration = Duration::from_secs(4);
/// How long a delivery waits for an operator who has found it in flight.
const HANDOVER: Duration = Duration::from_secs(120);
/// The first wait of a worker whose handlers cannot start, which then doubles.
const SLOWDOWN_FIRST: Duration = Duration::from_millis(200);
/// The longest such wait.
const SLOWDOWN: Duration = Duration::from_secs(5);
/// How long a message that has been through two crashes runs alone.
const ALONE_FOR: Duration = Duration::from_secs(2);

pub(super) fn check(facts: &Facts<'_>) {
    facts.ledger.calls.iter().for_each(|call| is_not_early(facts, call));
    facts.ledger.sent.iter().for_each(|sent| is_fanned_out(facts, sent));

    let mut idle_since = BTreeMap::new();
    for view in &facts.ledger.views {
        let mut still_idle = BTreeMap::new();
        for (row, definition) in due_rows(facts, view) {
            if !has_free_handler(facts, definition, &row.job, view.at) {
                continue;
            }

            let since = idle_since.get(&row.job).copied().unwrap_or(view.at);
            still_idle.insert(&row.job, since);
            if view.at > since + STARTS_WITHIN && !limits::explains_wait(facts, &row.job, view.at) {
                facts.report("a delivery is late", view.at, &row.job);
            }
        }
        idle_since = still_idle;
        ticks_are_made(facts, view);
    }
}

fn is_not_early(facts: &Facts<'_>, call: &Call) {
    let Call { job, topic, key, .. } = call;
    let at = call.span.start;
    if job.is_give_up() {
        return;
    }

    let mut pauses = facts.pauses(job, topic, key.as_deref());
    if pauses.any(|pause| pause.start + SECOND * 3 < at && at < pause.end)
        && facts.is_calm(&(at..at))
    {
        facts.report("a paused delivery ran", at, job);
    }

    // The ledger's clock and the database's are read at slightly different times.
    let margin = facts.world.beats(1) / 2;
    if call.tick.is_some_and(|tick| tick.at > facts.world.origin + at + margin) {
        facts.report("a tick ran before its time", at, job);
    }

    let Some(sent) = facts.ledger.message(&job.id) else { return };
    if sent.due > Some(at + margin) && !facts.acted(&[Command::Retry], job, &until(at)) {
        facts.report("a delayed message ran early", at, job);
    }

    // The window is measured from the key's oldest waiting message, which may since have been superseded.
    let Some(window) = facts.world.time_of(facts.definition(call), Setting::Wait) else { return };
    let opens_window = |other: &Sent| {
        let other_job = Job::new(&job.subscriber, &other.id);

        // A member runs without a window. If it leaves its batch after a failure, an update replaces its retry.
        let has_run_as_member = other.batch.is_some()
            && facts.calls(&other_job).iter().any(|earlier| earlier.span.start < at);

        other.key == sent.key
            && (other.id == sent.id
                || !facts.is_applied(&other_job, at)
                || facts.acted(REPEATS, &other_job, &until(at)))
            && (other.transaction.start + window < at + margin
                || has_run_as_member
                || facts.acted(REQUEUES, &other_job, &until(at)))
    };
    let has_window = key.is_some() && sent.batch.is_none() && facts.is_calm(&last(window, at));
    if has_window && !facts.ledger.sent.iter().any(opens_window) {
        facts.report("an update ran within its window", at, job);
    }
}

fn is_fanned_out(facts: &Facts<'_>, sent: &Sent) {
    let due = sent.due.unwrap_or(sent.transaction.end);
    let Some(view) = facts.ledger.views.iter().find(|view| view.at > due + STARTS_WITHIN) else {
        return;
    };

    let span = due..view.at;
    if is_paused_in_outbox(facts, sent, &span)
        || waits_at_broker(facts, sent, &span)
        || !facts.is_calm(&span)
    {
        return;
    }

    for job in facts.owed(&sent.id, sent.topic) {
        let has_arrived = facts.rows(&job).iter().any(|(at, _)| *at <= view.at)
            || facts.calls(&job).iter().any(|call| call.span.start < view.at);
        let may_be_gone = [DELETES, CANCELS, &[Command::Quarantine]]
            .iter()
            .any(|commands| facts.acted(commands, &job, &until(view.at)))
            || (facts.ever_has(&job.subscriber, Setting::Latest)
                && newest::may_be_superseded(facts, &job, sent));
        if !has_arrived && !may_be_gone && facts.always_takes(&job.subscriber, sent.topic) {
            facts.report("a message stays in the outbox", view.at, job);
        }
    }
}

/// The pause of a topic or key holds a target's message in the outbox, and with it the rest of its key.
fn is_paused_in_outbox(facts: &Facts<'_>, sent: &Sent, span: &Span) -> bool {
    let first_subscriber = facts.scenario.versions[0][0].name;
    let is_ahead = |other: &&Sent| {
        sent.key.is_some()
            && other.key == sent.key
            && !sent.precedes(other)
            && !facts.always_takes(first_subscriber, other.topic)
            && other.topic != REMOTE
    };
    let holds = |scope: &PauseScope| {
        let mut line = facts.ledger.sent.iter().filter(is_ahead);
        line.any(|other| is_within(scope, &Job::new("", ""), other.topic, other.key.as_deref()))
    };

    sent.topic != REMOTE
        && facts.ledger.pauses.iter().any(|(scope, pause)| overlap(pause, span) && holds(scope))
}

/// A queue is not read while all of its subscribers are paused, or while a backlog is full.
fn waits_at_broker(facts: &Facts<'_>, sent: &Sent, span: &Span) -> bool {
    let is_paused = facts.scenario.readers().iter().all(|name| {
        let own_scope = PauseScope::Target((*name).to_owned());
        let mut pauses = facts.ledger.pauses.iter();
        pauses.any(|(scope, pause)| *scope == own_scope && overlap(pause, span))
    });
    let is_full = facts.ledger.full_backlogs.iter().any(|at| span.contains(at));

    sent.topic == REMOTE && (is_paused || is_full || follows_slow_reader(facts, sent, span.end))
}

/// A backlog is counted after each tenth of its limit. With a tiny limit on a slow link, that paces the reader.
fn follows_slow_reader(facts: &Facts<'_>, sent: &Sent, at: Moment) -> bool {
    let is_paced = facts.scenario.intake.contains(&Intake::SmallBacklog)
        && facts.scenario.has(Feature::SlowLink);

    let is_earlier = |id: &str| {
        let mut earlier = facts.ledger.sent.iter().take_while(|other| other.id != sent.id);
        earlier.any(|other| other.id == id)
    };
    let lately = last(SECOND, at);
    let mut reads = facts.ledger.reads.iter();

    is_paced && reads.any(|(read_at, id)| lately.contains(read_at) && is_earlier(id))
}

/// The first delivery of each key that needs only a free handler and room in its limits, with its subscriber's options.
pub(super) fn due_rows<'a>(facts: &Facts<'a>, view: &'a View) -> Vec<(&'a Row, &'a Definition)> {
    if !facts.is_calm(&(view.at..view.at)) {
        return Vec::new();
    }

    let mut lines = BTreeMap::<_, Vec<_>>::new();
    for row in &view.rows {
        // A hung call blocks its key even from the quarantine.
        if !row.is_quarantined() || row.is_claimed || holds_key(facts, row, view.at) {
            let key = row.key.as_ref().unwrap_or(&row.job.id);
            lines.entry((&row.job.subscriber, key)).or_default().push(row);
        }
    }

    let first_if_due = |line: Vec<&'a Row>| {
        let first = line[0];
        let definition = facts.current(first.job.owner(), view.at)?;

        let is_due = !line.iter().any(|row| must_wait(facts, definition, row, view.at))
            && !is_in_window(facts, first, view.at)
            && !is_paused_by_handler(facts, &first.job.subscriber, view.at);
        is_due.then_some((first, definition))
    };
    lines.into_values().filter_map(first_if_due).collect()
}

fn holds_key(facts: &Facts<'_>, row: &Row, at: Moment) -> bool {
    matches!(row.reason.as_deref(), Some("attempts" | "permanent"))
        && !facts.stays_member(&row.job)
        && facts.current(&row.job.subscriber, at).is_some_and(|own| !own.continues_after_give_up())
}

fn must_wait(facts: &Facts<'_>, definition: &Definition, row: &Row, at: Moment) -> bool {
    let Row { job, topic, key, .. } = row;
    let has_handler = match job.is_give_up() {
        true => definition.has(Setting::OnGiveUp),
        false => definition.is_schedule() || definition.topics.contains(&topic.as_str()),
    };
    let awaits_operator = facts.ledger.acts.iter().any(|act| {
        act.was_in_flight
            && act.id.as_ref() == Some(&job.id)
            && last(HANDOVER, at).contains(&act.span.end)
    });

    row.is_quarantined()
        || !has_handler
        || awaits_operator
        || is_kept_apart(facts, job, at)
        || awaits_cancelled_batch(facts, job, at)
        || facts.pauses(job, topic, key.as_deref()).any(|pause| pause.contains(&at))
        || runs_or_backs_off(facts, job, at)
}

/// A worker runs one message at a time that has crashed often. It may keep claiming and returning another.
fn is_kept_apart(facts: &Facts<'_>, job: &Job, at: Moment) -> bool {
    let has_crashed_often = |job: &Job| facts.is_suspected(job, at, 4, 3);
    let mut running = facts.ledger.calls.iter().filter(|call| call.span.contains(&at));
    has_crashed_often(job) && running.any(|call| has_crashed_often(&call.job))
}

/// A cancelled batch must list its additions before a worker can tell whether to skip a new member.
fn awaits_cancelled_batch(facts: &Facts<'_>, job: &Job, at: Moment) -> bool {
    let Some(batch) = facts.batch_of(&job.id) else { return false };
    facts.acted(CANCELS, &Job::new("", batch), &until(at)) && facts.awaits_list(batch, at)
}

fn runs_or_backs_off(facts: &Facts<'_>, job: &Job, at: Moment) -> bool {
    let waits = |call: &&Call| {
        let definition = facts.definition(call);
        let wait = match call.conduct {
            Conduct::Postpones => facts.world.beats(RETRY_AFTER),
            _ if call.may_use_attempt()
                && definition.is_schedule()
                && !job.is_give_up()
                && !facts.may_have_been_quarantined(job, at) =>
            {
                let interval = facts.world.interval(facts.current(definition.name, at).unwrap());
                facts
                    .backoff(call, failures_max(facts, call))
                    .min(interval.max(facts.world.interval(definition)))
            }
            _ if call.may_use_attempt() => facts.backoff(call, failures_max(facts, call)),
            _ => Duration::ZERO,
        };

        // A retry ends the wait, once the failure is stored.
        let stored_at = call.span.end + SECOND;
        let is_hastened = !job.is_give_up()
            && facts
                .acts(&[Command::Retry], job)
                .any(|act| (stored_at..at).contains(&act.span.start) && facts.is_calm(&act.span));
        at < stored_at + wait + lateness(facts, call) && !is_hastened
    };

    // Each quarantine of a message makes another give-up delivery, and those wait independently. So do copies.
    let count = if job.is_give_up() || facts.copies(job) > 1 { usize::MAX } else { 1 };
    facts.calls(job).iter().rev().filter(|call| call.span.start < at).take(count).any(waits)
}

/// A wait begins when its result is stored, which a fault can delay.
fn lateness(facts: &Facts<'_>, call: &Call) -> Duration {
    let mut stored_at = call.span.end;
    for (fault, span) in &facts.ledger.faults {
        let blocks = matches!(fault, Fault::Outage | Fault::Freeze | Fault::LostReplies);
        if blocks && overlap(span, &(call.span.end..stored_at + SECOND)) {
            stored_at = stored_at.max(span.end + SLOWDOWN);
        }
    }
    stored_at - call.span.end
}

/// An update or a tick may inherit the failures of those that it has replaced.
fn failures_max(facts: &Facts<'_>, call: &Call) -> u32 {
    let subscriber = call.job.subscriber.as_str();
    let inherits = call.tick.is_some() || facts.ever_has(subscriber, Setting::Latest);
    let line = call.key.as_deref().and_then(|key| facts.lines.get(&(subscriber, key)));
    let Some(line) = line else { return call.attempt };
    if !inherits {
        return call.attempt;
    }

    let earlier = line.iter().rev().filter(|other| other.span.start <= call.span.start);
    let failures =
        earlier.take_while(|other| !other.is_applied).filter(|other| other.may_use_attempt());
    call.attempt.max(failures.count().try_into().unwrap())
}

fn is_in_window(facts: &Facts<'_>, row: &Row, at: Moment) -> bool {
    let job = &row.job;
    let windows = facts
        .scenario
        .versions_of(&job.subscriber)
        .map(|own| facts.world.time_of(own, Setting::Wait));
    let Some(window) = windows.max().flatten() else { return false };

    let recently = last(window, at);
    let sent_at = match facts.ledger.message(&job.id) {
        Some(sent) if facts.stays_member(job) || sent.key.is_none() => return false,
        Some(sent) => {
            let taken_in = facts.ledger.taken_in.get(&sent.id).copied();
            taken_in.or(sent.due).unwrap_or(sent.transaction.end)
        }
        None => facts.rows(job)[0].0,
    };

    // A retry ends a window that has begun.
    let is_hastened = facts.acts(&[Command::Retry], job).any(|act| {
        let view = facts.ledger.views.iter().rfind(|view| view.at < act.span.start).unwrap();
        let first = view
            .rows
            .iter()
            .find(|other| other.job.subscriber == job.subscriber && other.key == row.key);
        (sent_at + SECOND * 2..at).contains(&act.span.start) && first == Some(row)
    });
    (sent_at > recently.start && !is_hastened) || facts.acted(REPEATS, job, &recently)
}

/// Whether a handler has paused the subscriber.
fn is_paused_by_handler(facts: &Facts<'_>, subscriber: &str, at: Moment) -> bool {
    let is_earlier = |call: &&Call| call.span.start < at && call.job.subscriber == subscriber;

    facts.ledger.calls.iter().filter(is_earlier).any(|call| {
        let wait = match call.conduct {
            Conduct::Throttles => facts.world.beats(RETRY_AFTER) + SECOND,
            // Only a stopping application abandons a call. This one goes on to claim the same deliveries again.
            Conduct::Abandons if call.kept_claim => SECOND,
            _ => return false,
        };
        at < call.span.end + wait + lateness(facts, call)
    })
}

/// A worker whose handler could not start waits before each further one, until one of those has ended.
fn is_slowed(facts: &Facts<'_>, subscriber: &str, process: usize, at: Moment) -> bool {
    let calls = facts.ledger.calls.iter().filter(|call| {
        call.process == process && call.span.start < at && call.job.subscriber == subscriber
    });
    let failures =
        calls.clone().filter(|call| matches!(call.conduct, Conduct::Unavailable | Conduct::Stuck));
    let Some(latest) = failures.clone().max_by_key(|call| call.span.end) else { return false };

    let probes = calls.filter(|call| call.span.start > latest.span.end);
    let has_answer = probes.clone().any(|probe| probe.span.end < at);
    let probed_at = probes.map(|probe| probe.span.start).max().filter(|_| !has_answer);

    let doublings = failures.count().min(8) - 1;
    let wait = (SLOWDOWN_FIRST * (1 << doublings)).min(SLOWDOWN);
    at < probed_at.unwrap_or(latest.span.end) + wait + lateness(facts, latest)
}

pub(super) fn has_free_handler(
    facts: &Facts<'_>,
    definition: &Definition,
    job: &Job,
    at: Moment,
) -> bool {
    let places = facts.scenario.concurrency;
    let mut workers =
        facts.ledger.processes.iter().enumerate().filter(|(_, process)| process.span.contains(&at));

    // The messages of a failed shared transaction stay with their worker, to run one at a time.
    let last_call = facts.calls(job).iter().rfind(|call| call.span.start < at);
    let keeper = last_call.filter(|call| !call.is_alone()).map(|call| call.process);
    let keeper = keeper.filter(|process| facts.ledger.processes[*process].span.contains(&at));

    // A limited subscriber claims nothing ahead, so it begins to ask for a handler only once that is free.
    let is_handed_over =
        definition.limits.bounds().next().is_some() && facts.scenario.has(Feature::SlowLink);
    let lately = last(if is_handed_over { PLACE_CHANGES_HANDS_IN } else { Duration::ZERO }, at);

    workers.any(|(process, _)| {
        let mut running = facts.running_within(process, &lately);
        let runs_alone = |call: &&Call| {
            at < call.span.start + ALONE_FOR && facts.is_suspected(&call.job, at, 2, 2)
        };
        if running.iter().any(runs_alone)
            || keeper.is_some_and(|keeper| keeper != process)
            || is_slowed(facts, &job.subscriber, process, at)
        {
            return false;
        }

        let own = running.iter().filter(|call| call.job.subscriber == job.subscriber).count();
        if !job.is_give_up() {
            if own >= definition.get(Setting::Concurrency).unwrap_or(10) as usize {
                return false;
            }
            if definition.has(Setting::NoTransaction) {
                return true;
            }
        }

        // A quarter of the places is kept for idle subscribers. Schedules must not take those.
        running.retain(|call| facts.holds_transaction(call, at.saturating_sub(SECOND * 2)));
        let ticks =
            running.iter().filter(|call| call.tick.is_some() && !call.job.is_give_up()).count();
        if own > 0 || (definition.is_schedule() && ticks > 0) {
            return running.len() + places.div_ceil(4) < places;
        }
        running.len() < places || (ticks > 1 && ticks == places && !job.is_give_up())
    })
}

/// A backoff never delays a schedule's next time.
fn ticks_are_made(facts: &Facts<'_>, view: &View) {
    let recently = last(STARTS_WITHIN, view.at);
    if !facts.is_calm(&recently) {
        return;
    }

    for status in &view.subscribers {
        let name = status.name.as_str();
        let Some(schedule) = &status.schedule else { continue };
        let Some(definition) = facts.current(name, view.at) else { continue };

        // Virtual time starts at a multiple of every interval.
        let interval = facts.world.interval(definition).as_secs();
        let due = Duration::from_secs(recently.start.as_secs() / interval * interval);
        let is_made = schedule.last_at.unwrap_or(facts.world.origin) >= facts.world.origin + due;
        if is_made || !facts.is_calm(&(due..view.at)) {
            continue;
        }

        let calls = facts.lines.get(&(name, name)).map_or(&[][..], Vec::as_slice);
        let is_blocking = |row: &Row| {
            row.job.subscriber == name
                && row.topic == Tick::TOPIC
                && !row.is_quarantined()
                && (row.is_claimed
                    || definition.has(Setting::PeriodMax)
                    // It may be waiting for the claim that quarantines it.
                    || (row.suspicion >= 8 && facts.crashes_max(&row.job, view.at) >= 4)
                    || facts.may_have_been_quarantined(&row.job, view.at))
        };
        let mut views =
            facts.ledger.views.iter().filter(|other| overlap(&recently, &(other.at..other.at)));
        let is_busy = calls.iter().any(|call| overlap(&call.span, &recently))
            || is_paused_by_handler(facts, name, recently.start)
            || views.any(|other| other.rows.iter().any(is_blocking));
        if !is_busy {
            facts.report("a tick is late", view.at, name);
        }
    }
}
