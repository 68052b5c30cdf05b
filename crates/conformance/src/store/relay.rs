//! Full relays on the store: what a failed message holds under each policy, switching policies,
//! and the effect of each failure class.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::publisher::PublishClass;
use sendoff_core::relay::{Backoff, Hold, Progress, RelayCounters, RelaySettings, Report};
use sendoff_core::store::Place;
use sendoff_core::{Error, PublishError, Relay, Result};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::fixture::{Fixture, LONG, message};
use crate::capability::{poll_interval, volume};
use crate::outbox::OutboxSubject;

/// Longer than any case, even on a simulated clock, so that no lease expires.
const LEASE: Duration = Duration::from_secs(80_000);

/// A running relay with its own store handle.
struct Running {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<RelayCounters>,
    progress: Progress,
    standing_by: Arc<Mutex<u32>>,
}

impl Running {
    async fn begin<S: OutboxSubject>(
        fixture: &Fixture<S>,
        target: &MemoryPublisher,
        settings: RelaySettings,
    ) -> Result<Self> {
        let standing_by: Arc<Mutex<u32>> = Arc::default();
        let heard = Arc::clone(&standing_by);
        let relay =
            Relay::builder(fixture.subject.open().await?.outbox(), Arc::new(target.clone()))
                .settings(settings)
                .report(move |report| {
                    if let Report::StandingBy { .. } = report {
                        *heard.lock().unwrap_or_else(PoisonError::into_inner) += 1;
                    }
                })
                .build()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let progress = relay.progress();
        let task = tokio::spawn(relay.run(async move { drop(stopped.await) }));
        Ok(Self { stop: Some(stop), task, progress, standing_by })
    }

    fn stands_by(&self) -> bool {
        *self.standing_by.lock().unwrap_or_else(PoisonError::into_inner) == 1
    }

    async fn stop(mut self) -> Result<RelayCounters> {
        drop(self.stop.take());
        self.task.await.map_err(|_| Error::invalid("stopping a relay", "it panicked"))
    }
}

fn settings(hold: Hold) -> RelaySettings {
    let wait = Duration::from_millis(20);
    RelaySettings {
        lease: LEASE,
        publish_timeout: Duration::from_secs(20),
        poll: poll_interval(),
        backoff: Backoff { first: wait, max: wait * 4 },
        hold,
        ..RelaySettings::default()
    }
}

fn fails(class: PublishClass) -> Act {
    Act::Refuse(PublishError::new(class, "as the case says"))
}

fn numbers(from: u32, to: u32) -> Vec<String> {
    (from..=to).map(|n| n.to_string()).collect()
}

impl<S: OutboxSubject> Fixture<S> {
    /// Sends numbered messages, one per transaction, rotating through three keys and no key.
    async fn send_mixed(&self, from: u32, to: u32) -> Result<()> {
        for n in from..=to {
            let message = message(&n.to_string());
            let message = match n % 4 {
                0 => message,
                key => message.key(format!("k{key}")),
            };
            self.send(&[message.build()?]).await?;
        }
        Ok(())
    }

    async fn arrived(&self, target: &MemoryPublisher, count: usize) -> Result<()> {
        let what = format!("{count} arrived: {:?}", target.ids());
        self.eventually(&what, || async { Ok((target.ids().len() >= count).then_some(())) }).await
    }

    async fn drained(&self) -> Result<()> {
        self.eventually("everything is published", || async {
            let stats = self.store.admin().stats().await?;
            Ok((stats.pending + stats.held == 0).then_some(()))
        })
        .await
    }

    async fn failed(&self, id: &str, times: u32) -> Result<()> {
        self.eventually("it has failed", || async {
            let found = self.find(id).await?;
            Ok(found.filter(|found| found.attempts >= times).map(drop))
        })
        .await
    }
}

/// Under `all`, messages are published one at a time in global order, despite transient failures.
/// Permanent failures are skipped. A second relay reports that it is standing by, and continues in
/// the same order once the first stops.
pub async fn under_all_everything_leaves_in_order_and_a_second_relay_stands_by<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let target = MemoryPublisher::new();
    for (id, class) in [
        ("2", PublishClass::Failed),
        ("3", PublishClass::Failed),
        ("7", PublishClass::Unreachable),
        ("9", PublishClass::Permanent),
        ("13", PublishClass::Lost),
        ("22", PublishClass::Failed),
    ] {
        target.next(2, On::Id(id.to_owned()), fails(class));
    }
    fixture.send_mixed(1, 10).await?;
    let first = Running::begin(&fixture, &target, settings(Hold::All)).await?;
    fixture.arrived(&target, 1).await?;
    let second = Running::begin(&fixture, &target, settings(Hold::All)).await?;
    fixture.eventually("it says so", || async { Ok(second.stands_by().then_some(())) }).await?;
    fixture.send_mixed(11, 20).await?;
    fixture.drained().await?;
    assert_eq!(second.progress.tally().begun, 0, "a second relay publishes nothing");
    let counters = first.stop().await?;
    assert_eq!((counters.settled, counters.quarantined), (19, 1));
    fixture.send_mixed(21, 30).await?;
    fixture.drained().await?;
    let mut expected = numbers(1, 30);
    expected.retain(|id| id != "9");
    assert_eq!(target.ids(), expected);
    let counters = target.tally();
    assert_eq!((counters.in_flight_peak, counters.repeated), (1, 0));
    assert!(second.stop().await?.settled > 0);
    Ok(())
}

/// Under `none`, a failing message holds nothing: two relays publish the rest of its key.
pub async fn under_none_a_failing_message_stands_in_nobodys_way<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let target = MemoryPublisher::new();
    target.always(On::Id("1".to_owned()), fails(PublishClass::Failed));
    target.always(On::Id("2".to_owned()), fails(PublishClass::Permanent));
    fixture.send_mixed(1, 20).await?;
    let first = Running::begin(&fixture, &target, settings(Hold::None)).await?;
    let second = Running::begin(&fixture, &target, settings(Hold::None)).await?;
    fixture.arrived(&target, 18).await?;
    fixture.failed("1", 3).await?;
    fixture.send_mixed(21, 30).await?;
    fixture.arrived(&target, 28).await?;
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.held, stats.quarantined), (0, 1));
    target.clear();
    fixture.drained().await?;
    assert_eq!(target.ids().last().map(String::as_str), Some("1"));
    let (one, other) = (first.stop().await?, second.stop().await?);
    assert_eq!((one.held + other.held, one.settled + other.settled), (0, 29));
    Ok(())
}

/// A relay under any policy can continue after one under any other. Nothing is lost or stranded,
/// and key order is preserved if both policies hold keys.
pub async fn what_one_policy_left_the_next_one_goes_on_with<S: OutboxSubject>() -> Result<()> {
    let policies = [Hold::Key, Hold::All, Hold::None];
    for (n, before) in policies.into_iter().enumerate() {
        for after in policies.into_iter().cycle().skip(n + 1).take(volume(1, 3)) {
            let fixture = Fixture::<S>::new().await?;
            let target = MemoryPublisher::new();
            target.always(On::Id("1".to_owned()), fails(PublishClass::Failed));
            fixture.send_mixed(1, 12).await?;
            let relay = Running::begin(&fixture, &target, settings(before)).await?;
            fixture.failed("1", 2).await?;
            relay.stop().await?;
            fixture.send_mixed(13, 16).await?;
            let failed = fixture.find("1").await?.map_or(0, |found| found.attempts);
            let relay = Running::begin(&fixture, &target, settings(after)).await?;
            fixture.failed("1", failed + 1).await?;
            if after == Hold::None {
                fixture.arrived(&target, 15).await?;
            }
            target.clear();
            fixture.drained().await?;
            relay.stop().await?;
            let mut ids = target.ids();
            if before != Hold::None && after != Hold::None {
                let of_key: Vec<u32> =
                    ids.iter().filter_map(|id| id.parse().ok()).filter(|n| n % 4 == 1).collect();
                assert_eq!(of_key, [1, 5, 9, 13], "{before} then {after}: {ids:?}");
            }
            ids.sort_unstable_by_key(|id| id.parse::<u32>().unwrap_or(0));
            assert_eq!(ids, numbers(1, 16), "{before} then {after}");
        }
    }
    Ok(())
}

/// While the target is unreachable, no attempts are used and nothing is quarantined.
pub async fn a_target_that_is_unreachable_uses_up_nobodys_attempts<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    let target = MemoryPublisher::new();
    target.always(On::Any, fails(PublishClass::Unreachable));
    fixture.send_mixed(1, 8).await?;
    let once = RelaySettings { attempts_max: Some(1), ..settings(Hold::Key) };
    let relay = Running::begin(&fixture, &target, once).await?;
    fixture
        .eventually("it was tried", || async { Ok((target.tally().begun > 10).then_some(())) })
        .await?;
    for id in numbers(1, 8) {
        let found = fixture.find(&id).await?;
        let seen = found.map(|found| (found.place, found.attempts));
        assert_eq!(seen, Some((Place::Ready, 0)), "nothing is written of it");
    }
    target.clear();
    fixture.drained().await?;
    assert_eq!(relay.stop().await?.failed, 0);
    Ok(())
}

/// The relay waits as long as a throttling target asks, without using attempts.
pub async fn a_target_that_asks_to_wait_is_waited_for<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let target = MemoryPublisher::new();
    let wait = Duration::from_millis(700);
    target.next(1, On::Any, fails(PublishClass::Throttled { wait }));
    fixture.send_mixed(1, 1).await?;
    let begun = Instant::now();
    let once = RelaySettings { attempts_max: Some(1), ..settings(Hold::Key) };
    let relay = Running::begin(&fixture, &target, once).await?;
    fixture.drained().await?;
    assert!(begun.elapsed() >= wait, "{:?}", begun.elapsed());
    assert_eq!(target.tally().begun, 2);
    assert_eq!(relay.stop().await?.failed, 0);
    Ok(())
}

/// A permanent failure is quarantined on the first attempt, with its reason.
pub async fn what_can_never_be_taken_goes_to_quarantine_at_once<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let target = MemoryPublisher::new();
    target.always(On::Id("1".to_owned()), fails(PublishClass::Permanent));
    fixture.send_mixed(1, 8).await?;
    let relay = Running::begin(&fixture, &target, settings(Hold::Key)).await?;
    fixture.arrived(&target, 6).await?;
    let quarantined = fixture
        .eventually("it stands in quarantine", || async {
            Ok(fixture.store.admin().quarantined(0, 10).await?.pop())
        })
        .await?;
    assert_eq!((quarantined.id.as_str(), quarantined.reason.as_str()), ("1", "permanent"));
    assert_eq!(quarantined.attempts, 1, "the rejected attempt counts");
    assert_eq!(fixture.place("5").await?, Some(Place::Held), "its key's next one");
    assert_eq!(target.tally().begun, 7);
    relay.stop().await?;
    Ok(())
}

/// A stopping relay keeps the lane of a message whose outcome is unknown, so that no other relay
/// publishes it while it may still be in flight.
pub async fn a_message_of_unknown_outcome_keeps_its_lane<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let target = MemoryPublisher::new();
    target.always(On::Any, Act::TakeAndHang);
    fixture.send_mixed(1, 1).await?;
    let short = Duration::from_millis(150);
    let impatient = RelaySettings { publish_timeout: short, ..settings(Hold::Key) };
    let relay = Running::begin(&fixture, &target, impatient).await?;
    let unknown = relay.progress.clone();
    fixture
        .eventually("no answer came", || async { Ok((unknown.tally().unknown > 0).then_some(())) })
        .await?;
    relay.stop().await?;
    let mut successor = fixture.relay().await?;
    let lanes = successor.lease(LONG).await?.lanes.len();
    assert_eq!(lanes, usize::from(S::facts().lanes) - 1);
    assert_eq!(fixture.place("1").await?, Some(Place::Ready), "and it is there to be tried again");
    Ok(())
}
