//! Claims on in-flight work, and the records of completed work.

use std::time::Duration;

use sendoff_core::inbox::{Claim, INBOX_KEEP_DEFAULT};
use sendoff_core::{ErrorKind, Result};

use super::fixture::{Fixture, consumer};
use super::subject::Subject;

const MINUTE: Duration = Duration::from_secs(60);

async fn claim<S: Subject>(fixture: &Fixture<S>, id: &str) -> Result<Option<Claim>> {
    fixture.store.claim(&consumer("billing"), id, MINUTE).await
}

async fn acquire<S: Subject>(fixture: &Fixture<S>, id: &str) -> Result<Claim> {
    match claim(fixture, id).await? {
        Some(claim) => Ok(claim),
        None => panic!("{id} is free"),
    }
}

/// A claim is exclusive within a consumer, and independent between consumers.
pub async fn a_claim_has_one_holder<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    acquire(&fixture, "1").await?;
    assert!(claim(&fixture, "1").await?.is_none());
    acquire(&fixture, "2").await?;
    assert!(fixture.store.claim(&consumer("shipping"), "1", MINUTE).await?.is_some());
    Ok(())
}

/// A released claim is available immediately.
pub async fn a_released_claim_is_free<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let first = acquire(&fixture, "1").await?;
    assert!(fixture.store.release(&first).await?);
    assert!(!fixture.store.release(&first).await?, "it has no claim any more");
    acquire(&fixture, "1").await?;
    Ok(())
}

/// An expired claim can be taken over. Its former holder cannot release or extend the new claim.
pub async fn a_claim_whose_time_is_over_is_stolen<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let slow = acquire(&fixture, "1").await?;
    fixture.subject.age(2 * MINUTE).await?;
    let successor = acquire(&fixture, "1").await?;
    assert_ne!(slow.token(), successor.token());
    assert!(!fixture.store.release(&slow).await?);
    assert!(!fixture.store.extend(&slow, MINUTE).await?);
    assert!(claim(&fixture, "1").await?.is_none(), "the new holder still has it");
    assert!(fixture.store.release(&successor).await?);
    Ok(())
}

/// Extending a claim restarts its TTL.
pub async fn an_extended_claim_is_not_stolen<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mine = acquire(&fixture, "1").await?;
    fixture.subject.age(MINUTE / 2).await?;
    assert!(fixture.store.extend(&mine, MINUTE).await?);
    fixture.subject.age(MINUTE / 2 + Duration::from_secs(10)).await?;
    assert!(claim(&fixture, "1").await?.is_none());
    fixture.subject.age(MINUTE).await?;
    assert!(claim(&fixture, "1").await?.is_some());
    Ok(())
}

/// Completed work is reported as seen, cannot be claimed again, and is not undone by a release.
pub async fn what_is_done_is_never_stolen<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mine = acquire(&fixture, "1").await?;
    assert!(!fixture.store.seen(&consumer("billing"), "1").await?, "a claim is not done");
    fixture.store.remember(&consumer("billing"), "1").await?;
    assert!(fixture.store.seen(&consumer("billing"), "1").await?);
    assert!(!fixture.store.release(&mine).await?);
    assert!(!fixture.store.extend(&mine, MINUTE).await?);
    fixture.subject.age(24 * 60 * MINUTE).await?;
    assert!(claim(&fixture, "1").await?.is_none());
    assert!(!fixture.store.seen(&consumer("shipping"), "1").await?);
    Ok(())
}

/// Work completed after its claim was lost still counts, and the new holder sees it as done.
pub async fn work_that_was_done_late_is_done<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    acquire(&fixture, "1").await?;
    fixture.subject.age(2 * MINUTE).await?;
    let successor = acquire(&fixture, "1").await?;
    fixture.store.remember(&consumer("billing"), "1").await?;
    assert!(!fixture.store.release(&successor).await?);
    assert!(fixture.store.seen(&consumer("billing"), "1").await?);
    Ok(())
}

/// Forgetting a completion lets the work run again, but does not remove an active claim.
pub async fn what_is_forgotten_can_be_done_again<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.store.remember(&consumer("billing"), "1").await?;
    fixture.store.forget(&consumer("billing"), "1").await?;
    assert!(!fixture.store.seen(&consumer("billing"), "1").await?);
    acquire(&fixture, "1").await?;
    fixture.store.forget(&consumer("billing"), "1").await?;
    assert!(claim(&fixture, "1").await?.is_none());
    Ok(())
}

/// Only one of many concurrent claims succeeds.
pub async fn one_of_many_concurrent_claims_succeeds<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut claims = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let store = fixture.subject.open().await?;
        claims.spawn(async move { store.claim(&consumer("billing"), "1", MINUTE).await });
    }
    let mut acquire = 0;
    while let Some(ended) = claims.join_next().await {
        match ended {
            Ok(claim) => acquire += u32::from(claim?.is_some()),
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(acquire, 1);
    Ok(())
}

/// Completion records are swept after the inbox's retention period. Active claims are not.
pub async fn notes_are_swept_with_the_inbox<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.store.remember(&consumer("billing"), "done").await?;
    let held = fixture.store.claim(&consumer("billing"), "held", 20 * 24 * 60 * MINUTE).await?;
    assert!(held.is_some());
    acquire(&fixture, "over").await?;
    fixture.subject.age(INBOX_KEEP_DEFAULT + MINUTE).await?;
    assert_eq!(fixture.store.sweep_inbox(100).await?, 2);
    assert!(!fixture.store.seen(&consumer("billing"), "done").await?);
    assert!(claim(&fixture, "held").await?.is_none());
    Ok(())
}

/// An invalid id or TTL is rejected before any SQL runs.
pub async fn a_claim_of_nothing_is_refused<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let long = "x".repeat(513);
    for (id, ttl) in [("", MINUTE), (long.as_str(), MINUTE), ("a\0", MINUTE), ("1", Duration::ZERO)]
    {
        let refused = fixture.store.claim(&consumer("billing"), id, ttl).await;
        assert_eq!(refused.map_err(|error| error.kind()), Err(ErrorKind::Invalid), "{id:?}");
    }
    Ok(())
}
