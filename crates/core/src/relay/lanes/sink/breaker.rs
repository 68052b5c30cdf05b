//! A target's circuit breaker.
//!
//! While it is open, nothing is published and no attempts are counted. After a delay probes are
//! allowed, and the first confirmation closes it.

use std::time::Duration;

use tokio::time::Instant;

use crate::backoff::Backoff;

/// Backoff between probes. Short, because probes are cheap.
const WAITS: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) };

/// Concurrent probes in successive rounds. Wide rounds get past many bad messages; narrow ones get
/// past a message that breaks the connection for those beside it.
const PROBES: [usize; 4] = [1, 8, 64, 256];

#[derive(Debug, Default)]
pub(crate) struct Breaker(Option<Open>);

#[derive(Debug)]
struct Open {
    since: Instant,
    failures: u32,
    until: Instant,
    /// The target asked for the delay.
    throttled: bool,
}

/// How many publishes may be in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allows {
    All,
    /// One round of [`Breaker::probes`].
    One,
    /// None before this time.
    NoneBefore(Instant),
}

impl Breaker {
    pub(crate) fn allows(&self, now: Instant) -> Allows {
        match &self.0 {
            None => Allows::All,
            Some(open) if now >= open.until => Allows::One,
            Some(open) => Allows::NoneBefore(open.until),
        }
    }

    /// The size of the current round of probes, if the breaker is open.
    pub(crate) fn probes(&self) -> Option<usize> {
        let open = self.0.as_ref()?;
        Some(if open.throttled { 1 } else { PROBES[(open.failures - 1) as usize % PROBES.len()] })
    }

    /// Identifies the current round of probes, unless the target is throttling.
    pub(crate) fn round(&self) -> Option<Instant> {
        self.0.as_ref().filter(|open| !open.throttled).map(|open| open.until)
    }

    pub(crate) fn opened_at(&self) -> Option<Instant> {
        self.0.as_ref().map(|open| open.since)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Records a target failure and returns whether the breaker just opened. Failures during the
    /// delay extend it only if the target asks for longer.
    pub(crate) fn failed(&mut self, now: Instant, asked: Option<Duration>, jitter: f64) -> bool {
        let failures = match &mut self.0 {
            Some(open) if now < open.until => {
                open.until = open.until.max(now + asked.unwrap_or_default());
                open.throttled |= asked.is_some();
                return false;
            }
            Some(open) => open.failures.saturating_add(1),
            None => 1,
        };
        let since = self.0.as_ref().map_or(now, |open| open.since);
        let wait = asked.unwrap_or_default().max(WAITS.wait(failures, jitter));
        let opened = self.0.is_none();
        self.0 = Some(Open { since, failures, until: now + wait, throttled: asked.is_some() });
        opened
    }

    /// Ends the current delay, even one that the target asked for.
    pub(crate) fn probe_now(&mut self, now: Instant) {
        if let Some(open) = &mut self.0 {
            open.until = open.until.min(now);
        }
    }

    /// Records a confirmation and returns whether the breaker just closed. Publishes that started
    /// before it opened are ignored.
    pub(crate) fn confirmed(&mut self, started_at: Instant) -> bool {
        self.0.take_if(|open| started_at >= open.since).is_some()
    }
}
