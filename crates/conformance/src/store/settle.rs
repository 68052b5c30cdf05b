//! Settling: publish results are written once, in order, and only by the lane's owner (G2, G3, G6).

use sendoff_core::store::{Outcome, Place, QuarantineReason, Settled, Which, clean_error};
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, LONG, SHORT, ids_of, message, published, quarantined, retry};
use crate::capability::volume;
use crate::outbox::OutboxSubject;

/// A published message is deleted and counted once. Its deduplication key remains.
pub async fn a_published_message_is_deleted_and_counted_once<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    let settled = owner.settle(&row, published(false)).await?;
    assert_eq!(settled, Settled { published: 1, ..Settled::default() });
    // Repeat it, as after a lost response.
    let settled = owner.settle(&row, published(false)).await?;
    assert_eq!(settled, Settled::default());
    assert_eq!(owner.ids().await?, ["2"]);
    assert_eq!(fixture.place("1").await?, Some(Place::Gone));
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.published, stats.pending), (1, 1));
    Ok(())
}

/// After a restore or failover, the seq of a published message may belong to another one.
pub async fn a_result_for_a_reused_seq_deletes_nothing<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["new"]).await?;
    let owner = fixture.owner().await?;
    let mut result = owner.result(&owner.row("new").await?, published(false));
    result.id = Some("old".into());
    assert_eq!(owner.store.outbox().settle(&owner.id, &[result]).await?.published, 0);
    assert_eq!(owner.ids().await?, ["new"]);
    Ok(())
}

/// One settlement can mix every kind of publish result, across many lanes.
pub async fn one_settlement_takes_results_of_every_kind<S: OutboxSubject>() -> Result<()> {
    let each = volume(2, 10) as u64;
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..4 * each {
        sent.push(message(&format!("{n:02}")).key(format!("key-{n}")).build()?);
    }
    fixture.send(&sent).await?;
    fixture.send_keyed("key-1", &["follower"]).await?;
    let owner = fixture.owner().await?;
    let rows = owner.rows().await?;
    let mut results = Vec::new();
    for row in &rows {
        let key = row.key.as_deref().unwrap_or_default();
        let number: u32 = key.trim_start_matches("key-").parse().unwrap_or(0);
        results.push(owner.result(
            row,
            match (ids_of(std::slice::from_ref(row))[0].as_str(), number % 4) {
                ("follower", _) => Outcome::Held,
                (_, 1) => retry(LONG),
                (_, 2) => quarantined(),
                _ => published(false),
            },
        ));
    }
    let settled = owner.store.outbox().settle(&owner.id, &results).await?;
    assert_eq!(settled.published, 2 * each);
    assert!(settled.fenced.is_empty());
    let stats = fixture.store.admin().stats().await?;
    assert_eq!(stats.published, 2 * each);
    assert_eq!((stats.pending, stats.retrying), (each, each));
    assert_eq!((stats.quarantined, stats.held), (each, 1));
    assert!(owner.rows().await?.is_empty());
    Ok(())
}

/// One call can settle zero results or a thousand.
pub async fn a_settlement_takes_none_or_a_thousand<S: OutboxSubject>() -> Result<()> {
    let count = volume(20, 1_000);
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let nothing = owner.store.outbox().settle(&owner.id, &[]).await?;
    assert_eq!(nothing, Settled::default());
    let many: Vec<Message> =
        (0..count).map(|n| message(&format!("{n:04}")).build()).collect::<Result<_>>()?;
    fixture.send(&many).await?;
    let rows = owner.rows().await?;
    let results: Vec<_> = rows.iter().map(|row| owner.result(row, published(false))).collect();
    let settled = owner.store.outbox().settle(&owner.id, &results).await?;
    assert_eq!(settled.published, count as u64);
    assert_eq!(fixture.store.admin().stats().await?.pending, 0);
    Ok(())
}

/// Settling a row that has already been deleted is not an error.
pub async fn a_result_for_a_deleted_row_is_harmless<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, quarantined()).await?;
    fixture.store.admin().discard(&Which::All).await?;
    fixture.send_keyed("k", &["2"]).await?;
    for outcome in [published(true), retry(LONG), quarantined(), Outcome::Held] {
        let settled = owner.settle(&row, outcome).await?;
        assert_eq!(settled, Settled::default());
    }
    // A deleted row holds no followers.
    assert_eq!(owner.ids().await?, ["2"]);
    assert_eq!(fixture.place("1").await?, Some(Place::Gone));
    Ok(())
}

/// A retry is fetched after its retry time, and not before.
pub async fn a_retry_comes_back_at_its_time_and_not_before<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("far").build()?, message("near").build()?]).await?;
    let owner = fixture.owner().await?;
    let (far, near) = (owner.row("far").await?, owner.row("near").await?);
    owner.settle(&far, retry(LONG)).await?;
    let fetched = owner.fetch().await?;
    assert_eq!(ids_of(&fetched.rows), ["near"]);
    let next = fetched.next_due_in.unwrap_or_default();
    assert!(next > LONG / 2 && next <= LONG, "{next:?}");
    owner.settle(&near, retry(SHORT)).await?;
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.pending, stats.retrying, stats.due), (2, 2, 2));
    let seen = fixture.eventually("its retry", || owner.seen("near")).await?;
    assert_eq!(seen.seq, near.seq);
    assert_eq!(owner.ids().await?, ["near"]);
    assert_eq!(fixture.place("far").await?, Some(Place::Retrying));
    Ok(())
}

/// A retry time replaces a due time that has passed.
pub async fn a_retry_of_a_row_with_a_due_time_waits_for_the_retry<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(SHORT).await?;
    fixture.send(&[message("1").key("k").due_at(due_at).build()?]).await?;
    let owner = fixture.owner().await?;
    let row = fixture.eventually("it falls due", || owner.seen("1")).await?;
    owner.settle(&row, retry(LONG)).await?;
    let fetched = owner.fetch().await?;
    assert!(fetched.rows.is_empty());
    assert!(fetched.next_due_in.unwrap_or_default() > LONG / 2);
    Ok(())
}

/// Only failures caused by the message count as attempts.
pub async fn attempts_are_counted_where_they_are_the_messages_own<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let mut expected = 0;
    for counts in [true, false, true, true, false] {
        let row = fixture.eventually("its retry", || owner.seen("1")).await?;
        assert_eq!(row.attempts, expected);
        expected += u32::from(counts);
        let outcome = Outcome::Retry {
            after: SHORT / 4,
            error: "no".to_owned(),
            attempts: expected,
            holds: true,
        };
        // A settlement is repeated if its response is lost, and must count once.
        owner.settle(&row, outcome.clone()).await?;
        owner.settle(&row, outcome).await?;
        let found = fixture.find("1").await?;
        assert_eq!(found.map(|found| found.attempts), Some(expected));
    }
    Ok(())
}

/// The last error is stored with the message, including maximum-length and non-ASCII text.
pub async fn the_last_error_is_kept_with_the_message<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?, message("2").build()?]).await?;
    let owner = fixture.owner().await?;
    let long = clean_error(&format!("'; --\0\n{}", "grün 緑 \u{1f7e2} ".repeat(100)));
    let (first, second) = (owner.row("1").await?, owner.row("2").await?);
    let outcome = Outcome::Retry { after: LONG, error: long.clone(), attempts: 1, holds: true };
    owner.settle(&first, outcome).await?;
    let outcome = Outcome::Quarantined {
        reason: QuarantineReason::TooLarge,
        error: long.clone(),
        holds: true,
    };
    owner.settle(&second, outcome).await?;
    for id in ["1", "2"] {
        let found = fixture.find(id).await?.and_then(|found| found.last_error);
        assert_eq!(found.as_ref(), Some(&long));
    }
    let page = fixture.store.admin().quarantined(0, 10).await?;
    assert_eq!(page.len(), 1);
    assert_eq!(page[0].error, long);
    Ok(())
}

/// A quarantined row is listed with its reason, is not fetched, and holds its key.
pub async fn a_message_is_quarantined_with_its_reason<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    for _ in 0..2 {
        let settled = owner.settle(&row, quarantined()).await?;
        assert_eq!(settled, Settled::default());
    }
    assert!(owner.rows().await?.is_empty());
    let page = fixture.store.admin().quarantined(0, 10).await?;
    assert_eq!(page.len(), 1);
    assert_eq!((page[0].id.as_str(), page[0].seq), ("1", row.seq));
    assert_eq!(page[0].reason, QuarantineReason::Permanent.as_str());
    assert_eq!((page[0].holds, page[0].key.as_deref()), (1, Some("k")));
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.quarantined, stats.held, stats.pending), (1, 1, 0));
    assert_eq!(stats.due, 0, "a quarantined message is not due");
    Ok(())
}

/// Quarantining a retrying row clears its retry time.
pub async fn a_retrying_message_can_go_to_quarantine<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, retry(SHORT)).await?;
    let row = fixture.eventually("its retry", || owner.seen("1")).await?;
    owner.settle(&row, quarantined()).await?;
    let fetched = owner.fetch().await?;
    assert!(fetched.rows.is_empty());
    assert_eq!(fetched.next_due_in, None);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.pending, stats.retrying, stats.quarantined), (0, 0, 1));
    assert_eq!(fixture.find("1").await?.and_then(|found| found.retry_at), None);
    Ok(())
}
