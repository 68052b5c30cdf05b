//! Backlog metrics: bounded counts, and ages by the store's clock.

use std::time::Duration;

use sendoff_core::Result;

use super::fixture::{Fixture, LONG, SHORT, id_of, message, quarantined, retry};
use crate::outbox::OutboxSubject;

/// Backlog counts match the admin statistics.
pub async fn the_backlog_matches_the_admin_stats<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let empty = fixture.store.outbox().backlog(100).await?;
    assert_eq!((empty.due, empty.held, empty.quarantined, empty.oldest_due), (0, 0, 0, None));
    let due_at = fixture.time_in(LONG).await?;
    let past = fixture.time_in(Duration::ZERO).await?;
    fixture.send(&[message("later").due_at(due_at).build()?, message("ready").build()?]).await?;
    fixture.send(&[message("due").due_at(past).build()?]).await?;
    fixture.send_keyed("k", &["retrying", "held 1", "held 2"]).await?;
    fixture.send_keyed("q", &["quarantined", "held 3"]).await?;
    let owner = fixture.owner().await?;
    for (id, outcome) in [("retrying", retry(LONG)), ("quarantined", quarantined())] {
        let row = owner.row(id).await?;
        owner.settle(&row, outcome).await?;
    }
    let (stats, backlog) =
        (fixture.store.admin().stats().await?, fixture.store.outbox().backlog(100).await?);
    assert_eq!((stats.due, stats.held, stats.quarantined), (3, 3, 1));
    assert_eq!((backlog.due, backlog.held, backlog.quarantined), (3, 3, 1));
    Ok(())
}

/// Each count stops at the bound.
pub async fn a_backlog_is_counted_no_further_than_it_is_asked_to_be<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    let ids: Vec<String> = (0..30).map(|n| n.to_string()).collect();
    for (key, ids) in [("held", &ids[..10]), ("aside", &ids[10..12])] {
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        fixture.send_keyed(key, &ids).await?;
    }
    let mut others = Vec::new();
    for id in &ids[12..] {
        others.push(message(id).build()?);
    }
    fixture.send(&others).await?;
    let owner = fixture.owner().await?;
    for id in ["0", "10"] {
        let row = owner.row(id).await?;
        owner.settle(&row, quarantined()).await?;
    }
    for (count_max, due, held, in_quarantine) in
        [(1, 1, 1, 1), (2, 2, 2, 2), (15, 15, 10, 2), (18, 18, 10, 2)]
    {
        let backlog = fixture.store.outbox().backlog(count_max).await?;
        let counts = (backlog.due, backlog.held, backlog.quarantined);
        assert_eq!(counts, (due, held, in_quarantine), "up to {count_max}");
    }
    assert_eq!(fixture.store.outbox().backlog(1_000_000).await?.due, 18);
    Ok(())
}

/// The age is that of the oldest due message, whether ready or retrying. Scheduled, held and
/// quarantined messages do not count.
pub async fn a_backlog_is_as_old_as_its_oldest_due_message<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(LONG).await?;
    fixture.send(&[message("later").due_at(due_at).build()?]).await?;
    assert_eq!(fixture.store.outbox().backlog(10).await?.oldest_due, None);
    fixture.send_keyed("q", &["aside", "held"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("aside").await?;
    owner.settle(&row, quarantined()).await?;
    assert_eq!(fixture.store.outbox().backlog(10).await?.oldest_due, None);
    fixture.send_keyed("k", &["retrying"]).await?;
    let row = owner.row("retrying").await?;
    owner.settle(&row, retry(LONG)).await?;
    fixture.subject.pass(SHORT * 2).await;
    fixture.send(&[message("ready").build()?]).await?;
    let age = fixture.store.outbox().backlog(10).await?.oldest_due;
    assert!(age.is_some_and(|age| age >= SHORT && age < LONG), "{age:?}");
    Ok(())
}

/// A fetch reports each row's age, measured from its send time or due time.
pub async fn a_row_reports_how_long_it_has_been_due<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(SHORT * 20).await?;
    fixture.send(&[message("old").build()?, message("due").due_at(due_at).build()?]).await?;
    fixture.subject.pass(SHORT * 30).await;
    fixture.send(&[message("new").build()?]).await?;
    let owner = fixture.owner().await?;
    // Use one fetch for all rows, since a later one would report greater ages.
    let rows = owner.rows().await?;
    let age = |id: &str| {
        let row = rows.iter().find(|row| id_of(row) == Some(id));
        row.map(|row| row.age.so_far).unwrap_or_default()
    };
    let (old, due, new) = (age("old"), age("due"), age("new"));
    assert!(old >= SHORT * 30 && old < LONG, "{old:?}");
    assert!(due >= SHORT && due < old, "{due:?} of {old:?}");
    assert!(new < due, "{new:?} of {due:?}");
    Ok(())
}
