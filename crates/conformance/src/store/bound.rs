//! Fetch limits, and accurate reporting of truncation (G2).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sendoff_core::Result;
use sendoff_core::store::{FetchRequest, LaneCursor, Row};
use sendoff_core::time::Timestamp;

use super::fetch::spread;
use super::fixture::{Fixture, ids_of, message};
use crate::capability::volume;
use crate::outbox::OutboxSubject;

/// The row limit is respected, truncation is reported, and paging by cursor returns every row.
pub async fn a_fetch_is_bounded_in_rows<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&spread(95)?).await?;
    let owner = fixture.owner().await?;
    let mut request = owner.fetch_request();
    request.rows_max = 10;
    let mut given = BTreeSet::new();
    for round in 1..=10 {
        let fetched = owner.store.outbox().look(&request).await?;
        assert!(fetched.rows.len() <= 10);
        assert!(!fetched.rows.is_empty(), "round {round} gives nothing");
        assert_eq!(fetched.truncated, round < 10, "round {round}");
        for row in &fetched.rows {
            assert!(given.insert(row.seq), "{} is given twice", row.seq);
            advance(&mut request, row);
        }
    }
    assert_eq!(given.len(), 95);
    // A result that exactly fills the limit is not truncated.
    let mut request = owner.fetch_request();
    request.rows_max = 95;
    assert!(!owner.store.outbox().look(&request).await?.truncated);
    Ok(())
}

/// One lane's backlog does not crowd out the others.
pub async fn a_fetch_is_bounded_in_rows_per_lane<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..50 {
        sent.push(message(&format!("{n:03}")).key("hot").build()?);
    }
    sent.push(message("cold").key("cold").build()?);
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    let mut request = owner.fetch_request();
    request.lane_rows_max = 7;
    let fetched = owner.store.outbox().look(&request).await?;
    assert!(fetched.truncated);
    let of =
        |key: &'static str| fetched.rows.iter().filter(move |row| row.key.as_deref() == Some(key));
    assert_eq!(of("hot").filter(|row| fetched.is_cut(row.lane)).count(), 7);
    // In a store of one lane, both keys share it.
    let cold = of("cold").filter(|row| !fetched.is_cut(row.lane)).count();
    assert_eq!(cold, usize::from(S::facts().lanes > 1));
    // A lane that exactly fills its limit is not truncated.
    request.lane_rows_max = if S::facts().lanes > 1 { 50 } else { 51 };
    assert!(!owner.store.outbox().look(&request).await?.truncated);
    Ok(())
}

/// The byte limit covers bodies and headers, across both ready and waiting rows.
pub async fn a_fetch_is_bounded_in_bytes<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut sent = Vec::new();
    for n in 0..20 {
        let due = n % 4 == 3;
        let mut builder =
            message(&format!("{n:03}")).header("filler", "h".repeat(5_000)).body(vec![b'b'; 5_000]);
        if due {
            builder = builder.due_at(Timestamp::UNIX_EPOCH);
        }
        sent.push(builder.build()?);
    }
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    let mut request = owner.fetch_request();
    request.bytes_max = 55_000;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(fetched.rows.len(), 5, "of 10,000 bytes and a little each");
    assert!(fetched.truncated);
    request.ready = false;
    request.bytes_max = 35_000;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(fetched.rows.len(), 3);
    assert_eq!(fetched.next_due_in, Some(Duration::ZERO));
    Ok(())
}

/// The first row is returned even if it exceeds the byte limit.
pub async fn the_first_row_is_given_whatever_it_weighs<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let big = Bytes::from(vec![7_u8; 1 << 20]);
    let sent = [
        message("1").key("k").body(big.clone()).build()?,
        message("2").key("k").body(big.clone()).build()?,
        message("3").key("w").body(big).due_at(Timestamp::UNIX_EPOCH).build()?,
    ];
    fixture.send(&sent).await?;
    let owner = fixture.owner().await?;
    let mut request = owner.fetch_request();
    request.bytes_max = 1;
    let fetched = owner.store.outbox().look(&request).await?;
    assert_eq!(ids_of(&fetched.rows), ["1"]);
    assert!(fetched.truncated);
    request.ready = false;
    assert_eq!(ids_of(&owner.store.outbox().look(&request).await?.rows), ["3"]);
    Ok(())
}

/// A lane reported as fully read has no omitted rows, whichever limit ended the fetch.
pub async fn a_fetch_omits_nothing_from_complete_lanes<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&spread(volume(65, 400))?).await?;
    let owner = fixture.owner().await?;
    let all = owner.rows().await?;
    for (rows_max, lane_rows_max, bytes_max) in
        [(60, 2, usize::MAX), (60, 1_000, usize::MAX), (1_000, 3, usize::MAX), (1_000, 2, 1_500)]
    {
        let request = FetchRequest { rows_max, lane_rows_max, bytes_max, ..owner.fetch_request() };
        let fetched = owner.store.outbox().look(&request).await?;
        assert!(fetched.truncated);
        let given: BTreeSet<i64> = fetched.rows.iter().map(|row| row.seq).collect();
        let left_out = all.iter().filter(|row| !given.contains(&row.seq));
        for row in left_out {
            assert!(
                fetched.is_cut(row.lane),
                "{rows_max} rows, {lane_rows_max} of a lane: {row:?}"
            );
        }
    }
    Ok(())
}

fn advance(request: &mut FetchRequest, row: &Row) {
    let lane = request.lanes.iter_mut().find(|lane| lane.lane == row.lane);
    if let Some(LaneCursor { after, .. }) = lane {
        *after = row.seq;
    }
}
