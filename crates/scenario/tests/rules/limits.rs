//! Rule 8: no limit is exceeded or left unused beside due work, and those who wait for it take turns.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::store::delivery::{DeliveryState, SubscriberState};

use super::facts::{Facts, REQUEUES, SECOND, last, overlap, until};
use super::on_time::{self, STARTS_WITHIN};
use super::usage::{self, Account, Usage};
use crate::entries::{Fault, Feature};
use crate::ledger::{Call, Job, Moment, Span};
use crate::limits::{Bound, Limits, Spacing, TENANTS};
use crate::scenario::Definition;
use crate::view::{Row, View};

/// SQLite's clock counts milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);
/// How long a limit may have room beside a delivery that is overdue, unless it keeps that room for another subscriber.
const UNUSED_MAX: Duration = SECOND;
/// A claim that no handler has taken by then is given up, so that late starts cannot bunch up.
const GRANT_USED_WITHIN: Duration = SECOND;
/// How many starts one subscriber may get while another waits for its turn.
const STARTS_AHEAD_MAX: usize = 2;
/// The most handler time for which one call is charged, and that a worker lets one group get ahead of another.
const LEAD_MAX: Duration = SECOND;
/// A worker judges by about the last three seconds, and reports every two.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);
/// On a slow link, this many lost races take about half of that time.
const RACES_TO_FALL_BEHIND: usize = 25;

pub(super) fn check(facts: &Facts<'_>) {
    for (account, usages) in &facts.usages {
        places_suffice(facts, *account, usages);
        starts_are_spaced(facts, *account, usages);
        usages.iter().for_each(|usage| starts_soon_after_grant(facts, usage.call));
    }

    let mut definitions = facts.scenario.versions.iter().flatten();
    if definitions.any(|definition| definition.limits != Limits::default()) {
        check_waits(facts);
    }
}

fn places_suffice(facts: &Facts<'_>, account: Account, usages: &[Usage<'_>]) {
    for (place, usage) in usages.iter().enumerate() {
        let Some(places) = usage.bound.running else { continue };
        let granted = &usage.call.granted;

        // During a deploy, a worker whose limit has only a rate takes no place.
        let holders = usages[..place]
            .iter()
            .filter(|other| other.bound.running.is_some() && other.held_until > granted.start);
        if holders.count() >= places as usize {
            let subject = format_args!("{} under {account:?}", usage.call.job);
            facts.report("too many handlers ran under a limit", granted.end, subject);
        }
    }
}

/// Any `n + 1` starts span at least `n` intervals, less the slack. So no period has more starts than the rate.
fn starts_are_spaced(facts: &Facts<'_>, account: Account, usages: &[Usage<'_>]) {
    let mut next_at = Duration::ZERO;
    let mut granted_by = Duration::ZERO;
    let mut previous_at = Duration::ZERO;

    for Usage { call, bound, .. } in usages {
        let Some(Spacing { interval, slack }) = bound.spacing(facts.world) else { continue };

        // The previous grant was decided shortly before it was stored.
        let decided_at = previous_at.saturating_sub(SECOND / 4);
        if may_restart_count(facts, *bound, &(decided_at..call.granted.end)) {
            next_at = Duration::ZERO;
        }

        // In real time, a grant falls somewhere within its statement, and statements overlap.
        granted_by = granted_by.max(call.granted.end);
        if granted_by + slack + ROUNDING < next_at {
            let subject = format_args!("{} under {account:?}, before {next_at:.3?}", call.job);
            facts.report("starts exceeded a limit's rate", call.span.start, subject);
        }

        next_at = next_at.max(call.granted.start) + interval;
        previous_at = call.granted.start;
    }
}

/// Whether the store's clock was set back, or a worker had other numbers for the limit.
fn may_restart_count(facts: &Facts<'_>, bound: Bound, span: &Span) -> bool {
    let is_set_back = facts.ledger.faults.iter().any(|(fault, time)| {
        *fault == Fault::ClockSetBack && overlap(&(time.start..time.start), span)
    });

    let has_other_rate = facts.ledger.processes.iter().any(|process| {
        let definitions = facts.scenario.versions[process.version].iter();
        let mut bounds = definitions.flat_map(|definition| definition.limits.bounds());
        overlap(&process.span, span)
            && bounds.any(|other| other.name == bound.name && other.rate != bound.rate)
    });

    is_set_back || has_other_rate
}

/// The rate is kept between grants, so it holds for the handlers only if each follows its grant closely.
fn starts_soon_after_grant(facts: &Facts<'_>, call: &Call) {
    let waited = call.granted.start..call.span.start;
    if waited.start + GRANT_USED_WITHIN < waited.end && facts.is_calm(&waited) {
        facts.report("a handler started long after its grant", waited.end, &call.job);
    }
}

/// Whether a limit explains why a delivery with a free handler has not started.
pub(super) fn explains_wait(facts: &Facts<'_>, job: &Job, at: Moment) -> bool {
    let Some(definition) = facts.current(job.owner(), at) else { return false };
    let unused_max = if is_shared(facts, definition, at) { STARTS_WITHIN } else { UNUSED_MAX };

    usage::had_no_room(facts, definition.limits, job, &last(unused_max, at))
}

fn is_shared(facts: &Facts<'_>, definition: &Definition, at: Moment) -> bool {
    let names = facts.scenario.versions[0].iter().map(|other| other.name);
    let mut others = names.filter_map(|name| facts.current(name, at));

    others.any(|other| other.name != definition.name && other.limits.shares_with(definition.limits))
}

/// Whether a subscriber has had reason lately to say that it waits for a limit.
pub(super) fn may_be_limited(facts: &Facts<'_>, name: &str, at: Moment) -> bool {
    let Some(definition) = facts.current(name, at) else { return false };
    let kept_for = if is_shared(facts, definition, at) { STARTS_WITHIN } else { UNUSED_MAX };
    let lately = last(REPORTED_WITHIN + kept_for, at);

    definition.limits.bounds().any(|bound| {
        let mut accounts = facts.usages.keys().filter(|(name, _)| *name == bound.name);
        accounts.any(|account| usage::was_full(facts, *account, bound, &lately))
    })
}

/// Since when a delivery has been due in every view.
#[derive(Clone, Copy)]
struct Wait {
    due_since: Moment,
    /// It has had a free handler too.
    idle_since: Option<Moment>,
}

fn check_waits(facts: &Facts<'_>) {
    let mut waits = BTreeMap::<&Job, Wait>::new();

    for view in &facts.ledger.views {
        let earlier_waits = std::mem::take(&mut waits);

        for (row, definition) in on_time::due_rows(facts, view) {
            let job = &row.job;
            if definition.limits == Limits::default() || job.is_give_up() {
                continue;
            }

            let earlier = earlier_waits.get(job);
            let due_since = earlier.map_or(view.at, |wait| wait.due_since);
            let idle_since = on_time::has_free_handler(facts, definition, job, view.at)
                .then(|| earlier.and_then(|wait| wait.idle_since).unwrap_or(view.at));
            waits.insert(job, Wait { due_since, idle_since });

            if definition.limits.has_groups && awaits_first_turn(facts, row, view.at) {
                groups_take_turns(facts, definition, job, &(due_since..view.at));
            }
            if let Some(since) = idle_since {
                subscribers_take_turns(facts, definition, job, &(since..view.at));
                wait_is_reported(facts, view, row, since);
            }
        }
    }
}

/// A failed delivery also waits for the backlog to get its share.
fn awaits_first_turn(facts: &Facts<'_>, row: &Row, at: Moment) -> bool {
    row.state == DeliveryState::Waiting
        && facts.calls(&row.job).iter().all(|call| call.span.start > at)
        && !facts.acted(REQUEUES, &row.job, &until(at))
}

/// Whether the job could have had the start that this call got, as far as its other limits go.
fn passes_over(facts: &Facts<'_>, call: &Call, limits: Limits, job: &Job) -> bool {
    let taken = usage::accounts(facts, facts.definition(call).limits, &call.job);
    let just_before = last(SECOND / 4, call.granted.start);

    usage::accounts(facts, limits, job).into_iter().all(|(account, bound)| {
        taken.iter().any(|(other, _)| *other == account)
            || !usage::was_full(facts, account, bound, &just_before)
    })
}

/// A claim is a turn even if it needs no handler, or else a cancelled batch would keep everyone else waiting.
fn latest_turn(facts: &Facts<'_>, waited: &Span, is_own: impl Fn(&Job) -> bool) -> Moment {
    let mut claims = facts.ledger.claims.iter();
    let latest = claims.rfind(|claim| waited.contains(&claim.at) && is_own(&claim.job));
    latest.map_or(waited.start, |claim| claim.at)
}

fn subscribers_take_turns(facts: &Facts<'_>, definition: &Definition, job: &Job, waited: &Span) {
    for (account, _) in usage::accounts(facts, definition.limits, job) {
        let usages = facts.usages.get(&account).into_iter().flatten();
        let (own, rivals): (Vec<_>, Vec<_>) = usages
            .filter(|usage| overlap(&usage.held(), waited))
            .partition(|usage| usage.call.job.subscriber == job.subscriber);

        // A worker needs a poll to learn of the delivery, and of its subscriber's free handlers.
        let served_until = own.iter().map(|usage| usage.held_until).max().unwrap_or_default();
        let is_own = |other: &Job| {
            let mut accounts = usage::accounts(facts, definition.limits, other).into_iter();
            other.subscriber == job.subscriber && accounts.any(|(own, _)| own == account)
        };
        let unserved =
            served_until.max(latest_turn(facts, waited, is_own)) + SECOND * 2..waited.end;

        let mut starts = BTreeMap::<_, usize>::new();
        for Usage { call, .. } in rivals {
            if unserved.contains(&call.granted.start)
                && passes_over(facts, call, definition.limits, job)
            {
                *starts.entry(&call.job.subscriber).or_default() += 1;
            }
        }

        // Each turn under the subscriber's own limit goes to only one of its groups.
        let waits_twice = account.1.is_some() && definition.limits.shared.is_some();
        let starts_max = STARTS_AHEAD_MAX * if waits_twice { TENANTS.len() } else { 1 };
        if let Some((rival, _)) = starts.iter().find(|(_, count)| **count > starts_max) {
            let subject = format_args!("{job} behind {rival}, under {account:?}");
            facts.report("a subscriber starves beside another", waited.end, subject);
        }
    }
}

/// Groups share handler time. Under a rate, a start costs at least its share of the period.
fn groups_take_turns(facts: &Facts<'_>, definition: &Definition, job: &Job, waited: &Span) {
    let group_of = |job: &Job| facts.ledger.tenant(&job.id);
    let (own, rivals): (Vec<_>, Vec<_>) = facts
        .ledger
        .calls
        .iter()
        .filter(|call| call.job.subscriber == job.subscriber && overlap(&call.span, waited))
        .partition(|call| group_of(&call.job) == group_of(job));

    let served_until = own.iter().map(|call| call.span.end).max().unwrap_or_default();
    let is_own =
        |other: &Job| other.subscriber == job.subscriber && group_of(other) == group_of(job);
    let unserved = served_until.max(latest_turn(facts, waited, is_own)) + SECOND * 2..waited.end;

    let spacing = definition.limits.shared.and_then(|bound| bound.spacing(facts.world));
    let cost_min = spacing.map_or(Duration::ZERO, |spacing| spacing.interval);

    let mut costs = BTreeMap::<_, Duration>::new();
    for call in rivals {
        if unserved.contains(&call.claimed_at) && passes_over(facts, call, definition.limits, job) {
            let messages = u32::try_from(call.assignment.len()).unwrap();
            let took = (call.span.end - call.span.start).max(cost_min).min(LEAD_MAX);
            *costs.entry(group_of(&call.job)).or_default() += took / messages;
        }
    }

    // Each worker keeps its own account, and charges a call only when it ends.
    let cost_max = LEAD_MAX * 2 * u32::try_from(facts.scenario.workers).unwrap();
    if let Some((rival, _)) = costs.iter().find(|(_, cost)| **cost > cost_max) {
        let subject = format_args!("{job} of {:?} behind {rival:?}", group_of(job));
        facts.report("a group starves beside another", waited.end, subject);
    }
}

/// Only a limit keeps a delivery with a free handler waiting for this long. That is neither `ok` nor a fault.
fn wait_is_reported(facts: &Facts<'_>, view: &View, row: &Row, since: Moment) {
    let job = &row.job;
    let status = view.subscribers.iter().find(|status| status.name == job.subscriber);
    let Some(status) = status.filter(|_| since + REPORTED_WITHIN < view.at && !row.is_claimed)
    else {
        return;
    };

    // On a slow link, workers that race for one limit lose much time although it has room. That counts as being behind.
    let lately = last(REPORTED_WITHIN, view.at);
    let lost_races = facts.ledger.lost_races.iter().filter(|at| lately.contains(*at));
    if facts.scenario.has(Feature::SlowLink) && lost_races.count() >= RACES_TO_FALL_BEHIND {
        return;
    }

    let state = status.state();
    if matches!(state, SubscriberState::Ok | SubscriberState::Behind) {
        let subject = format_args!("{job} waits, and its subscriber is {state:?}");
        facts.report("a wait for a limit is not reported", view.at, subject);
    }
}
