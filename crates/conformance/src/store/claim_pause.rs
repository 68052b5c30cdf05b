//! How pauses restrict claims.

use std::sync::Arc;

use sendoff_core::memory::PlainRow;
use sendoff_core::store::{ClaimRequest, ClaimStore, Content, PauseScope, RelayId};
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, LONG, SOURCE, message, plain};
use crate::outbox::OutboxSubject;

/// The target name used in claims.
const TARGET: &str = "default";

/// Returns the ids of all rows that can be claimed now.
async fn claimed(store: &Arc<dyn ClaimStore>) -> Result<Vec<String>> {
    let request = ClaimRequest {
        relay: RelayId::new(),
        target: None,
        target_name: TARGET.to_owned(),
        after: 0,
        rows_max: 100,
        bytes_max: 1 << 20,
        lasts: LONG,
    };
    let claim = store.claim(&request).await?;
    let rows = claim.iter().flat_map(|claim| claim.rows());
    let ids = rows.map(|row| match &row.content {
        Content::Message(message) => message.id().to_owned(),
        other => format!("{other:?}"),
    });
    let ids = ids.collect();
    if let Some(claim) = claim {
        claim.give_back().await?;
    }
    // Each call uses a new relay id, so leave in case the store implements claims with a lease.
    store.leave(&request.relay).await?;
    Ok(ids)
}

fn topic(pattern: &str) -> Result<PauseScope> {
    Ok(PauseScope::Topic(pattern.parse()?))
}

/// Until it ends, a pause excludes matching rows and later rows with their keys, and nothing else.
pub async fn what_is_paused_is_not_claimed<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let store = fixture.subject.open().await?.row_locks()?;
    let later = fixture.time_in(LONG).await?;
    for (id, topic, key) in [
        ("1", "a.x", Some("k1")),
        ("2", "b", Some("k1")),
        ("3", "b", Some("k2")),
        ("4", "a.x.y", None),
        ("5", "b", None),
        ("6", "a.x+(y)|\\d[^x]{2}$ é", None),
        ("7", "a", None),
        ("8", "a.x", Some("k3")),
        ("9", "b", Some("k3")),
    ] {
        let mut message = Message::builder(SOURCE, topic).id(id);
        if let Some(key) = key {
            message = message.key(key);
        }
        if id == "8" {
            message = message.due_at(later);
        }
        fixture.send(&[message.build()?]).await?;
    }
    let everything = ["1", "2", "3", "4", "5", "6", "7", "9"];
    assert_eq!(claimed(&store).await?, everything);
    assert!(!store.has_pauses().await?);
    for (scopes, expected) in [
        // 2 waits behind 1; 8 is not due, so nothing waits behind it.
        (vec![topic("a.*")?], &["3", "4", "5", "7", "9"][..]),
        (vec![topic("a.>")?], &["3", "5", "7", "9"]),
        (vec![topic("a.x+(y)|\\d[^x]{2}$ é")?], &["1", "2", "3", "4", "5", "7", "9"]),
        (vec![topic("a.x+(y)|\\d[^x]{2}")?], &everything),
        (vec![topic("*.x.*")?], &["1", "2", "3", "5", "6", "7", "9"]),
        (vec![topic("*")?], &["4", "6"]),
        (vec![topic(">")?], &[]),
        (vec![PauseScope::key("k1")?], &["3", "4", "5", "6", "7", "9"]),
        (vec![PauseScope::target(TARGET)?], &[]),
        (vec![PauseScope::target("another")?], &everything),
        (vec![PauseScope::key("k2")?, topic("a")?, topic("a.x.y")?], &["1", "2", "5", "6", "9"]),
    ] {
        for scope in &scopes {
            fixture.store.pauses()?.pause(scope, "").await?;
        }
        assert!(store.has_pauses().await?);
        assert_eq!(claimed(&store).await?, expected, "{scopes:?}");
        fixture.store.pauses()?.resume(None).await?;
        assert_eq!(claimed(&store).await?, everything, "{scopes:?} has ended");
    }
    Ok(())
}

/// Internal tasks are claimed despite any pause, and never hold a key.
pub async fn no_pause_blocks_an_internal_task<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let store = fixture.subject.open().await?.row_locks()?;
    let task = PlainRow {
        topic: "$sendoff.barrier".to_owned(),
        key: Some("k".to_owned()),
        ..plain("task")
    };
    fixture.subject.insert(task).await?;
    fixture.subject.insert(PlainRow { key: Some("k".to_owned()), ..plain("message") }).await?;
    for scope in [topic(">")?, PauseScope::key("k")?, PauseScope::target(TARGET)?] {
        fixture.store.pauses()?.pause(&scope, "").await?;
        assert_eq!(claimed(&store).await?, ["task"], "{scope}");
        fixture.store.pauses()?.resume(None).await?;
    }
    fixture.store.pauses()?.pause(&topic("$sendoff.>")?, "").await?;
    assert_eq!(claimed(&store).await?, ["task", "message"], "it holds nobody");
    Ok(())
}

/// A store that has a low watermark moves it past delayed rows, but not past a row that later
/// messages must follow.
pub async fn the_low_watermark_stays_below_paused_and_uncommitted_rows<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let opened = fixture.subject.open().await?;
    let store = opened.row_locks()?;
    opened.pauses()?.pause(&PauseScope::key("k")?, "").await?;
    let later = fixture.time_in(LONG).await?;
    fixture.send(&[message("delayed").due_at(later).build()?]).await?;
    let mut open = fixture.subject.begin().await?;
    open.send(&[message("paused").key("k").build()?]).await?;
    let last = [message("last").due_at(later).build()?];
    let mut while_open = None;
    if S::facts().one_writer {
        open.send(&last).await?;
    } else {
        fixture.send(&last).await?;
        while_open = store.low_watermark(0, fixture.reference("last").await?.seq).await?;
    }
    open.commit().await?;
    let paused = fixture.reference("paused").await?.seq;
    let last = fixture.reference("last").await?.seq;
    assert!(while_open < Some(paused), "it passed an uncommitted row");
    for (after, expected) in [(paused, last), (0, paused - 1)] {
        let reaches = || async {
            Ok(store
                .low_watermark(after, last)
                .await?
                .is_none_or(|seq| seq == expected)
                .then_some(()))
        };
        fixture.eventually("the low watermark is just below the next due row", reaches).await?;
    }
    Ok(())
}
