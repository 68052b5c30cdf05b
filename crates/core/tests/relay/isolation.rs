//! Every healthy key drains, whichever messages keep failing and however they fail.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fastrand::Rng;
use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::publisher::PublishClass;
use sendoff_core::relay::{RelaySettings, Routes};
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Message, PublishError, Publisher};
use tokio::time::{sleep, timeout};

use crate::relay::faults::Faulty;
use crate::relay::fixture::{Fixture, Running, assert_key_order};

const SECOND: Duration = Duration::from_secs(1);
const FAULTS: [&str; 10] = [
    "unreachable",
    "rejected",
    "lost",
    "timeout",
    "hang",
    "panic",
    "failed",
    "permanent",
    "throttled",
    "postponed",
];

/// Fails each message in the way that its topic names.
#[derive(Debug)]
struct ByTopic(MemoryPublisher);

#[async_trait]
impl Publisher for ByTopic {
    fn address(&self) -> &str {
        "faulty:"
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        sleep(Duration::from_millis(2)).await;
        let class = match message.topic() {
            "unreachable" => PublishClass::Unreachable,
            "rejected" => return Err(PublishError::failed("400").ambiguous()),
            "lost" => PublishClass::Lost,
            "timeout" => PublishClass::TimedOut,
            "hang" => std::future::pending().await,
            "panic" => std::panic::resume_unwind(Box::new(())),
            "failed" => PublishClass::Failed,
            "permanent" => PublishClass::Permanent,
            "throttled" => PublishClass::Throttled { wait: SECOND },
            "postponed" => PublishClass::Postponed { wait: SECOND },
            _ => return self.0.publish(message).await,
        };
        Err(PublishError::new(class, "as planned"))
    }
}

fn message(id: usize, topic: &str, key: usize) -> Message {
    let message = Message::builder("test", topic).id(id.to_string());
    message.key(key.to_string()).build().expect("valid")
}

fn start(fixture: &Fixture, routed: bool, settings: RelaySettings) -> Running {
    let target = || Arc::new(ByTopic(fixture.target.clone()));
    let mut routes = Routes::builder().target("main", target());
    if routed {
        routes = routes.target("other", target()).rule("other".parse().expect("valid"), "other");
    }
    let routes = routes.rule(">".parse().expect("valid"), "main").build().expect("valid");
    fixture.relay_over(Arc::new(Faulty::with_latency(fixture.store.another())), routes, settings)
}

fn small() -> RelaySettings {
    RelaySettings { window_rows: 32, in_flight_max: 16, poll: SECOND, ..RelaySettings::default() }
}

async fn healthy_keys_drain(seed: usize) {
    fastrand::seed(seed as u64);
    let mut rng = Rng::with_seed(seed as u64);
    // Each fault alone, then all of them mixed.
    let kind = seed / 2 % (FAULTS.len() + 1);
    let faults = FAULTS.get(kind..=kind).unwrap_or(&FAULTS);
    let fixture = Fixture::new();
    let attempts_max = rng.bool().then_some(3);
    let relay = start(&fixture, seed % 2 == 1, RelaySettings { attempts_max, ..small() });
    let (mut blocked, mut healthy) = (HashSet::new(), 0);
    for round in 0..2 {
        // The first rows all fail or are held, and there may be more of them than the window holds.
        let (bad, keys) = (rng.usize(1..80), [2, 30, 1_000][rng.usize(..3)]);
        for (from, to) in [(0, bad), (bad, bad + 30)] {
            let plan = |n| {
                let fails = n < bad || rng.u8(..10) == 0;
                let topics = if fails { faults } else { &["good", "good", "other"] };
                let key = rng.usize(..if n < bad { keys } else { keys + 15 });
                blocked.extend(fails.then_some(key));
                healthy += usize::from(!blocked.contains(&key));
                message(round * 1_000 + n, topics[rng.usize(..topics.len())], key)
            };
            fixture.send(&(from..to).map(plan).collect::<Vec<_>>()).await;
            sleep(SECOND * rng.u32(..4)).await;
        }
        let drained = timeout(SECOND * 600, fixture.target.delivered(healthy)).await;
        let arrived = fixture.target.ids().len();
        assert!(drained.is_ok(), "seed {seed}, {faults:?}: {arrived} of {healthy}");
    }
    relay.kill().await;
    assert_eq!(
        (fixture.target.ids().len(), fixture.target.tally().repeated),
        (healthy, 0),
        "seed {seed}"
    );
    assert_key_order(&fixture.target.deliveries());
}

#[tokio::test(start_paused = true)]
async fn every_healthy_key_drains_whatever_else_fails() {
    let seeds = if std::env::var_os("SENDOFF_TEST_FULL").is_some() { 440 } else { 44 };
    for seed in 0..seeds {
        healthy_keys_drain(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn known_bad_messages_delay_a_new_one_by_seconds_at_most() {
    for (fault, routed) in FAULTS[..5].iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        let fixture = Fixture::new();
        fixture.send(&(0..40).map(|n| message(n, fault, n)).collect::<Vec<_>>()).await;
        let relay = start(&fixture, routed, RelaySettings { window_rows: 1_000, ..small() });
        sleep(SECOND * 60).await;
        for n in 1..=10 {
            fixture.send(&[message(100 + n, "good", 100)]).await;
            let arrived = timeout(SECOND * 12, fixture.target.delivered(n)).await;
            assert!(arrived.is_ok(), "{fault}, routed: {routed}, message {n}");
            sleep(SECOND).await;
        }
        relay.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_uses_no_attempts_and_its_backlog_drains_soon_after() {
    for routed in [false, true] {
        let fixture = Fixture::new();
        fixture.target.always(On::Any, Act::Refuse(PublishError::failed("400").ambiguous()));
        fixture.send(&(0..200).map(|n| message(n, "good", n % 50)).collect::<Vec<_>>()).await;
        let poll = SECOND / 5;
        let relay =
            start(&fixture, routed, RelaySettings { attempts_max: Some(1), poll, ..small() });
        sleep(SECOND * 120).await;
        assert_eq!(relay.count("down"), 1);
        fixture.target.clear();
        timeout(SECOND * 15, fixture.target.delivered(200)).await.expect("drained");
        assert_key_order(&fixture.target.deliveries());
        assert_eq!(relay.stop().await.failed, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_messages_use_up_their_attempts_while_others_are_accepted() {
    for fault in ["rejected", "lost"] {
        let fixture = Fixture::new();
        fixture.send(&(0..10).map(|n| message(n, fault, n)).collect::<Vec<_>>()).await;
        let relay = start(&fixture, false, RelaySettings { attempts_max: Some(2), ..small() });
        for n in 100..400 {
            fixture.send(&[message(n, "good", n)]).await;
            sleep(SECOND / 10).await;
        }
        let stats = fixture.store.stats().await.expect("stats");
        assert_eq!((stats.quarantined, stats.published), (10, 300), "{fault}");
        relay.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_accepted_message_is_enough_to_use_up_a_rejected_ones_attempts() {
    let fixture = Fixture::new();
    fixture.send(&[message(0, "rejected", 0)]).await;
    let relay = start(&fixture, false, RelaySettings { attempts_max: Some(3), ..small() });
    sleep(SECOND * 20).await;
    assert_eq!(relay.progress.tally().failed, 0, "so far it looks like an outage");
    fixture.send(&[message(1, "good", 1)]).await;
    sleep(SECOND * 60).await;
    assert_eq!(fixture.store.stats().await.expect("stats").quarantined, 1);
    assert_eq!((relay.count("down"), relay.count("up")), (1, 1));
}
