//! The consumer quarantine.

use futures_util::future::try_join_all;
use sendoff_core::inbox::{DeliveryPage, DeliveryQuery, QuarantineEntry, WhichDelivery};
use sendoff_core::store::{MessageFilter, QuarantineReason, Which};
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, consumer, entry};
use super::subject::Subject;

fn all() -> WhichDelivery {
    WhichDelivery { consumer: None, which: Which::All }
}

fn of_id(id: &str, source: Option<&str>) -> WhichDelivery {
    let which = Which::Id { id: id.to_owned(), source: source.map(str::to_owned) };
    WhichDelivery { consumer: None, which }
}

/// Quarantined deliveries are listed with all metadata but no body, and can be filtered.
pub async fn quarantined_deliveries_are_listed<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let message = Message::builder("shop", "orders.placed").id("1").key("ada");
    let message = message.header("h", "ü").body(vec![0, 255, 7]).build()?;
    let first = QuarantineEntry { message, ..entry("1", QuarantineReason::Permanent) };
    fixture.store.set_aside(&first).await?;
    fixture.store.set_aside(&entry("2", QuarantineReason::Attempts)).await?;
    let other = QuarantineEntry { consumer: consumer("shipping"), ..first.clone() };
    fixture.store.set_aside(&other).await?;
    let listed = fixture.quarantined().await?;
    assert_eq!(listed.len(), 3);
    let shown = &listed[0];
    assert_eq!((shown.consumer.as_str(), shown.id.as_str()), ("billing", "1"));
    assert_eq!((shown.source.as_str(), shown.topic.as_str()), ("shop", "orders.placed"));
    assert_eq!((shown.key.as_deref(), shown.headers.get("h")), (Some("ada"), Some("ü")));
    assert_eq!((shown.body_bytes, shown.reason.as_str(), shown.attempts), (3, "permanent", 3));
    assert_eq!(shown.error.as_deref(), Some("no such account"));
    assert!(shown.requeued_at.is_none());
    let of_shipping = DeliveryQuery {
        consumer: Some(consumer("shipping")),
        id: Some("1".to_owned()),
        rows_max: 10,
        ..DeliveryQuery::default()
    };
    assert_eq!(fixture.store.quarantined_deliveries(&of_shipping).await?, listed[2..]);

    let mut filter = MessageFilter::default();
    (filter.key, filter.error) = (Some("ada".to_owned()), Some("No Such".to_owned()));
    (filter.topics, filter.scan_max) = (Some("orders.>".parse()?), 2);
    let page = DeliveryPage::read(&*fixture.store, None, &filter).await?;
    assert_eq!((&page.deliveries[..], page.capped), (&listed[..1], true));
    filter.after = page.next_after.unwrap_or(0);
    let page = DeliveryPage::read(&*fixture.store, None, &filter).await?;
    assert_eq!((&page.deliveries[..], page.next_after), (&listed[2..], None));
    Ok(())
}

/// Quarantining a message again updates its entry with the new error, and cancels any requeue.
pub async fn a_delivery_quarantined_twice_is_one_entry<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.store.set_aside(&entry("1", QuarantineReason::Attempts)).await?;
    assert_eq!(fixture.store.requeue_deliveries(&all()).await?, 1);
    let error = "postgres://me:hush@host\0 said no".to_owned();
    let again = QuarantineEntry { error, attempts: 9, ..entry("1", QuarantineReason::Permanent) };
    fixture.store.set_aside(&again).await?;
    let listed = fixture.quarantined().await?;
    assert_eq!(listed.len(), 1);
    assert_eq!((listed[0].reason.as_str(), listed[0].attempts), ("permanent", 9));
    assert_eq!(listed[0].error.as_deref(), Some("postgres://***@host said no"));
    assert!(listed[0].requeued_at.is_none());
    assert!(fixture.store.requeued_deliveries(&consumer("billing"), 0, 10).await?.is_empty());
    Ok(())
}

/// Only the same message updates an entry, also when several arrive at once.
pub async fn a_different_message_with_the_same_id_does_not_replace_an_entry<S: Subject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let draft = |topic: &str| Message::builder("shop", topic).id("1").body(vec![b'a', 255]);
    let mut rivals = Vec::new();
    for message in [
        draft("t"),
        draft("T"),
        draft("t").key("k"),
        draft("t").header("h", "ü"),
        draft("t").body(vec![b'a', 254]),
    ] {
        rivals.push(QuarantineEntry {
            message: message.build()?,
            ..entry("1", QuarantineReason::Attempts)
        });
    }
    let stored = try_join_all(rivals.iter().map(|next| fixture.store.try_set_aside(next))).await?;
    assert_eq!(stored.iter().filter(|is_stored| **is_stored).count(), 1, "{stored:?}");
    for first in &rivals {
        fixture.store.discard_deliveries(&all()).await?;
        assert!(fixture.store.try_set_aside(first).await?);
        fixture.store.requeue_deliveries(&all()).await?;
        for other in rivals.iter().filter(|other| other.message != first.message) {
            assert!(!fixture.store.try_set_aside(other).await?);
        }
        let requeued = fixture.store.requeued_deliveries(&consumer("billing"), 0, 10).await?;
        assert_eq!(requeued[0].message, first.message);
        assert!(
            fixture.store.try_set_aside(&QuarantineEntry { attempts: 9, ..first.clone() }).await?
        );
        let listed = fixture.quarantined().await?;
        assert_eq!((listed.len(), listed[0].attempts, listed[0].requeued_at), (1, 9, None));
    }
    Ok(())
}

/// A requeued message is returned intact to its consumer, and deleted once it is handled.
pub async fn what_is_requeued_goes_to_its_consumer<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let one = entry("1", QuarantineReason::Permanent);
    fixture.store.set_aside(&one).await?;
    fixture.store.set_aside(&entry("2", QuarantineReason::Permanent)).await?;
    assert!(fixture.store.requeued_deliveries(&consumer("billing"), 0, 10).await?.is_empty());
    assert_eq!(fixture.store.requeue_deliveries(&of_id("1", Some("shop"))).await?, 1);
    assert_eq!(fixture.store.requeue_deliveries(&of_id("1", None)).await?, 0, "it was");
    assert!(fixture.store.requeued_deliveries(&consumer("shipping"), 0, 10).await?.is_empty());
    let requeued = fixture.store.requeued_deliveries(&consumer("billing"), 0, 10).await?;
    assert_eq!(requeued.len(), 1);
    assert_eq!(requeued[0].message, one.message);
    let listed = fixture.quarantined().await?;
    assert_eq!(listed.len(), 2, "until it is handled it is there");
    assert!(listed[0].requeued_at.is_some() && listed[1].requeued_at.is_none());
    fixture.store.settle_requeued(requeued[0].n).await?;
    fixture.store.settle_requeued(listed[1].n).await?;
    assert_eq!(fixture.quarantined().await?.len(), 1, "only what was requeued is settled so");
    Ok(())
}

/// Deliveries can be discarded by id, source, reason or consumer.
pub async fn what_is_discarded_is_gone<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    for (id, reason) in [
        ("1", QuarantineReason::Permanent),
        ("2", QuarantineReason::Attempts),
        ("3", QuarantineReason::Attempts),
        ("4", QuarantineReason::Permanent),
    ] {
        fixture.store.set_aside(&entry(id, reason)).await?;
    }
    assert_eq!(fixture.store.discard_deliveries(&of_id("1", Some("mail"))).await?, 0);
    assert_eq!(fixture.store.discard_deliveries(&of_id("1", None)).await?, 1);
    let attempts = Which::Reason(QuarantineReason::Attempts);
    let of_shipping =
        WhichDelivery { consumer: Some(consumer("shipping")), which: attempts.clone() };
    assert_eq!(fixture.store.discard_deliveries(&of_shipping).await?, 0);
    let of_billing = WhichDelivery { consumer: Some(consumer("billing")), which: attempts };
    assert_eq!(fixture.store.discard_deliveries(&of_billing).await?, 2);
    assert_eq!(fixture.store.discard_deliveries(&all()).await?, 1);
    assert!(fixture.quarantined().await?.is_empty());
    Ok(())
}

/// An undecodable delivery can be discarded. A store should also requeue it, so that its consumer
/// can decode it again, but one that was written for 0.1.6 or earlier does not.
pub async fn what_does_not_decode_can_be_discarded<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let undecodable = entry("17", QuarantineReason::Undecodable);
    fixture.store.set_aside(&undecodable).await?;

    let count = fixture.store.requeue_deliveries(&all()).await?;
    let requeued = fixture.store.requeued_deliveries(&undecodable.consumer, 0, 10).await?;
    assert_eq!(count, requeued.len() as u64);

    assert_eq!(fixture.store.discard_deliveries(&all()).await?, 1);
    Ok(())
}
