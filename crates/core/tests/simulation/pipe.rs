//! A limit on bytes per second.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The resolution of Tokio's timers.
const TICK: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Pipe {
    rate: usize,
    /// The lock is fair, so transfers take turns, and a cancelled one gives up its place.
    free_at: Mutex<Instant>,
}

impl Pipe {
    pub(crate) fn new(rate: usize) -> Self {
        Self { rate, free_at: Mutex::new(Instant::now()) }
    }

    /// Transfers `bytes` after everything that came earlier.
    pub(crate) async fn queue(&self, bytes: usize) {
        let mut free_at = self.free_at.lock().await;
        let now = Instant::now();
        let start = if *free_at + TICK < now { now } else { *free_at };
        let end = start + transfer_time(bytes, Some(self.rate));
        if end > now + TICK {
            sleep_until(end).await;
        }
        *free_at = end;
    }

    /// Transfers `bytes` in pieces, so that concurrent transfers slow each other down.
    pub(crate) async fn share(&self, bytes: usize) {
        let pieces = bytes.div_ceil(self.rate / 50).max(4);
        for _ in 0..pieces {
            self.queue(bytes / pieces).await;
        }
    }
}

pub(crate) fn transfer_time(bytes: usize, rate: Option<usize>) -> Duration {
    rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(bytes as f64 / rate as f64))
}

/// A random time between half of `latency` and all of it.
pub(crate) fn jittered(latency: Duration) -> Duration {
    latency.mul_f64(0.5 + fastrand::f64() / 2.0)
}
