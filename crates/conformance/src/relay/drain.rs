//! Draining: messages committed during shutdown are published before the relay exits.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::memory::{Act, On};
use sendoff_core::publisher::PublishError;
use sendoff_core::relay::{Relay, RowLockRelay};
use sendoff_core::store::Place;

use super::harness::{Harness, Kind, Running, SOON, Settings, kinds};
use crate::outbox::OutboxSubject;
use crate::store::fixture::message;

/// Asks a relay to stop while its first message is in flight, then commits two more.
async fn stopping<S: OutboxSubject>(kind: Kind, drain: Duration) -> Result<(Harness<S>, Running)> {
    let (harness, relay) = stopping_with_one_in_flight(kind, drain).await?;
    harness.send(&["2", "3"]).await?;
    Ok((harness, relay))
}

async fn stopping_with_one_in_flight<S: OutboxSubject>(
    kind: Kind,
    drain: Duration,
) -> Result<(Harness<S>, Running)> {
    let harness = Harness::<S>::new().await?;
    harness.target.next(1, On::Any, Act::Hang);
    harness.send(&["1"]).await?;
    let mut relay =
        harness.run(kind, &Settings { drain, in_flight_max: 1, ..Settings::default() }).await?;
    harness.until("one in flight", || harness.target.tally().in_flight == 1).await?;
    relay.ask();
    // Give the relay time to notice the stop.
    tokio::time::sleep(Duration::from_millis(50)).await;
    Ok((harness, relay))
}

pub async fn without_a_drain_nothing_is_claimed_after_a_stop<S: OutboxSubject>() -> Result<()> {
    for kind in kinds() {
        let (harness, relay) = stopping::<S>(kind, Duration::ZERO).await?;
        harness.target.let_go();
        relay.ended().await;
        assert_eq!(harness.target.ids(), ["1"], "{kind:?}");
        assert_eq!(harness.fixture.store.admin().stats().await?.pending, 2, "{kind:?}");
    }
    Ok(())
}

pub async fn a_drain_publishes_what_was_committed_meanwhile_and_ends_when_nothing_is_left<
    S: OutboxSubject,
>() -> Result<()> {
    for kind in kinds() {
        let (harness, relay) = stopping::<S>(kind, SOON * 2).await?;
        harness.target.let_go();
        let (_, took) = relay.ended().await;
        assert_eq!(harness.target.ids(), ["1", "2", "3"], "{kind:?}");
        assert_eq!(harness.fixture.store.admin().stats().await?.pending, 0, "{kind:?}");
        assert!(took < SOON, "{kind:?}: it went on for {took:?} with nothing to do");
    }
    Ok(())
}

pub async fn a_drain_ends_when_a_row_fails<S: OutboxSubject>() -> Result<()> {
    for kind in kinds() {
        let (harness, relay) = stopping_with_one_in_flight::<S>(kind, SOON * 2).await?;
        // Two keys of one lane, so that 2 is published before 3.
        let lane = S::lane_of("b");
        let mut keys = (0..10_000).map(|n| n.to_string());
        let other = keys.find(|key| S::lane_of(key) == lane);
        let other = other.expect("there are more keys than lanes");
        let messages = [message("2").key("b").build()?, message("3").key(other).build()?];
        harness.send_all(&messages).await?;
        let refuse = Act::Refuse(PublishError::failed("not now"));
        harness.target.always(On::Id("2".to_owned()), refuse);
        harness.target.let_go();
        let (_, took) = relay.ended().await;
        assert_eq!(harness.target.ids(), ["1"], "{kind:?}: it went on after a failure");
        assert!(took < SOON, "{kind:?}: it went on for {took:?} after a failure");
        assert_eq!(harness.fixture.find("2").await?.map(|two| two.attempts), Some(1), "{kind:?}");
    }
    Ok(())
}

pub async fn a_drain_bounds_claims_only<S: OutboxSubject>() -> Result<()> {
    for kind in kinds() {
        let (harness, relay) = stopping::<S>(kind, Duration::from_secs(2)).await?;
        harness.target.always(On::Id("2".to_owned()), Act::Delay(Duration::from_secs(3)));
        harness.target.let_go();
        relay.ended().await;
        assert_eq!(harness.target.ids(), ["1", "2"], "{kind:?}: 2 was claimed in time, 3 was not");
        assert_eq!(harness.fixture.place("2").await?, Some(Place::Gone), "{kind:?}");
        assert_eq!(harness.fixture.place("3").await?, Some(Place::Ready), "{kind:?}");
    }
    Ok(())
}

/// Short-lived runs sweep too, although they end before a long-running relay's first sweep.
pub async fn a_short_lived_relay_sweeps_too<S: OutboxSubject>() -> Result<()> {
    let harness = Harness::<S>::new().await?;
    let target = Arc::new(harness.target.clone());
    for kind in kinds() {
        let store = harness.fixture.subject.open().await?;
        let never = std::future::pending();
        let admin = harness.fixture.store.admin();
        harness.send(&["1"]).await?;
        harness.fixture.subject.age_pairs(Duration::from_hours(7 * 24 + 25)).await?;
        match kind {
            Kind::Lanes => {
                let relay = Relay::builder(store.outbox(), target.clone()).build()?;
                relay.run_once(admin, never).await?;
            }
            Kind::RowLocks => {
                let relay = RowLockRelay::builder(store.row_locks()?, target.clone()).build()?;
                relay.run_once(admin, never).await?;
            }
        }
        assert_eq!(
            harness.fixture.place("1").await?,
            None,
            "{kind:?}: its source and id are free again"
        );
    }
    Ok(())
}
