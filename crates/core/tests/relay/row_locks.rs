//! Row-lock relays when a claim or the target fails.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::memory::{Act, MemoryStore, On};
use sendoff_core::relay::{Report, RowLockRelay, RowLockSettings};
use sendoff_core::store::{ClaimRequest, ClaimStore, Claimed};
use sendoff_core::{PublishError, Result};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::relay::fixture::{Fixture, LONG, message, until};

/// A store whose claims exceed the publish timeout until `is_repaired` is set.
#[derive(Debug)]
struct Slow {
    store: MemoryStore,
    is_repaired: AtomicBool,
}

const TIMEOUT: Duration = Duration::from_millis(50);

#[async_trait::async_trait]
impl ClaimStore for Slow {
    fn address(&self) -> &str {
        "slow:"
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        if !self.is_repaired.load(Ordering::Relaxed) {
            tokio::time::sleep(TIMEOUT * 2).await;
        }
        ClaimStore::claim(&self.store, request).await
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_published_that_could_not_be_marked_since_its_claim_took_too_long() {
    let fixture = Fixture::new();
    fixture.send(&[message(1, None)]).await;
    let slow =
        Arc::new(Slow { store: fixture.store.another(), is_repaired: AtomicBool::new(false) });

    let errors = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&errors);
    let settings = RowLockSettings {
        publish_timeout: TIMEOUT,
        poll: Duration::from_millis(5),
        ..RowLockSettings::default()
    };
    let relay = RowLockRelay::builder(slow.clone(), Arc::new(fixture.target.clone()))
        .settings(settings)
        .report(move |report| {
            if let Report::StoreFailed(error) = report {
                recorded.lock().expect("nobody panicked").push(error.to_string());
            }
        })
        .build()
        .expect("the settings are in range");
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(relay.run(async move { drop(stopped.await) }));
    until("it is reported", async || !errors.lock().expect("nobody panicked").is_empty()).await;
    let error = errors.lock().expect("nobody panicked")[0].clone();
    assert!(error.contains("nothing was published"), "{error}");
    assert!(fixture.target.ids().is_empty(), "it would leave again and again");
    slow.is_repaired.store(true, Ordering::Relaxed);
    until("it has left", async || fixture.target.ids() == ["1"]).await;
    drop(stop);
    running.await.expect("it does not panic");
}

#[tokio::test(start_paused = true)]
async fn between_numbered_attempts_the_waits_grow() {
    let fixture = Fixture::new();
    fixture.send(&[message(1, None)]).await;
    fixture.target.next(4, On::Any, Act::Refuse(PublishError::failed("not now")));
    let poll = Duration::from_millis(20);
    let settings = RowLockSettings { poll, attempts_max: Some(5), ..RowLockSettings::default() };
    let relay =
        RowLockRelay::builder(Arc::new(fixture.store.another()), Arc::new(fixture.target.clone()))
            .settings(settings)
            .build()
            .expect("the settings are in range");
    let (stop, stopped) = oneshot::channel::<()>();
    let begun = Instant::now();
    let running = tokio::spawn(relay.run(async move { drop(stopped.await) }));
    until("it has left", async || fixture.target.ids() == ["1"]).await;
    assert!(begun.elapsed() >= poll * (1 + 2 + 4 + 8), "{:?}", begun.elapsed());
    assert!(begun.elapsed() < LONG);
    drop(stop);
    running.await.expect("it does not panic");
}
