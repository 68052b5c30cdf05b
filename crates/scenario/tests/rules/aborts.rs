//! Rule 6: an abort stops its own message, and no other, unless the handler succeeds first.

use std::time::Duration;

use sendoff_core::schedule::Tick;
use sendoff_core::store::delivery::EndedDelivery;
use sendoff_core::worker::HandlingState;

use super::facts::{BATCH_CANCELS, EVER, Facts, REPEATS, SECOND, overlap, until};
use super::on_time::STARTS_WITHIN;
use crate::details::Detail;
use crate::entries::{Conduct, Setting};
use crate::handler::RETRY_AFTER;
use crate::ledger::{Abort, Call, Job, Moment, NEVER, Sent};
use crate::scenario::REMOTE;

/// A heartbeat comes at least every two seconds.
const SIGNALS_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn check(facts: &Facts<'_>) {
    facts.ledger.aborts.iter().for_each(|abort| answer_is_true(facts, abort));
    facts.ledger.calls.iter().for_each(|call| success_commits(facts, call));

    for (job, history) in &facts.jobs {
        let Some(abort) = facts.ledger.lasting_abort(job) else { continue };
        history.calls.iter().for_each(|call| is_stopped(facts, abort, call));
        is_skipped_soon(facts, abort, job);
    }

    for ended in &facts.ledger.outcomes {
        match ended.outcome.as_str() {
            EndedDelivery::SUPERSEDED => has_a_successor(facts, ended),
            EndedDelivery::SKIPPED => spares_later_copies(facts, ended),
            _ => {}
        }
    }
}

/// It finds a subscriber's unfinished message, and none that is unknown or has ended.
fn answer_is_true(facts: &Facts<'_>, abort: &Abort) {
    let is_open = |entry: &Detail| {
        let mut names = facts.scenario.versions[0].iter().map(|definition| definition.name);
        let is_taken = names.any(|name| facts.always_takes(name, &entry.topic));
        !entry.has_ended()
            && (entry.subscriber.is_some() || is_taken || entry.state == HandlingState::Delayed)
    };

    // A broker can bring a record at any moment, and a schedule a tick.
    let may_arrive = abort.after.iter().any(|entry| [REMOTE, Tick::TOPIC].contains(&&*entry.topic))
        || facts.ledger.message(&abort.id).is_some_and(|sent| sent.topic == REMOTE);
    let is_false = if abort.is_found {
        !may_arrive && abort.before.iter().all(Detail::has_ended)
    } else {
        abort.before.iter().any(is_open) && abort.after.iter().any(is_open)
    };
    if is_false {
        facts.report("an abort's answer is false", abort.span.end, &abort.id);
    }
}

fn success_commits(facts: &Facts<'_>, call: &Call) {
    let Call { job, span, .. } = call;
    let has_succeeded = matches!(call.conduct, Conduct::Succeeds | Conduct::Slow);
    let was_refused = call.conduct == Conduct::Unavailable && call.has_tried_to_commit;

    // A call that has outlasted its timeout has lost its claim, with or without an abort.
    if call.is_signalled
        && !call.is_overdue
        && (has_succeeded || was_refused)
        && facts.is_calm(span)
        && !facts.is_applied(job, span.end)
    {
        facts.report("a signal kept a handler from committing", span.end, job);
    }
}

fn is_stopped(facts: &Facts<'_>, abort: &Abort, call: &Call) {
    let Call { job, span, .. } = call;
    if call.claimed_at > abort.span.end {
        facts.report("an aborted message started", span.start, job);
    }

    let signal_by = abort.span.end.max(span.start) + SIGNALS_WITHIN;
    if signal_by < call.worked_until && !call.is_signalled && facts.is_calm(span) {
        facts.report("an abort did not reach its handler", span.end, job);
    }
}

/// Once its row is gone, [`super::on_time`] expects the rest of its key to run.
fn is_skipped_soon(facts: &Facts<'_>, abort: &Abort, job: &Job) {
    let rows = facts.rows(job);
    let (Some((first_seen, _)), Some((last_seen, _))) = (rows.first(), rows.last()) else { return };

    // A message that has paused its subscriber holds that pause to its end.
    let free_at = |call: &&Call| match call.conduct {
        Conduct::Throttles => call.span.end.saturating_add(facts.world.beats(RETRY_AFTER)),
        _ => call.span.end,
    };
    let freed_at = facts.calls(job).iter().map(free_at).max().unwrap_or_default();
    let since = abort.span.end.max(*first_seen).max(freed_at);

    // A copy of an applied message must not be called skipped, so it waits for its turn and ends as a duplicate.
    let found_duplicate =
        facts.calls(job).iter().any(|call| call.conduct == Conduct::FindsDuplicate);
    let is_duplicate = |at| {
        (found_duplicate || facts.acted(REPEATS, job, &until(at))) && facts.is_applied(job, at)
    };
    let is_late = |at: &Moment| since + STARTS_WITHIN < *at && !is_duplicate(*at);

    let mut late = rows.iter().map(|(at, _)| *at).filter(is_late);
    if late.any(|at| facts.is_calm(&(at - STARTS_WITHIN..at))) {
        facts.report("an aborted message stays", *last_seen, job);
    }
}

/// An aborted update supersedes nothing, or else neither would run.
fn has_a_successor(facts: &Facts<'_>, ended: &EndedDelivery) {
    let job = Job::new(&ended.subscriber, &ended.names.id);
    let Some(sent) = facts.ledger.message(&job.id) else { return };
    if facts.ledger.aborts.is_empty()
        || facts.is_clock_set_back()
        || !facts.ever_has(&job.subscriber, Setting::Latest)
    {
        return;
    }

    // A worker chooses the successor, and stores the outcome a moment later.
    let at = ended.ended_at.duration_since(facts.world.origin).unsigned_abs();
    let chosen = at.saturating_sub(SECOND / 2)..at + SECOND / 1_000;
    let may_stand_in = |newer: &Sent| {
        let newer_job = Job::new(&job.subscriber, &newer.id);
        let abort = facts.ledger.lasting_abort(&newer_job);
        let is_newer = newer.id != sent.id && !newer.precedes(sent);

        (newer.key == sent.key && newer.topic == sent.topic)
            && newer.transaction.start < chosen.end
            && (is_newer || facts.acted(REPEATS, &newer_job, &until(chosen.end)))
            && abort.is_none_or(|abort| abort.span.end > chosen.start)
    };
    if facts.is_calm(&chosen) && !facts.ledger.sent.iter().any(may_stand_in) {
        facts.report("an aborted update superseded another", chosen.end, job);
    }
}

/// An abort names the stored message, so the same id runs if it is sent again.
fn spares_later_copies(facts: &Facts<'_>, ended: &EndedDelivery) {
    let job = Job::new(&ended.subscriber, &ended.names.id);
    let Some(abort) = facts.ledger.aborts_of(&job.id).last() else { return };
    if facts.acted(BATCH_CANCELS, &job, &EVER) {
        return;
    }

    let earlier =
        facts.acts(REPEATS, &job).filter(|act| overlap(&act.span, &until(abort.span.end)));
    let skips = facts.ledger.outcomes.iter().filter(|other| {
        other.outcome == ended.outcome
            && other.subscriber == job.subscriber
            && other.names.id == job.id
    });
    if skips.count() > 1 + earlier.count() {
        facts.report("an abort skipped a later message with its id", NEVER, job);
    }
}
