//! The admin API: statistics, lookups and the quarantine reflect the store's contents.

use sendoff_core::memory::PlainRow;
use sendoff_core::store::{Outcome, Place, QuarantineReason, Which};
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, LONG, SHORT, SOURCE, message, published, quarantined, retry};
use crate::outbox::OutboxSubject;

/// An empty outbox has zero counts.
pub async fn an_empty_outbox_counts_nothing<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.pending, stats.due, stats.retrying), (0, 0, 0));
    assert_eq!((stats.held, stats.quarantined, stats.published), (0, 0, 0));
    assert_eq!(stats.oldest_due_ms, None);
    assert_eq!(stats.lanes, u64::from(S::facts().lanes));
    assert_eq!((stats.lanes_leased, stats.relays), (0, 0));
    assert!(!fixture.store.address().is_empty());
    Ok(())
}

/// A message in each possible state is counted and found in that state.
pub async fn a_message_is_counted_and_found_wherever_it_is<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(LONG).await?;
    let later = message("later").due_at(due_at).body("12345").build()?;
    fixture.send(&[later, message("ready").body("123").build()?]).await?;
    fixture.send_keyed("k", &["retrying", "held"]).await?;
    fixture.send_keyed("q", &["quarantined"]).await?;
    fixture.send_keyed("g", &["gone"]).await?;
    let owner = fixture.owner().await?;
    let settle =
        [("retrying", retry(LONG)), ("quarantined", quarantined()), ("gone", published(false))];
    for (id, outcome) in settle {
        let row = owner.row(id).await?;
        owner.settle(&row, outcome).await?;
    }
    let places = [
        ("later", Place::DueLater),
        ("ready", Place::Ready),
        ("retrying", Place::Retrying),
        ("held", Place::Held),
        ("quarantined", Place::Quarantined),
        ("gone", Place::Gone),
    ];
    for (id, place) in places {
        assert_eq!(fixture.place(id).await?, Some(place), "{id}");
    }
    assert_eq!(fixture.place("never").await?, None);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.pending, stats.due, stats.retrying), (3, 2, 1));
    assert_eq!((stats.held, stats.quarantined, stats.published), (1, 1, 1));
    assert_eq!(stats.lanes_leased, u64::from(S::facts().lanes));
    assert_eq!(stats.relays, 1);
    Ok(())
}

/// A lookup reports the message's position, owner, timestamps and blocker.
pub async fn a_found_message_has_its_full_status<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let before = fixture.subject.now().await?;
    let due_at = fixture.time_in(LONG).await?;
    let later = message("later").due_at(due_at).body("12345").build()?;
    fixture.send(&[later]).await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let unowned = fixture.find("1").await?;
    assert_eq!(unowned.and_then(|found| found.owner), None);
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    owner.settle(&row, retry(LONG)).await?;
    let Some(found) = fixture.find("later").await? else {
        panic!("it is there");
    };
    assert_eq!((found.id.as_str(), found.source.as_str()), ("later", SOURCE));
    assert_eq!(found.topic, "suite.topic");
    assert_eq!((found.key, found.body_bytes), (None, Some(5)));
    assert_eq!(found.due_at, Some(due_at));
    assert_eq!(found.owner.as_deref(), Some(owner.id.as_str()));
    assert!(found.sent_at.is_some_and(|at| at >= before));
    let Some(found) = fixture.find("1").await? else {
        panic!("it is there");
    };
    assert_eq!((found.seq, found.lane), (Some(row.seq), Some(row.lane.0)));
    assert_eq!((found.key.as_deref(), found.attempts), (Some("k"), 1));
    assert!(found.retry_at.is_some_and(|at| at > before));
    assert_eq!(found.last_error.as_deref(), Some("the target said no"));
    assert_eq!(found.held_behind, None);
    let held_behind = fixture.find("2").await?.and_then(|found| found.held_behind);
    assert_eq!(held_behind.as_deref(), Some("1"));
    // An expired lease has no owner.
    fixture.lapse(&owner).await?;
    assert_eq!(fixture.find("1").await?.and_then(|found| found.owner), None);
    Ok(())
}

/// The age of the oldest due message grows. Scheduled messages have no age.
pub async fn the_oldest_due_message_has_an_age<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(LONG).await?;
    fixture.send(&[message("later").due_at(due_at).build()?]).await?;
    assert_eq!(fixture.store.admin().stats().await?.oldest_due_ms, None);
    fixture.send(&[message("1").build()?]).await?;
    fixture.subject.pass(SHORT * 2).await;
    fixture.send(&[message("2").build()?]).await?;
    let age = fixture.store.admin().stats().await?.oldest_due_ms;
    assert!(age.is_some_and(|ms| u128::from(ms) >= SHORT.as_millis()), "{age:?}");
    assert!(age.is_some_and(|ms| u128::from(ms) < LONG.as_millis()), "{age:?}");
    Ok(())
}

/// A lookup by id searches all sources, or only the given one.
pub async fn an_id_is_found_by_its_source<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let other = Message::builder("other", "t").id("1").build()?;
    fixture.send(&[message("1").build()?, other, message("11").build()?]).await?;
    let found = fixture.store.admin().find("1", None).await?;
    let mut sources: Vec<String> = found.into_iter().map(|found| found.source).collect();
    sources.sort_unstable();
    assert_eq!(sources, ["other", SOURCE]);
    assert_eq!(fixture.store.admin().find("1", Some("other")).await?.len(), 1);
    assert!(fixture.store.admin().find("1", Some("nobody")).await?.is_empty());
    Ok(())
}

/// Every handle sees the same published count, and a sweep does not change it.
pub async fn the_published_count_is_kept<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    for round in 0..5_u64 {
        let id = round.to_string();
        fixture.send_keyed("k", &[&id]).await?;
        owner.drain().await?;
        if round % 2 == 0 {
            fixture.store.outbox().sweep(1_000).await?;
        }
        let other = fixture.subject.open().await?;
        assert_eq!(other.admin().stats().await?.published, round + 1);
    }
    Ok(())
}

/// The quarantine is paged in seq order, with the details that an operator needs.
pub async fn the_quarantine_is_read_in_pages<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..25 {
        sent.push(message(&format!("{n:02}")).header("n", n.to_string()).body("123").build()?);
    }
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    for row in owner.rows().await? {
        owner.settle(&row, quarantined()).await?;
    }
    let mut pages = Vec::new();
    let mut after = 0;
    loop {
        let page = fixture.store.admin().quarantined(after, 10).await?;
        let Some(last) = page.last() else { break };
        assert!(page.len() <= 10);
        after = last.seq;
        pages.push(page.len());
        for entry in page {
            let number: usize = entry.id.parse().unwrap_or(usize::MAX);
            assert_eq!(entry.headers.get("n"), Some(number.to_string().as_str()));
            assert_eq!((entry.body_bytes, entry.holds, entry.key), (3, 0, None));
            assert_eq!(entry.source, SOURCE);
            assert_eq!(entry.error, "the target can never take it");
        }
    }
    assert_eq!(pages, [10, 10, 5]);
    Ok(())
}

/// An undecodable row can be quarantined, listed and discarded like any other.
pub async fn an_undecodable_row_can_be_shown_and_discarded<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let row = PlainRow {
        id: "odd".to_owned(),
        source: SOURCE.to_owned(),
        topic: "suite.topic".to_owned(),
        headers: r#"{"a": [1]}"#.to_owned(),
        ..PlainRow::default()
    };
    fixture.subject.insert(row).await?;
    let owner = fixture.owner().await?;
    let rows = owner.rows().await?;
    let outcome = Outcome::Quarantined {
        reason: QuarantineReason::Undecodable,
        error: "no".to_owned(),
        holds: true,
    };
    owner.settle(&rows[0], outcome).await?;
    let page = fixture.store.admin().quarantined(0, 10).await?;
    assert_eq!(page[0].reason, "undecodable");
    assert!(page[0].headers.is_empty());
    assert_eq!(fixture.place("odd").await?, Some(Place::Quarantined));
    let which = Which::Reason(QuarantineReason::Undecodable);
    assert_eq!(fixture.store.admin().discard(&which).await?.messages, 1);
    assert_eq!(fixture.place("odd").await?, Some(Place::Gone));
    Ok(())
}
