//! Properties of the order, apart from the engine.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A subscriber that always has both retries and an older backlog.
struct BusySubscriber {
    order: WorkOrder,
    now: Instant,
}

impl BusySubscriber {
    fn new() -> Self {
        Self { order: WorkOrder::default(), now: Instant::now() }
    }

    fn next(&self) -> Work {
        let due = [
            (QueueKind::Main, Timestamp::MIN, Work::Backlog),
            (QueueKind::Retry, Timestamp::MAX, Work::Retries),
        ];
        self.order.next(due.into_iter()).unwrap().0
    }

    /// Runs this many calls side by side.
    fn run(&mut self, work: Work, calls: usize, took: Duration, ending: Ending) {
        let started_at = self.now + COST_MIN;
        self.now = started_at + took;

        for _ in 0..calls {
            self.order.ended(work, ending, started_at, self.now);
        }
    }

    fn backlog_seconds_before_a_retry(&mut self) -> u32 {
        let mut seconds = 0;
        while self.next() == Work::Backlog {
            self.run(Work::Backlog, 1, SECOND, Ending::Success);
            seconds += 1;
        }
        seconds
    }
}

fn handler_time(millis_max: u64) -> impl Strategy<Value = Duration> {
    (1..=millis_max).prop_map(Duration::from_millis)
}

proptest! {
    #[test]
    fn a_retry_waits_only_while_failing_retries_are_ahead_of_the_backlog(
        calls in vec((handler_time(60_000), any::<bool>()), 1..200),
    ) {
        let mut subscriber = BusySubscriber::new();
        let mut owed_to_backlog = Duration::ZERO;

        for (took, succeeds) in calls {
            let work = subscriber.next();
            prop_assert_eq!(work == Work::Retries, owed_to_backlog.is_zero());

            let ending = if succeeds { Ending::Success } else { Ending::Failure };
            subscriber.run(work, 1, took, ending);

            match work {
                Work::Backlog => owed_to_backlog = owed_to_backlog.saturating_sub(took),
                Work::Retries if succeeds => {}
                Work::Retries => owed_to_backlog += took,
            }
        }
    }

    #[test]
    fn busy_subscribers_get_the_same_time_in_one_slot(times in vec(handler_time(1_000), 2..6)) {
        let mut order = SubscriberOrder::new(times.len());
        let mut totals = vec![Duration::ZERO; times.len()];

        for _ in 0..5_000 {
            let next = order.next(0..times.len(), |_| 0).unwrap();
            order.started(next);
            order.charge(next, times[next]);
            totals[next] += times[next];

            let spread = totals.iter().max().unwrap().abs_diff(*totals.iter().min().unwrap());
            prop_assert!(spread <= *times.iter().max().unwrap(), "{totals:?}");
        }
    }
}

#[test]
fn an_idle_subscriber_saves_up_no_time() {
    let mut order = SubscriberOrder::new(2);
    for _ in 0..100 {
        order.started(0);
        order.charge(0, SECOND / 10);
    }

    order.started(1);
    order.charge(1, SECOND / 5);
    assert_eq!(order.next(0..2, |_| 0), Some(0));
}

#[test]
fn failures_are_forgotten_once_the_backlog_is_empty() {
    let mut subscriber = BusySubscriber::new();
    subscriber.run(Work::Retries, 1, SECOND * 60, Ending::Failure);

    subscriber.order.backlog_seems_empty();
    assert_eq!(subscriber.next(), Work::Retries);
}

#[test]
fn a_pause_counts_once_and_only_if_other_calls_get_through() {
    let pause = Ending::Pause(SECOND * 6);

    for (others_succeed, backlog_seconds) in [(false, 1), (true, 7)] {
        let mut subscriber = BusySubscriber::new();
        subscriber.run(Work::Backlog, 10, SECOND / 100, pause);
        subscriber.run(Work::Backlog, others_succeed.into(), SECOND / 100, Ending::Success);

        subscriber.run(Work::Retries, 10, SECOND / 100, pause);
        assert_eq!(subscriber.backlog_seconds_before_a_retry(), backlog_seconds);
    }
}

#[test]
fn a_pause_counts_if_a_slower_call_beside_it_succeeds() {
    let mut subscriber = BusySubscriber::new();
    let started_at = subscriber.now;

    subscriber.run(Work::Retries, 1, SECOND / 20, Ending::Pause(SECOND * 6));
    subscriber.order.ended(Work::Backlog, Ending::Success, started_at, started_at + SECOND / 5);
    assert_eq!(subscriber.backlog_seconds_before_a_retry(), 6);
}
