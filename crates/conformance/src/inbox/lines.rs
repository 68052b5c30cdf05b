//! Lines are optional, so only the stores that keep them run this case.

use sendoff_core::inbox::{FirstInLine, QuarantineEntry, WhichDelivery};
use sendoff_core::store::{QuarantineReason, Which};
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, consumer};
use super::subject::Subject;

/// A held entry is returned, and is not discarded, when the entry before it goes.
pub async fn a_held_entry_waits_for_the_first_of_its_line<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let store = &fixture.store;
    let billing = consumer("billing");
    assert_eq!(store.first_in_line(&billing, i64::MIN..=i64::MAX).await?, None);

    let entry = |id| -> Result<QuarantineEntry> {
        Ok(QuarantineEntry {
            consumer: billing.clone(),
            message: Message::builder("shop", "orders").id(id).build()?,
            reason: QuarantineReason::Attempts,
            error: "as planned".to_owned(),
            attempts: 1,
        })
    };
    for (id, line, is_held) in [("failed", -7, false), ("behind", -7, true), ("free", 8, true)] {
        let entry = entry(id)?;
        store.set_aside(&entry).await?;
        assert!(store.put_in_line(&entry, line, is_held).await?);
    }

    let first = store.first_in_line(&billing, -7..=-7).await?;
    assert!(first.is_some_and(|first| !first.is_held));
    assert_eq!(store.first_in_line(&consumer("shipping"), -7..=-7).await?, None);
    let ready = store.requeued_deliveries(&billing, 0, 10).await?;
    assert_eq!(Vec::from_iter(ready.iter().map(|one| one.message.id())), ["free"]);

    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(store.discard_deliveries(&all).await?, 1);
    let ready = store.requeued_deliveries(&billing, 0, 10).await?;
    assert_eq!(Vec::from_iter(ready.iter().map(|one| one.message.id())), ["behind", "free"]);
    let first = store.first_in_line(&billing, -7..=-7).await?;
    assert_eq!(first, Some(FirstInLine { n: ready[0].n, is_held: true }));

    // A page that follows the start of a line has the other lines, and not the rest of that one.
    store.set_aside(&entry("last")?).await?;
    assert!(store.put_in_line(&entry("last")?, -7, true).await?);
    let next = store.requeued_deliveries(&billing, ready[0].n, 10).await?;
    assert_eq!(Vec::from_iter(next.iter().map(|one| one.message.id())), ["free"]);

    let named = Which::Id { id: "behind".to_owned(), source: None };
    assert_eq!(store.discard_deliveries(&WhichDelivery { consumer: None, which: named }).await?, 1);
    Ok(())
}
