//! Compares a store with the in-memory reference.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::delivery::{Change, DeliveryState, HistoryOf, Release, Update};

use super::fixture::{Client, HOUR, Subject, behind, ids, release, start};
use crate::cases::scaled;

/// Both get the same random calls.
pub async fn random_calls_match_the_reference<S: Subject>() -> Result<()> {
    let ((_subject, client), memory) = (start::<S>().await?, Arc::new(MemoryStore::new()));
    let reference =
        Client::new(Store::new(memory.clone()).with_deliveries(memory.deliveries())).await?;
    for seed in 0..scaled(120, 1_000) {
        assert_eq!(call(&client, seed).await?, call(&reference, seed).await?, "call {seed}");
        assert_eq!(state(&client).await?, state(&reference).await?, "after call {seed}");
    }
    Ok(())
}

async fn call(client: &Client, seed: u64) -> Result<String> {
    let (mut random, rows) = (fastrand::Rng::with_seed(seed), client.all().await?);
    let Some(row) = rows.get(random.usize(..14)) else {
        return client
            .append(&format!("{}{seed}", ["a", "a", "b", ""][random.usize(..4)]))
            .await
            .map(|()| String::new());
    };
    let change = match random.u8(..9) {
        0 | 1 => return Ok(ids(&client.claim(&[]).await?)),
        2 => return Ok(ids(&client.want(behind(row, 3)).await?)),
        3 => Change::Complete,
        4 => [Change::Duplicate, Change::Discard, Change::Skip][random.usize(..3)].clone(),
        5 => Release::requeue().into(),
        6 if row.claim.is_some() => Change::Suspect(3),
        _ => release(
            DeliveryState::ALL[random.usize(..4)],
            if random.bool() { HOUR } else { Duration::ZERO },
            random.u8(..4) > 0,
        ),
    };
    Ok(format!("{:?}", client.deliveries.update(&[Update::new(row, change)]).await?))
}

async fn state(client: &Client) -> Result<Vec<String>> {
    let rows = client.all().await?.into_iter().map(|row| {
        let ahead = row.ahead.map(|(_, id, state)| (id, state));
        format!(
            "{:?}",
            (
                row.names.id,
                row.state,
                row.worker,
                row.attempts,
                row.suspicion,
                row.reason,
                row.stack,
                row.behind,
                ahead
            )
        )
    });
    let counts = client.deliveries.count(1_000).await?.into_iter();
    let snapshot = client.deliveries.snapshot(1_000).await?;
    let ended = client.deliveries.history(HistoryOf::All, i64::MAX, 2).await?.into_iter();
    Ok(rows
        .chain([format!(
            "{:?}",
            (snapshot.counts, snapshot.waiting_since.len(), snapshot.lagging_since.len())
        )])
        .chain(
            ended.map(|one| {
                format!("{:?}", (one.names, one.outcome, one.failed_attempts, one.worker))
            }),
        )
        .chain(
            counts.map(|one| format!("{:?}", (one.state, one.deliveries, one.ready, one.behind))),
        )
        .collect())
}
