//! Holds: later messages with the same key wait behind a failed one, in order (G3).

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{Content, Outcome, Place, Which};

use super::fixture::{Fixture, LONG, SHORT, message, published, quarantined, retry};
use crate::capability::{Capability, by_holds, has};
use crate::outbox::OutboxSubject;

/// While a message is retried, its key's later messages are held. They are released in order.
pub async fn a_failing_message_holds_its_followers_until_it_is_published<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    fixture.send_keyed("other", &["4"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry(SHORT)).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 2);
    for id in ["2", "3"] {
        let found = fixture.find(id).await?;
        assert_eq!(found.as_ref().map(|found| found.place), Some(Place::Held));
        assert_eq!(found.and_then(|found| found.held_behind).as_deref(), Some("1"));
    }
    let first = fixture.eventually("its retry", || owner.seen("1")).await?;
    let mut ids = owner.ids().await?;
    ids.sort_unstable();
    assert_eq!(ids, ["1", "4"], "held rows are not given");
    let settled = owner.settle(&first, published(first.blocker)).await?;
    assert_eq!((settled.published, settled.released), (1, by_holds(2, 0)));
    let ids: Vec<String> = owner.drain().await?;
    let of_key: Vec<&String> = ids.iter().filter(|id| *id != "4").collect();
    assert_eq!(of_key, ["2", "3"]);
    assert_eq!(fixture.store.admin().stats().await?.held, 0);
    Ok(())
}

/// A message that failed before keeps holding when it fails again.
pub async fn a_message_that_fails_again_still_holds<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    for _ in 0..3 {
        let row = fixture.eventually("its retry", || owner.seen("1")).await?;
        owner.settle(&row, retry(SHORT)).await?;
        assert_eq!(fixture.store.admin().stats().await?.held, 1);
    }
    let row = fixture.eventually("its retry", || owner.seen("1")).await?;
    owner.settle(&row, quarantined()).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 1);
    assert!(owner.rows().await?.is_empty());
    Ok(())
}

/// A follower sent after the failure is fetched as blocked, held, and released with the rest.
pub async fn a_follower_sent_later_is_held_and_released<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry(SHORT)).await?;
    fixture.send_keyed("k", &["3"]).await?;
    owner.hold_blocked(1).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 2);
    let first = fixture.eventually("its retry", || owner.seen("1")).await?;
    let settled = owner.settle(&first, published(true)).await?;
    assert_eq!(settled.released, by_holds(2, 0));
    assert_eq!(owner.drain().await?, ["2", "3"]);
    Ok(())
}

/// A relay that takes over finds its predecessor's followers held, and later ones blocked.
pub async fn a_new_owner_keeps_the_followers_held<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let dead = fixture.owner().await?;
    let first = dead.row("1").await?;
    dead.settle(&first, retry(LONG)).await?;
    fixture.lapse(&dead).await?;
    fixture.send_keyed("k", &["3"]).await?;
    let successor = fixture.owner().await?;
    successor.hold_blocked(1).await?;
    assert!(successor.rows().await?.is_empty());
    // Renewing a lease releases no row that still has a blocker.
    let mut successor = successor;
    successor.lease(LONG).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 2);
    Ok(())
}

/// A follower with two blockers stays held until both are gone.
pub async fn a_held_message_waits_for_every_blocker_before_it<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let mut owner = fixture.owner().await?;
    let (first, second) = (owner.row("1").await?, owner.row("2").await?);
    owner.settle(&second, quarantined()).await?;
    owner.settle(&first, quarantined()).await?;
    assert_eq!(fixture.store.admin().stats().await?.held, 1);
    let which = Which::Id { id: "1".to_owned(), source: None };
    fixture.store.admin().discard(&which).await?;
    owner.lease(LONG).await?;
    assert_eq!(fixture.place("3").await?, Some(Place::Held));
    assert!(owner.rows().await?.is_empty());
    let repaired = fixture.store.admin().discard(&Which::All).await?;
    assert_eq!((repaired.messages, repaired.released), (1, 1));
    fixture.eventually("it is released", || owner.seen("3")).await?;
    assert_eq!(owner.drain().await?, ["3"]);
    Ok(())
}

/// A row settled as held is not held if it has no blocker, and is fetched again.
pub async fn a_message_is_not_held_behind_nothing<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    fixture.send(&[message("3").build()?]).await?;
    let owner = fixture.owner().await?;
    for id in ["1", "2", "3"] {
        let row = owner.row(id).await?;
        owner.settle(&row, Outcome::Held).await?;
    }
    assert_eq!(fixture.store.admin().stats().await?.held, 0);
    let mut ids = owner.drain().await?;
    ids.sort_unstable();
    assert_eq!(ids, ["1", "2", "3"], "nothing is left behind");
    Ok(())
}

/// One settlement publishes a blocker and holds its follower, in either order. The follower is
/// released with the rest, and nothing overtakes it.
pub async fn one_settlement_can_hold_and_release_a_key<S: OutboxSubject>() -> Result<()> {
    for held_first in [true, false] {
        let fixture = Fixture::<S>::new().await?;
        fixture.send_keyed("k", &["1", "2"]).await?;
        let owner = fixture.owner().await?;
        let first = owner.row("1").await?;
        owner.settle(&first, retry(Duration::ZERO)).await?;
        fixture.send_keyed("k", &["3"]).await?;
        let first = fixture.eventually("its retry", || owner.seen("1")).await?;
        let rows = owner.rows().await?;
        let mut results = vec![owner.result(&first, published(true))];
        for row in rows.iter().filter(|row| matches!(row.content, Content::Blocked)) {
            results.push(owner.result(row, Outcome::Held));
        }
        assert_eq!(results.len(), by_holds(2, 1));
        if held_first {
            results.reverse();
        }
        owner.store.outbox().settle(&owner.id, &results).await?;
        fixture.send_keyed("k", &["4"]).await?;
        assert_eq!(owner.drain_holding().await?, ["2", "3", "4"]);
        assert_eq!(fixture.store.admin().stats().await?.held, 0);
    }
    Ok(())
}

/// One settlement publishes a key's first message and fails its second. Later messages are then
/// held.
pub async fn one_settlement_can_publish_a_message_and_hold_behind_the_next<S: OutboxSubject>()
-> Result<()> {
    for published_first in [true, false] {
        let fixture = Fixture::<S>::new().await?;
        fixture.send_keyed("k", &["1", "2", "3"]).await?;
        let owner = fixture.owner().await?;
        let (first, second) = (owner.row("1").await?, owner.row("2").await?);
        let mut results = vec![
            owner.result(&first, published(false)),
            owner.result(&second, retry(Duration::ZERO)),
        ];
        if !published_first {
            results.reverse();
        }
        owner.store.outbox().settle(&owner.id, &results).await?;
        assert_eq!(fixture.place("3").await?, Some(Place::Held));
        fixture.eventually("its retry", || owner.seen("2")).await?;
        assert_eq!(owner.drain_holding().await?, ["2", "3"]);
    }
    Ok(())
}

/// The owner's next lease call releases held rows whose blocker is gone. It releases them in order,
/// so that new messages do not overtake them.
pub async fn a_lease_releases_held_messages_without_a_blocker<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3"]).await?;
    let mut owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry(LONG)).await?;
    fixture.subject.delete("1").await?;
    owner.lease(LONG).await?;
    fixture.send_keyed("k", &["4"]).await?;
    let second = fixture.eventually("it is released", || owner.seen("2")).await?;
    assert!(second.blocker && second.waiting);
    assert_eq!(owner.ids().await?, ["2"], "the others wait for it");
    assert_eq!(owner.drain_holding().await?, ["2", "3", "4"]);
    assert_eq!(fixture.store.admin().stats().await?.held, 0);
    Ok(())
}

/// A release lowers the lane's low watermark in the same commit. The released rows lie below it, so
/// they would be stranded if the owner crashed at that point.
pub async fn a_release_pulls_the_floor_down<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let mut owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, retry(Duration::ZERO)).await?;
    for lease in &mut owner.lanes {
        lease.floor = first.seq + 1_000;
    }
    owner.lease(SHORT).await?;
    let settled = owner.settle(&first, published(true)).await?;
    assert_eq!((settled.published, settled.released), (1, 1));
    fixture.subject.pass(SHORT * 2).await;
    let successor = fixture.owner().await?;
    for lease in &successor.lanes {
        if lease.lane == first.lane {
            assert!(lease.floor <= first.seq, "{}", lease.floor);
        } else {
            assert_eq!(lease.floor, first.seq + 1_000);
        }
    }
    Ok(())
}

/// A held row that has itself failed is a blocker for its key, but must not wait for itself.
pub async fn a_held_message_that_has_failed_does_not_wait_for_itself<S: OutboxSubject>()
-> Result<()> {
    for by_lease in [false, true] {
        let fixture = Fixture::<S>::new().await?;
        fixture.send_keyed("k", &["1", "2", "3"]).await?;
        let mut owner = fixture.owner().await?;
        let (first, second) = (owner.row("1").await?, owner.row("2").await?);
        owner.settle(&second, retry(SHORT)).await?;
        owner.settle(&first, retry(SHORT)).await?;
        fixture.subject.pass(SHORT * 2).await;
        owner.hold_blocked(1).await?;
        assert_eq!(fixture.store.admin().stats().await?.held, 2);
        let first = fixture.eventually("its retry", || owner.seen("1")).await?;
        owner.settle(&first, published(!by_lease)).await?;
        if by_lease {
            owner.lease(LONG).await?;
        }
        let second = fixture.eventually("it is released", || owner.seen("2")).await?;
        assert!(second.blocker, "it still holds what comes after it");
        assert_eq!(fixture.place("3").await?, Some(Place::Held));
        owner.settle(&second, published(true)).await?;
        assert_eq!(owner.drain().await?, ["3"]);
    }
    Ok(())
}

/// A message that becomes due behind a blocker is held and released like the others.
pub async fn a_message_that_falls_due_is_held_and_released<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let due_at = fixture.time_in(SHORT).await?;
    fixture.send(&[message("due").key("k").due_at(due_at).build()?]).await?;
    fixture.send_keyed("k", &["1"]).await?;
    let owner = fixture.owner().await?;
    let first = owner.row("1").await?;
    owner.settle(&first, quarantined()).await?;
    if has(Capability::StoredHolds) {
        assert_eq!(fixture.store.admin().stats().await?.held, 0, "before its time it is not held");
        fixture
            .eventually("it falls due", || async {
                Ok((!owner.rows().await?.is_empty()).then_some(()))
            })
            .await?;
    } else {
        fixture.subject.pass(SHORT * 2).await;
    }
    owner.hold_blocked(1).await?;
    assert!(owner.rows().await?.is_empty());
    // The blocker was sent later, but still goes first.
    fixture.store.admin().requeue(&Which::All).await?;
    let first = fixture.eventually("it is tried again", || owner.seen("1")).await?;
    let is_free = !matches!(first.content, sendoff_core::store::Content::Blocked);
    assert!(is_free, "each would wait for the other");
    owner.settle(&first, published(first.blocker)).await?;
    fixture.eventually("it is released", || owner.seen("due")).await?;
    assert_eq!(owner.drain().await?, ["due"]);
    Ok(())
}
