//! Pauses and parking: parked rows are not fetched, use no attempts, and resume in order.

use sendoff_core::Result;
use sendoff_core::store::{
    Ask, MessageFilter, Outcome, ParkedFor, PauseScope, Place, PublishResult, ResumeRequest,
    ResumeResult, TargetCapacity,
};

use super::fixture::{Fixture, LONG, Owner, SHORT, message, published, quarantined, retry};
use crate::outbox::OutboxSubject;

fn topic() -> Result<PauseScope> {
    Ok(PauseScope::Topic("suite.>".parse()?))
}

fn for_pause() -> Result<Outcome> {
    Ok(Outcome::Parked { mark: ParkedFor::Pause(topic()?).mark().into() })
}

fn for_target(name: &str) -> Outcome {
    Outcome::Parked { mark: ParkedFor::Target(name.to_owned()).mark().into() }
}

/// Resumes parked rows, as a relay whose targets have these capacities.
async fn resume(owner: &Owner, capacities: &[(&str, usize)]) -> Result<ResumeResult> {
    let capacity = |(name, rows_max): &(&str, usize)| TargetCapacity {
        mark: ParkedFor::Target((*name).to_owned()).mark(),
        rows_max: *rows_max,
    };
    let targets = capacities.iter().map(capacity).collect();
    owner
        .store
        .outbox()
        .tend(&ResumeRequest { relay: owner.id.clone(), targets, rows_max: 1_000 })
        .await
}

async fn park(owner: &Owner, ids: &[&str], outcome: &Outcome) -> Result<()> {
    let rows = owner.rows().await?;
    let wanted =
        rows.iter().filter(|row| super::fixture::id_of(row).is_some_and(|id| ids.contains(&id)));
    let results: Vec<PublishResult> =
        wanted.map(|row| owner.result(row, outcome.clone())).collect();
    assert_eq!(results.len(), ids.len(), "all of them are seen");
    owner.store.outbox().settle(&owner.id, &results).await.map(drop)
}

/// A parked row is not fetched, holds its key, and is published first when it resumes.
pub async fn parked_rows_are_not_fetched_and_resume_in_order<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    fixture.send_keyed("other", &["3"]).await?;
    let owner = fixture.owner().await?;
    fixture.store.pauses()?.pause(&topic()?, "").await?;
    park(&owner, &["1"], &for_pause()?).await?;
    assert_eq!(owner.seen("1").await?.map(|row| row.seq), None);
    owner.hold_blocked(1).await?;
    assert_eq!(owner.ids().await?, ["3"], "another key goes on");
    assert_eq!(fixture.place("1").await?, Some(Place::Paused));
    assert_eq!(fixture.place("2").await?, Some(Place::Held));
    let found = fixture.find("1").await?;
    assert_eq!(found.as_ref().map(|found| (found.attempts, found.retry_at)), Some((0, None)));
    fixture.store.pauses()?.resume(Some(&topic()?)).await?;
    assert_eq!(resume(&owner, &[]).await?.recalled, 1);
    let first = owner.row("1").await?;
    assert!(first.blocker && first.waiting && first.attempts == 0);
    assert_eq!(owner.settle(&first, published(true)).await?.released, 1);
    let of_key: Vec<String> = owner.drain().await?.into_iter().filter(|id| id != "3").collect();
    assert_eq!(of_key, ["2"]);
    Ok(())
}

/// In one settlement, parked rows hold their keys while non-holding failures do not.
pub async fn each_row_of_a_settlement_holds_by_its_own_result<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    for (key, ids) in [("a", ["1", "2"]), ("b", ["3", "4"]), ("c", ["5", "6"]), ("d", ["7", "8"])] {
        fixture.send_keyed(key, &ids).await?;
    }
    let owner = fixture.owner().await?;
    let failed = Outcome::Retry {
        after: LONG,
        error: "the target said no".to_owned(),
        attempts: 1,
        holds: false,
    };
    let parked = for_target("mail");
    let of_each = [("1", &parked), ("3", &failed), ("5", &parked), ("7", &failed)];
    let rows = owner.rows().await?;
    let results: Vec<PublishResult> = of_each
        .iter()
        .filter_map(|(id, outcome)| {
            let row = rows.iter().find(|row| super::fixture::id_of(row) == Some(id))?;
            Some(owner.result(row, (*outcome).clone()))
        })
        .collect();
    assert_eq!(results.len(), of_each.len(), "all of them are seen");
    owner.store.outbox().settle(&owner.id, &results).await?;
    let mut free = owner.ids().await?;
    free.sort();
    assert_eq!(free, ["4", "8"], "what stands behind a parked row waits, the rest does not");
    Ok(())
}

/// Rows parked by a pause stay parked until it ends, however often relays try to resume them.
pub async fn nothing_comes_back_before_its_pause_has_ended<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?, message("2").build()?]).await?;
    let owner = fixture.owner().await?;
    fixture.store.pauses()?.pause(&topic()?, "the partner moves").await?;
    fixture.store.pauses()?.pause(&PauseScope::key("k")?, "").await?;
    park(&owner, &["1", "2"], &for_pause()?).await?;
    for _ in 0..3 {
        let resumed = resume(&owner, &[]).await?;
        assert_eq!((resumed.recalled, resumed.pauses.len()), (0, 2));
        let scope = topic()?;
        let pause = resumed.pauses.iter().find(|pause| pause.scope == scope);
        assert_eq!(pause.map(|pause| pause.reason.as_str()), Some("the partner moves"));
    }
    assert!(owner.rows().await?.is_empty());
    assert_eq!(fixture.place("1").await?, Some(Place::Paused));
    assert_eq!(fixture.store.pauses()?.resume(None).await?, 2);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.paused, stats.pending, stats.due, stats.postponed), (0, 2, 2, 2));
    assert_eq!(fixture.place("1").await?, Some(Place::Postponed), "it is about to come back");
    let resumed = resume(&owner, &[]).await?;
    assert_eq!((resumed.recalled, resumed.pauses.len()), (2, 0));
    assert_eq!(owner.ids().await?, ["1", "2"]);
    Ok(())
}

/// Rows resume up to their target's capacity, in seq order. Rows for an unknown target all resume.
pub async fn a_target_resumes_rows_up_to_its_capacity<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let ids = ["1", "2", "3", "4"];
    fixture
        .send(&ids.map(|id| message(id).build()).into_iter().collect::<Result<Vec<_>>>()?)
        .await?;
    let owner = fixture.owner().await?;
    park(&owner, &["1", "2", "3"], &for_target("mail")).await?;
    park(&owner, &["4"], &for_target("was-renamed")).await?;
    assert_eq!(resume(&owner, &[("mail", 0), ("was-renamed", 0)]).await?.recalled, 0);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.pending, stats.due, stats.postponed, stats.retrying), (4, 4, 4, 0));
    assert_eq!(fixture.place("1").await?, Some(Place::Postponed));
    assert_eq!(
        resume(&owner, &[("mail", 2)]).await?.recalled,
        3,
        "two of the one, all of the other"
    );
    let mut ids = owner.ids().await?;
    ids.sort_unstable();
    assert_eq!(ids, ["1", "2", "4"]);
    assert_eq!(resume(&owner, &[("mail", 2)]).await?.recalled, 1);

    // Waiting for a target is no failure.
    let admin = fixture.store.admin();
    let stats = admin.stats().await?;
    assert_eq!((stats.due, stats.postponed, stats.retrying), (4, 0, 0));
    assert_eq!(fixture.place("1").await?, Some(Place::Ready));
    for (state, expected) in [(Place::Ready, 4), (Place::Retrying, 0)] {
        let mut filter = MessageFilter::default();
        filter.state = Some(state);
        assert_eq!(admin.browse(&filter).await?.messages.len(), expected, "{state}");
    }
    Ok(())
}

/// Only a lane's owner resumes its rows, since relays may disagree about a target's health.
pub async fn another_relay_brings_nothing_back<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    park(&owner, &["1"], &for_target("mail")).await?;
    let mut other = fixture.relay().await?;
    assert_eq!(resume(&other, &[("mail", 9)]).await?.recalled, 0, "it owns no lane");
    other.store.outbox().lease(&other.request(LONG, Ask::Nothing)).await?;
    assert_eq!(resume(&other, &[("mail", 9)]).await?.recalled, 0);
    fixture.lapse(&owner).await?;
    fixture
        .eventually("a take-over", async || {
            let grant = other.clone().lease(LONG).await?;
            Ok((grant.lanes.len() == usize::from(S::facts().lanes)).then_some(()))
        })
        .await?;
    other.lease(LONG).await?;
    assert_eq!(resume(&other, &[("mail", 9)]).await?.recalled, 1);
    assert_eq!(other.ids().await?, ["1"]);
    Ok(())
}

/// Pauses are stored with a reason and time, visible to every relay, and counted.
pub async fn pauses_are_kept_and_counted<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    assert!(fixture.store.pauses()?.pauses().await?.is_empty());
    let key = PauseScope::key("o'hara:\u{1F600}")?;
    assert!(fixture.store.pauses()?.pause(&key, "").await?);
    assert!(fixture.store.pauses()?.pause(&topic()?, "first").await?);
    assert!(
        !fixture.store.pauses()?.pause(&topic()?, "sec\0ond\u{1b}\n").await?,
        "it was paused before"
    );
    assert!(
        !fixture.store.pauses()?.pause(&topic()?, "").await?,
        "which says nothing of the reason"
    );
    assert!(fixture.store.pauses()?.pause(&PauseScope::target("mail")?, &"r".repeat(9_999)).await?);
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let owner = fixture.owner().await?;
    park(&owner, &["1"], &for_pause()?).await?;
    owner.hold_blocked(2).await?;
    let pauses = fixture.subject.open().await?.pauses()?.pauses().await?;
    let mut seen: Vec<_> =
        pauses.iter().map(|one| (one.kind, one.name.as_str(), one.parked, one.held)).collect();
    seen.sort_unstable();
    let expected =
        [("key", "o'hara:\u{1F600}", 0, 0), ("target", "mail", 0, 0), ("topic", "suite.>", 1, 2)];
    assert_eq!(seen, expected);
    let reason = |kind: &str| pauses.iter().find(|one| one.kind == kind).map(|one| &one.reason);
    assert_eq!(reason("topic").map(String::as_str), Some("second"));
    assert_eq!(reason("target").map(String::len), Some(500), "a reason has an end");
    let age = fixture.subject.now().await?.duration_since(pauses[0].paused_at);
    assert!(age.as_secs().abs() < 60, "{age}");
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.paused, stats.held, stats.pending, stats.due), (1, 2, 0, 0));
    assert_eq!(stats.oldest_due_ms, None);
    assert_eq!(fixture.store.pauses()?.resume(Some(&PauseScope::key("unknown")?)).await?, 0);
    assert_eq!(fixture.store.pauses()?.resume(Some(&key)).await?, 1);
    assert_eq!(fixture.store.pauses()?.pauses().await?.len(), 2);
    Ok(())
}

/// A relay that has lost its lanes cannot park a row, but its publishes are still recorded.
pub async fn a_late_parking_is_fenced_and_a_late_publish_is_not<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let late = fixture.owner().await?;
    let row = late.row("1").await?;
    fixture.lapse(&late).await?;
    let owner = fixture.owner().await?;
    let settled = late.settle(&row, for_target("mail")).await?;
    assert_eq!(settled.fenced, [row.seq]);
    assert_eq!(owner.ids().await?, ["1", "2"], "nothing has changed");
    park(&owner, &["1"], &for_target("mail")).await?;
    owner.hold_blocked(1).await?;
    assert_eq!(late.settle(&row, published(false)).await?.published, 1);
    assert_eq!(resume(&owner, &[]).await?.recalled, 0, "it is gone");
    assert_eq!(fixture.store.admin().stats().await?.postponed, 0);
    assert_eq!(owner.drain().await?, ["2"], "its follower waits for nothing any more");
    Ok(())
}

/// Any other publish result unparks a row.
pub async fn another_result_unparks_a_parked_row<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?, message("2").build()?]).await?;
    let owner = fixture.owner().await?;
    let rows = [owner.row("1").await?, owner.row("2").await?];
    park(&owner, &["1", "2"], &for_target("mail")).await?;
    owner.settle(&rows[0], retry(SHORT)).await?;
    owner.settle(&rows[1], quarantined()).await?;
    assert_eq!(fixture.place("2").await?, Some(Place::Quarantined));
    let row = fixture.eventually("its retry", || owner.seen("1")).await?;
    assert_eq!(row.attempts, 1);
    assert_eq!(resume(&owner, &[]).await?.recalled, 0);
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.postponed, stats.quarantined, stats.pending), (0, 1, 1));
    owner.settle(&rows[1], for_target("mail")).await?;
    assert_eq!(
        fixture.place("2").await?,
        Some(Place::Quarantined),
        "it is not parked out of there"
    );
    Ok(())
}

/// With many parked rows, fetches skip them and they resume in bounded batches.
pub async fn parked_rows_fill_no_fetch_and_resume_in_bounded_steps<S: OutboxSubject>() -> Result<()>
{
    const ROWS: usize = 2_500;
    let fixture = Fixture::<S>::new().await?;
    let ids: Vec<String> = (0..ROWS).map(|n| format!("{n:05}")).collect();
    let messages: Vec<_> =
        ids.iter().map(|id| message(id).key(id).build()).collect::<Result<_>>()?;
    fixture.send(&messages).await?;
    let owner = fixture.owner().await?;
    fixture.store.pauses()?.pause(&topic()?, "").await?;
    let outcome = for_pause()?;
    loop {
        let rows = owner.rows().await?;
        if rows.is_empty() {
            break;
        }
        let results: Vec<PublishResult> =
            rows.iter().map(|row| owner.result(row, outcome.clone())).collect();
        owner.store.outbox().settle(&owner.id, &results).await?;
    }
    fixture.send_keyed("new", &["new"]).await?;
    assert_eq!(owner.ids().await?, ["new"], "a fetch skips them");
    fixture.store.pauses()?.resume(None).await?;
    let mut back = 0;
    for expected in [1_000, 1_000, 500, 0] {
        let resumed = resume(&owner, &[]).await?;
        assert_eq!(resumed.recalled, expected);
        back += resumed.recalled;
    }
    assert_eq!(back, ROWS as u64);
    assert_eq!(owner.store.admin().stats().await?.paused, 0);
    let drained = owner.drain().await?;
    assert_eq!(drained.len(), ROWS + 1);
    Ok(())
}
