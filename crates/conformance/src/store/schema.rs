//! Schema migrations, and the expiry of deduplication keys (source and id).

use std::time::Duration;

use sendoff_core::lane::Lane;
use sendoff_core::store::{
    Ask, FetchRequest, LaneCursor, LeaseRequest, PublishResult, RelayId, SchemaState, Which,
};
use sendoff_core::{Error, ErrorKind, Result};

use super::fixture::{Fixture, LONG, message, published, quarantined};
use crate::outbox::OutboxSubject;

const HOUR: Duration = Duration::from_secs(3_600);

/// Without a schema, every call fails with `SchemaMissing` until the store is migrated.
pub async fn a_store_without_a_schema_says_so<S: OutboxSubject>() -> Result<()> {
    let subject = S::empty().await?;
    let store = subject.open().await?;
    let schema = store.admin().schema().await?;
    assert_eq!((schema.state, schema.version), (SchemaState::Missing, 0));
    assert!(!schema.missing.is_empty(), "it says what is missing");
    let relay = RelayId::new();
    let request = LeaseRequest {
        relay: relay.clone(),
        target: None,
        ttl: LONG,
        keep: Vec::new(),
        release: Vec::new(),
        ask: Ask::Share,
    };
    let fetch = FetchRequest {
        lanes: vec![LaneCursor { lane: Lane(0), after: 0 }],
        ready: true,
        waiting: true,
        rows_max: 1,
        lane_rows_max: 1,
        bytes_max: 1,
        ..FetchRequest::default()
    };
    let result = PublishResult {
        seq: 1,
        lane: Lane(0),
        epoch: 1,
        key: None,
        id: None,
        outcome: published(false),
    };
    let errors = [
        store.outbox().lease(&request).await.err(),
        store.outbox().look(&fetch).await.err(),
        store.outbox().settle(&relay, &[result]).await.err(),
        store.outbox().sweep(1).await.err(),
        store.admin().send_all(&[message("1").build()?]).await.err(),
        store.admin().stats().await.err(),
        store.admin().find("1", None).await.err(),
        store.admin().quarantined(0, 1).await.err(),
        store.admin().requeue(&Which::All).await.err(),
        store.admin().discard(&Which::All).await.err(),
    ];
    for (n, error) in errors.into_iter().enumerate() {
        let kind = error.as_ref().map(Error::kind);
        assert_eq!(kind, Some(ErrorKind::SchemaMissing), "call {n}: {error:?}");
        let advice = error.as_ref().and_then(Error::what_next);
        assert!(advice.is_some_and(|advice| advice.contains("migrate")));
    }
    let schema = store.admin().migrate().await?;
    assert_eq!(schema.state, SchemaState::Current);
    assert_eq!(schema.version, schema.needed);
    store.admin().send_all(&[message("1").build()?]).await?;
    Ok(())
}

/// A second migration changes nothing.
pub async fn a_migration_is_safe_twice<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?]).await?;
    let owner = fixture.owner().await?;
    let first = fixture.store.admin().schema().await?;
    assert_eq!(fixture.store.admin().migrate().await?, first);
    assert_eq!(first.state, SchemaState::Current);
    assert!(first.missing.is_empty());
    assert_eq!(owner.drain().await?, ["1"], "its leases are as they were");
    Ok(())
}

/// Several processes may migrate at the same moment.
pub async fn a_migration_is_safe_at_once<S: OutboxSubject>() -> Result<()> {
    let subject = S::empty().await?;
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..6 {
        let store = subject.open().await?;
        tasks.spawn(async move { store.admin().migrate().await });
    }
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(schema) => assert_eq!(schema?.state, SchemaState::Current),
            Err(panicked) => panic!("a migration ended badly: {panicked}"),
        }
    }
    let store = subject.open().await?;
    store.admin().send_all(&[message("1").build()?]).await?;
    let stats = store.admin().stats().await?;
    assert_eq!((stats.pending, stats.lanes), (1, u64::from(S::facts().lanes)));
    Ok(())
}

/// An incompatible newer schema is rejected and left unchanged.
pub async fn a_newer_schema_is_refused_and_not_touched<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?]).await?;
    let needed = fixture.store.admin().schema().await?.needed;
    fixture.subject.set_schema_version(needed + 1, None).await?;
    let store = fixture.subject.open().await?;
    let kind = store.admin().migrate().await.err().map(|error| error.kind());
    assert_eq!(kind, Some(ErrorKind::SchemaTooNew));
    let schema = store.admin().schema().await?;
    assert_eq!((schema.state, schema.version), (SchemaState::TooNew, needed + 1));
    fixture.subject.set_schema_version(needed, None).await?;
    assert_eq!(fixture.store.admin().schema().await?.state, SchemaState::Current);
    assert_eq!(fixture.owner().await?.drain().await?, ["1"]);
    Ok(())
}

/// A newer schema with only additive changes is usable.
pub async fn a_newer_schema_that_only_added_is_used<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let needed = fixture.store.admin().schema().await?.needed;
    fixture.subject.set_schema_version(needed + 2, Some(needed)).await?;
    let store = fixture.subject.open().await?;
    let schema = store.admin().schema().await?;
    assert_eq!((schema.state, schema.version), (SchemaState::Newer, needed + 2));
    assert_eq!(store.admin().migrate().await?, schema, "a migration leaves it as it is");
    store.admin().send_all(&[message("1").build()?]).await?;
    assert_eq!(fixture.owner().await?.drain().await?, ["1"]);
    fixture.subject.set_schema_version(needed + 3, Some(needed + 1)).await?;
    let store = fixture.subject.open().await?;
    assert_eq!(store.admin().schema().await?.state, SchemaState::TooNew);
    assert_eq!(
        store.admin().migrate().await.err().map(|e| e.kind()),
        Some(ErrorKind::SchemaTooNew)
    );
    Ok(())
}

/// The key of a chosen id is swept after the 24-hour horizon and the inbox's seven days, and not before.
pub async fn pairs_are_swept_after_their_horizon<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    owner.drain().await?;
    fixture.subject.age_pairs(HOUR * (7 * 24 + 23)).await?;
    assert_eq!(fixture.store.outbox().sweep(1_000).await?, 0);
    let again = [message("1").build()?];
    let kind = fixture.store.admin().send_all(&again).await.err().map(|e| e.kind());
    assert_eq!(kind, Some(ErrorKind::Duplicate));
    fixture.subject.age_pairs(HOUR * 2).await?;
    assert_eq!(fixture.store.outbox().sweep(1_000).await?, 1);
    assert_eq!(fixture.place("1").await?, None);
    fixture.store.admin().send_all(&again).await?;
    assert_eq!(owner.ids().await?, ["1"]);
    Ok(())
}

/// A deduplication key is never swept while its message is still stored.
pub async fn a_pair_whose_message_is_there_is_not_swept<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, quarantined()).await?;
    fixture.subject.age_pairs(HOUR * 1_000).await?;
    assert_eq!(fixture.store.outbox().sweep(1_000).await?, 0);
    for id in ["1", "2"] {
        let again = [message(id).build()?];
        let kind = fixture.store.admin().send_all(&again).await.err().map(|e| e.kind());
        assert_eq!(kind, Some(ErrorKind::Duplicate), "{id}");
    }
    Ok(())
}

/// Each sweep is bounded. Repeated sweeps reach every expired key, even behind keys that must stay.
pub async fn a_sweep_is_bounded_and_reaches_everything<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let mut sent = Vec::new();
    for n in 0..100 {
        let key = if n < 40 { "stays" } else { "goes" };
        sent.push(message(&format!("{n:03}")).key(key).build()?);
    }
    fixture.send(&sent).await?;
    let rows = owner.rows().await?;
    let results: Vec<_> = rows
        .iter()
        .filter(|row| row.key.as_deref() == Some("goes"))
        .map(|row| owner.result(row, published(false)))
        .collect();
    owner.store.outbox().settle(&owner.id, &results).await?;
    fixture.subject.age_pairs(HOUR * (7 * 24 + 25)).await?;
    let mut swept = 0;
    for _ in 0..20 {
        let round = fixture.store.outbox().sweep(7).await?;
        assert!(round <= 7);
        swept += round;
    }
    assert_eq!(swept, 60);
    assert_eq!(fixture.store.admin().stats().await?.pending, 40);
    Ok(())
}
