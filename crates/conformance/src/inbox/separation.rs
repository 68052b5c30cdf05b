//! A call changes only the record that has its consumer, source and id.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::inbox::{INBOX_KEEP_DEFAULT, QuarantineEntry, WhichDelivery};
use sendoff_core::store::{QuarantineReason, Which};

use super::fixture::{Fixture, consumer, entry, message};
use super::subject::Subject;

const MINUTE: Duration = Duration::from_secs(60);

/// Each differs from the message `1` of `shop` for `billing` in one of its names.
const NEIGHBOURS: [(&str, &str, &str); 3] =
    [("shipping", "shop", "1"), ("billing", "till", "1"), ("billing", "shop", "2")];

/// The consumers and ids of three claims. The others differ from the first in one name.
const CLAIMS: [(&str, &str); 3] = [("billing", "1"), ("shipping", "1"), ("billing", "2")];

/// Otherwise their messages would be applied again.
pub async fn a_sweep_keeps_younger_records_with_similar_names<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.admit("billing", &message("shop", "1")).await?;
    fixture.subject.age(INBOX_KEEP_DEFAULT + MINUTE).await?;
    for (name, source, id) in NEIGHBOURS {
        fixture.admit(name, &message(source, id)).await?;
    }

    fixture.store.sweep_inbox(100).await?;

    for (name, source, id) in NEIGHBOURS {
        let is_new = fixture.admit(name, &message(source, id)).await?;
        assert!(!is_new, "the sweep deleted the young record of {name}, {source} and {id}");
    }
    assert!(fixture.admit("billing", &message("shop", "1")).await?);
    Ok(())
}

/// Taking over one expired claim leaves the others free.
pub async fn a_takeover_takes_one_claim<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;

    for _ in 0..2 {
        for (name, id) in CLAIMS {
            let claim = fixture.store.claim(&consumer(name), id, MINUTE).await?;
            assert!(claim.is_some(), "{id} of {name} must be free");
        }
        fixture.subject.age(2 * MINUTE).await?;
    }
    Ok(())
}

/// The other work stays done.
pub async fn forgetting_clears_one_mark<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    for (name, id) in CLAIMS {
        fixture.store.remember(&consumer(name), id).await?;
    }

    fixture.store.forget(&consumer("billing"), "1").await?;

    for ((name, id), is_done) in CLAIMS.into_iter().zip([false, true, true]) {
        assert_eq!(fixture.store.seen(&consumer(name), id).await?, is_done, "{id} of {name}");
    }
    Ok(())
}

/// Entries with the same content are updated, requeued and settled one by one, and run in their order.
pub async fn quarantined_messages_with_similar_names_stay_apart<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let store = &fixture.store;
    let first = entry("1", QuarantineReason::Attempts);
    store.set_aside(&first).await?;
    for (name, source, id) in NEIGHBOURS {
        let neighbour = QuarantineEntry {
            consumer: consumer(name),
            message: message(source, id),
            ..entry(id, QuarantineReason::Permanent)
        };
        store.set_aside(&neighbour).await?;
    }

    assert!(store.try_set_aside(&QuarantineEntry { attempts: 9, ..first.clone() }).await?);
    let listed = fixture.quarantined().await?;
    let updated = listed.iter().filter(|entry| entry.attempts == 9);
    assert_eq!((listed.len(), updated.count()), (4, 1));

    let of_billing = |which| WhichDelivery { consumer: Some(consumer("billing")), which };
    for which in [
        Which::Id { id: "1".to_owned(), source: Some("till".to_owned()) },
        Which::Reason(QuarantineReason::Attempts),
        Which::All,
    ] {
        assert_eq!(store.requeue_deliveries(&of_billing(which)).await?, 1);
    }

    let mut in_order = fixture.quarantined().await?;
    in_order.retain(|entry| entry.consumer == "billing");
    for expected in in_order {
        let requeued = store.requeued_deliveries(&consumer("billing"), 0, 1).await?;
        assert_eq!(Vec::from_iter(requeued.iter().map(|entry| entry.n)), [expected.n]);
        store.settle_requeued(expected.n).await?;
    }
    assert_eq!(fixture.quarantined().await?.len(), 1);
    Ok(())
}
