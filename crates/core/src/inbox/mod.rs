//! The inbox: a message's effects are applied once per consumer, however often it is delivered.
//!
//! A consumer *admits* (records) a message in the transaction that applies its effects. Once that
//! commits, admitting it again returns `false`, so duplicates can be skipped. A rollback removes
//! the record, so the message can be retried.
//!
//! Handlers need only [`Inbox::admit`]. [`InboxAdmin`] manages retention and quarantined messages.
//! [`ClaimAdmin`] provides time-limited claims for work outside this store's transactions.
//!
//! ```
//! use sendoff_core::inbox::{ConsumerName, Inbox};
//! # use sendoff_core::memory::MemoryStore;
//! # use sendoff_core::Message;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> sendoff_core::Result<()> {
//! # let store = MemoryStore::new();
//! # let message = Message::builder("shop", "orders.placed").id("order-1").build()?;
//! let billing = ConsumerName::new("billing")?;
//! for first in [true, false] {
//!     let mut transaction = store.begin();
//!     assert_eq!(Inbox::admit(&mut transaction, &billing, &message).await?, first);
//!     // Apply the message here if it was admitted.
//!     transaction.commit().await?;
//! }
//! # Ok(()) }
//! ```
//!
//! For receiving and retrying messages, see [`crate::consumer`].

mod admin;
mod browse;
mod claim;
mod name;
mod port;
mod seen;

pub use admin::{
    DeliveryQuery, FirstInLine, HELD, INBOX_KEEP_DEFAULT, INBOX_KEEP_MIN, InboxAdmin,
    QuarantineEntry, QuarantinedDelivery, Requeued, WhichDelivery, check_inbox_retention,
    judge_inbox_retention,
};
pub use browse::DeliveryPage;
pub use claim::{CLAIM_ID_BYTES_MAX, Claim, ClaimAdmin, check_claim};
pub use name::{CONSUMER_BYTES_MAX, ConsumerName};
pub use port::{BlockingInboxTransaction, InboxTransaction};
pub use seen::{ClaimingSet, SeenSet};

use crate::message::Message;

/// Deduplicates messages inside the handler's transaction.
#[derive(Debug, Clone, Copy)]
pub struct Inbox;

impl Inbox {
    /// Records the message for this consumer. Returns `false` if the same source and id were
    /// already recorded, by a committed transaction or by this one.
    ///
    /// If an open transaction has admitted the same message, this waits for it, then returns
    /// `false` after a commit or `true` after a rollback. Avoid slow calls while the transaction is
    /// open.
    ///
    /// # Errors
    /// The driver's error. At PostgreSQL's stricter isolation levels, a concurrent admission is a
    /// serialization failure (40001): retry the transaction. On SQLite, use `BEGIN IMMEDIATE`,
    /// since upgrading a read transaction after another write fails as busy.
    pub async fn admit<D, T: InboxTransaction<D>>(
        transaction: &mut T,
        consumer: &ConsumerName,
        message: &Message,
    ) -> Result<bool, T::Error> {
        transaction.admit(consumer, message.source(), message.id()).await
    }

    /// [`Inbox::admit`] for any event identified by `source` and `id`.
    ///
    /// # Errors
    /// See [`Inbox::admit`].
    pub async fn admit_pair<D, T: InboxTransaction<D>>(
        transaction: &mut T,
        consumer: &ConsumerName,
        source: &str,
        id: &str,
    ) -> Result<bool, T::Error> {
        transaction.admit(consumer, source, id).await
    }

    /// [`Inbox::admit`] for blocking drivers such as rusqlite.
    ///
    /// # Errors
    /// See [`Inbox::admit`].
    pub fn admit_blocking<D, T: BlockingInboxTransaction<D>>(
        transaction: &T,
        consumer: &ConsumerName,
        message: &Message,
    ) -> Result<bool, T::Error> {
        transaction.admit(consumer, message.source(), message.id())
    }

    /// [`Inbox::admit_pair`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Inbox::admit`].
    pub fn admit_pair_blocking<D, T: BlockingInboxTransaction<D>>(
        transaction: &T,
        consumer: &ConsumerName,
        source: &str,
        id: &str,
    ) -> Result<bool, T::Error> {
        transaction.admit(consumer, source, id)
    }
}
