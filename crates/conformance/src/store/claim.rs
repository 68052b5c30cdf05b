//! Claims: rows that a relay locks exclusively while it publishes them.
#![expect(clippy::expect_used, reason = "a case panics where the store breaks its contract")]

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::store::{
    ClaimRequest, ClaimResult, ClaimStore, Claimed, Content, Mark, Place, QuarantineReason,
    RelayId, RetainedQuery, Retention,
};
use sendoff_core::{ErrorKind, Result};

use super::fixture::{Fixture, LONG, SHORT, message, plain, quarantined, retry};
use crate::outbox::OutboxSubject;

/// A row-lock relay with its own store handle.
struct Claimer {
    store: Arc<dyn ClaimStore>,
    id: RelayId,
}

type Claim<'a> = Option<Box<dyn Claimed + 'a>>;

impl Claimer {
    async fn new<S: OutboxSubject>(fixture: &Fixture<S>) -> Result<Self> {
        Ok(Self { store: fixture.subject.open().await?.row_locks()?, id: RelayId::new() })
    }

    fn request(&self, rows_max: usize) -> ClaimRequest {
        let relay = self.id.clone();
        ClaimRequest {
            relay,
            target: Some("suite:".to_owned()),
            target_name: "default".to_owned(),
            after: 0,
            rows_max,
            bytes_max: 1 << 20,
            lasts: LONG,
        }
    }

    async fn claim(&self, rows_max: usize) -> Result<Claim<'_>> {
        self.store.claim(&self.request(rows_max)).await
    }

    /// Claims rows, releases them and returns their ids.
    async fn ids(&self, request: &ClaimRequest) -> Result<Vec<String>> {
        let claim = self.store.claim(request).await?;
        let ids = ids_of(&claim);
        if let Some(claim) = claim {
            claim.give_back().await?;
        }
        Ok(ids)
    }

    async fn leave(&self) -> Result<()> {
        self.store.leave(&self.id).await
    }
}

fn ids_of(claim: &Claim<'_>) -> Vec<String> {
    let rows = claim.iter().flat_map(|claim| claim.rows());
    rows.map(|row| match &row.content {
        Content::Message(message) => message.id().to_owned(),
        other => format!("{other:?}"),
    })
    .collect()
}

/// Marks every claimed row with the same publish result.
async fn mark(claim: Claim<'_>, result: &ClaimResult) -> Result<u64> {
    let Some(claim) = claim else { return Ok(0) };
    let marks: Vec<Mark> =
        claim.rows().iter().map(|row| Mark { seq: row.seq, verdict: result.clone() }).collect();
    Ok(claim.mark(&marks).await?.published)
}

fn failed(counts: bool) -> ClaimResult {
    ClaimResult::Failed { error: "the target said no".to_owned(), counts }
}

/// A claim returns the oldest rows first, within its row, byte and position limits. It skips
/// scheduled and quarantined rows.
pub async fn a_claim_gives_the_oldest_rows_that_may_go_within_its_bounds<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let later = fixture.time_in(LONG).await?;
    fixture.send(&[message("later").due_at(later).build()?]).await?;
    fixture.send(&[message("quarantined").key("k").build()?]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("quarantined").await?, quarantined()).await?;
    fixture.lapse(&owner).await?;
    let due = fixture.time_in(SHORT).await?;
    fixture.send(&[message("due").due_at(due).build()?]).await?;
    for (id, size) in [("1", 2 << 20), ("2", 600_000), ("3", 600_000), ("4", 10)] {
        fixture.send(&[message(id).key("k").body(vec![7; size]).build()?]).await?;
    }
    fixture.subject.pass(SHORT * 2).await;
    let claimer = Claimer::new(&fixture).await?;
    let mut request = claimer.request(100);
    request.bytes_max = 64 << 20;
    assert_eq!(claimer.ids(&request).await?, ["due", "1", "2", "3", "4"]);
    request.rows_max = 2;
    assert_eq!(claimer.ids(&request).await?, ["due", "1"]);
    request.bytes_max = 100;
    assert_eq!(claimer.ids(&request).await?, ["due"], "the next one is too heavy");
    let claim = claimer.store.claim(&claimer.request(2)).await?;
    request.after =
        claim.iter().flat_map(|claim| claim.rows()).map(|row| row.seq).max().unwrap_or(0);
    drop(claim);
    (request.rows_max, request.bytes_max) = (100, 1 << 20);
    fixture
        .eventually("rows above the mark", || async {
            let ids = claimer.ids(&request).await?;
            Ok((ids == ["1"]).then_some(()))
        })
        .await
}

/// Another relay skips claimed rows, and finds them once the claim ends.
pub async fn claimed_rows_are_nobody_elses_until_the_claim_ends<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let (one, other) = (Claimer::new(&fixture).await?, Claimer::new(&fixture).await?);
    let claim = one.claim(2).await?;
    assert_eq!(ids_of(&claim), ["1", "2"]);
    let beside = other.claim(10).await?;
    let expected: &[&str] = if S::facts().one_writer { &[] } else { &["3"] };
    assert_eq!(ids_of(&beside), expected);
    drop(beside);
    // Drop it unmarked, as a cancelled relay would.
    drop(claim);
    one.leave().await?;
    fixture
        .eventually("all of them", || async {
            let ids = other.ids(&other.request(10)).await?;
            Ok((ids == ["1", "2", "3"]).then_some(()))
        })
        .await
}

/// Concurrent relays claim disjoint rows, and every row is claimed.
pub async fn relays_that_claim_at_once_get_different_rows<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let messages = (0..40).map(|n| message(&n.to_string()).build()).collect::<Result<Vec<_>>>()?;
    fixture.send(&messages).await?;
    let mut claimers = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let claimer = Claimer::new(&fixture).await?;
        claimers.spawn(async move {
            let mut got = Vec::new();
            loop {
                let claim = claimer.claim(1).await?;
                if claim.is_none() {
                    return Ok::<_, sendoff_core::Error>(got);
                }
                got.extend(ids_of(&claim));
                tokio::task::yield_now().await;
                mark(claim, &ClaimResult::Published).await?;
            }
        });
    }
    let mut got = Vec::new();
    while let Some(claimer) = claimers.join_next().await {
        got.extend(claimer.expect("it does not panic")?);
    }
    assert_eq!(got.len(), 40, "each was claimed by one of them");
    got.sort_unstable();
    got.dedup();
    assert_eq!(got.len(), 40, "and by no other");
    assert_eq!(fixture.store.admin().stats().await?.published, 40);
    Ok(())
}

/// Published rows are deleted and counted. Failed rows keep their attempts and error, and can be
/// claimed again immediately. Quarantined rows are skipped, and unmarked rows are unchanged.
pub async fn one_mark_takes_results_of_every_kind<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["goes", "fails", "down", "aside", "unmarked"]).await?;
    let claimer = Claimer::new(&fixture).await?;
    let claim = claimer.claim(10).await?.expect("they are there");
    let reason = QuarantineReason::TooLarge;
    let in_quarantine = ClaimResult::Quarantined { reason, error: "too big".to_owned() };
    let results = [ClaimResult::Published, failed(true), failed(false), in_quarantine];
    let marks: Vec<Mark> = claim
        .rows()
        .iter()
        .zip(results)
        .map(|(row, result)| Mark { seq: row.seq, verdict: result })
        .collect();
    let marked = claim.mark(&marks).await?;
    assert_eq!((marked.published, marked.fenced.len()), (1, 0));
    let stats = fixture.store.admin().stats().await?;
    assert_eq!((stats.pending, stats.quarantined, stats.published), (3, 1, 1));
    let at = async |id: &str| Ok::<_, sendoff_core::Error>(fixture.find(id).await?.expect("known"));
    assert_eq!(at("goes").await?.place, Place::Gone);
    let fails = at("fails").await?;
    assert_eq!((fails.place, fails.attempts), (Place::Ready, 1));
    assert_eq!(fails.last_error.as_deref(), Some("the target said no"));
    let down = at("down").await?;
    assert_eq!((down.attempts, down.last_error.is_some()), (0, true));
    let in_quarantine = at("aside").await?;
    assert_eq!(in_quarantine.place, Place::Quarantined);
    let listed = fixture.store.admin().quarantined(0, 10).await?;
    assert_eq!((listed[0].reason.as_str(), listed[0].error.as_str()), ("too_large", "too big"));
    assert_eq!(at("unmarked").await?.last_error, None);
    let again = claimer.claim(10).await?;
    assert_eq!(ids_of(&again), ["fails", "down", "unmarked"], "nothing is held behind anything");
    let attempts: Vec<Option<u32>> =
        again.iter().flat_map(|c| c.rows()).map(|row| row.attempts).collect();
    assert_eq!(attempts, [Some(1), Some(0), Some(0)]);
    Ok(())
}

/// An expired claim can write nothing, and its rows can be claimed again.
pub async fn a_claim_that_has_lasted_too_long_is_over<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let (slow, other) = (Claimer::new(&fixture).await?, Claimer::new(&fixture).await?);
    let request = ClaimRequest { lasts: SHORT, ..slow.request(1) };
    let late = slow.store.claim(&request).await?.expect("it is there");
    fixture.subject.pass(SHORT * 2).await;
    let claim = fixture.eventually("the row is free", || async { other.claim(1).await }).await?;
    assert_eq!(ids_of(&Some(claim)), ["1"]);
    let marks = [Mark { seq: late.rows()[0].seq, verdict: failed(true) }];
    // An error if the database ended the transaction; otherwise reported as fenced.
    let fenced = late.mark(&marks).await.map(|marked| marked.fenced.len());
    assert!(matches!(fenced, Ok(1) | Err(_)), "{fenced:?}");
    assert_eq!(fixture.find("1").await?.map(|one| one.attempts), Some(0));
    Ok(())
}

/// A lane relay reads without locks, so nothing can be claimed while one is live. Once its leases
/// expire and rows are claimed, its publish results are fenced.
pub async fn nothing_is_claimed_while_lanes_are_leased<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    let claimer = Claimer::new(&fixture).await?;
    match claimer.claim(1).await {
        Ok(None) => assert!(S::facts().one_writer, "it stands by, as any second relay there"),
        Ok(Some(_)) => panic!("it was claimed beside a relay with lanes"),
        Err(error) => assert_eq!(error.kind(), ErrorKind::Locked, "{error}"),
    }
    fixture.lapse(&owner).await?;
    let claim = claimer.claim(1).await?;
    assert_eq!(ids_of(&claim), ["1"]);
    drop(claim);
    let settled = fixture
        .eventually("the row is free", || async { owner.settle(&row, retry(LONG)).await.map(Some) })
        .await?;
    assert_eq!(settled.fenced, [row.seq], "its lanes are not its own any more");
    Ok(())
}

/// A lane relay gets no lanes while rows are claimed, and all of them afterwards.
pub async fn no_lane_is_leased_while_rows_are_claimed<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let claimer = Claimer::new(&fixture).await?;
    let claim = claimer.claim(1).await?;
    let mut relay = fixture.relay().await?;
    let (store, mut request) =
        (relay.store.clone(), relay.request(LONG, sendoff_core::store::Ask::Share));
    request.keep = Vec::new();
    let leasing = tokio::spawn(async move { store.outbox().lease(&request).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    if leasing.is_finished() {
        let grant = leasing.await.expect("it does not panic")?;
        assert!(grant.lanes.is_empty(), "it has lanes beside a claim");
    }
    assert_eq!(mark(claim, &ClaimResult::Published).await?, 1);
    claimer.leave().await?;
    fixture
        .eventually("the lanes", || async {
            Ok((relay.clone().lease(LONG).await?.lanes.len() == usize::from(S::facts().lanes))
                .then_some(()))
        })
        .await?;
    relay.lease(LONG).await?;
    assert!(relay.ids().await?.is_empty(), "it was published");
    Ok(())
}

/// Rows that a lane relay held behind a failed message are claimed in order. A later lane relay
/// publishes the rest.
pub async fn what_was_held_is_claimed_in_order_and_what_is_left_goes_on<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("1").await?, retry(LONG)).await?;
    assert_eq!(fixture.place("2").await?, Some(Place::Held));
    fixture.lapse(&owner).await?;
    fixture.send_keyed("k", &["4"]).await?;
    let claimer = Claimer::new(&fixture).await?;
    let claim = claimer.claim(2).await?;
    assert_eq!(ids_of(&claim), ["1", "2"]);
    assert_eq!(mark(claim, &ClaimResult::Published).await?, 2);
    claimer.leave().await?;
    let mut next = fixture.relay().await?;
    next.lease(LONG).await?;
    assert_eq!(next.drain_holding().await?, ["3", "4"]);
    Ok(())
}

/// An undecodable row is claimed as such, and can be quarantined.
pub async fn an_undecodable_row_can_be_claimed_and_quarantined<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut bad = plain("bad");
    bad.headers = r#"["no object"]"#.to_owned();
    fixture.subject.insert(bad).await?;
    let claimer = Claimer::new(&fixture).await?;
    let claim = claimer.claim(1).await?;
    let content = claim.iter().flat_map(|claim| claim.rows()).map(|row| &row.content).next();
    assert!(matches!(content, Some(Content::Undecodable(_))), "{content:?}");
    let reason = QuarantineReason::Undecodable;
    mark(claim, &ClaimResult::Quarantined { reason, error: "no".to_owned() }).await?;
    assert!(claimer.claim(1).await?.is_none(), "it is not claimed again");
    Ok(())
}

/// With row locks, a quarantined row holds nothing. A later lane relay publishes the rows that an
/// earlier one held behind it.
pub async fn rows_held_behind_a_quarantined_row_are_released<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("1").await?, retry(LONG)).await?;
    assert_eq!(fixture.place("2").await?, Some(Place::Held));
    fixture.lapse(&owner).await?;
    let claimer = Claimer::new(&fixture).await?;
    let reason = QuarantineReason::Permanent;
    let in_quarantine = ClaimResult::Quarantined { reason, error: "no".to_owned() };
    mark(claimer.claim(1).await?, &in_quarantine).await?;
    claimer.leave().await?;
    assert_eq!(fixture.place("1").await?, Some(Place::Quarantined));
    assert_ne!(fixture.place("2").await?, Some(Place::Held), "it waits for nothing");
    let mut next = fixture.relay().await?;
    next.lease(LONG).await?;
    assert_eq!(next.drain_holding().await?, ["2", "3"]);
    Ok(())
}

/// A message published under a claim is retained once, with its target and publish time.
pub async fn rows_marked_as_published_are_retained_if_enabled<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let claimer = Claimer::new(&fixture).await?;
    fixture.send_keyed("k", &["before"]).await?;
    assert_eq!(mark(claimer.claim(1).await?, &ClaimResult::Published).await?, 1);
    fixture
        .store
        .retention()?
        .set_retention(Retention::KeepFor(Duration::from_secs(3_600)))
        .await?;
    fixture.send_keyed("k", &["1", "2", "3", "4"]).await?;
    let claim = claimer.claim(3).await?.expect("they are there");
    fixture.subject.pass(SHORT).await;
    let begun = fixture.subject.now().await?;
    let results = [ClaimResult::Published, failed(true), ClaimResult::Published];
    let marks: Vec<Mark> = claim
        .rows()
        .iter()
        .zip(results)
        .map(|(row, result)| Mark { seq: row.seq, verdict: result })
        .collect();
    assert_eq!(claim.mark(&marks).await?.published, 2);
    let retained = async || {
        fixture
            .store
            .retention()?
            .kept(&RetainedQuery { rows_max: 10, ..RetainedQuery::default() })
            .await
    };
    let first = retained().await?;
    let ids: Vec<&str> = first.iter().map(|retained| retained.id.as_str()).collect();
    assert_eq!(ids, ["1", "3"], "neither what was published before nor what failed");
    assert_eq!(first[0].target.as_deref(), Some("suite:"));
    assert!(first[0].published_at >= begun, "the time of the mark, not of the claim");
    let resent = fixture.store.retention()?.resend(&[first[0].mark]).await?;
    assert_eq!(resent.sent, 1);
    assert_eq!(mark(claimer.claim(10).await?, &ClaimResult::Published).await?, 3);
    let ids: Vec<String> = retained().await?.into_iter().map(|retained| retained.id).collect();
    assert_eq!(ids.len(), 4, "a resent message is not retained twice: {ids:?}");
    Ok(())
}
