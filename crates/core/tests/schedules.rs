//! Schedules through restarts, deploys, failures and steps of the clock.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use sendoff_core::ErrorKind;
use sendoff_core::consumer::HandlerError;
use sendoff_core::schedule::{Schedule, Tick};
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::store::{PauseAdmin, PauseScope, Which};
use sendoff_core::time::Timestamp;
use sendoff_core::worker::{Subscriber, remove_subscriber, run_now, run_tick};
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
        assert!(remove_subscriber(&report.shop.store, "report").await.unwrap());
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
