//! Hold policies: failures that hold nothing, switching policies, and global order.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{
    Ask, Content, FetchRequest, FetchResult, LeaseGrant, Outcome, Place, QuarantineReason, Reading,
    Row, Which,
};

use super::fixture::{
    Fixture, LONG, Owner, SHORT, id_of, ids_of, message, published, quarantined, retry,
};
use crate::capability::{Capability, by_holds, has};
use crate::outbox::OutboxSubject;

/// Like [`retry`], but does not hold the key.
fn retry_and_pass(after: Duration) -> Outcome {
    Outcome::Retry { after, error: "the target said no".to_owned(), attempts: 1, holds: false }
}

/// Like [`quarantined`], but does not hold the key.
fn quarantined_and_passed() -> Outcome {
    Outcome::Quarantined {
        reason: QuarantineReason::Permanent,
        error: "the target can never take it".to_owned(),
        holds: false,
    }
}

/// A non-holding retry blocks no message, whether sent before or after the failure. It is not a
/// blocker when fetched again.
pub async fn a_failing_message_can_hold_nobody<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry_and_pass(LONG)).await?;
    fixture.send_keyed("k", &["3"]).await?;
    assert_eq!(owner.ids().await?, ["2", "3"]);
    assert_eq!(fixture.store.admin().stats().await?.held, 0);
    assert_eq!(fixture.place("1").await?, Some(Place::Retrying));
    owner.settle(&first, retry_and_pass(SHORT)).await?;
    let first = fixture.eventually("its retry", || owner.seen("1")).await?;
    assert_eq!((first.blocker, first.waiting, first.attempts), (false, true, 1));
    let successor = owner.clone();
    assert_eq!(successor.ids().await?.len(), 3, "nothing is blocked for the next fetch");
    owner.settle(&first, published(first.blocker)).await?;
    assert_eq!(owner.drain().await?, ["2", "3"]);
    Ok(())
}

/// A non-holding quarantined message blocks nothing, even after it is requeued.
pub async fn a_quarantined_message_can_hold_nobody<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, quarantined_and_passed()).await?;
    fixture.send_keyed("k", &["3"]).await?;
    assert_eq!(owner.ids().await?, ["2", "3"]);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.held, stats.quarantined), (0, 1));
    assert_eq!(fixture.store.admin().quarantined(0, 10).await?[0].holds, 0);
    fixture.store.admin().requeue(&Which::All).await?;
    let first = fixture.eventually("it is requeued", || owner.seen("1")).await?;
    assert!(!first.blocker);
    assert_eq!(owner.ids().await?, ["2", "3", "1"]);
    owner.settle(&first, quarantined_and_passed()).await?;
    assert_eq!(owner.drain().await?, ["2", "3"]);
    let repaired = fixture.store.admin().discard(&Which::All).await?;
    assert_eq!((repaired.messages, repaired.released), (1, 0));
    Ok(())
}

/// Held rows are released in order when their blocker fails again under a non-holding policy.
/// Nothing else would release them.
pub async fn what_was_held_goes_on_when_its_blocker_stops_holding<S: OutboxSubject>() -> Result<()>
{
    for by_quarantine in [false, true] {
        let fixture = Fixture::<S>::new().await?;
        fixture.send_keyed("k", &["1", "2", "3"]).await?;
        let owner = fixture.owner().await?;
        let first = owner.row("1").await?;
        owner.settle(&first, retry(SHORT)).await?;
        assert_eq!(fixture.store.admin().stats().await?.held, 2);
        let first = fixture.eventually("its retry", || owner.seen("1")).await?;
        assert!(first.blocker);
        let result = if by_quarantine { quarantined_and_passed() } else { retry_and_pass(LONG) };
        owner.settle(&first, result).await?;
        fixture.send_keyed("k", &["4"]).await?;
        let second = fixture.eventually("it goes on", || owner.seen("2")).await?;
        assert_eq!(second.blocker, has(Capability::StoredHolds), "the others come behind it");
        assert_eq!(owner.drain_holding().await?, ["2", "3", "4"]);
        assert_eq!(fixture.store.admin().stats().await?.held, 0);
    }
    Ok(())
}

/// A non-holding message starts to hold its key when it fails under a holding policy.
pub async fn a_message_begins_to_hold_when_it_fails_under_another_policy<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry_and_pass(SHORT)).await?;
    let first = fixture.eventually("its retry", || owner.seen("1")).await?;
    owner.settle(&first, retry(SHORT)).await?;
    fixture.send_keyed("k", &["3"]).await?;
    owner.hold_blocked(1).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 2);
    let first = fixture.eventually("its retry", || owner.seen("1")).await?;
    assert!(first.blocker);
    assert_eq!(owner.settle(&first, published(true)).await?.released, by_holds(2, 0));
    assert_eq!(owner.drain().await?, ["2", "3"]);
    Ok(())
}

/// Rows held behind a quarantined message stay held under any policy. They are released if it is
/// requeued and then fails under a non-holding policy.
pub async fn a_requeued_message_can_stop_holding<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let mut owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, quarantined()).await?;
    fixture.send_keyed("k", &["3"]).await?;
    owner.hold_blocked(1).await?;
    owner.lease(LONG).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 2, "it is the message's to let them go");
    fixture.store.admin().requeue(&Which::All).await?;
    let first = fixture.eventually("it is requeued", || owner.seen("1")).await?;
    assert_eq!((first.blocker, owner.ids().await?), (true, vec!["1".to_owned()]));
    owner.settle(&first, quarantined_and_passed()).await?;
    fixture.eventually("they go on", || owner.seen("2")).await?;
    assert_eq!(owner.drain_holding().await?, ["2", "3"]);
    Ok(())
}

/// One settlement can mix holding and non-holding failures.
pub async fn one_settlement_takes_failures_that_hold_and_that_do_not<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("a", &["1", "2"]).await?;
    fixture.send_keyed("b", &["3", "4"]).await?;
    fixture.send(&[message("5").build()?]).await?;
    let owner = fixture.owner().await?;
    let mut results = Vec::new();
    for (id, outcome) in [("1", retry(LONG)), ("3", retry_and_pass(LONG)), ("5", retry(LONG))] {
        results.push(owner.result(&owner.row(id).await?, outcome));
    }
    owner.store.outbox().settle(&owner.id, &results).await?;
    assert_eq!(owner.ids().await?, ["4"], "its own key's, and not the other's");
    assert_eq!(fixture.place("2").await?, Some(Place::Held));
    assert_eq!(fixture.store.admin().stats().await?.retrying, 3);
    Ok(())
}

async fn fetch_in_order(
    owner: &Owner,
    change: impl FnOnce(&mut FetchRequest),
) -> Result<FetchResult> {
    let mut request = FetchRequest { reading: Reading::Line, ..owner.fetch_request() };
    change(&mut request);
    owner.store.outbox().look(&request).await
}

/// Returns the ids from a fetch in global order.
async fn ids_in_order(owner: &Owner) -> Result<Vec<String>> {
    Ok(ids_of(&fetch_in_order(owner, |_| {}).await?.rows))
}

async fn row_in_order(owner: &Owner, id: &str) -> Result<Option<Row>> {
    let rows = fetch_in_order(owner, |_| {}).await?.rows;
    Ok(rows.into_iter().find(|row| id_of(row) == Some(id)))
}

fn seven_messages() -> Result<Vec<sendoff_core::Message>> {
    (1..=7).map(|n| message(&n.to_string()).key(format!("k{n}")).build()).collect()
}

/// A fetch in global order returns rows by seq across all lanes. A limit yields a prefix.
pub async fn a_total_order_fetch_is_in_seq_order<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut messages = seven_messages()?;
    messages.push(message("8").body(vec![7; 5_000]).build()?);
    fixture.send(&messages).await?;
    let owner = fixture.owner().await?;
    let all = fetch_in_order(&owner, |_| {}).await?;
    assert_eq!(ids_of(&all.rows), ["1", "2", "3", "4", "5", "6", "7", "8"]);
    assert!(!all.truncated && all.horizon.is_some() == has(Capability::Watermarks));
    assert!(all.rows.iter().all(|row| !row.waiting && !row.blocker));
    let few = fetch_in_order(&owner, |request| request.rows_max = 3).await?;
    assert_eq!(
        (ids_of(&few.rows), few.truncated),
        (vec!["1".into(), "2".into(), "3".into()], true)
    );
    let light = fetch_in_order(&owner, |request| request.bytes_max = 4_000).await?;
    assert_eq!((light.rows.len(), light.truncated), (7, true));
    let known: Vec<i64> = all.rows.iter().take(7).map(|row| row.seq).collect();
    let heavy = fetch_in_order(&owner, |request| {
        request.bytes_max = 10;
        request.known = known.clone();
    })
    .await?;
    assert_eq!(ids_of(&heavy.rows), ["8"], "the first is given whatever it weighs");
    let above = all.rows[4].seq;
    let later = fetch_in_order(&owner, |request| {
        request.lanes.iter_mut().for_each(|lane| lane.after = above)
    });
    assert_eq!(ids_of(&later.await?.rows), ["6", "7", "8"]);
    Ok(())
}

/// A fetch in global order stops at a failed row that holds, until that row is published.
pub async fn a_total_order_fetch_stops_at_a_blocker<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&seven_messages()?).await?;
    let owner = fixture.owner().await?;
    let third = owner.row("3").await?;
    owner.settle(&third, retry(LONG)).await?;
    let fetched = fetch_in_order(&owner, |_| {}).await?;
    assert_eq!(ids_of(&fetched.rows), ["1", "2"]);
    assert!(!fetched.truncated, "there is nothing to read before its time");
    assert!(fetched.horizon.is_none(), "no floor moves beyond it");
    assert!(fetched.next_due_in.is_some_and(|wait| wait <= LONG), "{:?}", fetched.next_due_in);
    owner.settle(&third, retry(SHORT)).await?;
    let again = fixture.eventually("its retry", || row_in_order(&owner, "3")).await?;
    assert!(again.blocker && again.waiting);
    assert_eq!(ids_in_order(&owner).await?, ["1", "2", "3"]);
    let known = vec![again.seq];
    let fetched = fetch_in_order(&owner, |request| request.known = known).await?;
    assert_eq!(ids_of(&fetched.rows), ["1", "2"], "and nothing behind it where it is known");
    owner.settle(&again, published(true)).await?;
    assert_eq!(ids_in_order(&owner).await?, ["1", "2", "4", "5", "6", "7"]);
    Ok(())
}

/// In global order, a non-holding retry or scheduled row is skipped until it is due, and then takes
/// its place by seq. Held and quarantined rows are skipped.
pub async fn a_total_order_fetch_skips_non_blocking_failures<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(SHORT).await?;
    fixture.send(&[message("0").due_at(due_at).build()?]).await?;
    fixture.send(&seven_messages()?).await?;
    let owner = fixture.owner().await?;
    let (second, fourth, sixth) =
        (owner.row("2").await?, owner.row("4").await?, owner.row("6").await?);
    owner.settle(&second, retry_and_pass(LONG)).await?;
    owner.settle(&fourth, quarantined()).await?;
    owner.settle(&sixth, quarantined_and_passed()).await?;
    fixture.send_keyed("k4", &["8"]).await?;
    fixture.eventually("its time", || row_in_order(&owner, "0")).await?;
    let fetched = fetch_in_order(&owner, |_| {}).await?;
    assert_eq!(ids_of(&fetched.rows), ["0", "1", "3", "5", "7"]);
    let blocked = fetched.rows.iter().filter(|row| matches!(row.content, Content::Blocked)).count();
    assert_eq!(blocked, by_holds(1, 0), "8 stands behind 4");
    assert!(
        fetched.next_due_in.is_some() && fetched.horizon.is_some() == has(Capability::Watermarks)
    );
    owner.settle(&second, retry_and_pass(SHORT)).await?;
    fixture.eventually("its time", || row_in_order(&owner, "2")).await?;
    assert_eq!(ids_in_order(&owner).await?, ["0", "1", "2", "3", "5", "7"]);
    Ok(())
}

async fn ask(owner: &mut Owner, ask: Ask) -> Result<LeaseGrant> {
    let grant = owner.store.outbox().lease(&owner.request(LONG, ask)).await?;
    owner.lanes.clone_from(&grant.lanes);
    Ok(grant)
}

/// A relay that asks for every lane gets all or none. While it has none, it does not reduce the
/// other relays' shares.
pub async fn all_lanes_are_given_to_one_relay_or_none<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let total = usize::from(S::facts().lanes);
    let (mut sharing, mut strict, mut other) =
        (fixture.owner().await?, fixture.relay().await?, fixture.relay().await?);
    let grant = ask(&mut strict, Ask::All).await?;
    assert_eq!((grant.lanes.len(), grant.relays), (0, 1));
    let grant = sharing.lease(LONG).await?;
    assert_eq!((grant.lanes.len(), grant.share), (total, total), "nothing to give back");
    // It still gets none when only some lanes are free.
    sharing.shrink_to(total - 1).await?;
    if total > 1 {
        assert!(ask(&mut strict, Ask::All).await?.lanes.is_empty());
    }
    fixture.lapse(&sharing).await?;
    let grant = ask(&mut strict, Ask::All).await?;
    assert_eq!((grant.lanes.len(), grant.relays), (total, 1));
    assert!(ask(&mut other, Ask::All).await?.lanes.is_empty());
    assert!(ask(&mut other, Ask::Share).await?.lanes.is_empty());
    let grant = ask(&mut strict, Ask::All).await?;
    assert_eq!(grant.lanes.len(), total, "it keeps them beside one that would share");
    fixture.lapse(&strict).await?;
    other.lease(LONG).await?;
    assert!(!other.lanes.is_empty());
    assert!(ask(&mut strict, Ask::All).await?.lanes.is_empty());
    Ok(())
}

/// `holders` lists the blockers with the most followers, and the first blocker in global order.
pub async fn the_messages_that_others_wait_for_are_named<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    assert!(fixture.store.admin().holders(10).await?.is_empty());
    fixture.send(&[message("0").build()?]).await?;
    fixture.send_keyed("a", &["1", "2", "3"]).await?;
    fixture.send_keyed("b", &["4", "5"]).await?;
    fixture.send_keyed("c", &["6", "7"]).await?;
    let owner = fixture.owner().await?;
    for (id, outcome) in [
        ("0", retry(LONG)),
        ("1", retry(LONG)),
        ("4", quarantined()),
        ("6", quarantined_and_passed()),
    ] {
        let row = owner.row(id).await?;
        owner.settle(&row, outcome).await?;
    }
    let holders = fixture.store.admin().holders(10).await?;
    let seen: Vec<(&str, Place, u64)> =
        holders.iter().map(|one| (one.id.as_str(), one.place, one.holds)).collect();
    let expected =
        [("1", Place::Retrying, 2), ("4", Place::Quarantined, 1), ("0", Place::Retrying, 0)];
    assert_eq!(seen, expected);
    let first = &holders[0];
    assert_eq!((first.key.as_deref(), first.attempts), (Some("a"), 1));
    assert_eq!(first.error.as_deref(), Some("the target said no"));
    assert!(first.retry_at.is_some() && holders[1].retry_at.is_none());
    let most = fixture.store.admin().holders(1).await?;
    let ids: Vec<&str> = most.iter().map(|one| one.id.as_str()).collect();
    assert_eq!(ids, ["1", "0"]);
    Ok(())
}
