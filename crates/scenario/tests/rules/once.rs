//! Rule 1: whole, once and in order, with the exceptions of G3 and G4.

use sendoff_core::schedule::Tick;

use super::facts::{CANCELS, DELETES, EVER, Facts, REPEATS, REQUEUES, overlap, until};
use crate::entries::{Command, Conduct, Setting};
use crate::ledger::{Call, Job, NEVER, Sent};
use crate::scenario::Definition;

/// A call whose worker had its lease, and its message if the application sent that.
type Turn<'a> = (&'a Call, Option<&'a Sent>);

pub(super) fn check(facts: &Facts<'_>) {
    for (id, at) in &facts.ledger.damaged {
        facts.report("a body was damaged", *at, id);
    }

    for (job, history) in &facts.jobs {
        if !job.is_give_up() {
            applied_once(facts, job, &history.calls);
            gave_up_once(facts, job);
        }
    }

    for calls in facts.lines.values() {
        let leased = calls.iter().filter(|call| facts.had_lease(call));
        let turns = Vec::from_iter(leased.map(|call| (*call, facts.ledger.message(&call.job.id))));

        for (place, later) in turns.iter().enumerate() {
            for earlier in &turns[..place] {
                take_turns(facts, *earlier, *later);
            }
        }
    }

    match &facts.ledger.unfinished {
        Some(work) => facts.report("work is never finished", NEVER, work),
        None => {
            nothing_is_lost(facts);
            facts.lines.values().for_each(|calls| ticks_cover_all_time(facts, calls));
        }
    }
}

fn applied_once(facts: &Facts<'_>, job: &Job, calls: &[&Call]) {
    let repeats = facts.acts(&[Command::RunAgain], job).count();
    if let Some(call) = calls.iter().filter(|call| call.is_applied).nth(1 + repeats) {
        facts.report("applied twice", call.span.end, job);
    }

    // A message that is deleted from the outbox may have its deliveries already.
    for act in facts.acts(DELETES, job).filter(|act| act.subscriber.is_some()) {
        let ran_later = calls.iter().any(|call| call.is_applied && call.span.start > act.span.end);
        if ran_later && !facts.acted(REPEATS, job, &EVER) {
            facts.report("applied after its discard", NEVER, job);
        }
    }
}

fn gave_up_once(facts: &Facts<'_>, job: &Job) {
    let give_up = job.give_up();
    let applied = facts.calls(&give_up).iter().filter(|call| call.is_applied).count();

    // A failure after an abort runs no give-up handler.
    let aborted_at = facts.ledger.aborts_of(&job.id).map(|abort| abort.span.start).min();
    let mut rows_before =
        facts.rows(job).iter().filter(|(at, _)| *at < aborted_at.unwrap_or(NEVER));

    let was_quarantined = rows_before.any(|(_, row)| row.is_quarantined());
    let is_owed = was_quarantined
        && facts.always_has(&job.subscriber, Setting::OnGiveUp)
        && !facts.acted(DELETES, &give_up, &EVER);
    if is_owed && applied == 0 && facts.ledger.unfinished.is_none() {
        facts.report("a quarantine ran no give-up handler", NEVER, job);
    }

    let deploy_requeues = facts.calls(job).iter().any(|call| call.conduct == Conduct::CannotDecode)
        || facts.rows(job).iter().any(|(_, row)| row.reason.as_deref() == Some("no_route"));
    let returns = facts.acts(REQUEUES, job).count() + usize::from(deploy_requeues);
    if applied > facts.copies(job) * (1 + returns) {
        facts.report("a give-up handler ran too often", NEVER, job);
    }
}

fn take_turns(facts: &Facts<'_>, (earlier, overtaking): Turn<'_>, (later, overtaken): Turn<'_>) {
    let at = later.span.start;
    let report =
        |kind| facts.report(kind, at, format_args!("{} and {}", earlier.job, later.job.id));

    if earlier.assignment != later.assignment && earlier.worked_until > at {
        report("two handlers of a key ran at once");
    }

    // After a shared transaction fails, its messages run again from the first.
    let is_reversed =
        overtaken.zip(overtaking).is_some_and(|(first, second)| first.precedes(second));
    if !is_reversed || !(earlier.is_alone() || earlier.is_applied) {
        return;
    }

    if !facts.may_have_left_its_place(&later.job, at) {
        report("a message was overtaken");
    } else if came_back_together(facts, earlier, later) {
        report("messages that came back together lost their order");
    }
}

/// Whether one command requeued both for the first time, and the overtaken one has kept its place since.
fn came_back_together(facts: &Facts<'_>, earlier: &Call, later: &Call) -> bool {
    let Some(act) = facts.acts(REQUEUES, &later.job).next() else { return false };
    let since = act.span.start..later.span.start;
    let Some(view) = facts.ledger.views.iter().rfind(|view| view.at < since.start) else {
        return false;
    };

    let came_back = |job: &Job| {
        let mut requeues = facts.acts(REQUEUES, job).filter(|act| act.span.start < since.end);
        facts.rows(job).iter().any(|(at, row)| *at == view.at && row.is_quarantined())
            && requeues.next().is_some_and(|first| first.span == act.span)
            && requeues.next().is_none()
            && !facts.acted(REPEATS, job, &until(since.end))
            && facts.calls(job).iter().all(|call| call.conduct != Conduct::CannotDecode)
    };
    let was_withdrawn = facts.acted(&[Command::Quarantine], &later.job, &EVER);

    // An acknowledgement can end a membership after the quarantine, so the call before the requeue decides.
    let was_member = |call: &Call| {
        let before = facts.calls(&call.job).iter().rfind(|other| other.span.start < since.start);
        before.map_or(call.batch.is_some(), |other| other.batch.is_some())
    };
    let mut versions =
        facts.scenario.versions_of(&later.job.subscriber).map(Definition::continues_after_give_up);
    let first_continues = versions.next();

    // A quarantined message that holds its key stays ahead of one that has left it.
    overlap(&since, &(earlier.span.start..earlier.span.start))
        && was_member(earlier) == was_member(later)
        && !was_withdrawn
        && versions.all(|continues| Some(continues) == first_continues)
        && facts.always_takes(&later.job.subscriber, &later.topic)
        && came_back(&earlier.job)
        && came_back(&later.job)
}

fn nothing_is_lost(facts: &Facts<'_>) {
    for sent in &facts.ledger.sent {
        let was_removed =
            |job: &Job| facts.acted(DELETES, job, &EVER) || facts.acted(CANCELS, job, &EVER);
        let jobs = facts.owed(&sent.id, sent.topic);

        for job in jobs.iter().filter(|job| !facts.is_applied(job, NEVER) && !was_removed(job)) {
            if !facts.ever_has(&job.subscriber, Setting::Latest) {
                facts.report("a message is lost", NEVER, job);
            } else if !super::newest::may_be_superseded(facts, job, sent) {
                facts.report("an update is dropped", NEVER, job);
            }
        }

        let is_unsubscribed = sent.topic == crate::scenario::OTHER_TOPIC
            && facts
                .scenario
                .versions
                .iter()
                .flatten()
                .all(|own| !own.topics.contains(&sent.topic));
        let is_published = facts.ledger.published.iter().any(|(id, _)| *id == sent.id);
        if is_unsubscribed && !is_published && !was_removed(&Job::new("", &sent.id)) {
            facts.report("a message for the target is lost", NEVER, &sent.id);
        }
    }
}

/// G8. Only a discarded or aborted tick leaves a gap.
fn ticks_cover_all_time(facts: &Facts<'_>, calls: &[&Call]) {
    let name = &calls[0].job.subscriber;
    let applied = calls.iter().filter(|call| call.is_applied);
    let mut ticks = Vec::from_iter(applied.filter_map(|call| call.tick));
    ticks.sort_by_key(|tick| tick.at);

    let mut covered = calls.iter().filter_map(|call| Some(call.tick?.since)).min();
    for tick in ticks {
        let predecessor = Job::new(name, &Tick::new(tick.since, tick.since).id(name));
        let was_removed =
            [DELETES, CANCELS].iter().any(|acts| facts.acted(acts, &predecessor, &EVER));
        let has_gap = covered < Some(tick.since) && !was_removed;
        if has_gap || covered > Some(tick.since) || tick.at <= tick.since {
            let subject = format_args!("{predecessor} and {}, after {covered:?}", tick.id(name));
            facts.report("a gap or an overlap between ticks", NEVER, subject);
        }
        covered = Some(tick.at);
    }
}
