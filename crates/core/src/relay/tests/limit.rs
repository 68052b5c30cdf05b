//! How amounts of work and recurring calls adapt to their duration.

use std::time::Duration;

use tokio::time::{Instant, advance};

use crate::relay::limit::Limit;
use crate::relay::periodic::Periodic;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn timeouts_of_one_wave_lower_a_limit_once_and_for_five_minutes() {
    let mut limit = Limit::starting_at(640);
    limit.timed_out(640);
    limit.timed_out(640);
    advance(SECOND * 299).await;
    assert_eq!(limit.get(), 80);
    advance(SECOND).await;
    assert_eq!(limit.get(), 640);
    limit.timed_out(0);
    assert_eq!(limit.get(), 1);
}

#[test]
fn a_limit_follows_the_pace_in_bounded_steps() {
    for (millis, raised, fitted) in
        [(0, 640, 640), (500, 160, 160), (1_200, 80, 81), (1_250, 80, 64), (60_000, 80, 10)]
    {
        let (mut one, mut other) = (Limit::starting_at(80), Limit::starting_at(80));
        one.raise(80, Duration::from_millis(millis), SECOND);
        other.fit(80, Duration::from_millis(millis), SECOND);
        assert_eq!((one.get(), other.get()), (raised, fitted), "{millis} ms");
    }
}

#[test]
fn only_a_call_that_stays_slow_is_made_less_often() {
    let now = Instant::now();
    let mut periodic = Periodic::new(SECOND * 3, now);
    for (took, wait) in [(60, 3), (2, 9), (2, 27), (2, 40), (0, 3)] {
        periodic.ended(SECOND * took, now);
        assert_eq!((periodic.due - now, periodic.is_slow()), (SECOND * wait, took > 0));
    }
}
