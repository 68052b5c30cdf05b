//! Shares a sink's capacity between messages that have failed and untried ones.

use rustc_hash::FxHashSet;
use tokio::time::Instant;

use crate::relay::lanes::order::Window;
use crate::relay::lanes::sink::Sink;

#[derive(Debug, Default)]
pub(super) struct Turns {
    retries_in_flight: FxHashSet<i64>,
    last_was_retry: bool,
}

impl Turns {
    /// A publish has ended, with any result.
    pub(super) fn ended(&mut self, seq: i64) {
        self.retries_in_flight.remove(&seq);
    }

    /// Chooses between an untried message and a retry for the sink's next publish. Returns whether
    /// one may start.
    ///
    /// They take turns, and retries use at most half of the capacity. An open circuit breaker is
    /// probed with untried messages first, since the others may be why it opened.
    pub(super) fn select(
        &mut self,
        sink: &mut Sink,
        window: &mut Window,
        in_flight_max: usize,
        now: Instant,
    ) -> bool {
        let (index, probes) = (sink.index(), sink.breaker().probes());
        let waiting = window.retries_of(index);
        if probes.is_none() && waiting == 0 {
            return true;
        }
        let has_untried = window.has_untried(index);
        let (in_flight, retries) = (window.in_flight_of(index), self.retries_in_flight.len());
        let is_retrys_turn = match probes {
            None => !has_untried || !self.last_was_retry,
            Some(probes) if has_untried => return in_flight < probes + retries,
            Some(probes) if sink.is_crowded(window, now) => in_flight < probes,
            Some(_) => in_flight == 0,
        };
        let may_retry = is_retrys_turn && retries < in_flight_max.div_ceil(2);
        let retry =
            may_retry.then(|| window.promote(index, sink.suspects().next_of(waiting))).flatten();
        self.last_was_retry = retry.is_some();
        if retry.is_some_and(|seq| sink.suspects_mut().isolates(seq, now)) {
            window.isolate_next(index);
        } else {
            self.retries_in_flight.extend(retry);
        }
        retry.is_some() || has_untried
    }
}
