//! Batching by load: the more messages arrive, the longer a reader waits between reads.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

/// About how far back the arrival rate looks.
const MEMORY: Duration = Duration::from_millis(250);
/// The messages a second over which the linger grows to its maximum. Below them, the work that it
/// saves is not worth its delay. A gentler slope would trap a saturated machine at a low rate, where
/// small batches use up the CPU that senders need.
const HEAVY_RATES: Range<f64> = 1_250.0..2_000.0;
/// The same for [`Load::congestion`], because a slow machine is saturated below those rates.
const HEAVY_CONGESTION: Range<f64> = 0.9..1.6;
/// The most that one read counts for, so that a single stall causes no linger.
const CONGESTION_MAX: f64 = 3.0;
/// About how many reads the congestion looks back.
const CONGESTION_READS: f64 = 24.0;
/// The fastest read is forgotten after this long, because a failover can move the database further away.
const FASTEST_READ_AGE_MAX: Duration = Duration::from_secs(10);
/// A linger that gathers fewer messages saves too little.
const GATHERED_MIN: f64 = 4.0;
/// Timers are no finer than this.
const LINGER_MIN: Duration = Duration::from_millis(1);
const LINGER_MAX: Duration = Duration::from_millis(20);

/// Measures the arrival rate and the congestion, and derives from them how long to let messages gather.
///
/// A read, a publish request and a settlement each cost far more than a message in them. A store
/// that reads ahead of the relay can use this to keep the relay's rhythm.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Load {
    /// Messages per second, as of `at`.
    rate: f64,
    at: Option<Instant>,
    /// The duration of the fastest recent read, and when it ended.
    fastest_read: Option<(Duration, Instant)>,
    /// How many messages arrive, on average, in the time by which a read exceeds the fastest one.
    /// That time is mostly spent waiting for a CPU. The product does not depend on the machine's
    /// speed, or on the distance to the database.
    congestion: f64,
}

impl Load {
    /// Records messages that arrived by `now`.
    pub fn record(&mut self, messages: usize, now: Instant) {
        let messages = f64::from(u32::try_from(messages).unwrap_or(u32::MAX));
        self.rate = self.rate_at(now) + messages / MEMORY.as_secs_f64();
        self.at = Some(now);
    }

    /// Records the duration of a query for new messages, which ended `now`.
    pub fn record_read(&mut self, took: Duration, now: Instant) {
        self.fastest_read.take_if(|(fastest, ended)| {
            took <= *fastest || now.saturating_duration_since(*ended) > FASTEST_READ_AGE_MAX
        });
        let (fastest, _) = *self.fastest_read.get_or_insert((took, now));

        let arrivals = self.rate_at(now) * took.saturating_sub(fastest).as_secs_f64();
        self.congestion += (arrivals.min(CONGESTION_MAX) - self.congestion) / CONGESTION_READS;
    }

    /// The time to leave between reads: none up to about 1,300 messages a second, and 20 ms from
    /// 2,000. While the [reads](Self::record_read) show a saturated machine, it grows at lower rates too.
    #[must_use]
    pub fn linger(&self, now: Instant) -> Duration {
        let rate = self.rate_at(now);
        // The congestion changes only with reads, so it outlasts the traffic.
        let can_gather = rate * LINGER_MAX.as_secs_f64() >= GATHERED_MIN;
        let congestion = if can_gather { self.congestion } else { 0.0 };

        let share = share_of(HEAVY_RATES, rate).max(share_of(HEAVY_CONGESTION, congestion));
        let linger = LINGER_MAX.mul_f64(share);
        if linger < LINGER_MIN { Duration::ZERO } else { linger }
    }

    fn rate_at(&self, now: Instant) -> f64 {
        let since = self.at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        self.rate / since.div_duration_f64(MEMORY).exp()
    }
}

/// Where a value lies in a range, from 0 to 1.
fn share_of(range: Range<f64>, value: f64) -> f64 {
    ((value - range.start) / (range.end - range.start)).clamp(0.0, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_two_seconds(per_second: u32) -> (Load, Instant) {
        let (mut load, mut now) = (Load::default(), Instant::now());
        for _ in 0..2 * per_second {
            now += Duration::from_secs(1) / per_second;
            load.record(1, now);
        }
        (load, now)
    }

    #[test]
    fn the_linger_grows_with_the_rate_up_to_a_limit() {
        let lingers = [20, 1_000, 1_500, 1_800, 2_100, 100_000].map(|rate| {
            let (load, now) = after_two_seconds(rate);
            load.linger(now).as_millis()
        });
        assert_eq!(lingers, [0, 0, 6, 14, 20, 20]);
    }

    /// The linger in milliseconds after each of 2,000 reads, which are 10 ms apart.
    fn lingers(per_second: usize, read_us: impl Fn(u32) -> u64) -> Vec<u128> {
        let start = Instant::now();
        let mut load = Load::default();

        Vec::from_iter((0..2_000).map(|read| {
            let now = start + Duration::from_millis(10) * read;
            load.record(per_second / 100, now);
            load.record_read(Duration::from_micros(read_us(read)), now);
            load.linger(now).as_millis()
        }))
    }

    #[test]
    fn a_saturated_machine_lingers_at_a_low_rate_until_it_recovers() {
        for (per_second, slow_us) in [(1_000, 3_000), (300, 10_000)] {
            let is_slow = |read| read % 50 > 0 && read < 1_900;
            let lingers = lingers(per_second, |read| if is_slow(read) { slow_us } else { 500 });
            assert_eq!([lingers[100], lingers[1_899], lingers[1_950]], [20, 20, 0], "{per_second}");
        }
    }

    #[test]
    fn distance_stalls_and_light_traffic_cause_no_linger() {
        let far = lingers(1_000, |read| 8_000 + u64::from(read % 10) * 100);
        let stalling = lingers(1_000, |read| if read % 100 < 3 { 900_000 } else { 500 });
        let light = lingers(100, |read| if read % 50 > 0 { 50_000 } else { 500 });

        assert_eq!([far, stalling, light].map(|lingers| lingers.iter().sum::<u128>()), [0; 3]);
    }

    #[test]
    fn the_linger_ends_after_a_failover_to_a_distant_database() {
        let lingers = lingers(1_000, |read| if read < 100 { 500 } else { 8_000 });
        assert_eq!([lingers[1_000], lingers[1_200]], [20, 0]);
    }

    #[test]
    fn the_linger_ends_soon_after_the_traffic() {
        let (load, now) = after_two_seconds(100_000);
        assert_eq!(load.linger(now + Duration::from_secs(2)), Duration::ZERO);
        assert_eq!(load.linger(now + Duration::from_secs(86_400)), Duration::ZERO);
    }
}
