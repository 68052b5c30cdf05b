//! Lane relays and row-lock relays, separately and together.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::memory::{Act, On};
use sendoff_core::publisher::PublishError;
use sendoff_core::relay::{OnceEnd, Relay, RelaySettings, RowLockRelay, TARGET_DEFAULT};
use sendoff_core::store::PauseScope;
use sendoff_core::time::Timestamp;
use sendoff_core::{Message, Result};
use tokio::sync::oneshot;

use super::harness::{Harness, Kind, SOON, Settings, kinds, lanes, row_locks};
use crate::capability::volume;
use crate::outbox::OutboxSubject;
use crate::store::fixture::{SOURCE, message};

pub async fn a_closure_takes_the_place_of_a_publisher<S: OutboxSubject>() -> Result<()> {
    for kind in kinds() {
        let harness = Harness::<S>::new().await?;
        harness.send(&["1", "2", "3"]).await?;
        let calls: Arc<Mutex<Vec<String>>> = Arc::default();
        let heard = Arc::clone(&calls);
        let handler = move |message: Arc<Message>| {
            let mut calls = heard.lock().expect("no panic");
            let first = calls.len() == 1;
            calls.push(message.id().to_owned());
            async move { if first { Err(PublishError::failed("not yet")) } else { Ok(()) } }
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let stopped = async move { drop(stopped.await) };
        let store = harness.fixture.subject.open().await?;
        let settings = Settings::default();
        let running = match kind {
            Kind::Lanes => {
                let receiver =
                    Relay::receiver(store.outbox()).settings(lanes(&settings)).build()?;
                tokio::spawn(receiver.receive(handler, stopped))
            }
            Kind::RowLocks => {
                let relay = RowLockRelay::receiver(store.row_locks()?);
                let relay = relay.settings(row_locks(&settings)).build()?;
                tokio::spawn(relay.receive(handler, stopped))
            }
        };
        harness.published(3).await?;
        drop(stop);
        assert_eq!(running.await.expect("it does not panic").settled, 3, "{kind:?}");
        assert_eq!(*calls.lock().expect("no panic"), ["1", "2", "2", "3"], "{kind:?}: in order");
    }
    Ok(())
}

pub async fn one_relay_with_row_locks_publishes_in_seq_order_and_a_failure_holds_the_rest_back<
    S: OutboxSubject,
>() -> Result<()> {
    for batch in [1, 7] {
        let harness = Harness::<S>::new().await?;
        let ids: Vec<String> = (0..30).map(|n| format!("{n:02}")).collect();
        let messages = ids.iter().map(|id| message(id).key(id.as_str()).build());
        harness.send_all(&messages.collect::<Result<Vec<_>>>()?).await?;
        let refuse = Act::Refuse(PublishError::failed("not now"));
        harness.target.next(2, On::Id("11".to_owned()), refuse);
        let relay = harness.run(Kind::RowLocks, &Settings { batch, ..Settings::default() }).await?;
        harness.published(30).await?;
        assert_eq!(harness.target.ids(), ids, "batches of {batch}");
        let failed: Vec<_> =
            relay.reports_of("failed").into_iter().map(|report| report.id).collect();
        assert_eq!(failed, [Some("11".to_owned()), Some("11".to_owned())], "batches of {batch}");
        relay.ended().await;
    }
    Ok(())
}

pub async fn several_relays_with_row_locks_share_the_rows<S: OutboxSubject>() -> Result<()> {
    let harness = Harness::<S>::new().await?;
    let pause = Act::Delay(std::time::Duration::from_millis(5));
    harness.target.always(On::Any, pause);
    let one = harness.run(Kind::RowLocks, &Settings::default()).await?;
    let other = harness.run(Kind::RowLocks, &Settings { batch: 3, ..Settings::default() }).await?;
    // One relay can publish a whole round before the other has connected.
    let mut sent = 0_u64;
    for _ in 0..50 {
        let messages = (sent..sent + 60).map(|n| message(&n.to_string()).build());
        harness.send_all(&messages.collect::<Result<Vec<_>>>()?).await?;
        sent += 60;
        harness.published(sent).await?;
        let have_both_worked =
            [&one, &other].iter().all(|relay| relay.progress.tally().settled > 0);
        if have_both_worked || S::facts().one_writer {
            break;
        }
    }
    let counters = harness.target.tally();
    assert_eq!(
        (harness.target.ids().len() as u64, counters.repeated),
        (sent, 0),
        "each was claimed by one"
    );
    let (one, other) = (one.ended().await.0.settled, other.ended().await.0.settled);
    assert_eq!(one + other, sent);
    if !S::facts().one_writer {
        assert!(one > 0 && other > 0, "one of them did nothing: {one} and {other}");
    }
    Ok(())
}

pub async fn under_row_locks_what_is_paused_stays_and_goes_when_its_pause_has_ended<
    S: OutboxSubject,
>() -> Result<()> {
    let harness = Harness::<S>::new().await?;
    let admin = harness.fixture.store.clone();
    let of =
        |id: &str, topic: &str, key: &str| Message::builder(SOURCE, topic).id(id).key(key).build();
    let late = PauseScope::Topic("late.>".parse()?);
    admin.pauses()?.pause(&late, "").await?;
    harness
        .send_all(&[of("1", "late.x", "a")?, of("2", "other", "a")?, of("3", "other", "b")?])
        .await?;
    // `run_once` leaves paused messages behind, but still terminates.
    let store = harness.fixture.subject.open().await?;
    let relay = RowLockRelay::builder(store.row_locks()?, Arc::new(harness.target.clone()))
        .settings(row_locks(&Settings { batch: 5, ..Settings::default() }))
        .build()?;
    let once = tokio::time::timeout(SOON, relay.run_once(admin.admin(), std::future::pending()));
    let once = once.await.expect("it ends")?;
    assert_eq!((once.end, once.tally.settled), (OnceEnd::Drained, 1));
    assert_eq!(harness.target.ids(), ["3"], "2 waits behind 1, which has the same key");
    let relay = harness.run(Kind::RowLocks, &Settings { batch: 5, ..Settings::default() }).await?;
    harness.send(&["4"]).await?;
    harness.published(2).await?;
    admin.pauses()?.resume(Some(&late)).await?;
    harness.published(4).await?;
    assert_eq!(harness.target.ids(), ["3", "4", "1", "2"]);
    // Pause by target name while the relay is running.
    let target = PauseScope::target(TARGET_DEFAULT)?;
    admin.pauses()?.pause(&target, "").await?;
    harness.send(&["5"]).await?;
    harness.fixture.subject.pass(Duration::from_millis(200)).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(harness.target.ids().len(), 4);
    admin.pauses()?.resume(None).await?;
    harness.published(5).await?;
    assert_eq!(relay.ended().await.0.failed, 0);
    Ok(())
}

pub async fn a_relay_with_row_locks_runs_until_the_store_itself_counts_nothing_left<
    S: OutboxSubject,
>() -> Result<()> {
    let harness = Harness::<S>::new().await?;
    harness.send(&["1", "2", "3"]).await?;
    let permanent = Act::Refuse(PublishError::permanent("never"));
    harness.target.always(On::Id("2".to_owned()), permanent);
    let claims = harness.fixture.subject.open().await?.row_locks()?;
    let counted = claims.count().await?;
    assert_eq!((counted.due, counted.quarantined), (3, 0));
    let relay = RowLockRelay::builder(claims, Arc::new(harness.target.clone())).build()?;
    let once = relay.run_until_drained(std::future::pending()).await?;
    assert_eq!((once.end, once.tally.settled), (OnceEnd::Quarantined, 2));
    assert_eq!(harness.target.ids(), ["1", "3"]);
    Ok(())
}

pub async fn a_relay_with_lanes_and_one_with_row_locks_never_publish_the_same_row<
    S: OutboxSubject,
>() -> Result<()> {
    let harness = Harness::<S>::new().await?;
    let pause = Act::Delay(std::time::Duration::from_millis(1));
    harness.target.always(On::Any, pause);
    let mut sent = 0_u64;
    let mut more = async |count: u64| {
        let ids: Vec<String> = (sent..sent + count).map(|n| n.to_string()).collect();
        sent += count;
        let messages = ids.iter().map(|id| message(id).key(format!("k{}", id.len())).build());
        harness.send_all(&messages.collect::<Result<Vec<_>>>()?).await?;
        Ok::<u64, sendoff_core::Error>(sent)
    };
    // A standby retries after a third of the lease.
    let settings = Settings {
        lease: std::time::Duration::from_secs(3),
        publish_timeout: std::time::Duration::from_secs(1),
        batch: 3,
        ..Settings::default()
    };
    let locks = harness.run(Kind::RowLocks, &settings).await?;
    more(60).await?;
    let relay = harness.run(Kind::Lanes, &settings).await?;
    for _ in 0..10 {
        more(10).await?;
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    harness.published(160).await?;
    locks.ended().await;
    let all = more(20).await?;
    harness.published(all).await?;
    let locks = harness.run(Kind::RowLocks, &settings).await?;
    let all = more(20).await?;
    harness.published(all).await?;
    relay.ended().await;
    let all = more(20).await?;
    harness.published(all).await?;
    locks.ended().await;
    let counters = harness.target.tally();
    assert_eq!((harness.target.ids().len() as u64, counters.repeated), (all, 0));
    Ok(())
}

/// With per-root shares of the window, few messages from a busy root precede a quiet root's.
pub async fn a_busy_root_does_not_starve_another<S: OutboxSubject>() -> Result<()> {
    let harness = Harness::<S>::new().await?;
    let of = |root: &str, n: usize| {
        Message::builder(SOURCE, format!("{root}.topic")).id(format!("{root}-{n}")).build()
    };
    let mut sent = (0..300).map(|n| of("flood", n)).collect::<Result<Vec<_>>>()?;
    sent.push(of("quiet", 0)?);
    // A keyed message that becomes due waits only for its own root.
    let due = Message::builder(SOURCE, "late.topic").id("late-0").key("k");
    sent.push(due.due_at(Timestamp::UNIX_EPOCH).build()?);
    harness.send_all(&sent).await?;
    let store = harness.fixture.subject.open().await?;
    let can = store.outbox().reads_roots();
    let settings = RelaySettings {
        root_rows_max: Some(4),
        window_rows: 40,
        in_flight_max: 1,
        ..lanes(&Settings::default())
    };
    let relay = Relay::builder(store.outbox(), Arc::new(harness.target.clone()))
        .settings(settings)
        .build()?;
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(relay.run(async move { drop(stopped.await) }));
    harness.published(302).await?;
    drop(stop);
    assert_eq!(running.await.expect("it does not panic").settled, 302);
    // Two fetches run concurrently and only one returns the due message, so the other may deliver
    // the busy root's next share first.
    for id in ["quiet-0", "late-0"] {
        let before = harness.target.ids().iter().position(|one| one == id);
        assert!(before.is_some_and(|before| !can || before <= 30), "{id} left behind {before:?}");
    }
    Ok(())
}

/// A message that becomes due waits only for earlier messages in its own lane.
pub async fn what_falls_due_does_not_wait_for_the_backlog_of_other_lanes<S: OutboxSubject>()
-> Result<()> {
    let backlog = volume(72, 6_000);
    let harness = Harness::<S>::new().await?;
    let ids = (0_usize..).map(|n| n.to_string());
    let elsewhere = ids.filter(|id| S::facts().lanes == 1 || S::lane_of(id) != S::lane_of("late"));
    let sent =
        elsewhere.take(backlog).map(|id| message(&id).build()).collect::<Result<Vec<_>>>()?;
    let late = message("due").key("late").due_at(Timestamp::UNIX_EPOCH).build()?;
    harness.send_all(&[late]).await?;
    harness.send_all(&sent).await?;
    // A window much smaller than the backlog.
    let settings = RelaySettings {
        window_rows: backlog / 6,
        in_flight_max: volume(8, 100),
        // The message must not need a regular poll. Such a poll also reads fewer lanes than other
        // fetches do, so frequent ones would make its lane's turn depend on the machine's speed.
        poll: Duration::from_secs(5),
        ..lanes(&Settings::default())
    };
    let (store, target) = (harness.fixture.subject.open().await?, Arc::new(harness.target.clone()));
    let relay = Relay::builder(store.outbox(), target).settings(settings).build()?;
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(relay.run(async move { drop(stopped.await) }));
    harness.published(backlog as u64 + 1).await?;
    drop(stop);
    running.await.expect("it does not panic");
    let before = harness.target.ids().iter().position(|id| id == "due").expect("it left");
    assert!(S::facts().lanes == 1 || before < backlog / 2, "{before} left before it");
    Ok(())
}
