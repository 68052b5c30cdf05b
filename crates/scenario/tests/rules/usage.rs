//! How much of each limit the handlers have used, for the rules that ask whether it had room.

use std::collections::BTreeMap;

use super::facts::{Facts, overlap};
use crate::ledger::{Call, Job, Moment, Span};
use crate::limits::{Bound, Limits};

/// What a start is counted against: the name of a limit, and for a group's limit also the group.
pub(super) type Account = (&'static str, Option<&'static str>);

/// A call's use of one limit.
pub(super) struct Usage<'a> {
    pub(super) call: &'a Call,
    /// The numbers that its worker had.
    pub(super) bound: Bound,
    /// It certainly had its place until then.
    pub(super) held_until: Moment,
}

impl Usage<'_> {
    pub(super) fn held(&self) -> Span {
        self.call.granted.start..self.held_until
    }
}

/// The limits of a delivery, each with its account.
pub(super) fn accounts(facts: &Facts<'_>, limits: Limits, job: &Job) -> Vec<(Account, Bound)> {
    if job.is_give_up() {
        return Vec::new();
    }

    let group = facts.ledger.tenant(&job.id).unwrap_or_default();
    let shared = limits.shared.map(|bound| ((bound.name, None), bound));
    let per_group = limits.per_group.map(|bound| ((bound.name, Some(group)), bound));
    shared.into_iter().chain(per_group).collect()
}

/// Each account's usages, in the order of their grants.
pub(super) fn collect<'a>(facts: &Facts<'a>) -> BTreeMap<Account, Vec<Usage<'a>>> {
    let mut by_account = BTreeMap::<_, Vec<_>>::new();

    for call in &facts.ledger.calls {
        for (account, bound) in accounts(facts, facts.definition(call).limits, &call.job) {
            let usage = Usage { call, bound, held_until: held_until(facts, call) };
            by_account.entry(account).or_default().push(usage);
        }
    }

    for usages in by_account.values_mut() {
        usages.sort_by_key(|usage| usage.call.granted.start);
    }
    by_account
}

/// After a kill or a freeze, the place is taken for as long as the delivery is seen to keep its claim.
fn held_until(facts: &Facts<'_>, call: &Call) -> Moment {
    let worked_until = if facts.had_lease(call) { call.worked_until } else { call.granted.start };
    if call.is_applied || !facts.world.is_virtual() || facts.copies(&call.job) > 1 {
        return worked_until;
    }

    // A tick that is made anew has the same id, but another seq.
    let mut later_claims = facts.ledger.claims.iter().filter(|claim| claim.at > call.claimed_at);
    let claimed_again = later_claims.find(|claim| claim.job == call.job);
    let is_same_claim = |at| claimed_again.is_none_or(|claim| at < claim.at);

    let rows = facts.rows(&call.job).iter();
    let mut claimed = rows.filter(|(at, row)| row.is_claimed && is_same_claim(*at));
    claimed.next_back().map_or(worked_until, |(at, _)| worked_until.max(*at))
}

/// Whether the account allowed no start at some moment of the span.
pub(super) fn was_full(facts: &Facts<'_>, account: Account, bound: Bound, span: &Span) -> bool {
    let usages = facts.usages.get(&account).map_or(&[][..], Vec::as_slice);

    let is_too_soon = bound.spacing(facts.world).is_some_and(|spacing| {
        let mut grants = usages.iter().map(|usage| &usage.call.granted);
        grants.any(|granted| overlap(&(granted.start..granted.end + spacing.interval), span))
    });

    let has_no_place = bound.running.is_some_and(|places| {
        let held = usages.iter().map(Usage::held).filter(|held| overlap(held, span));
        let held = Vec::from_iter(held);
        let holders_at = |at| held.iter().filter(|other| overlap(other, &(at..at))).count();

        held.iter().any(|one| holders_at(one.start.max(span.start)) >= places as usize)
    });

    is_too_soon || has_no_place
}

/// Whether one of a delivery's limits allowed no start at some moment of the span.
pub(super) fn had_no_room(facts: &Facts<'_>, limits: Limits, job: &Job, span: &Span) -> bool {
    let mut accounts = accounts(facts, limits, job).into_iter();
    accounts.any(|(account, bound)| was_full(facts, account, bound, span))
}
