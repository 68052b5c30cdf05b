//! Another session locks some deliveries for a while. The in-memory store has no locks, so they are imitated here.

use std::time::Duration;

use sendoff_core::store::delivery::{
    Claims, DeliveryFilter, DeliveryRow, Exchange, Release, Update,
};
use tokio::time::sleep;

use crate::trace::note;
use crate::world::{World, millis, seconds};

/// Locks about half of the oldest deliveries, whether they are running, ready or behind another.
pub(super) async fn hold(world: &World, at: Duration, lasts: Duration) {
    sleep(at).await;
    let mut rows = Vec::new();
    for _ in 0..50 {
        rows = world.store.deliveries().list(&DeliveryFilter::first(8)).await.unwrap();
        if !rows.is_empty() {
            break;
        }
        sleep(millis(20)).await;
    }
    let seqs = Vec::from_iter(rows.iter().map(|row| row.seq).filter(|_| fastrand::bool()));
    note!("another session locks the deliveries {seqs:?}");
    world.audit().locked = seqs;
    sleep(lasts).await;
    note!("the locks on deliveries end");
    world.audit().locked.clear();
}

/// Runs an exchange that has no update of a locked delivery. Locked deliveries are not due while it runs.
pub(super) async fn exchange(world: &World, exchange: &Exchange) -> sendoff_core::Result<Claims> {
    let (store, mut filter) = (world.store.deliveries(), DeliveryFilter::first(u32::MAX));
    filter.seqs = world.audit().locked.clone();
    if filter.seqs.is_empty() {
        return store.exchange(exchange).await;
    }
    let mut rows = store.list(&filter).await?;
    rows.retain(|row| row.claim.is_none() && row.run_at <= world.clock.now());
    let due_in = |wait| {
        let mut release = Release::default();
        (release.hastens, release.wait) = (true, wait);
        Vec::from_iter(
            rows.iter().map(|row: &DeliveryRow| Update::new(row, release.clone().into())),
        )
    };
    store.update(&due_in(seconds(3_600))).await?;
    let claims = store.exchange(exchange).await;
    store.update(&due_in(Duration::ZERO)).await?;
    claims
}
