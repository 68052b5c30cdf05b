//! Fits an amount of work to a slow link or a quota, where too much at once would time out.
//!
//! Reads, settlements and the publishes in flight all follow this rule, in both kinds of relay.

use std::time::Duration;

use tokio::time::Instant;

/// How long a store call should take, well within a store's timeout.
pub(super) const STORE_BUDGET: Duration = Duration::from_secs(2);

/// The largest factor by which one result changes a limit.
const STEP: usize = 8;
/// A delay may not depend on the amount, so a lowered limit is lifted after this long.
const FORGET_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct Limit {
    first: usize,
    size: usize,
    lowered_at: Option<Instant>,
}

impl Default for Limit {
    fn default() -> Self {
        Self::starting_at(usize::MAX)
    }
}

impl Limit {
    pub(super) fn starting_at(first: usize) -> Self {
        Self { first, size: first, lowered_at: None }
    }

    pub(super) fn get(&self) -> usize {
        let is_forgotten = self.lowered_at.is_some_and(|at| at.elapsed() >= FORGET_AFTER);
        if is_forgotten { self.size.max(self.first) } else { self.size }
    }

    pub(super) fn timed_out(&mut self, amount: usize) {
        self.lower(amount.div_ceil(STEP));
    }

    /// Raises the limit to what would finish within the budget at this pace.
    pub(super) fn raise(&mut self, amount: usize, took: Duration, budget: Duration) {
        self.size = self.size.max(fitting(amount, took, budget));
    }

    /// Like [`Limit::raise`], but also lowers it before anything times out.
    pub(super) fn fit(&mut self, amount: usize, took: Duration, budget: Duration) {
        if took > budget * 6 / 5 {
            self.lower(fitting(amount, took, budget));
        } else {
            // A small amount must not stay where it is because of rounding.
            self.size = self.size.max(fitting(amount, took, budget)).max(amount + 1);
        }
    }

    fn lower(&mut self, size: usize) {
        (self.size, self.lowered_at) = (self.get().min(size).max(1), Some(Instant::now()));
    }
}

fn fitting(amount: usize, took: Duration, budget: Duration) -> usize {
    let at_this_pace = amount as u128 * budget.as_micros() / took.as_micros().max(1);
    let at_this_pace = usize::try_from(at_this_pace).unwrap_or(usize::MAX);
    at_this_pace.clamp(amount / STEP, amount.saturating_mul(STEP))
}
