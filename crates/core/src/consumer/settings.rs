//! Consumer settings and their validation.

use std::time::Duration;

use crate::backoff::Backoff;
use crate::error::{Error, Result};

/// Settings of a [`super::Consumer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// Whether to preserve order per key. Default [`KeyOrder::Kept`].
    pub order: KeyOrder,
    /// Maximum concurrent handlers. Default 8.
    pub in_flight_max: usize,
    /// Maximum messages in memory. Further messages held behind a failure are returned to the
    /// broker, and only their positions are tracked. Default 1,000.
    pub window: usize,
    /// Maximum bytes of messages in memory; a single message may exceed it. Default 64 MiB.
    pub window_bytes: usize,
    /// After this long a handler is cancelled, its transaction rolled back and the message retried.
    /// Default 30 s.
    pub handler_timeout: Duration,
    /// The retry delay. Default 200 ms, doubling up to a minute.
    pub backoff: Backoff,
    /// Quarantine a message after this many attempts. Default: never.
    pub attempts_max: Option<u32>,
    /// Quarantine a message after the process has crashed this many times while handling it, as
    /// recorded in the store. From the second crash it is handled alone, so that other messages are
    /// not blamed. Default 5.
    pub deaths_max: u32,
    /// How long running handlers may continue after a stop. Default 10 s.
    pub cancel_after: Duration,
    /// With [`KeyOrder::Kept`], the active process's lease duration, and so the failover time.
    /// Default 15 s.
    pub lease: Duration,
    /// The poll interval for requeued messages. Default 1 s.
    pub requeue_poll: Duration,
    /// Run even if the broker can redeliver for longer than the inbox retains records. Default
    /// `false`.
    pub accept_short_retention: bool,
}

/// Whether messages of one key are applied in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KeyOrder {
    /// A message waits until earlier ones with its key are applied or discarded. One process per
    /// consumer name is active; the others stand by. With `shared=true` on Kafka, all are active.
    #[default]
    Kept,
    /// Messages are applied in any order, by any number of processes.
    Free,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            order: KeyOrder::Kept,
            in_flight_max: 8,
            window: 1_000,
            window_bytes: 64 << 20,
            handler_timeout: Duration::from_secs(30),
            backoff: Backoff::default(),
            attempts_max: None,
            deaths_max: 5,
            cancel_after: Duration::from_secs(10),
            lease: Duration::from_secs(15),
            requeue_poll: Duration::from_secs(1),
            accept_short_retention: false,
        }
    }
}

impl ConsumerSettings {
    /// Checks every value.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the first that is out of range, and the range.
    pub fn check(&self) -> Result<()> {
        let refuse = |what: &str| Err(Error::invalid("checking the consumer's settings", what));
        if self.in_flight_max == 0 || self.in_flight_max > 10_000 {
            return refuse("in_flight_max must be between 1 and 10,000");
        }
        if self.window < 2 * self.in_flight_max || self.window > 1_000_000 {
            return refuse("window must be between twice in_flight_max and 1,000,000");
        }
        if self.window_bytes == 0 {
            return refuse("window_bytes must be at least 1");
        }
        if self.handler_timeout < Duration::from_millis(1) {
            return refuse("handler_timeout must be at least 1 ms");
        }
        if self.attempts_max == Some(0) {
            return refuse("attempts_max must be at least 1");
        }
        if self.deaths_max < 2 || self.deaths_max > 100 {
            return refuse("deaths_max must be between 2 and 100");
        }
        if self.lease < Duration::from_millis(300) || self.lease > Duration::from_secs(3_600) {
            return refuse("lease must be between 300 ms and an hour");
        }
        if self.requeue_poll < Duration::from_millis(10) {
            return refuse("requeue_poll must be at least 10 ms");
        }
        self.backoff.check()
    }
}
