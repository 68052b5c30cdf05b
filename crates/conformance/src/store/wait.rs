//! Rows that must not be published yet: those not yet due, and those blocked by their key (G3).

use std::collections::BTreeSet;
use std::time::Duration;

use sendoff_core::store::{Content, Outcome, Row, Which};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Message, Result};

use super::fixture::{Fixture, LONG, SHORT, id_of, ids_of, message, published, quarantined, retry};
use crate::capability::{Capability, by_holds, has, volume};
use crate::cases::scaled;
use crate::outbox::OutboxSubject;

/// A message is not fetched before its due time, and the fetch reports when it will be due.
pub async fn a_message_is_not_given_before_its_due_time<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    assert_eq!(owner.fetch().await?.next_due_in, None);
    let far = due_in(&fixture, "far", LONG).await?;
    fixture.send(&[far]).await?;
    let fetched = owner.fetch().await?;
    assert!(fetched.rows.is_empty());
    let next = fetched.next_due_in.unwrap_or_default();
    assert!(next > LONG / 2 && next <= LONG, "{next:?}");
    let near = due_in(&fixture, "near", SHORT).await?;
    fixture.send(&[near]).await?;
    let seen = fixture.eventually("it falls due", || owner.seen("near")).await?;
    let fetched = owner.fetch().await?;
    assert_eq!(ids_of(&fetched.rows), ["near"]);
    assert!(fetched.next_due_in.unwrap_or_default() > LONG / 2);
    // It is fetched regardless of the lane's cursor.
    let mut request = owner.fetch_request();
    for lane in &mut request.lanes {
        lane.after = seen.seq + 1_000;
    }
    assert_eq!(ids_of(&owner.store.outbox().look(&request).await?.rows), ["near"]);
    Ok(())
}

/// Waiting rows are ordered by time and then seq, across lanes, up to the limit.
pub async fn waiting_rows_come_in_the_order_of_their_time<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let at = |second| {
        Timestamp::from_second(second).map_err(|e| Error::invalid("making a time", e.to_string()))
    };
    let mut sent = Vec::new();
    for (id, second) in [("d", 40), ("a", 10), ("e", 40), ("c", 30), ("b", 20)] {
        sent.push(message(id).due_at(at(second)?).build()?);
    }
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    let mut request = owner.fetch_request();
    assert_eq!(owner.ids().await?, ["a", "b", "c", "d", "e"]);
    request.rows_max = 3;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["a", "b", "c"]);
    assert_eq!(fetched.next_due_in, Some(Duration::ZERO));
    request.rows_max = 5;
    assert_eq!(owner.store.outbox().look(&request).await?.next_due_in, None);
    Ok(())
}

/// A failed row is fetched as a blocker, with its attempt count.
pub async fn a_row_reports_its_attempts_and_that_it_blocks<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    for attempts in 1..=3 {
        let row = fixture.eventually("its retry", || owner.seen("1")).await?;
        assert_eq!(row.attempts, attempts - 1);
        assert_eq!(row.blocker, attempts > 1);
        let outcome =
            Outcome::Retry { after: SHORT, error: "no".to_owned(), attempts, holds: true };
        owner.settle(&row, outcome).await?;
    }
    Ok(())
}

/// A retrying row blocks later rows with its key, including those sent after the failure. This
/// holds even once its retry is due.
pub async fn a_row_sent_behind_a_retrying_one_is_blocked<S: OutboxSubject>() -> Result<()> {
    blocked_behind::<S>(retry(LONG)).await?;
    blocked_behind::<S>(retry(SHORT)).await
}

/// A quarantined row blocks later rows with its key.
pub async fn a_row_sent_behind_a_quarantined_one_is_blocked<S: OutboxSubject>() -> Result<()> {
    blocked_behind::<S>(quarantined()).await
}

async fn blocked_behind<S: OutboxSubject>(outcome: Outcome) -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, outcome).await?;
    fixture.send_keyed("k", &["2"]).await?;
    fixture.send_keyed("other", &["3"]).await?;
    fixture.send(&[message("4").build()?]).await?;
    fixture.subject.pass(SHORT * 2).await;
    let rows = owner.rows().await?;
    let blocked: Vec<&Row> = rows.iter().filter(|row| is_blocked(row)).collect();
    assert_eq!(blocked.len(), by_holds(1, 0));
    for row in blocked {
        assert_eq!(row.key.as_deref(), Some("k"));
        assert!(!row.blocker);
    }
    let ids: BTreeSet<String> = ids_of(&rows).into_iter().filter(|id| id != "1").collect();
    assert_eq!(ids, BTreeSet::from(["3".to_owned(), "4".to_owned()]));
    Ok(())
}

/// A message sent before the blocker does not wait for it.
pub async fn a_row_with_a_lower_seq_than_the_blocker_is_not_blocked<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let second = owner.row("2").await?;
    owner.settle(&second, quarantined()).await?;
    assert_eq!(owner.ids().await?, ["1"]);
    Ok(())
}

/// A scheduled message joins its key's order when it becomes due, behind every blocker.
pub async fn a_row_that_falls_due_is_blocked_by_any_blocker<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due = due_in(&fixture, "due", SHORT).await?;
    let due = rebuild(&due, "k")?;
    fixture.send(&[due]).await?;
    fixture.send_keyed("k", &["later"]).await?;
    let owner = fixture.owner().await?;
    // Before it is due, it neither blocks nor is blocked.
    let later = owner.row("later").await?;
    owner.settle(&later, quarantined()).await?;
    let row = fixture
        .eventually("it falls due", || async { Ok(owner.rows().await?.into_iter().next()) })
        .await?;
    assert!(is_blocked(&row));
    assert!(row.seq < later.seq);
    Ok(())
}

/// Two rows of one key that are both retried keep their order.
pub async fn a_retrying_row_is_blocked_by_an_earlier_blocker<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    let second = owner.row("2").await?;
    owner.settle(&second, retry(SHORT)).await?;
    owner.settle(&first, retry(SHORT)).await?;
    fixture.subject.pass(SHORT * 2).await;
    let rows = owner.rows().await?;
    let row = |seq| rows.iter().find(|row| row.seq == seq);
    assert!(row(first.seq).is_some_and(|row| id_of(row) == Some("1")));
    assert_eq!(row(second.seq).map(is_blocked), by_holds(Some(true), None));
    Ok(())
}

/// A message without a key neither blocks nor is blocked. The empty string is a key.
pub async fn rows_without_a_key_block_nobody<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let sent = [message("1").build()?, message("2").key("").build()?];
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    for row in owner.rows().await? {
        owner.settle(&row, quarantined()).await?;
    }
    fixture.send(&[message("3").build()?, message("4").key("").build()?]).await?;
    let rows = owner.rows().await?;
    assert_eq!(ids_of(&rows), ["3"]);
    assert_eq!(rows.iter().filter(|row| is_blocked(row)).count(), by_holds(1, 0));
    Ok(())
}

/// Rows due far in the future do not use up the fetch limit or hide ready rows.
pub async fn waiting_rows_do_not_fill_a_fetch<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let waiting: Vec<Message> = {
        let far = due_in(&fixture, "far", LONG).await?;
        let due_at = far.due_at().unwrap_or(Timestamp::MAX);
        (0..volume(20, scaled(3_000, 20_000)))
            .map(|n| message(&format!("w{n}")).key("k").due_at(due_at).build())
            .collect::<Result<_>>()?
    };
    fixture.send(&waiting).await?;
    fixture.send_keyed("k", &["ready"]).await?;
    let mut request = owner.fetch_request();
    (request.rows_max, request.lane_rows_max) = (2, 2);
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["ready"]);
    assert!(!fetched.truncated);
    assert!(fetched.next_due_in.unwrap_or_default() > LONG / 2);
    assert_eq!(fixture.store.admin().stats().await?.due, 1);
    Ok(())
}

/// Held rows do not use up the fetch limit or hide ready rows.
pub async fn held_rows_do_not_fill_a_fetch<S: OutboxSubject>() -> Result<()> {
    // A store may bound the rows that one settlement holds. The lowest such bound is 16,384.
    let count = volume(20, scaled(3_000, 15_000));
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let mut many: Vec<Message> = Vec::new();
    for n in 0..count {
        many.push(message(&format!("h{n:05}")).key("k").build()?);
    }
    fixture.send(&many).await?;
    let mut request = owner.fetch_request();
    (request.rows_max, request.lane_rows_max) = (1, 1);
    let first = owner.store.outbox().look(&request).await?.rows;
    assert_eq!(ids_of(&first), ["h00000"]);
    owner.settle(&first[0], quarantined()).await?;
    // In the same lane, so that the fetch has to get past the held rows.
    let mut keys = (0..10_000).map(|n| n.to_string());
    let other = keys.find(|key| S::lane_of(key) == first[0].lane);
    fixture.send_keyed(&other.unwrap_or_default(), &["ready"]).await?;
    (request.rows_max, request.lane_rows_max) = (2, 2);
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["ready"]);
    assert!(!fetched.truncated);
    assert_eq!(fixture.store.admin().stats().await?.held, count as u64 - 1);
    let repaired = fixture.store.admin().discard(&Which::All).await?;
    assert_eq!(repaired.released, count as u64 - 1);
    if has(Capability::StoredHolds) {
        // One is tried immediately, and the others wait behind it.
        fixture.eventually("it is released", || owner.seen("h00001")).await?;
        let next = owner.store.outbox().look(&request).await?.rows;
        assert_eq!(ids_of(&next), ["ready", "h00001"]);
        let settled = owner.settle(&next[1], published(true)).await?;
        assert_eq!(settled.released, count as u64 - 2);
        owner.settle(&next[0], published(false)).await?;
        assert_eq!(ids_of(&owner.store.outbox().look(&request).await?.rows), ["h00002", "h00003"]);
    } else {
        assert_eq!(ids_of(&owner.store.outbox().look(&request).await?.rows), ["h00001", "h00002"]);
    }
    Ok(())
}

fn rebuild(due: &Message, key: &str) -> Result<Message> {
    message(due.id()).key(key).due_at(due.due_at().unwrap_or(Timestamp::UNIX_EPOCH)).build()
}

fn is_blocked(row: &Row) -> bool {
    matches!(row.content, Content::Blocked)
}

/// Builds a message that is due `wait` from now, by the database's clock.
async fn due_in<S: OutboxSubject>(
    fixture: &Fixture<S>,
    id: &str,
    wait: Duration,
) -> Result<Message> {
    message(id).due_at(fixture.time_in(wait).await?).build()
}
