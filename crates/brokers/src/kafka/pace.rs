//! Limits the records in flight to what Kafka has lately been accepting.
//!
//! A broker enforces its quota by not reading from a connection, for as long as it takes to pay off
//! the excess. A record that waits too long behind others is published again, although it will still
//! be stored. So the queue is kept to a few seconds of traffic, whatever the quota or the link.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::lock::lock;

pub(super) const IN_FLIGHT_MAX: usize = 10_000;
const IN_FLIGHT_MIN: usize = 4;
/// Allowed in flight even if nothing was confirmed lately.
const BYTES_MIN: f64 = 65_536.0;
/// The assumed size of a record until one is confirmed.
const FIRST_RECORD_BYTES: f64 = 2_048.0;

pub(super) struct Pace {
    half_life: Duration,
    confirmed: Mutex<Confirmed>,
}

struct Confirmed {
    /// As of `at`. They count half as much after each half-life.
    bytes: f64,
    at: Instant,
    /// A moving average.
    record_bytes: Option<f64>,
}

impl Confirmed {
    fn bytes_at(&self, now: Instant, half_life: Duration) -> f64 {
        self.bytes / now.saturating_duration_since(self.at).div_duration_f64(half_life).exp2()
    }
}

impl Pace {
    /// Aims for waits well within `timeout`.
    pub(super) fn new(timeout: Duration) -> Self {
        let confirmed = Confirmed { bytes: 0.0, at: Instant::now(), record_bytes: None };
        Self { half_life: timeout / 2, confirmed: Mutex::new(confirmed) }
    }

    pub(super) fn confirmed(&self, record_bytes: usize) {
        let size = f64::from(u32::try_from(record_bytes).unwrap_or(u32::MAX));
        let (mut confirmed, now) = (lock(&self.confirmed), Instant::now());
        let average = confirmed.record_bytes.unwrap_or(size);
        *confirmed = Confirmed {
            bytes: confirmed.bytes_at(now, self.half_life) + size,
            at: now,
            record_bytes: Some(average + (size - average) / 64.0),
        };
    }

    /// Grows by half with every fast round trip.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is clamped")]
    pub(super) fn in_flight_max(&self) -> usize {
        let confirmed = lock(&self.confirmed);
        let bytes = BYTES_MIN + confirmed.bytes_at(Instant::now(), self.half_life) / 2.0;
        let records = bytes / confirmed.record_bytes.unwrap_or(FIRST_RECORD_BYTES);
        (records as usize).clamp(IN_FLIGHT_MIN, IN_FLIGHT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit after `rounds` in each of which all records in flight are confirmed.
    async fn limit_after(pace: &Pace, rounds: usize, per_record: Duration) -> usize {
        for _ in 0..rounds {
            let count = pace.in_flight_max();
            tokio::time::advance(per_record * u32::try_from(count).unwrap()).await;
            (0..count).for_each(|_| pace.confirmed(512));
        }
        pace.in_flight_max()
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_follows_what_the_broker_accepts() {
        let pace = Pace::new(Duration::from_secs(4));
        assert_eq!(limit_after(&pace, 14, Duration::from_micros(1)).await, IN_FLIGHT_MAX);
        // At 200 records a second, two or three seconds' worth.
        let limit = limit_after(&pace, 20, Duration::from_millis(5)).await;
        assert!((400..600).contains(&limit), "{limit}");
    }
}
