//! Rule 5, for the application: details, results, times, lists and counts are true.

use std::collections::BTreeMap;

use sendoff_core::schedule::Tick;
use sendoff_core::store::delivery::EndedDelivery;
use sendoff_core::time::Timestamp;
use sendoff_core::worker::{HandlingState, HandlingStatus};

use super::facts::{CANCELS, DELETES, EVER, Facts, REPEATS, SECOND};
use crate::details::{Census, Detail, Listing};
use crate::entries::{Command, Feature, Setting};
use crate::ledger::{Act, Call, Job, Moment, NEVER};
use crate::scenario::REMOTE;

pub(super) fn check(facts: &Facts<'_>) {
    for abort in &facts.ledger.aborts {
        abort.after.iter().for_each(|entry| entry_is_true(facts, entry, abort.span.end));
    }

    for census in &facts.ledger.censuses {
        filter_is_applied(facts, census);
        counts_agree(facts, census, &census.all);
        counts_agree(facts, census, &census.filtered);

        let mut listed = BTreeMap::<_, Vec<_>>::new();
        for entry in &census.all.entries {
            listed.entry((entry.source.clone(), entry.id.clone())).or_default().push(entry);
        }
        for (names, (status, details)) in &census.messages {
            let listed = listed.get(names).map_or(&[][..], Vec::as_slice);
            if !list_agrees(facts, listed, status, details) {
                facts.report("a list disagrees with a message's status", census.at, &names.1);
            }
            details.iter().for_each(|entry| entry_is_true(facts, entry, census.at));
        }
    }

    if facts.ledger.unfinished.is_none() {
        newest_outcomes_are_shown(facts);
    }
}

/// A list has an entry for each time that a message was run, and a status only the newest.
fn list_agrees(
    facts: &Facts<'_>,
    listed: &[&Detail],
    status: &HandlingStatus,
    details: &[Detail],
) -> bool {
    let mut newest = BTreeMap::new();
    for entry in listed {
        let is_repeat = !std::ptr::eq(*newest.entry(&entry.subscriber).or_insert(*entry), *entry);
        if is_repeat && !may_have_copies(facts, entry) {
            return false;
        }
    }

    let state = newest.values().map(|entry| entry.state).min().unwrap_or_default();
    newest.remove(&None);
    let has_statuses = status.subscribers.iter().all(|own| {
        newest.get(&Some(own.subscriber.clone())).is_some_and(|entry| {
            (entry.state, entry.attempts, &entry.error) == (own.state, own.attempts, &own.error)
        })
    });
    let has_details = newest.values().all(|entry| details.contains(entry));

    state == status.state && newest.len() == status.subscribers.len() && has_statuses && has_details
}

fn filter_is_applied(facts: &Facts<'_>, census: &Census) {
    let Listing { filter, entries, .. } = &census.filtered;
    let expected = matching(census, &census.filtered)
        .filter(|entry| filter.state.is_none_or(|state| state == entry.state));

    if !expected.eq(entries) {
        facts.report("a list ignores its filter", census.at, format_args!("{filter:?}"));
    }
}

/// The entries of the listing's subscriber, topic and key, in any state.
fn matching<'a>(census: &'a Census, listing: &'a Listing) -> impl Iterator<Item = &'a Detail> {
    let filter = &listing.filter;

    census.all.entries.iter().filter(move |entry| {
        let is_own = filter.subscriber.as_ref().is_none_or(|name| match &entry.subscriber {
            Some(subscriber) => subscriber == name,
            None => census.registry.takes(name, &entry.topic),
        });
        is_own
            && filter.topic.as_ref().is_none_or(|topic| *topic == entry.topic)
            && (filter.key.is_none() || filter.key == entry.key)
    })
}

fn counts_agree(facts: &Facts<'_>, census: &Census, listing: &Listing) {
    let mut expected = BTreeMap::<_, u64>::new();
    for entry in matching(census, listing) {
        *expected.entry(entry.state).or_default() += 1;
    }

    let mut counts = listing.counts.counts.clone();
    counts.retain(|_, count| *count > 0);
    if counts != expected || !listing.counts.capped.is_empty() {
        let subject = format_args!("{counts:?} for {expected:?}, with {:?}", listing.filter);
        facts.report("a count disagrees with its list", census.at, subject);
    }
}

/// An application sees each subscriber's newest outcome, however often the message was run.
fn newest_outcomes_are_shown(facts: &Facts<'_>) {
    let census = facts.ledger.censuses.last().unwrap();
    let mut newest = BTreeMap::new();
    for EndedDelivery { subscriber, names, outcome, .. } in &facts.ledger.outcomes {
        if names.topic != Tick::TOPIC {
            newest.entry((subscriber, &names.source, &names.id)).or_insert(outcome);
        }
    }

    for ((subscriber, source, id), outcome) in newest {
        let message = census.messages.get(&(source.clone(), id.clone()));
        let mut shown = message.into_iter().flat_map(|(status, _)| &status.subscribers);

        let state =
            shown.find(|own| own.subscriber == *subscriber).map(|own| own.state.to_string());
        if state != Some(outcome.replace(EndedDelivery::DUPLICATE, EndedDelivery::HANDLED)) {
            facts.report("a status hides an outcome", NEVER, Job::new(subscriber, id));
        }
    }
}

/// An operator can send a message again, and a cap can make a superseded tick anew.
fn may_have_copies(facts: &Facts<'_>, entry: &Detail) -> bool {
    let job = entry.job();
    facts.acted(REPEATS, &job, &EVER) || facts.ever_has(&job.subscriber, Setting::PeriodMax)
}

fn entry_is_true(facts: &Facts<'_>, entry: &Detail, at: Moment) {
    let job = entry.job();
    let mut calls = facts.calls(&job).iter().copied();
    let report = |kind| facts.report(kind, at, format_args!("{job} is {entry:?}"));

    if !times_are_ordered(facts, entry) {
        report("a message's times are out of order");
    }
    if may_have_copies(facts, entry) {
        let is_own = |call: &Call| call.is_applied && call.result == entry.result;
        if entry.result.is_some() && !(entry.state == HandlingState::Handled && calls.any(is_own)) {
            report("a result is false");
        }
        return;
    }

    let applied = calls.find(|call| call.is_applied);
    let is_true = match entry.state {
        HandlingState::Handled => applied.is_some(),
        HandlingState::Skipped => applied.is_none() && facts.acted(CANCELS, &job, &EVER),
        HandlingState::Superseded => applied.is_none(),
        HandlingState::Discarded => applied.is_none() || facts.acted(DELETES, &job, &EVER),
        state => state != HandlingState::Unknown,
    };
    if !is_true {
        report("a message's state is false");
    }

    let handled = applied.filter(|_| entry.state == HandlingState::Handled);
    if !result_is_true(facts, entry, handled) {
        report("a result is false");
    }
    if !times_are_true(facts, entry, handled) {
        report("a message's times are false");
    }
    if !cancellation_is_true(facts, entry, at) {
        report("a message's time of cancellation is false");
    }
}

fn result_is_true(facts: &Facts<'_>, entry: &Detail, handled: Option<&Call>) -> bool {
    let Some(call) = handled else { return entry.result.is_none() };

    // Such a result waits in its worker. The model has recorded the message in the inbox by then, so
    // unlike a real handler without a transaction, it does not run again if that worker loses its claim.
    // The same holds if the worker fails to store a member's result, and repeats the call.
    let is_later = |other: &&Call| !std::ptr::eq(*other, call) && other.span.start >= call.span.end;
    let was_repeated = call.batch.is_some() && facts.calls(&call.job).iter().any(is_later);
    let may_be_lost = !call.commits_result && (facts.was_claimed_again(call) || was_repeated);

    entry.result == call.result || (entry.result.is_none() && may_be_lost)
}

fn times_are_ordered(facts: &Facts<'_>, entry: &Detail) -> bool {
    if facts.is_clock_set_back() {
        return true;
    }
    let is_sorted = |times: &[Option<Timestamp>]| times.iter().flatten().is_sorted();
    let sent_at = Some(entry.sent_at);
    let skipped_at = entry.ended_at.filter(|_| entry.state == HandlingState::Skipped);

    is_sorted(&[sent_at, entry.started_at, entry.ended_at])
        && is_sorted(&[sent_at, entry.due_at, entry.started_at])
        && is_sorted(&[sent_at, entry.cancelled_at])
        && (is_sorted(&[entry.cancelled_at, skipped_at]) || facts.batch_of(&entry.id).is_some())
}

/// Whether the time can be that of an event between these two moments.
fn is_between(facts: &Facts<'_>, time: Timestamp, start: Moment, end: Moment) -> bool {
    // The ledger's clock and the database's are read at slightly different times.
    let margin = if facts.world.is_virtual() { SECOND / 100 } else { SECOND / 2 };

    let origin = facts.world.origin;
    (facts.is_clock_set_back() || origin + start <= time + margin)
        && (end == NEVER || time <= origin + end + margin)
}

fn times_are_true(facts: &Facts<'_>, entry: &Detail, handled: Option<&Call>) -> bool {
    let job = entry.job();
    let has_end = entry.has_ended() || entry.state == HandlingState::Quarantined;

    // An operator's retry makes a delayed message due.
    let is_retried = facts.acted(&[Command::Retry], &Job::new("", &job.id), &EVER);
    let is_sent_then = facts.ledger.message(&job.id).is_none_or(|sent| {
        let end = if sent.topic == REMOTE { NEVER } else { sent.transaction.end };
        let is_due_then = |due| entry.due_at.is_some_and(|time| is_between(facts, time, due, due));

        is_between(facts, entry.sent_at, sent.transaction.start, end)
            && sent.due.map_or(entry.due_at.is_none(), |due| {
                is_due_then(due) || is_retried || due < sent.transaction.end
            })
    });

    let has_run_then = handled.is_none_or(|call| {
        let started_by = if facts.was_claimed_again(call) { NEVER } else { call.span.start };
        let is_start = |time| is_between(facts, time, call.claimed_at, started_by);
        let is_end = |time| is_between(facts, time, call.worked_until, NEVER);

        call.sent_at == entry.sent_at
            && entry.ended_at.is_some_and(is_end)
            && (call.is_reported_as_duplicate() || entry.started_at.is_some_and(is_start))
    });

    is_sent_then && has_run_then && (entry.ended_at.is_some() || !has_end)
}

fn cancellation_is_true(facts: &Facts<'_>, entry: &Detail, at: Moment) -> bool {
    let job = entry.job();
    let mut aborts = facts.ledger.aborts_of(&job.id);
    let is_repeat = |act: &Act| REPEATS.contains(&act.command) && act.id.as_ref() == Some(&job.id);

    match entry.cancelled_at {
        Some(time) => aborts.any(|abort| is_between(facts, time, abort.span.start, abort.span.end)),
        // The abort may have found only the copy that an operator ran again for another subscriber.
        None if facts.ledger.acts.iter().any(is_repeat) => true,
        // Without outcomes, a request is not kept once its message has ended.
        None => {
            let abort = facts.ledger.lasting_abort(&job);
            abort.is_none_or(|abort| at < abort.span.end) || facts.scenario.has(Feature::NoOutcomes)
        }
    }
}
