//! Remembers which of a sink's messages have failed, and shares its capacity between those and
//! untried ones.

use rustc_hash::{FxHashMap, FxHashSet};
use tokio::time::Instant;

use crate::relay::lanes::Engine;

/// Beyond this many messages the history starts over, which costs each one another probe.
const REMEMBERED_MAX: usize = 200_000;

/// Outlives the window's entries, because the store does not record failures that use no attempt.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// By seq: the time of the last failure, and the strikes so far.
    messages: FxHashMap<i64, (Instant, u32)>,
    /// By seq: how often the target has postponed the message.
    postponed: FxHashMap<i64, u32>,
    /// The latest start of a confirmed publish.
    up_at: Option<Instant>,
    retries_in_flight: FxHashSet<i64>,
    last_was_retry: bool,
}

impl Failures {
    /// Records a failure. It is a *strike* if the target has accepted another message since this
    /// one last failed; the message's total is then returned. With `rejected_while_up`, an earlier
    /// strike is evidence enough, so that attempts also run out on a quiet outbox.
    pub(crate) fn failed(
        &mut self,
        seq: i64,
        now: Instant,
        rejected_while_up: bool,
    ) -> Option<u32> {
        if self.messages.len() >= REMEMBERED_MAX {
            self.messages.clear();
        }
        let (failed_at, strikes) = self.messages.entry(seq).or_insert((now, 0));
        let is_strike = self.up_at.is_some_and(|up_at| up_at > *failed_at)
            || (rejected_while_up && *strikes > 0);
        (*failed_at, *strikes) = (now, strikes.saturating_add(u32::from(is_strike)));
        is_strike.then_some(*strikes)
    }

    pub(crate) fn confirmed(&mut self, seq: i64, started_at: Instant) {
        self.up_at = self.up_at.max(Some(started_at));
        self.messages.remove(&seq);
        self.postponed.remove(&seq);
    }

    /// Counts a postponement and returns the message's total.
    pub(crate) fn postponed(&mut self, seq: i64) -> u32 {
        if self.postponed.len() >= REMEMBERED_MAX {
            self.postponed.clear();
        }
        let count = self.postponed.entry(seq).or_default();
        *count = count.saturating_add(1);
        *count
    }

    /// A publish has ended, with any result.
    pub(crate) fn ended(&mut self, seq: i64) {
        self.retries_in_flight.remove(&seq);
    }

    pub(crate) fn contains(&self, seq: i64) -> bool {
        self.messages.contains_key(&seq)
    }
}

impl Engine {
    /// Chooses between an untried message and a retry for the sink's next publish. Returns whether
    /// one may start.
    ///
    /// They take turns, and retries use at most half of the capacity. An open circuit breaker is
    /// probed with untried messages first, since the others may be why it opened.
    pub(super) fn select_next(&mut self, sink: usize, in_flight_max: usize, now: Instant) -> bool {
        let probes = self.sinks[sink].breaker.probes();
        if probes.is_none() && self.window.retries_of(sink) == 0 {
            return true;
        }
        let has_untried = self.window.has_untried(sink);
        let in_flight = self.window.in_flight_of(sink);
        let failures = &self.sinks[sink].failures;
        let retries = failures.retries_in_flight.len();
        let is_retrys_turn = match probes {
            None => !has_untried || !failures.last_was_retry,
            Some(probes) if has_untried => return in_flight < probes + retries,
            Some(probes) if self.is_crowded(sink, now) => in_flight < probes,
            Some(_) => in_flight == 0,
        };
        let may_retry = is_retrys_turn && retries < in_flight_max.div_ceil(2);
        let retry = may_retry.then(|| self.window.promote(sink)).flatten();
        let failures = &mut self.sinks[sink].failures;
        failures.last_was_retry = retry.is_some();
        failures.retries_in_flight.extend(retry);
        retry.is_some() || has_untried
    }

    /// How many waiting rows a fetch may add, so that slow retries cannot fill the window. Several
    /// targets or topic roots are bounded by their shares instead.
    pub(crate) fn waiting_rows_max(&self) -> usize {
        let settings = &self.parts.settings;
        let retries = self.window.retries_of(0);
        if retries == 0 || self.targets() > 1 || settings.root_rows_max.is_some() {
            return usize::MAX;
        }
        let quarter = settings.window_rows.div_ceil(4);
        if retries >= quarter { 0 } else { quarter }
    }
}
