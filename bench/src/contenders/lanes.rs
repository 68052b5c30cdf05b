//! Sendoff's relay with its default settings.
//!
//! The table is the migrated one, with all indexes and triggers. Connecting and leasing lanes are
//! timed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff_core::Publisher;

use crate::environment::Environment;
use crate::failure::Result;
use crate::product::{self, RunningRelay, Setup};
use crate::target::Target;

/// The result of a drain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Drained {
    /// Messages published and settled within the time limit.
    pub(crate) settled: u64,
    /// When the last of them was settled.
    pub(crate) end: Instant,
}

pub(crate) const TABLE: &str = "sendoff.outbox";
/// The tables to empty before a fill.
pub(crate) const TABLES: &str = "sendoff.outbox, sendoff.message_key";

/// Runs a relay until `messages` are settled or `until` passes.
///
/// # Errors
/// The first problem that the relay reports.
pub(crate) async fn drain(
    env: &Environment,
    target: &Target,
    messages: u64,
    until: Instant,
) -> Result<Drained> {
    // Short relative to a run, but long relative to reading the counters.
    const POLL_INTERVAL: Duration = Duration::from_micros(500);
    let publisher: Arc<dyn Publisher> = match target {
        Target::Stream(stream) => Arc::new(product::publisher(&stream.address)?),
        Target::Broker(destination) => Arc::clone(&destination.publisher),
    };
    let relay = RunningRelay::start(env, publisher, Setup::default())?;
    let drained = loop {
        let (settled, end) = (relay.counters().settled, Instant::now());
        if settled >= messages || end >= until {
            break Drained { settled, end };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    relay.stop().await?;
    Ok(drained)
}
