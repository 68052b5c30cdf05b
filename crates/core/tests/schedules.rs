//! Schedules through restarts, deploys, failures and steps of the clock.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_core::ErrorKind;
use sendoff_core::barrier::members::Removal;
use sendoff_core::consumer::HandlerError;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::store::{PauseAdmin, PauseScope, Which};
use sendoff_core::time::Timestamp;
use sendoff_core::worker::{
    Delivery, Handler, Outcome, Subscriber, remove_subscriber, run_now, run_tick,
};
use tokio::join;
use tokio::time::sleep;

use crate::worker::{SECOND, Shop};

/// Times are in seconds since the test began, which is at midnight.
struct Report {
    shop: Shop,
    start: Timestamp,
    done: Arc<Mutex<Vec<String>>>,
    running: Arc<tokio::sync::Mutex<()>>,
}

impl Report {
    async fn new() -> Self {
        let shop = Shop::with("").await;
        Self { start: shop.clock.now(), shop, done: Arc::default(), running: Arc::default() }
    }

    /// `work` gets the tick's time and the present time, and returns how long the run takes.
    fn working(&self, every: u32, work: fn(i64, i64) -> Result<u32, HandlerError>) -> Subscriber {
        let (start, shared) =
            (self.start, (self.shop.clock.clone(), self.done.clone(), self.running.clone()));
        let schedule = Schedule::every(SECOND * every).unwrap();
        Subscriber::scheduled_without_transaction("report", schedule, move |delivery, _| {
            let ((clock, done, running), tick) =
                (shared.clone(), Tick::of(&delivery.message).unwrap());
            async move {
                let [since, at, now] = [tick.since, tick.at, clock.now()]
                    .map(|time| time.duration_since(start).as_secs());
                let alone = running.try_lock();
                sleep(SECOND * work(at, now)?).await;
                done.lock().unwrap().push(if alone.is_ok() {
                    format!("{since}..{at}")
                } else {
                    "overlap".to_owned()
                });
                Ok(())
            }
        })
        .unwrap()
    }

    fn every(&self, seconds: u32) -> Subscriber {
        self.working(seconds, |_, _| Ok(0))
    }

    /// Runs three replicas.
    async fn run(&self, subscriber: &Subscriber, seconds: u32) {
        join_all((0..3).map(|_| self.shop.run(subscriber, seconds))).await;
    }

    fn done(&self) -> String {
        self.done.lock().unwrap().join(" ")
    }

    async fn status(&self) -> SubscriberStatus {
        SubscriberStatus::read(&*self.shop.store.deliveries().unwrap(), 100)
            .await
            .unwrap()
            .pop()
            .unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_loses_no_tick_and_an_outage_runs_only_the_latest() {
    let report = Report::new().await;
    for (up, down) in [(15, 7), (2, 0), (2, 7 * 86_400), (2, 0)] {
        report.run(&report.every(10), up).await;
        sleep(SECOND * down).await;
    }
    assert_eq!(report.done(), "0..10 10..20 20..604820");
}

#[tokio::test(start_paused = true)]
async fn an_interval_outlasts_its_processes() {
    let report = Report::new().await;
    for _ in 0..9 {
        report.run(&report.every(60), 7).await;
    }
    assert_eq!(report.done(), "0..60");
}

#[tokio::test(start_paused = true)]
async fn a_long_run_is_followed_by_the_latest_tick_and_is_not_overdue() {
    let report = Report::new().await;
    let slow = report.working(10, |at, _| Ok(if at == 10 { 35 } else { 0 }));
    join!(report.run(&slow, 55), async {
        sleep(SECOND * 40).await;
        assert!(report.status().await.schedule.unwrap().overdue.is_zero());
        assert_eq!(
            run_now(&report.shop.store, "report").await.unwrap_err().kind(),
            ErrorKind::Conflict
        );
    });
    assert_eq!(report.done(), "0..10 10..40 40..50");
}

#[tokio::test(start_paused = true)]
async fn a_new_tick_takes_over_the_period_of_a_failing_one() {
    let report = Report::new().await;
    report
        .run(
            &report.working(
                10,
                |at, _| if at < 30 { Err(HandlerError::retry("down")) } else { Ok(0) },
            ),
            45,
        )
        .await;
    assert_eq!(report.done(), "0..30 30..40");
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_tick_stops_nothing_and_its_retry_waits_for_a_running_one() {
    let report = Report::new().await;
    let picky = report
        .working(10, |_, now| if now < 15 { Err(HandlerError::permanent("bad")) } else { Ok(4) });
    join!(report.run(&picky, 38), async {
        sleep(SECOND * 21).await;
        assert_eq!(report.shop.store.admin().requeue(&Which::All).await.unwrap().messages, 1);
    });
    assert_eq!(report.done(), "10..20 0..10 20..30");
}

#[tokio::test(start_paused = true)]
async fn a_changed_schedule_counts_from_its_deploy_and_repeats_no_instant() {
    let report = Report::new().await;
    let (old, new) = (report.every(15), report.every(10));
    join!(report.run(&old, 33), async {
        sleep(SECOND * 12).await;
        report.run(&new, 43).await;
    });
    assert_eq!(report.done(), "0..15 15..20 20..30 30..40 40..50");
    assert_eq!(report.status().await.schedule.unwrap().definition, "every 10s");
    sleep(SECOND * 7).await;
    report.run(&report.every(30), 2).await;
    assert!(report.done().ends_with(" 50..60"), "a tick of both definitions is not lost");
}

#[tokio::test(start_paused = true)]
async fn a_schedule_runs_only_where_it_is_declared_and_stays_until_it_is_removed() {
    let report = Report::new().await;
    let (scheduled, other) = (report.every(10), report.shop.email(async |_, _, _| Ok(())));
    join!(report.run(&other, 35), report.run(&scheduled, 15));
    let status = report.status().await;
    assert_eq!((status.state(), status.waiting), (SubscriberState::NoWorker, 0));
    assert_eq!(status.schedule.unwrap().overdue.as_secs(), 15);
    for seconds in [7, 10] {
        assert!(remove_subscriber(&report.shop.store, "report", Removal::Fail).await.unwrap().0);
        report.run(&scheduled, seconds).await;
    }
    assert_eq!(report.done(), "0..10 30..40 40..50");
}

#[tokio::test(start_paused = true)]
async fn a_pause_keeps_one_tick_and_running_now_leaves_no_gap() {
    let report = Report::new().await;
    let (scheduled, memory) = (report.every(10), &report.shop.memory);
    memory.pause(&PauseScope::Target("report".to_owned()), "").await.unwrap();
    join!(report.run(&scheduled, 45), async {
        sleep(SECOND * 32).await;
        assert_eq!(report.status().await.waiting, 1);
        memory.resume(None).await.unwrap();
        sleep(SECOND * 4).await;
        run_now(&report.shop.store, "report").await.unwrap();
    });
    assert_eq!(report.done(), "0..30 30..36 36..40");
}

#[tokio::test(start_paused = true)]
async fn ticks_follow_the_clock_of_the_database() {
    for (step, expected) in [
        (-3_595, "0..10"),
        (-3_615, "0..10 -3600..-3590"),
        (86_400, "0..10 10..86420 86420..86430"),
    ] {
        let report = Report::new().await;
        let scheduled = report.every(10);
        join!(report.run(&scheduled, 33), async {
            sleep(SECOND * 15).await;
            report.shop.memory.set_time(
                Timestamp::from_second(report.shop.clock.now().as_second() + step).unwrap(),
            );
        });
        assert_eq!(report.done(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_test_gets_only_the_ticks_that_it_asks_for() {
    let report = Report::new().await;
    let worker = report.shop.worker(&report.every(10)).without_timers().build().unwrap();
    worker.register().await.unwrap();
    let tick = Schedule::every(SECOND * 10).unwrap().tick_at(report.start + SECOND * 500);
    run_tick(&report.shop.store, "report", tick).await.unwrap();
    worker.run(sleep(SECOND * 15)).await;
    assert_eq!(report.done(), "490..500");
}

#[tokio::test(start_paused = true)]
async fn a_schedule_whose_failed_ticks_are_replaced_at_once_is_failing() {
    let report = Report::new().await;
    let hanging = report.working(2, |_, _| Ok(60)).timeout(SECOND * 6);
    join!(report.shop.run(&hanging, 31), async {
        sleep(SECOND * 30).await;
        let status = report.status().await;
        assert_eq!((status.state(), status.retrying), (SubscriberState::Failing, 0));
    });
}

#[tokio::test(start_paused = true)]
async fn a_cap_works_off_an_outage_in_steps() {
    for (cap, expected) in [
        (1, "0..10 10..20 20..30 30..40 40..50"),
        (19, "0..10 10..20 20..30 30..40 40..50"),
        (20, "0..20 20..40 40..50"),
        (50, "0..50"),
    ] {
        let report = Report::new().await;
        let capped = report.every(10).period_max(SECOND * cap);
        report.run(&capped, 1).await;
        sleep(SECOND * 50).await;

        report.run(&capped, 3).await;
        assert_eq!(report.done(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_grown_period_is_reported_and_a_new_cap_splits_it() {
    let report = Report::new().await;
    let failing = report.working(10, |_, _| Err(HandlerError::retry("the query timed out")));
    let failing = failing.backoff_first(SECOND * 100);
    join!(report.run(&failing, 52), async {
        sleep(SECOND * 51).await;
        assert!(report.status().await.problem().unwrap().advice.contains("period_max"));
    });

    report.run(&report.every(10).period_max(SECOND * 20), 3).await;
    assert_eq!(report.done(), "0..20 20..40 40..50");
}

#[tokio::test(start_paused = true)]
async fn a_cap_is_not_advised_for_an_error_that_it_cannot_cure() {
    let report = Report::new().await;
    let failing = report.working(10, |_, _| Err(HandlerError::retry("no such column: total")));
    let failing = failing.backoff_first(SECOND * 100);

    join!(report.run(&failing, 52), async {
        sleep(SECOND * 51).await;
        let advice = report.status().await.problem().unwrap().advice;
        assert!(advice.contains("retry its failed ticks") && !advice.contains("period_max"));
    });
}

#[tokio::test(start_paused = true)]
async fn a_tick_at_its_cap_is_retried_at_each_time_until_it_gives_up() {
    let report = Report::new().await;
    let picky =
        report.working(10, |at, _| if at <= 20 { Err(HandlerError::retry("down")) } else { Ok(0) });
    let picky = picky.period_max(SECOND * 20).backoff_first(SECOND * 600).attempts_max(2);

    report.run(&picky, 35).await;
    assert_eq!((report.done().as_str(), report.status().await.quarantined), ("20..30", 1));
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_tick_is_failing_until_a_run_succeeds() {
    let report = Report::new().await;
    let picky = report
        .working(100, |at, _| if at == 200 { Err(HandlerError::permanent("bad")) } else { Ok(0) });

    join!(report.shop.run(&picky, 310), async {
        sleep(SECOND * 5).await;
        for expected in ["ok succeeded 100", "failing quarantined 100", "ok succeeded 300"] {
            sleep(SECOND * 100).await;
            let status = report.status().await;
            let results = status.schedule.clone().unwrap().results;
            let success = results.succeeded_at.unwrap().duration_since(report.start).as_secs();
            let (result, _) = results.last().unwrap();
            assert_eq!(format!("{} {result} {success}", status.state().as_str()), expected);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_ticks_runs_only_those_of_an_operator() {
    let report = Report::new().await;
    let worker = report.shop.worker(&report.every(10)).without_ticks().build().unwrap();

    join!(worker.run(sleep(SECOND * 45)), async {
        sleep(SECOND * 25).await;
        run_now(&report.shop.store, "report").await.unwrap();
    });
    assert_eq!(report.done(), "0..25");
}

/// A transactional handler in another process, which ignores its timeout.
#[derive(Debug)]
struct Remote {
    takes: Duration,
    outcome: Outcome,
    calls: Mutex<usize>,
}

impl Remote {
    fn new(seconds: u32, outcome: Outcome) -> Arc<Self> {
        Arc::new(Self { takes: SECOND * seconds, outcome, calls: Mutex::default() })
    }

    fn schedule(self: &Arc<Self>, name: &str) -> Subscriber {
        let times = Schedule::every(SECOND * 10).unwrap();
        Subscriber::scheduled_with_handler(name, times, self.clone()).unwrap()
    }

    fn calls(&self) -> usize {
        *self.calls.lock().unwrap()
    }
}

#[async_trait::async_trait]
impl Handler for Remote {
    async fn handle(&self, _: &ConsumerName, _: Vec<Delivery>, _: Duration) -> Outcome {
        *self.calls.lock().unwrap() += 1;
        sleep(self.takes).await;
        self.outcome.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_that_kills_its_process_is_quarantined() {
    let report = Report::new().await;
    let crashing = Remote::new(3, Outcome::Crashed);

    while report.shop.store.admin().stats().await.unwrap().quarantined == 0 {
        assert!(crashing.calls() <= 4);
        let worker = report.shop.worker(&crashing.schedule("report")).build().unwrap();
        worker.register().await.unwrap();
        worker.run(sleep(SECOND)).await;
        sleep(SECOND * 10).await;
    }

    let quarantined = report.shop.store.admin().quarantined(0, 1).await.unwrap();
    assert!(
        quarantined[0].id.ends_with("00:00:50.000Z"),
        "only a period that has run is quarantined"
    );
}

#[tokio::test(start_paused = true)]
async fn slow_and_hung_schedules_leave_room_for_messages() {
    for (schedules, timeout, started, state) in
        [(4, 600, 3, SubscriberState::Ok), (1, 2, 1, SubscriberState::Stuck)]
    {
        let report = Report::new().await;
        let slow = Remote::new(500, Outcome::Applied);
        let quick = Remote::new(0, Outcome::Applied);
        let payments = Subscriber::with_handler("payments", [">"], quick.clone()).unwrap();
        let mut worker = report.shop.worker(&payments).concurrency(schedules);
        for number in 0..schedules {
            worker = worker
                .subscribe(slow.schedule(&format!("report-{number}")).timeout(SECOND * timeout));
        }

        join!(worker.build().unwrap().run(sleep(SECOND * 40)), async {
            sleep(SECOND * 30).await;
            report.shop.send("a-1").await;
            sleep(SECOND * 2).await;
            assert_eq!((slow.calls(), quick.calls()), (started, 1));
            assert_eq!(report.status().await.state(), state);
        });
    }
}
