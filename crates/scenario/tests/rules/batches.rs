//! Rule 5, for batches: their results and continuations match the ledger.

use std::collections::BTreeSet;

use sendoff_core::barrier::{MemberOutcome, Outcome, Reason, Status};

use super::facts::{CANCELS, DELETES, EVER, Facts, REPEATS, SECOND, until};
use crate::entries::{Command, Conduct, Feature, Setting};
use crate::ledger::{Job, Moment, NEVER, Sent};
use crate::scenario::{FINISHER, TOPICS};
use crate::view::BatchView;

pub(super) fn check(facts: &Facts<'_>) {
    for view in &facts.ledger.views {
        for batch in &view.batches {
            counts_add_up(facts, &batch.status, view.at);
            batch.members.iter().for_each(|member| outcome_has_a_cause(facts, member, view.at));
        }
    }

    if facts.ledger.unfinished.is_none() {
        for batch in &facts.ledger.views.last().unwrap().batches {
            results_are_final(facts, batch);
            continues_once(facts, &batch.status);
        }
    }
}

fn counts_add_up(facts: &Facts<'_>, status: &Status, at: Moment) {
    // A batch that has ended with failures still takes additions.
    let is_early = status.reason == Some(Reason::All) && status.pending > 0 && status.failed == 0;
    if is_early
        || status.total != status.resolved + status.pending + status.missing
        || status.failed > status.resolved
    {
        facts.report("a batch's counts do not add up", at, &status.id);
    }
}

/// Whether every subscriber has applied the message, or else the target has it.
fn has_succeeded(facts: &Facts<'_>, sent: &Sent, by: Moment) -> bool {
    let jobs = facts.owed(&sent.id, sent.topic);
    if jobs.is_empty() {
        return facts.ledger.published.iter().any(|(id, at)| *id == sent.id && *at < by);
    }
    jobs.iter().all(|job| facts.is_applied(job, by))
}

/// Whether an operator has resolved the member, or sent its message twice.
fn is_overruled(facts: &Facts<'_>, sent: &Sent) -> bool {
    facts.ledger.acts.iter().any(|act| {
        act.id.as_ref() == Some(&sent.id)
            && (REPEATS.contains(&act.command)
                || matches!(act.command, Command::Acknowledge | Command::Exclude))
    })
}

/// Whether the member may fail although its handlers have succeeded.
fn has_other_failure(facts: &Facts<'_>, sent: &Sent) -> bool {
    let is_deleted = facts.ledger.acts.iter().any(|act| {
        DELETES.contains(&act.command) && !act.was_in_flight && act.id.as_ref() == Some(&sent.id)
    });
    let is_duplicate = facts
        .ledger
        .calls
        .iter()
        .any(|call| call.job.id == sent.id && call.conduct == Conduct::FindsDuplicate);

    // A relay that fails after a publish leaves the message to another, which skips it after a cancellation.
    let is_unconfirmed = facts
        .ledger
        .published
        .iter()
        .any(|(id, at)| *id == sent.id && facts.has_fault(&(*at..*at + SECOND)));
    is_deleted
        || (is_unconfirmed && facts.acted(CANCELS, &Job::new("", &sent.id), &EVER))
        || is_duplicate
        || (sent.topic == TOPICS[1] && facts.scenario.has(Feature::RetiredSubscriber))
}

fn outcome_has_a_cause(facts: &Facts<'_>, member: &MemberOutcome, at: Moment) {
    let Some(sent) = facts.ledger.message(member.member.as_text().unwrap()) else { return };
    let Some(outcome) = &member.outcome else { return };
    if is_overruled(facts, sent) {
        return;
    }

    if outcome.is_ok() {
        if !has_succeeded(facts, sent, at) {
            facts.report("a member succeeded without running", at, &sent.id);
        }
        return;
    }

    let jobs = facts.owed(&sent.id, sent.topic);
    let has_failed = |job: &Job| {
        facts.may_have_been_quarantined(job, NEVER)
            || facts.acted(CANCELS, job, &until(at))
            || !facts.always_takes(&job.subscriber, sent.topic)
    };
    if !jobs.is_empty() && !jobs.iter().any(has_failed) && !has_other_failure(facts, sent) {
        facts.report(
            "a member failed without a cause",
            at,
            format_args!("{} has {:?}", sent.id, outcome.error()),
        );
    }
}

/// In the end, a batch says what became of each message, also after a cancellation, a deadline or a repair.
fn results_are_final(facts: &Facts<'_>, BatchView { status, members, late }: &BatchView) {
    for sent in facts.ledger.sent.iter().filter(|sent| sent.batch.as_ref() == Some(&status.id)) {
        let Some(member) = members.iter().find(|member| member.member.as_text() == Some(&sent.id))
        else {
            // Additions to a batch that has ended in success are ordinary messages.
            continue;
        };
        if is_overruled(facts, sent) {
            continue;
        }

        let reported = late.get(&member.member).or(member.outcome.as_ref()).map(Outcome::is_ok);
        let kind = match (reported, has_succeeded(facts, sent, NEVER)) {
            (Some(true), false) => "a member succeeded without running",
            (None, false) => "a batch hides a member that did not run",
            (None, true) => "a batch hides a member that ran",
            (Some(false), true) if !has_other_failure(facts, sent) => {
                "a repaired member is reported as failed"
            }
            _ => continue,
        };
        facts.report(kind, NEVER, format_args!("{} of {}", sent.id, status.id));
    }
}

/// G5.
fn continues_once(facts: &Facts<'_>, status: &Status) {
    let calls = facts.lines.get(&(FINISHER, status.id.as_str())).map_or(&[][..], Vec::as_slice);
    let sent = BTreeSet::from_iter(calls.iter().map(|call| (call.epoch.unwrap(), &call.job.id)));
    let epochs = BTreeSet::from_iter(sent.iter().map(|(epoch, _)| *epoch));
    let completions = status.epoch - u32::from(!status.complete);

    if sent.len() > epochs.len() || epochs.last() > Some(&completions) {
        facts.report("a batch continued too often", NEVER, &status.id);
    }

    let was_removed = |job| facts.acted(DELETES, job, &EVER) || facts.acted(CANCELS, job, &EVER);
    let was_discarded = facts.jobs.keys().any(|job| job.subscriber == FINISHER && was_removed(job));
    let first = if facts.ever_has(FINISHER, Setting::Latest) { completions.max(1) } else { 1 };
    if !was_discarded && (first..=completions).any(|epoch| !epochs.contains(&epoch)) {
        facts.report("a continuation is missing", NEVER, format_args!("{FINISHER} {}", status.id));
    }
}
