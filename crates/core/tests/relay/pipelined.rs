//! The row-lock relay publishes a batch in ordered runs, or its keys concurrently.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::PublishError;
use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::publisher::PublisherLimits;
use sendoff_core::relay::{Hold, Progress, Routes, RowLockRelay, RowLockSettings};

use crate::relay::runs::{NoRuns, assert_drains_in_order, backlog, id, split, transient_failures};
use crate::relay::scene::{Scene, message};

fn start_routed(scene: &Scene, routes: Routes, hold: Hold) -> Progress {
    let publish_timeout = Duration::from_millis(250);
    let settings = RowLockSettings { batch: 100, publish_timeout, ..RowLockSettings::default() };
    let relay = RowLockRelay::routed(Arc::new(scene.store.another()), routes);
    let relay = relay.settings(settings).hold(hold).build().expect("valid");
    let progress = relay.progress();
    tokio::spawn(relay.run(std::future::pending()));
    progress
}

fn start(scene: &Scene, hold: Hold) -> Progress {
    start_routed(scene, Routes::single(Arc::new(scene.target.clone())), hold)
}

#[tokio::test(start_paused = true)]
async fn a_failure_within_a_run_keeps_the_order() {
    for hold in [Hold::All, Hold::Key] {
        for act in transient_failures() {
            let scene = backlog(150, 3).await;
            scene.target.next(2, id(7), act);
            scene.target.always(id(120), Act::Refuse(PublishError::too_large("no")));
            let progress = start(&scene, hold);
            assert_drains_in_order(&scene, 149).await;
            let firsts = scene.target.deliveries().into_iter().filter(|one| !one.repeated);
            let ids = firsts.map(|one| one.message.id().parse::<u32>().ok());
            assert!(hold == Hold::Key || ids.is_sorted());
            assert_eq!((scene.target.runs()[0], progress.tally().quarantined), (16, 1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn declined_and_broken_runs_are_published_singly() {
    for result in NoRuns::RESULTS {
        let scene = backlog(40, 1).await;
        start_routed(&scene, Routes::single(NoRuns::over(&scene, result)), Hold::All);
        assert_drains_in_order(&scene, 40).await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_runs_only_per_key_order_overlaps_publishes() {
    for (hold, peak) in [(Hold::All, 1), (Hold::Key, 8)] {
        let limits = PublisherLimits { in_flight_max: 8, ..PublisherLimits::default() };
        let scene =
            Scene { target: MemoryPublisher::with(limits, false), ..backlog(200, 20).await };
        scene.target.always(On::Any, Act::Delay(Duration::from_millis(2)));
        start(&scene, hold);
        assert_drains_in_order(&scene, 200).await;
        assert_eq!(scene.target.tally().in_flight_peak, peak);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_key_waits_for_its_retry_while_the_others_continue() {
    for error in [PublishError::failed("no"), PublishError::unreachable("404").ambiguous()] {
        let scene = backlog(500, 50).await;
        scene.target.always(id(0), Act::Refuse(error));
        let progress = start(&scene, Hold::Key);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!((scene.target.ids().len(), progress.tally().failed), (490, 1));
        scene.target.clear();
        assert_drains_in_order(&scene, 500).await;
    }
}

#[tokio::test(start_paused = true)]
async fn order_applies_across_targets() {
    for (hold, during_outage) in [(Hold::All, 10), (Hold::Key, 11)] {
        let scene = backlog(0, 1).await;
        let (routes, other) = split(&scene).await;
        scene.send(&[message(30, Some("another"))]).await;
        other.always(On::Any, Act::Refuse(PublishError::unreachable("down")));
        let progress = start_routed(&scene, routes, hold);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!((scene.target.ids().len(), progress.tally().targets_down), (during_outage, 1));
        other.clear();
        assert_drains_in_order(&scene, 21).await;
        assert_eq!((other.ids().len(), progress.tally().targets_down), (10, 0));
    }
}
