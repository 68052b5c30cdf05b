//! Quick fetches, which skip the transaction horizon, return the same rows as full fetches.

use sendoff_core::Result;
use sendoff_core::memory::PlainRow;
use sendoff_core::store::{FetchRequest, FetchResult, Row};
use sendoff_core::time::Timestamp;

use super::fixture::{Fixture, LONG, Owner, message, plain, published, retry};
use crate::capability::volume;
use crate::outbox::OutboxSubject;

/// Both fetches agree on a mix of ready, waiting, blocked, held and undecodable rows.
pub async fn a_quick_fetch_returns_the_same_ready_rows<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("fails", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    compare(&owner, owner.fetch_request(), 2).await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry(LONG)).await?;
    fixture.send_keyed("fails", &["3"]).await?;
    fixture.send_keyed("other", &["4", "5", "6"]).await?;
    fixture
        .send(&[message("7").build()?, message("8").header("a", "b").body("8").build()?])
        .await?;
    fixture.send(&[message("due").key("other").due_at(Timestamp::UNIX_EPOCH).build()?]).await?;
    fixture.subject.insert(PlainRow { headers: "7".to_owned(), ..plain("odd") }).await?;
    // 3 to 8 and `odd`. 1 and 2 are waiting, and a row with a due time is not a ready row.
    compare(&owner, owner.fetch_request(), 7).await?;

    let all = owner.rows().await?;
    let ready: Vec<&Row> = all.iter().filter(|row| !row.waiting).collect();
    let known = FetchRequest { known: vec![ready[1].seq, ready[4].seq], ..owner.fetch_request() };
    compare(&owner, known, 5).await?;
    let mut above = owner.fetch_request();
    above.lanes.iter_mut().for_each(|lane| lane.after = ready[2].seq);
    let rows = ready.iter().filter(|row| row.seq > ready[2].seq).count();
    compare(&owner, above, rows).await?;
    let mut one_lane = owner.fetch_request();
    one_lane.lanes.retain(|lane| lane.lane == ready[0].lane);
    let rows = ready.iter().filter(|row| row.lane == ready[0].lane).count();
    compare(&owner, one_lane, rows).await?;
    let none = FetchRequest { lanes: Vec::new(), ..owner.fetch_request() };
    compare(&owner, none, 0).await
}

/// A quick fetch applies the same limits as a full fetch, and reports truncation.
pub async fn a_quick_fetch_respects_the_fetch_limits<S: OutboxSubject>() -> Result<()> {
    let count = volume(25, 300);
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let sent = (0..20).map(|n| message(&n.to_string()).key("k").body(vec![b'b'; 1_000]).build());
    fixture.send(&sent.collect::<Result<Vec<_>>>()?).await?;
    compare(&owner, FetchRequest { lane_rows_max: 7, ..owner.fetch_request() }, 7).await?;
    compare(&owner, FetchRequest { rows_max: 5, ..owner.fetch_request() }, 5).await?;
    compare(&owner, FetchRequest { bytes_max: 10_500, ..owner.fetch_request() }, 10).await?;
    // More rows than any store's quick path handles.
    let more = (20..count).map(|n| message(&n.to_string()).key("k").build());
    fixture.send(&more.collect::<Result<Vec<_>>>()?).await?;
    compare(&owner, owner.fetch_request(), count).await?;
    let rows = owner.rows().await?;
    let gone = rows.iter().skip(3).map(|row| owner.result(row, published(false)));
    owner.store.outbox().settle(&owner.id, &gone.collect::<Vec<_>>()).await?;
    for _ in 0..volume(2, 40) {
        compare(&owner, owner.fetch_request(), 3).await?;
    }
    Ok(())
}

/// Fetches ready rows both ways, and asserts that both return the same `rows` rows.
async fn compare(owner: &Owner, request: FetchRequest, rows: usize) -> Result<()> {
    let request = FetchRequest { waiting: false, ..request };
    let full = owner.store.outbox().look(&request).await?;
    let quick = owner.store.outbox().look(&FetchRequest { glance: true, ..request }).await?;
    assert_eq!(full.rows.len(), rows, "{full:?}");
    assert_eq!(describe(&quick), describe(&full));
    assert_eq!((quick.truncated, quick.next_due_in), (full.truncated, full.next_due_in));
    Ok(())
}

/// Formats each row for comparison, omitting its age.
fn describe(fetched: &FetchResult) -> Vec<String> {
    let describe_row = |row: &Row| {
        let Row { seq, lane, key, attempts, blocker, waiting, content, .. } = row;
        format!("{seq} {lane:?} {key:?} {attempts} {blocker} {waiting} {content:?}")
    };
    fetched.rows.iter().map(describe_row).collect()
}
