//! Fair fetches: each topic root gets its own share, however large another root's backlog is.
//!
//! A store without this capability falls back to reading by lane, and returns everything.

use std::time::Duration;

use sendoff_core::message::MessageBuilder;
use sendoff_core::store::{FetchRequest, Outcome, Place, Reading, Share};
use sendoff_core::time::Timestamp;
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, LONG, Owner, SOURCE, id_of, ids_of, published, quarantined, retry};
use crate::capability::by_holds;
use crate::outbox::OutboxSubject;

fn of(root: &str, n: usize) -> MessageBuilder {
    Message::builder(SOURCE, format!("{root}.topic")).id(format!("{root}{n:02}"))
}

/// Builds `first` messages for root `a`, `second` for `b`, and one whose whole topic is `c`.
fn two_roots(
    first: usize,
    second: usize,
    also: impl Fn(MessageBuilder) -> MessageBuilder,
) -> Result<Vec<Message>> {
    let first = (0..first).map(|n| of("a", n));
    let second = (0..second).map(|n| of("b", n));
    let last = Message::builder(SOURCE, "c").id("c00");
    first.chain(second).chain([last]).map(|message| also(message).build()).collect()
}

fn fetch_request(owner: &Owner, rows_max: usize) -> FetchRequest {
    let share = Share { rows_max, bytes_max: 64 << 20 };
    FetchRequest { reading: Reading::Roots(share), ..owner.fetch_request() }
}

/// Ready rows are returned round-robin across roots. A truncated fetch has no horizon, so low
/// watermarks do not advance.
pub async fn of_each_root_the_first_ready_rows_are_given<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&two_roots(40, 2, |message| message)?).await?;
    let owner = fixture.owner().await?;
    let fetched = owner.store.outbox().look(&fetch_request(&owner, 3)).await?;
    if !owner.store.outbox().reads_roots() {
        assert_eq!(fetched.rows.len(), 43);
        return fixture.skip_without("reads_roots");
    }
    assert_eq!(ids_of(&fetched.rows), ["a00", "b00", "c00", "a01", "b01", "a02"]);
    assert!(fetched.truncated && fetched.horizon.is_none());
    assert!(fetched.rows.iter().all(|row| !row.waiting));
    let all = owner.store.outbox().look(&fetch_request(&owner, 40)).await?;
    assert_eq!(all.rows.len(), 43);
    assert!(!all.truncated && all.horizon.is_some());
    // The overall limit drops the last rows of the largest roots.
    let few = owner
        .store
        .outbox()
        .look(&FetchRequest { rows_max: 4, ..fetch_request(&owner, 3) })
        .await?;
    assert_eq!(ids_of(&few.rows), ["a00", "b00", "c00", "a01"]);
    assert!(few.truncated);
    Ok(())
}

/// Waiting rows are shared among roots too, and are returned only once due.
pub async fn of_each_root_the_first_waiting_rows_are_given<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&two_roots(40, 1, |message| message.due_at(Timestamp::UNIX_EPOCH))?).await?;
    let later = fixture.time_in(LONG).await?;
    fixture.send(&[of("d", 0).due_at(later).build()?]).await?;
    let owner = fixture.owner().await?;
    let fetched = owner.store.outbox().look(&fetch_request(&owner, 2)).await?;
    assert!(fetched.rows.iter().all(|row| row.waiting));
    if !owner.store.outbox().reads_roots() {
        assert_eq!(fetched.rows.len(), 42);
        return fixture.skip_without("reads_roots");
    }
    assert_eq!(ids_of(&fetched.rows), ["a00", "b00", "c00", "a01"]);
    assert!(fetched.truncated);
    assert!(fetched.next_due_in.is_some_and(|wait| wait > Duration::ZERO && wait <= LONG));
    let ready = owner
        .store
        .outbox()
        .look(&FetchRequest { waiting: false, ..fetch_request(&owner, 2) })
        .await?;
    assert!(ready.rows.is_empty() && !ready.truncated && ready.next_due_in.is_none());
    Ok(())
}

/// A root's share limits both rows and bytes, and includes rows that the relay already has.
pub async fn known_rows_and_bytes_use_up_a_roots_share<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&two_roots(10, 1, |message| message.body(vec![b'x'; 1_000]))?).await?;
    let owner = fixture.owner().await?;
    let mut fetch_request = fetch_request(&owner, 3);
    fetch_request.known = vec![owner.row("a00").await?.seq, owner.row("a01").await?.seq];
    let fetched = owner.store.outbox().look(&fetch_request).await?;
    if !owner.store.outbox().reads_roots() {
        assert_eq!(fetched.rows.len(), 10);
        return fixture.skip_without("reads_roots");
    }
    assert_eq!(ids_of(&fetched.rows), ["b00", "c00", "a02"]);
    fetch_request.known.clear();
    fetch_request.reading = Reading::Roots(Share { rows_max: 10, bytes_max: 2_500 });
    let fetched = owner.store.outbox().look(&fetch_request).await?;
    assert_eq!(ids_of(&fetched.rows), ["a00", "b00", "c00", "a01"]);
    fetch_request.reading = Reading::Roots(Share { rows_max: 10, bytes_max: 1 });
    let fetched = owner.store.outbox().look(&fetch_request).await?;
    assert_eq!(ids_of(&fetched.rows), ["a00", "b00", "c00"], "no row is too big to leave");
    Ok(())
}

/// Repeated fetches return every row, in order within each root, except blocked ones.
pub async fn repeated_fetches_return_each_roots_rows_in_order<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&two_roots(11, 5, |message| message)?).await?;
    fixture.send(&[of("x", 0).key("k").build()?]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("x00").await?, quarantined()).await?;
    fixture.send(&[of("x", 1).key("k").build()?]).await?;
    let (mut gone, mut blocked) = (Vec::new(), 0);
    loop {
        let rows = owner.store.outbox().look(&fetch_request(&owner, 3)).await?.rows;
        if rows.is_empty() {
            break;
        }
        for row in rows {
            let outcome = match id_of(&row) {
                Some(id) => {
                    gone.push(id.to_owned());
                    published(false)
                }
                None => {
                    blocked += 1;
                    Outcome::Held
                }
            };
            owner.settle(&row, outcome).await?;
        }
    }
    assert_eq!((gone.len(), blocked), (17, by_holds(1, 0)), "{gone:?}");
    for root in ["a", "b"] {
        let of_root: Vec<&String> = gone.iter().filter(|id| id.starts_with(root)).collect();
        assert!(!owner.store.outbox().reads_roots() || of_root.is_sorted(), "{root}: {gone:?}");
    }
    assert_eq!(fixture.place("x01").await?, Some(Place::Held));
    Ok(())
}

/// A row that becomes due waits only for earlier rows of its own root.
pub async fn what_falls_due_joins_behind_what_its_root_sent_before<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&two_roots(5, 1, |message| message.key("k"))?).await?;
    let soon = fixture.time_in(Duration::from_millis(1)).await?;
    let due = ["a", "b"].map(|root| of(root, 90).key(root).due_at(soon).build());
    fixture.send(&due.into_iter().collect::<Result<Vec<_>>>()?).await?;
    fixture.subject.pass(Duration::from_millis(20)).await;
    let later = of("a", 5).build()?;
    fixture.send(&[later]).await?;
    let owner = fixture.owner().await?;
    let can = owner.store.outbox().reads_roots();
    let all = owner.store.outbox().look(&fetch_request(&owner, 40)).await?;
    assert_eq!(all.rows.len(), 10);
    assert!(all.rows[8..].iter().all(|row| row.waiting), "ready rows come first");
    let few = owner.store.outbox().look(&fetch_request(&owner, 2)).await?;
    if can {
        assert_eq!(ids_of(&few.rows), ["a00", "b00", "c00", "a01", "b90"]);
        // All earlier rows now fit, and it does not wait for later ones.
        let enough = owner.store.outbox().look(&fetch_request(&owner, 5)).await?;
        assert!(enough.truncated && ids_of(&enough.rows).iter().any(|id| id == "a90"));
    }
    Ok(())
}

/// A row can be retried before earlier rows of its key were read, as when an operator requeues it.
pub async fn a_retry_waits_only_for_earlier_rows_of_its_root<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let message = |n| of("a", n).key(if n < 4 { "k" } else { "other" }).build();
    fixture.send(&(0..6).map(message).collect::<Result<Vec<_>>>()?).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("a03").await?, retry(Duration::ZERO)).await?;
    fixture.subject.pass(Duration::from_millis(20)).await;
    let store = owner.store.outbox();
    for (share, is_returned) in [(2, !store.reads_roots()), (3, true)] {
        let ids = ids_of(&store.look(&fetch_request(&owner, share)).await?.rows);
        assert_eq!(ids.iter().any(|id| id == "a03"), is_returned, "{ids:?}");
    }
    Ok(())
}
