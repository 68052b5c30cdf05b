//! Properties of a limit, apart from the engine and the store.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// One stored limit, and the deliveries that are claimed under it.
struct Shared {
    limit: Limit,
    stored: StoredLimit,
    holders: Vec<Holder>,
    now: Timestamp,
}

impl Shared {
    fn new(limit: Limit) -> Self {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        Self { limit, stored: StoredLimit::default(), holders: Vec::new(), now }
    }

    fn meter(&self) -> Meter {
        Meter::new(&self.limit, &self.stored, self.holders.iter(), self.now)
    }

    fn store(&mut self, meter: Meter) {
        if let Some(change) = meter.change(String::new()) {
            self.stored =
                StoredLimit { tickets: change.tickets(change.next.version), ..change.next };
        }
    }

    /// Returns how many of the wanted starts the subscriber gets.
    fn ask(&mut self, subscriber: &str, wanted: usize) -> usize {
        let mut meter = self.meter();
        let claim = meter.next_version();

        let mut granted = 0;
        while granted < wanted && meter.allows(subscriber) {
            meter.take(subscriber);
            self.holders.push(Holder { claim, subscriber: subscriber.to_owned(), group: None });
            granted += 1;
        }
        if granted < wanted {
            meter.line_up(subscriber, Duration::ZERO);
        }

        self.store(meter);
        granted
    }

    fn pass(&mut self, time: Duration) {
        self.now = later(self.now, time);
    }

    fn end_oldest(&mut self, subscriber: &str) {
        let oldest = self.holders.iter().position(|holder| holder.subscriber == subscriber);
        self.holders.remove(oldest.unwrap());
    }

    fn running(&self, subscriber: &str) -> usize {
        self.holders.iter().filter(|holder| holder.subscriber == subscriber).count()
    }
}

proptest! {
    #[test]
    fn no_period_has_more_starts_than_the_rate(
        rate in 1..60_u32,
        period_ms in 1..3_000_u64,
        asks in vec((0..40_000_u64, 1..100_usize, 0..3_usize), 1..400),
    ) {
        let period = Duration::from_millis(period_ms);
        let mut shared = Shared::new(Limit::new("crm").rate(rate, period));

        let mut starts = Vec::new();
        for (pause_us, wanted, subscriber) in asks {
            shared.pass(Duration::from_micros(pause_us));
            let granted = shared.ask(["a", "b", "c"][subscriber], wanted);
            starts.extend(std::iter::repeat_n(shared.now, granted));
        }

        for overfull in starts.windows(rate as usize + 1) {
            prop_assert!(between(overfull[0], overfull[rate as usize]) >= period);
        }
    }

    #[test]
    fn a_subscriber_that_is_late_by_less_than_the_slack_loses_nothing(lateness_ms in vec(0..50_u64, 500)) {
        let mut shared = Shared::new(Limit::new("crm").rate(50, SECOND));
        let began_at = shared.now;

        let mut starts = 0;
        for late_ms in lateness_ms {
            starts += shared.ask("a", 100);
            shared.pass(shared.meter().wait("a").time + Duration::from_millis(late_ms));
        }
        starts += shared.ask("a", 100);

        prop_assert!(starts as f64 >= between(began_at, shared.now).as_secs_f64() * 50.0 * 0.95);
    }
}

#[test]
fn a_place_is_free_once_its_claim_has_ended() {
    let mut shared = Shared::new(Limit::new("crm").running(3));
    assert_eq!([shared.ask("a", 2), shared.ask("a", 2), shared.ask("a", 2)], [2, 1, 0]);

    shared.end_oldest("a");
    assert_eq!(shared.ask("a", 2), 1);
}

#[test]
fn subscribers_take_turns_at_a_rate_whoever_asks_first() {
    let mut shared = Shared::new(Limit::new("crm").rate(1, SECOND));

    let mut starts = [0, 0];
    for _ in 0..100 {
        starts[0] += shared.ask("a", 1);
        starts[1] += shared.ask("b", 1);
        shared.pass(shared.meter().wait("a").time);
    }
    assert!(starts[0] >= 15 && starts[0].abs_diff(starts[1]) <= 1, "{starts:?}");
}

#[test]
fn a_subscriber_that_cannot_use_its_turn_wastes_none_of_the_rate() {
    let mut shared = Shared::new(Limit::new("crm").rate(10, SECOND));
    let ends_at = later(shared.now, SECOND * 10);

    let mut starts = 0;
    while shared.now < ends_at {
        starts += shared.ask("a", 1);
        if shared.meter().starts() == 0 {
            shared.ask("absent", 1);
        }
        shared.pass(shared.meter().wait("a").time);
    }
    assert!(starts >= 94, "{starts}");
}

#[test]
fn a_quick_subscriber_gets_half_of_the_places_from_a_slow_one() {
    let mut shared = Shared::new(Limit::new("crm").running(10));
    shared.ask("slow", 10);

    for _ in 0..20 {
        shared.ask("quick", 10);
        shared.end_oldest("slow");
        shared.ask("slow", 10);

        for _ in 0..10 {
            shared.ask("quick", 10);
            shared.end_oldest("quick");
            shared.ask("slow", 10);
            shared.ask("quick", 10);
        }
    }
    assert!((4..=6).contains(&shared.running("quick")), "{}", shared.running("quick"));
}

#[test]
fn two_subscribers_do_not_each_keep_a_place_that_the_other_needs() {
    let with_waiting = |subscribers: [&str; 2]| {
        let mut shared = Shared::new(Limit::new("crm").running(1));
        assert_eq!(shared.ask("holder", 1), 1);
        assert_eq!(subscribers.map(|subscriber| shared.ask(subscriber, 1)), [0, 0]);

        shared.end_oldest("holder");
        shared.meter()
    };
    let of_all = with_waiting(["a", "b"]);
    let of_group = with_waiting(["b", "a"]);

    assert!(of_all.allows("a") && of_group.allows_beside("a", Some(&of_all)));
    assert!(!of_all.allows("b") && !of_group.allows("a"));
}

#[test]
fn a_raised_rate_keeps_no_start_for_longer_than_its_slack() {
    let mut shared = Shared::new(Limit::new("crm").rate(1, SECOND * 3));
    assert_eq!((shared.ask("a", 1), shared.ask("b", 1)), (1, 0));

    shared.limit = Limit::new("crm").rate(1, SECOND);
    shared.pass(SECOND * 3 / 2);
    assert_eq!(shared.ask("a", 1), 1);
}

#[test]
fn a_subscriber_that_stops_asking_loses_its_turn() {
    let mut shared = Shared::new(Limit::new("crm").running(1));
    shared.ask("a", 1);
    shared.ask("gone", 1);
    shared.end_oldest("a");
    assert_eq!(shared.ask("a", 1), 0);

    shared.pass(PLACE_KEPT_FOR);
    assert_eq!(shared.ask("a", 1), 1);
}

#[test]
fn only_the_latest_grant_can_be_given_back() {
    let mut shared = Shared::new(Limit::new("crm").rate(1, SECOND * 60));
    shared.ask("a", 1);
    shared.pass(SECOND * 61);
    shared.ask("a", 1);

    for (version, allows) in [(1, false), (2, true)] {
        let mut meter = shared.meter();
        meter.give_back(version, 1);
        assert_eq!(meter.allows("a"), allows);
    }
}

#[test]
fn starts_that_are_given_back_keep_a_turn_for_only_one_interval() {
    let mut shared = Shared::new(Limit::new("crm").rate(1, SECOND));
    shared.ask("skips", 1);
    shared.ask("works", 1);

    let mut skipped = 0;
    loop {
        shared.pass(SECOND / 10);
        let mut meter = shared.meter();
        meter.give_back(meter.details.granted_in, 1);
        if !meter.allows("skips") {
            break shared.store(meter);
        }

        meter.take("skips");
        shared.store(meter);
        skipped += 1;
        assert!(skipped <= 10);
    }
    assert_eq!((skipped, shared.ask("works", 1)), (10, 1));
}

#[test]
fn only_a_busy_limit_catches_up() {
    for (rest, starts) in [(SECOND, 3), (SECOND * 2, 1)] {
        let mut shared = Shared::new(Limit::new("crm").rate(50, SECOND));
        shared.ask("a", 1);

        shared.pass(rest);
        assert_eq!(shared.ask("a", 50), starts);
    }
}

#[test]
fn a_corrected_rate_takes_effect_at_once() {
    let mut shared = Shared::new(Limit::new("crm").rate(1, SECOND * 86_400));
    shared.ask("a", 1);

    shared.limit = Limit::new("crm").rate(1, SECOND);
    assert_eq!(shared.ask("a", 1), 0);
    shared.pass(SECOND + SECOND / 20);
    assert_eq!(shared.ask("a", 1), 1);
}

#[test]
fn a_clock_that_is_set_back_stops_nobody() {
    let mut shared = Shared::new(Limit::new("crm").rate(1, SECOND));
    shared.ask("a", 1);
    shared.ask("gone", 1);

    shared.now = earlier(shared.now, SECOND * 3_600);
    assert_eq!(shared.ask("a", 1), 1);
}
