//! Batches whose members go to a target, in an outbox without subscribers.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::barrier::{self, BarrierId, Plan, Reason};
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::publisher::{PublisherLimits, RunLimits};
use sendoff_core::relay::{OnceEnd, Routes, RowLockRelay};
use sendoff_core::{Relay, Result};
use tokio::time::sleep;

use super::batch::member;
use super::fixture::{Client, Subject, start};

const TIME_MAX: Duration = Duration::from_secs(60);
const MEMBERS: [&str; 5] = ["1", "2", "3", "4", "5"];

impl Client {
    /// Sends the batch `b`. Its members share a key, and each is one byte longer than the last.
    async fn export(&self) -> Result<()> {
        let Ok(plan) = Plan::builder(BarrierId::new("b")?).members(MEMBERS).build() else {
            panic!("the plan is invalid")
        };
        assert!(self.store.barriers()?.create_barrier(&plan).await?.is_ok());

        for (bytes, id) in MEMBERS.into_iter().enumerate() {
            self.send(member("b", "export", id).key("k").body(vec![0; bytes]).build()?).await?;
        }
        Ok(())
    }

    async fn publish(&self, routes: Routes) -> Result<()> {
        let relay = Relay::routed(self.store.outbox(), routes).build()?;
        let once = Box::pin(relay.run_once(self.store.admin(), sleep(TIME_MAX))).await?;
        assert_ne!(once.end, OnceEnd::GaveUp);
        Ok(())
    }
}

/// Neither kind of relay does. A message that only has the batch's header is published.
pub async fn a_cancelled_batch_publishes_no_member<S: Subject>() -> Result<()> {
    for locks_rows in [false, true] {
        let (_subject, client) = start::<S>().await?;
        client.export().await?;
        client.send(member("b", "export", "forwarded").key("k").build()?).await?;
        assert_eq!(client.refusal("b", barrier::Change::Cancel).await?, None);

        let target = Arc::new(MemoryPublisher::new().with_runs(RunLimits::new(10)));
        let routes = Routes::single(target.clone());
        if locks_rows && let Ok(store) = client.store.row_locks() {
            let relay = RowLockRelay::routed(store, routes).build()?;
            Box::pin(relay.run_until_drained(sleep(TIME_MAX))).await?;
        } else {
            client.publish(routes.resolving_members()).await?;
        }

        assert_eq!(target.ids(), ["forwarded"]);
        assert_eq!(client.late("b", &MEMBERS).await?, ["cancelled"; 5]);
    }
    Ok(())
}

/// A member that the target cannot take fails.
pub async fn a_publish_resolves_its_member_without_a_subscriber<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.export().await?;

    let limits = PublisherLimits { body_bytes_max: 3, ..PublisherLimits::default() };
    let target = Arc::new(MemoryPublisher::with(limits, false));
    client.publish(Routes::single(target).resolving_members()).await?;

    assert_eq!(client.reason("b").await?, Some(Reason::All));
    let outcomes = client.outcomes("b").await?;
    assert_eq!(
        Vec::from_iter(outcomes.values().map(barrier::Outcome::is_ok)),
        [true, true, true, true, false]
    );
    Ok(())
}
