//! Fencing: a relay that has lost a lane can only record successful publishes in it (G6).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sendoff_core::Result;
use sendoff_core::store::{Ask, Outcome, Place, Row, Settled};

use super::fixture::{Fixture, LONG, Owner, joined, message, published, quarantined, retry};
use crate::capability::{by_holds, volume};
use crate::outbox::OutboxSubject;

/// A retry, quarantine or hold under a stale epoch changes nothing.
pub async fn a_late_result_is_fenced<S: OutboxSubject>() -> Result<()> {
    for outcome in [retry(LONG), quarantined(), Outcome::Held] {
        let fixture = Fixture::<S>::new().await?;
        fixture.send_keyed("k", &["1", "2"]).await?;
        let late = fixture.owner().await?;
        let row = late.row("1").await?;
        fixture.lapse(&late).await?;
        let successor = fixture.owner().await?;
        let settled = late.settle(&row, outcome.clone()).await?;
        assert_eq!(settled.fenced, [row.seq], "{outcome:?}");
        assert_eq!((settled.published, settled.released), (0, 0));
        assert_eq!(successor.ids().await?, ["1", "2"], "{outcome:?}");
        let found = fixture.find("1").await?;
        assert_eq!(found.as_ref().map(|found| found.attempts), Some(0));
        assert_eq!(found.and_then(|found| found.last_error), None);
    }
    Ok(())
}

/// A publish under a stale epoch is recorded, and also reported as fenced.
pub async fn a_late_publish_is_recorded_and_reported<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let late = fixture.owner().await?;
    let row = late.row("1").await?;
    fixture.lapse(&late).await?;
    let successor = fixture.owner().await?;
    let settled = late.settle(&row, published(false)).await?;
    assert_eq!(settled.fenced, [row.seq]);
    assert_eq!(settled.published, 1);
    assert_eq!(successor.ids().await?, ["2"]);
    assert_eq!(fixture.store.admin().stats().await?.published, 1);
    // The new owner published it too: the row is gone, and counts once.
    let settled = successor.settle(&row, published(false)).await?;
    assert_eq!(settled, Settled::default());
    assert_eq!(fixture.store.admin().stats().await?.published, 1);
    Ok(())
}

/// A late publish deletes a key's blocker without the new owner knowing. Later messages still do
/// not overtake the held ones.
pub async fn a_late_publish_lets_nobody_pass<S: OutboxSubject>() -> Result<()> {
    for releases in [false, true] {
        let fixture = Fixture::<S>::new().await?;
        fixture.send_keyed("k", &["1", "2", "3"]).await?;
        let late = fixture.owner().await?;
        let first = late.row("1").await?;
        fixture.lapse(&late).await?;
        let successor = fixture.owner().await?;
        let own = successor.row("1").await?;
        successor.settle(&own, retry(LONG)).await?;
        assert_eq!(fixture.store.admin().stats().await?.held, 2);
        let settled = late.settle(&first, published(releases)).await?;
        assert_eq!((settled.published, settled.fenced), (1, vec![first.seq]));
        fixture.send_keyed("k", &["4"]).await?;
        assert_eq!(
            successor.ids().await?,
            by_holds(vec!["2"], vec!["2", "3", "4"]),
            "it takes the place of the first"
        );
        assert_eq!(successor.drain_holding().await?, ["2", "3", "4"]);
    }
    Ok(())
}

/// If only some results in a batch have a stale epoch, the others are written.
pub async fn a_batch_is_fenced_row_by_row<S: OutboxSubject>() -> Result<()> {
    let count = volume(12, 60) as u64;
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..count {
        sent.push(message(&format!("{n:02}")).key(format!("key-{n}")).build()?);
    }
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    let rows = owner.rows().await?;
    let mut results = Vec::new();
    let mut stale = Vec::new();
    for (n, row) in rows.iter().enumerate() {
        let outcome = if n % 2 == 0 { retry(LONG) } else { published(false) };
        let mut result = owner.result(row, outcome);
        if n % 3 == 0 {
            result.epoch -= 1;
            stale.push(row.seq);
        }
        results.push(result);
    }
    let mut settled = owner.store.outbox().settle(&owner.id, &results).await?;
    settled.fenced.sort_unstable();
    stale.sort_unstable();
    assert_eq!(settled.fenced, stale);
    assert_eq!(settled.published, count / 2, "a publish is a fact");
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.retrying, stats.pending), (count / 3, count / 2));
    Ok(())
}

/// A relay that has the right epoch but does not own the lane is fenced.
pub async fn another_relays_result_is_fenced<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    let mut stranger = fixture.relay().await?;
    stranger.lanes.clone_from(&owner.lanes);
    let settled = stranger.settle(&row, quarantined()).await?;
    assert_eq!(settled.fenced, [row.seq]);
    assert_eq!(owner.ids().await?, ["1"]);
    Ok(())
}

/// A relay is fenced after it releases a lane.
pub async fn a_result_after_the_release_is_fenced<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    let mut request = owner.request(LONG, Ask::Nothing);
    request.release = std::mem::take(&mut request.keep);
    owner.store.outbox().lease(&request).await?;
    let settled = owner.settle(&row, retry(LONG)).await?;
    assert_eq!(settled.fenced, [row.seq]);
    assert_eq!(fixture.place("1").await?, Some(Place::Ready));
    Ok(())
}

/// A relay can still settle under an expired lease that no other relay has taken.
pub async fn a_lapsed_lease_that_nobody_took_still_settles<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    fixture.lapse(&owner).await?;
    let settled = owner.settle(&row, retry(LONG)).await?;
    assert!(settled.fenced.is_empty());
    assert_eq!(fixture.place("1").await?, Some(Place::Retrying));
    Ok(())
}

/// Two tasks of a stale relay settle during a takeover. After the takeover, all their retries are
/// fenced and all their publishes are recorded.
pub async fn a_take_over_fences_settlements_that_run_at_the_same_time<S: OutboxSubject>()
-> Result<()> {
    let count = volume(8, 200);
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..count {
        sent.push(message(&format!("{n:03}")).key(format!("key-{n}")).build()?);
    }
    fixture.send(&sent).await?;
    let late = fixture.owner().await?;
    let rows = late.rows().await?;
    let (retried, gone) = rows.split_at(rows.len() / 2);
    let taken = Arc::new(AtomicBool::new(false));
    fixture.lapse(&late).await?;
    let retrying =
        tokio::spawn(settle_until_taken(late.clone(), retried.to_vec(), Arc::clone(&taken)));
    let publishing = tokio::spawn(publish_each(late.clone(), gone.to_vec()));
    // Settlements should happen before, during and after the takeover.
    fixture
        .eventually("the late relay settles", || async {
            Ok((fixture.store.admin().stats().await?.retrying > 0).then_some(()))
        })
        .await?;
    let successor = fixture.owner().await?;
    assert_eq!(successor.lanes.len(), usize::from(S::facts().lanes));
    let before = attempts(&fixture, retried.len()).await?;
    taken.store(true, Ordering::SeqCst);
    let fenced = joined(retrying.await)?;
    let published = joined(publishing.await)?;
    assert!(fenced > 0, "it went on after the take-over");
    assert_eq!(attempts(&fixture, retried.len()).await?, before, "and changed nothing");
    assert_eq!(published, count as u64 / 2);
    assert_eq!(fixture.store.admin().stats().await?.published, count as u64 / 2);
    Ok(())
}

/// Two relays that both published the same rows count them once.
pub async fn a_publish_that_two_relays_record_at_once_counts_once<S: OutboxSubject>() -> Result<()>
{
    let count = volume(20, 200);
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..count {
        sent.push(message(&format!("{n:03}")).key(format!("key-{}", n % 20)).build()?);
    }
    fixture.send(&sent).await?;
    let late = fixture.owner().await?;
    let rows = late.rows().await?;
    fixture.lapse(&late).await?;
    let successor = fixture.owner().await?;
    let backwards: Vec<Row> = rows.iter().rev().cloned().collect();
    let one = tokio::spawn(publish_each(late, rows));
    let other = tokio::spawn(publish_each(successor, backwards));
    let counted = joined(one.await)? + joined(other.await)?;
    assert_eq!(counted, count as u64);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.published, stats.pending), (count as u64, 0));
    Ok(())
}

/// Keeps settling rows as retries until two rounds after the takeover. Returns how many were
/// fenced.
async fn settle_until_taken(late: Owner, rows: Vec<Row>, taken: Arc<AtomicBool>) -> Result<u64> {
    let mut fenced = 0;
    let mut rounds_left = 2;
    while rounds_left > 0 {
        if taken.load(Ordering::SeqCst) {
            rounds_left -= 1;
        }
        for batch in rows.chunks(10) {
            let results: Vec<_> = batch.iter().map(|row| late.result(row, retry(LONG))).collect();
            let settled = late.store.outbox().settle(&late.id, &results).await?;
            fenced += u64::try_from(settled.fenced.len()).unwrap_or(u64::MAX);
            tokio::task::yield_now().await;
        }
    }
    Ok(fenced)
}

/// Settles rows as published, ten at a time. Returns how many were deleted.
async fn publish_each(relay: Owner, rows: Vec<Row>) -> Result<u64> {
    let mut deleted = 0;
    for batch in rows.chunks(10) {
        let results: Vec<_> = batch.iter().map(|row| relay.result(row, published(false))).collect();
        deleted += relay.store.outbox().settle(&relay.id, &results).await?.published;
        tokio::task::yield_now().await;
    }
    Ok(deleted)
}

async fn attempts<S: OutboxSubject>(
    fixture: &Fixture<S>,
    rows: usize,
) -> Result<BTreeMap<usize, u32>> {
    let mut attempts = BTreeMap::new();
    for n in 0..rows {
        let found = fixture.find(&format!("{n:03}")).await?;
        attempts.insert(n, found.map_or(u32::MAX, |found| found.attempts));
    }
    Ok(attempts)
}
