//! The relay's progress line on a terminal, updated four times a second.

use std::io::IsTerminal;
use std::time::Duration;

use sendoff_core::relay::{Progress, Readiness, RelayCounters};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::runner::Runner;
use crate::output::grouped;
use crate::terminal;

const EVERY: Duration = Duration::from_millis(250);

/// Draws the line until ended. It does nothing without a terminal.
#[derive(Debug)]
pub(super) struct Line(Option<JoinHandle<()>>);

impl Line {
    /// Starts drawing, unless the relay's messages go to the same terminal.
    pub(super) fn begin(relay: &Runner, is_stdout: bool) -> Self {
        let is_shared = is_stdout && std::io::stdout().is_terminal();
        let handle = (terminal::is_there() && !is_shared).then(|| relay.handle());
        Self(handle.map(|handle| tokio::spawn(draw(handle.progress, handle.readiness))))
    }

    /// Erases the line.
    pub(super) fn end(self) {
        if let Some(task) = self.0 {
            task.abort();
            terminal::clear();
        }
    }
}

async fn draw(progress: Progress, readiness: Readiness) {
    let mut ticks = tokio::time::interval(EVERY);
    let mut before = (Instant::now(), 0_u64);
    let mut rate = 0.0;
    let mut has_started = false;
    loop {
        ticks.tick().await;
        let counters = progress.tally();
        let now = Instant::now();
        let seconds = now.duration_since(before.0).as_secs_f64();
        if seconds >= 1.0 {
            let done = u32::try_from(counters.settled.saturating_sub(before.1)).unwrap_or(u32::MAX);
            rate = f64::from(done) / seconds;
            before = (now, counters.settled);
        }
        let state = state(readiness.is_ready(), counters.store_failures, &mut has_started);
        terminal::draw(&line(&counters, rate, state));
    }
}

fn state(is_ready: bool, store_failures: u64, has_started: &mut bool) -> &'static str {
    *has_started |= is_ready || store_failures > 0;
    match (is_ready, *has_started) {
        (true, _) => "ready",
        (false, true) => "NOT READY",
        (false, false) => "starting",
    }
}

fn line(counters: &RelayCounters, rate: f64, state: &str) -> String {
    format!(
        "{state}  published {}  {rate:.0}/s  in flight {}  in memory {}  failed {}  quarantined {}",
        grouped(counters.settled),
        grouped(counters.in_flight),
        grouped(counters.window_rows),
        grouped(counters.failed),
        grouped(counters.quarantined),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_is_starting_until_it_is_ready_or_its_store_fails() {
        let mut has_started = false;
        let states = [false, true, false].map(|is_ready| state(is_ready, 0, &mut has_started));
        assert_eq!(states, ["starting", "ready", "NOT READY"]);
        assert_eq!(state(false, 1, &mut false), "NOT READY");
    }
}
