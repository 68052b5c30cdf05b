//! Requeuing and discarding quarantined messages preserves every guarantee.

use std::time::Duration;

use sendoff_core::store::{Outcome, Place, QuarantineReason, RepairResult, Which};
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, LONG, id_of, message, published, quarantined, retry};
use crate::capability::by_holds;
use crate::outbox::OutboxSubject;

/// A requeued message has its attempts reset, and is published before its followers, including
/// those sent after the requeue.
pub async fn a_requeue_keeps_the_order_of_the_key<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, retry(Duration::ZERO)).await?;
    let row = fixture.eventually("its retry", || owner.seen("1")).await?;
    assert_eq!(row.attempts, 1);
    owner.settle(&row, quarantined()).await?;
    let repaired = fixture.store.admin().requeue(&Which::All).await?;
    assert_eq!(repaired.messages, 1);
    fixture.send_keyed("k", &["4"]).await?;
    let first = fixture.eventually("it comes back", || owner.seen("1")).await?;
    assert_eq!(first.attempts, 0);
    assert_eq!(owner.ids().await?, ["1"], "the others still wait");
    assert!(fixture.store.admin().quarantined(0, 10).await?.is_empty());
    owner.settle(&first, published(first.blocker)).await?;
    assert_eq!(owner.drain().await?, ["2", "3", "4"]);
    Ok(())
}

/// A requeued message that fails again holds its key again.
pub async fn a_requeued_message_that_fails_again_holds_again<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let mut owner = fixture.owner().await?;
    for _ in 0..2 {
        let row = fixture.eventually("it is there", || owner.seen("1")).await?;
        owner.settle(&row, quarantined()).await?;
        owner.lease(LONG).await?;
        let stats = fixture.store.admin().stats().await?;
        assert_eq!((stats.quarantined, stats.held), (1, 1));
        fixture.store.admin().requeue(&Which::All).await?;
        owner.lease(LONG).await?;
        let stats = fixture.store.admin().stats().await?;
        assert_eq!((stats.quarantined, stats.held, stats.pending), (0, 1, 1));
    }
    Ok(())
}

/// A requeued message is fetched regardless of the lane's cursor.
pub async fn a_requeued_message_is_found_below_the_floor<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, quarantined()).await?;
    fixture.store.admin().requeue(&Which::All).await?;
    let mut request = owner.fetch_request();
    for lane in &mut request.lanes {
        lane.after = row.seq + 1_000;
    }
    fixture
        .eventually("it comes back", || async {
            let rows = owner.store.outbox().look(&request).await?.rows;
            Ok((rows.len() == 1).then_some(()))
        })
        .await
}

/// A discard deletes the message and releases its followers. Its deduplication key remains.
pub async fn a_discard_releases_the_followers<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, quarantined()).await?;
    let repaired = fixture.store.admin().discard(&Which::All).await?;
    assert_eq!(repaired, RepairResult { messages: 1, released: 2 });
    assert_eq!(fixture.place("1").await?, Some(Place::Gone));
    fixture.send_keyed("k", &["4"]).await?;
    fixture.eventually("it is released", || owner.seen("2")).await?;
    assert_eq!(owner.ids().await?, by_holds(vec!["2"], vec!["2", "3", "4"]), "one after the other");
    assert_eq!(owner.drain_holding().await?, ["2", "3", "4"]);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.published, stats.quarantined), (3, 0), "a discard is no publish");
    Ok(())
}

/// Requeue and discard select by id, source and id, or reason, and affect only quarantined rows.
pub async fn a_repair_affects_only_the_selected_messages<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let other = Message::builder("other", "t").id("1").build()?;
    let mut sent = vec![other];
    for id in ["1", "2", "3", "ready"] {
        sent.push(message(id).build()?);
    }
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    for row in owner.rows().await? {
        let reason = match id_of(&row) {
            Some("ready") => continue,
            Some("3") => QuarantineReason::TooLarge,
            _ => QuarantineReason::Permanent,
        };
        let outcome = Outcome::Quarantined { reason, error: "no".to_owned(), holds: true };
        owner.settle(&row, outcome).await?;
    }
    let id = |id: &str, source: Option<&str>| Which::Id {
        id: id.to_owned(),
        source: source.map(str::to_owned),
    };
    for nothing in [
        id("ready", None),
        id("never", None),
        id("1", Some("nobody")),
        Which::Reason(QuarantineReason::Attempts),
    ] {
        assert_eq!(fixture.store.admin().requeue(&nothing).await?, RepairResult::default());
        assert_eq!(fixture.store.admin().discard(&nothing).await?, RepairResult::default());
    }
    assert_eq!(fixture.store.admin().stats().await?.quarantined, 4);
    assert_eq!(fixture.store.admin().requeue(&id("1", Some("other"))).await?.messages, 1);
    let by_reason = Which::Reason(QuarantineReason::TooLarge);
    assert_eq!(fixture.store.admin().requeue(&by_reason).await?.messages, 1);
    assert_eq!(fixture.store.admin().stats().await?.quarantined, 2);
    assert_eq!(fixture.store.admin().discard(&id("1", None)).await?.messages, 1);
    assert_eq!(fixture.store.admin().discard(&Which::All).await?.messages, 1);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.quarantined, stats.pending), (0, 3));
    Ok(())
}
