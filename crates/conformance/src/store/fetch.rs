//! Fetches return exactly the due rows, in order and within the limits (G2, G3).

use std::collections::BTreeSet;

use sendoff_core::memory::PlainRow;
use sendoff_core::store::{Content, FetchResult, Horizon, Row};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Message, Result};

use super::fixture::{Fixture, Owner, SHORT, id_of, ids_of, message, plain};
use super::subject::OpenTransaction;
use crate::capability::{Capability, has, volume};
use crate::outbox::OutboxSubject;

/// Within a lane, rows are returned in seq order.
pub async fn ready_rows_come_in_seq_order<S: OutboxSubject>() -> Result<()> {
    let count = volume(30, 300);
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&spread(count)?).await?;
    let fetched = fixture.owner().await?.fetch().await?;
    assert_eq!(fetched.rows.len(), count);
    assert!(!fetched.truncated);
    assert!(fetched.next_due_in.is_none());
    for lane in lanes_of(&fetched.rows) {
        let seqs: Vec<i64> =
            fetched.rows.iter().filter(|row| row.lane.0 == lane).map(|row| row.seq).collect();
        assert!(seqs.is_sorted_by(|a, b| a < b), "lane {lane}: {seqs:?}");
    }
    Ok(())
}

/// The `after` cursor is exclusive and applies per lane.
pub async fn a_fetch_returns_rows_after_the_lane_cursor<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&spread(volume(20, 100))?).await?;
    let owner = fixture.owner().await?;
    let all = owner.rows().await?;
    let mark = all[all.len() / 2].clone();
    let mut request = owner.fetch_request();
    for lane in &mut request.lanes {
        if lane.lane == mark.lane {
            lane.after = mark.seq;
        }
    }
    let given = seqs(&owner.store.outbox().look(&request).await?.rows);
    let expected: BTreeSet<i64> = all
        .iter()
        .filter(|row| row.lane != mark.lane || row.seq > mark.seq)
        .map(|row| row.seq)
        .collect();
    assert_eq!(given, expected);
    Ok(())
}

/// Rows the relay already has, ready or waiting, are skipped and do not count against the limit.
pub async fn known_rows_are_left_out<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let due = message("4").due_at(Timestamp::UNIX_EPOCH).build()?;
    fixture.send(&[due]).await?;
    let owner = fixture.owner().await?;
    let all = owner.rows().await?;
    let mut request = owner.fetch_request();
    request.known = all.iter().filter(|row| id_of(row) != Some("2")).map(|row| row.seq).collect();
    request.rows_max = 1;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["2"]);
    assert!(!fetched.truncated);
    // A known row that is due does not affect when to fetch next.
    assert_eq!(fetched.next_due_in, None);
    Ok(())
}

/// A fetch has no side effects: repeating it returns the same rows.
pub async fn a_fetch_changes_nothing<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&spread(20)?).await?;
    let owner = fixture.owner().await?;
    let first = owner.rows().await?;
    let other = fixture.relay().await?;
    let second = other.store.outbox().look(&owner.fetch_request()).await?.rows;
    assert_eq!(seqs(&first), seqs(&second));
    assert_eq!(fixture.store.admin().stats().await?.pending, 20);
    Ok(())
}

/// Only the requested lanes are read.
pub async fn a_fetch_reads_its_own_lanes_only<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&spread(volume(20, 200))?).await?;
    let due = message("due").key("due").due_at(Timestamp::UNIX_EPOCH).build()?;
    fixture.send(&[due]).await?;
    let owner = fixture.owner().await?;
    let all = owner.rows().await?;
    for asked in lanes_of(&all) {
        let mut request = owner.fetch_request();
        request.lanes.retain(|lane| lane.lane.0 == asked);
        let given = owner.store.outbox().look(&request).await?.rows;
        let expected: Vec<Row> = all.iter().filter(|row| row.lane.0 == asked).cloned().collect();
        assert_eq!(seqs(&given), seqs(&expected));
    }
    let mut nowhere = owner.fetch_request();
    nowhere.lanes.clear();
    assert!(owner.store.outbox().look(&nowhere).await?.rows.is_empty());
    Ok(())
}

/// A fetch reads ready and waiting rows only as requested, and reports nothing about the rest.
pub async fn a_fetch_reads_the_requested_kinds<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due = message("due").due_at(Timestamp::UNIX_EPOCH).build()?;
    fixture.send(&[due, message("ready").build()?]).await?;
    let owner = fixture.owner().await?;
    let mut request = owner.fetch_request();
    assert_eq!(ids_of(&owner.store.outbox().look(&request).await?.rows), ["ready", "due"]);
    request.waiting = false;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["ready"]);
    assert!(!fetched.rows[0].waiting);
    assert_eq!(fetched.horizon.is_some(), has(Capability::Watermarks));
    assert_eq!(fetched.next_due_in, None);
    request.waiting = true;
    request.ready = false;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["due"]);
    assert!(fetched.rows[0].waiting);
    assert!(fetched.horizon.is_none());
    assert!(!fetched.truncated);
    Ok(())
}

/// A message that commits after one with a higher seq is still found. The transaction horizon does
/// not pass it while its transaction is open.
pub async fn a_late_commit_with_a_lower_seq_is_found<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let mut early = fixture.subject.begin().await?;
    early.send(&[message("early").key("k").build()?]).await?;
    if S::facts().one_writer {
        return no_second_writer(&fixture, &owner, early).await;
    }
    fixture.send(&[message("late").key("k").build()?]).await?;
    let first = owner.fetch().await?;
    assert_eq!(ids_of(&first.rows), ["late"]);
    let late = first.rows[0].seq;
    let before = horizon(&first)?;
    assert!(before.seq >= late, "what was given out was given out");
    assert!(horizon(&owner.fetch().await?)?.oldest < before.next, "the transaction runs");
    early.commit().await?;
    let mut request = owner.fetch_request();
    request.known = vec![late];
    let after = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&after.rows), ["early"]);
    assert!(after.rows[0].seq < late);
    // The low watermark may now advance to the first fetch's horizon.
    fixture
        .eventually("the horizon passes", || async {
            let now = horizon(&owner.fetch().await?)?;
            Ok((now.oldest >= before.next).then_some(()))
        })
        .await
}

/// Checks that a single-writer store blocks a second write, which rules out late commits.
async fn no_second_writer<S: OutboxSubject>(
    fixture: &Fixture<S>,
    owner: &Owner,
    early: Box<dyn OpenTransaction>,
) -> Result<()> {
    let second = async { fixture.send(&[message("late").key("k").build()?]).await };
    match tokio::time::timeout(SHORT * 5, second).await {
        Err(_) => {}
        Ok(Err(error)) => {
            assert!(matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Locked), "{error}")
        }
        Ok(Ok(())) => panic!("two transactions wrote at the same time"),
    }
    let fetched = owner.fetch().await?;
    assert!(fetched.rows.is_empty());
    early.commit().await?;
    let fetched = owner.fetch().await?;
    assert_eq!(ids_of(&fetched.rows)[0], "early");
    let horizon = horizon(&fetched)?;
    assert_eq!(horizon.oldest, horizon.next, "one writer: nothing overlaps");
    Ok(())
}

/// No horizon accounts for a transaction that has allocated its seq but not yet written. A fetch
/// from the start of the lane still finds its row.
pub async fn a_seq_drawn_long_before_its_insert_is_found<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let mut slow = fixture.subject.begin().await?;
    let drawn = slow.draw().await?;
    assert_eq!(drawn.is_some(), S::facts().draws_first);
    let Some(drawn) = drawn else {
        // The insert allocates the seq, which the late-commit case covers.
        slow.send(&[message("slow").build()?]).await?;
        slow.commit().await?;
        assert_eq!(owner.ids().await?, ["slow"]);
        return Ok(());
    };
    fixture.send_keyed("k", &["1", "2"]).await?;
    assert_eq!(owner.drain().await?, ["1", "2"]);
    slow.send(&[message("slow").key("k").build()?]).await?;
    slow.commit().await?;
    let row = owner.row("slow").await?;
    assert_eq!(row.seq, drawn);
    assert_eq!(owner.drain().await?, ["slow"]);
    Ok(())
}

/// The horizon eventually passes an earlier fetch's, after which the low watermark may advance.
pub async fn horizons_tell_when_a_floor_may_move<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let first = horizon(&owner.fetch().await?)?;
    let last = owner.row("3").await?.seq;
    assert!(first.seq >= last);
    assert!(first.oldest <= first.next);
    fixture
        .eventually("the horizon passes", || async {
            let now = horizon(&owner.fetch().await?)?;
            assert!(now.seq >= first.seq && now.next >= first.next);
            Ok((now.oldest >= first.next).then_some(()))
        })
        .await
}

/// An undecodable row is reported without affecting others. Its reason quotes none of its values.
pub async fn an_undecodable_row_is_reported_and_blocks_nothing<S: OutboxSubject>() -> Result<()> {
    const SECRET: &str = "s3cr3t";
    let fixture = Fixture::<S>::new().await?;
    let odd = [
        r#"["s3cr3t"]"#.to_owned(),
        r#""s3cr3t""#.to_owned(),
        "null".to_owned(),
        "7".to_owned(),
        r#"{"a": [1]}"#.to_owned(),
        r#"{"a": [null]}"#.to_owned(),
        r#"{"a": {"b": "s3cr3t"}}"#.to_owned(),
        r#"{"a": "s3cr3t\n"}"#.to_owned(),
        r#"{"a b": "s3cr3t"}"#.to_owned(),
        r#"{"": "s3cr3t"}"#.to_owned(),
    ];
    for (n, headers) in odd.iter().enumerate() {
        let row = PlainRow { headers: headers.clone(), ..plain(&format!("odd-{n}")) };
        fixture.subject.insert(row).await?;
    }
    fixture.subject.insert(PlainRow { topic: "a\nb".to_owned(), ..plain("odd-topic") }).await?;
    fixture.send(&[message("good").build()?]).await?;
    let rows = fixture.owner().await?.rows().await?;
    assert_eq!(rows.len(), odd.len() + 2);
    assert_eq!(ids_of(&rows), ["good"]);
    for row in rows {
        match row.content {
            Content::Undecodable(reason) => {
                assert!(!reason.is_empty());
                assert!(!reason.contains(SECRET), "{reason}");
            }
            Content::Message(_) => {}
            Content::Blocked => panic!("nothing blocks here"),
        }
    }
    Ok(())
}

/// Builds messages with many different keys, and some with none.
pub(super) fn spread(count: usize) -> Result<Vec<Message>> {
    (0..count)
        .map(|n| {
            let builder = message(&format!("{n:05}"));
            if n % 5 == 0 {
                builder.build()
            } else {
                builder.key(format!("key-{}", n % 37)).build()
            }
        })
        .collect()
}

fn seqs(rows: &[Row]) -> BTreeSet<i64> {
    rows.iter().map(|row| row.seq).collect()
}

fn lanes_of(rows: &[Row]) -> BTreeSet<u16> {
    rows.iter().map(|row| row.lane.0).collect()
}

fn horizon(fetched: &FetchResult) -> Result<Horizon> {
    fetched
        .horizon
        .ok_or_else(|| Error::invalid("fetching", "a fetch of ready rows returns a horizon"))
}
