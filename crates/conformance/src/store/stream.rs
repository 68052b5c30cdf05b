//! Streams: a key's held rows are read and published in place.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::{Content, FetchResult, HeldRequest, KeyCursor, Place, Row};
use sendoff_core::{Message, Relay, Result};

use super::fixture::{Fixture, LONG, Owner, SHORT, ids_of, message, published, retry};
use crate::outbox::OutboxSubject;

/// `None` for a store that does not read held rows, which is optional.
async fn fixture<S: OutboxSubject>() -> Result<Option<Fixture<S>>> {
    let fixture = Fixture::<S>::new().await?;
    let is_supported = fixture.store.outbox().reads_held();
    if !is_supported {
        fixture.skip_without("fetch_held")?;
    }
    Ok(is_supported.then_some(fixture))
}

/// Sends "1" to "5" with one key and fails the first. Returns it once it is due again.
async fn blocker<S: OutboxSubject>(fixture: &Fixture<S>) -> Result<(Owner, Row)> {
    let messages = ["1", "2", "3", "4", "5"].map(|id| message(id).key("k").body("body").build());
    fixture.send(&messages.into_iter().collect::<Result<Vec<Message>>>()?).await?;
    fixture.send_keyed("other", &["6"]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("1").await?, retry(SHORT)).await?;
    let first = fixture.eventually("its retry", || owner.seen("1")).await?;
    Ok((owner, first))
}

async fn held(
    owner: &Owner,
    (of, after): (&Row, i64),
    limits: (usize, usize),
) -> Result<FetchResult> {
    let cursor = KeyCursor::new(of.lane, Arc::from("k"), after, limits.0);
    owner.store.outbox().fetch_held(&HeldRequest::new(vec![cursor], limits.1)).await
}

const ALL: (usize, usize) = (100, 1 << 20);

/// Held rows come in order, within the cursor and the limits. A blocker comes without its message.
pub async fn held_rows_are_read_in_place_within_their_limits<S: OutboxSubject>() -> Result<()> {
    let Some(fixture) = fixture::<S>().await? else { return Ok(()) };
    let (owner, first) = blocker(&fixture).await?;
    let all = held(&owner, (&first, 0), ALL).await?;
    assert!(matches!(all.rows[0].content, Content::Blocked) && all.rows[0].seq == first.seq);
    assert_eq!(ids_of(&all.rows[1..]), ["2", "3", "4", "5"]);
    assert!(!all.truncated);
    let two = held(&owner, (&first, all.rows[1].seq), (2, 1 << 20)).await?;
    assert_eq!((ids_of(&two.rows), two.truncated), (vec!["3".to_owned(), "4".to_owned()], false));
    let one = held(&owner, (&first, first.seq), (100, 1)).await?;
    assert_eq!((ids_of(&one.rows), one.truncated), (vec!["2".to_owned()], true));
    assert_eq!(fixture.store.admin().stats().await?.held, 4, "nothing was written");
    Ok(())
}

/// The first remaining row is always a blocker, so that another relay can continue.
pub async fn publishing_held_rows_keeps_a_blocker_until_the_last_releases<S: OutboxSubject>()
-> Result<()> {
    let Some(fixture) = fixture::<S>().await? else { return Ok(()) };
    let (owner, first) = blocker(&fixture).await?;
    let rows = held(&owner, (&first, first.seq), ALL).await?.rows;
    let results = [&first, &rows[0]].map(|row| owner.result(row, published(false)));
    owner.store.outbox().settle(&owner.id, &results).await?;
    assert!(fixture.eventually("its promotion", || owner.seen("3")).await?.blocker);
    assert_eq!(fixture.store.admin().stats().await?.held, 2);
    let results =
        [owner.result(&rows[1], published(false)), owner.result(&rows[2], published(true))];
    assert_eq!(owner.store.outbox().settle(&owner.id, &results).await?.released, 1);
    assert_eq!(fixture.place("5").await?, Some(Place::Ready));
    Ok(())
}

/// A held row that fails becomes the blocker, and is not promoted ahead of its retry time.
pub async fn a_held_row_that_fails_keeps_its_retry_time<S: OutboxSubject>() -> Result<()> {
    let Some(fixture) = fixture::<S>().await? else { return Ok(()) };
    let (owner, first) = blocker(&fixture).await?;
    let rows = held(&owner, (&first, first.seq), ALL).await?.rows;
    let results = [owner.result(&first, published(false)), owner.result(&rows[0], retry(LONG))];
    owner.store.outbox().settle(&owner.id, &results).await?;
    assert_eq!(fixture.place("2").await?, Some(Place::Retrying));
    assert_eq!(owner.ids().await?, ["6"]);
    Ok(())
}

/// A message behind a slow key's backlog goes first, and that backlog then drains in order.
pub async fn a_busy_key_does_not_starve_the_keys_of_its_lane<S: OutboxSubject>() -> Result<()> {
    const BACKLOG: usize = 600;
    let Some(fixture) = fixture::<S>().await? else { return Ok(()) };
    let keyed = |id: String, key: String| message(&id).key(key).build();
    let busy = (0..BACKLOG).map(|n| keyed(n.to_string(), "busy".to_owned()));
    // Enough keys that some share the busy key's lane.
    let others = (0..320).map(|n| keyed(format!("other{n}"), format!("other{n}")));
    fixture.send(&busy.chain(others).collect::<Result<Vec<Message>>>()?).await?;
    let target = MemoryPublisher::new();
    target.next(200, On::Key("busy".to_owned()), Act::Delay(Duration::from_millis(25)));
    let settings = RelaySettings { window_rows: 128, in_flight_max: 64, ..Default::default() };
    let store = fixture.subject.open().await?.outbox();
    let relay = Relay::builder(store, Arc::new(target.clone())).settings(settings).build()?;
    let counters = relay.run(target.delivered(BACKLOG + 320)).await;
    assert_eq!(counters.settled, BACKLOG as u64 + 320);
    let ids = target.ids();
    let of_busy: Vec<usize> = ids.iter().filter_map(|id| id.parse().ok()).collect();
    assert_eq!(of_busy, Vec::from_iter(0..BACKLOG));
    let after_others = ids.iter().rev().take_while(|id| !id.starts_with("other")).count();
    assert!(after_others >= BACKLOG / 3, "only {after_others} were left for last");
    Ok(())
}
