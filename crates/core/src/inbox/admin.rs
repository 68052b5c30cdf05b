//! The inbox's admin API: retention and quarantined messages.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use async_trait::async_trait;

use super::name::ConsumerName;
use crate::error::{Error, Result};
use crate::message::{Headers, Message};
use crate::store::{Finding, QuarantineReason, Which};
use crate::time::Timestamp;

/// The default inbox retention.
pub const INBOX_KEEP_DEFAULT: Duration = Duration::from_secs(7 * 86_400);
/// The minimum inbox retention.
pub const INBOX_KEEP_MIN: Duration = Duration::from_secs(60);

/// The reason of an entry that only waits behind a quarantined message of its key. It counts as
/// requeued, so its consumer handles it once the earlier entries are gone.
pub const HELD: &str = "held";

/// Manages inbox retention and the messages that consumers have quarantined.
///
/// A quarantined message is acknowledged to the broker. It stays in the store until it is requeued
/// (the consumer handles it again) or discarded.
#[async_trait]
pub trait InboxAdmin: fmt::Debug + Send + Sync + 'static {
    /// Returns how long inbox rows are retained. A duplicate that arrives later is handled again.
    ///
    /// # Errors
    /// If the database fails.
    async fn inbox_retention(&self) -> Result<Duration>;

    /// The id under which this database owns its consumer groups at a broker: that of
    /// [its outbox](crate::store::OutboxStore::outbox_id). With `None`, no owner is recorded or checked.
    ///
    /// # Errors
    /// If the database fails.
    async fn database_id(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Sets the inbox retention for all consumers of this store.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] if it is under a minute or over 100 years, or a database
    /// error.
    async fn set_inbox_retention(&self, keep_for: Duration) -> Result<()>;

    /// Deletes up to `rows_max` expired inbox rows and as many expired claims. Returns the count.
    /// Relays and consumers call it periodically.
    ///
    /// # Errors
    /// If the database fails.
    async fn sweep_inbox(&self, rows_max: u32) -> Result<u64>;

    /// Quarantines a message. An existing entry with the same consumer, source and id is
    /// overwritten and must be requeued again.
    ///
    /// # Errors
    /// If the database fails.
    #[doc(hidden)]
    async fn set_aside(&self, what: &QuarantineEntry) -> Result<()>;

    /// Like [`InboxAdmin::set_aside`], but returns `false` and changes nothing if the entry with
    /// that consumer, source and id has another topic, key, headers or body. The check and the
    /// write are atomic. The default makes no check, so a store should override it.
    ///
    /// # Errors
    /// If the database fails.
    async fn try_set_aside(&self, what: &QuarantineEntry) -> Result<bool> {
        self.set_aside(what).await.map(|()| true)
    }

    /// Returns a page of quarantined messages, oldest first, without bodies.
    ///
    /// # Errors
    /// If the database fails.
    async fn quarantined_deliveries(
        &self,
        query: &DeliveryQuery,
    ) -> Result<Vec<QuarantinedDelivery>>;

    /// Requeues quarantined messages and returns the count. Their consumer decodes undecodable
    /// ones again.
    ///
    /// # Errors
    /// If the database fails.
    async fn requeue_deliveries(&self, which: &WhichDelivery) -> Result<u64>;

    /// Deletes quarantined messages and returns the count. A [held](HELD) one is deleted only by its id.
    ///
    /// # Errors
    /// If the database fails.
    async fn discard_deliveries(&self, which: &WhichDelivery) -> Result<u64>;

    /// Returns up to `rows_max` of a consumer's requeued messages, with bodies, in the order they
    /// were quarantined. It leaves out those behind an entry of their line that is not requeued.
    /// It also leaves out the entries up to the position `after`, and the rest of their lines.
    ///
    /// # Errors
    /// If the database fails.
    #[doc(hidden)]
    async fn requeued_deliveries(
        &self,
        consumer: &ConsumerName,
        after: i64,
        rows_max: u32,
    ) -> Result<Vec<Requeued>>;

    /// Deletes a requeued message after it was handled, unless it was quarantined again.
    ///
    /// # Errors
    /// If the database fails.
    async fn settle_requeued(&self, n: i64) -> Result<()>;

    /// Puts a stored entry into a line, which stands for its key. With `is_held`, it becomes [`HELD`],
    /// and the result says whether it was found. The default keeps no lines.
    ///
    /// # Errors
    /// If the database fails.
    async fn put_in_line(&self, entry: &QuarantineEntry, line: i64, is_held: bool) -> Result<bool> {
        let _ = (entry, line, is_held);
        Ok(false)
    }

    /// Returns the oldest entry of the lowest of these lines that has any.
    ///
    /// # Errors
    /// If the database fails. The default always does, so that no message overtakes a quarantined one.
    #[doc(hidden)]
    async fn first_in_line(
        &self,
        consumer: &ConsumerName,
        lines: RangeInclusive<i64>,
    ) -> Result<Option<FirstInLine>> {
        let _ = (consumer, lines);
        Err(Error::invalid("keeping key order", "this store cannot hold a key behind a quarantine")
            .advice("set `consume.continue_after_quarantine`, or use a SQL database as the store"))
    }
}

/// The entry that the other messages of its key wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstInLine {
    /// Its position in the quarantine.
    pub n: i64,
    /// Whether its reason is [`HELD`].
    pub is_held: bool,
}

/// A message to quarantine.
#[derive(Debug, Clone)]
pub struct QuarantineEntry {
    /// The consumer that failed to handle it.
    pub consumer: ConsumerName,
    /// The message. For an undecodable delivery, the source is its origin, the id its position
    /// there, the topic its subject and the body its raw bytes.
    pub message: Message,
    /// The reason for the quarantine.
    pub reason: QuarantineReason,
    /// The text of the last error.
    pub error: String,
    /// The number of handler attempts.
    pub attempts: u32,
}

/// Selects quarantined messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WhichDelivery {
    /// The consumer, or `None` for all.
    pub consumer: Option<ConsumerName>,
    /// The messages to select.
    pub which: Which,
}

/// A query for one page of quarantined messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryQuery {
    /// The consumer, or `None` for all.
    pub consumer: Option<ConsumerName>,
    /// The message id, or `None` for all.
    pub id: Option<String>,
    /// The page starts after this position.
    pub after: i64,
    /// The maximum page size.
    pub rows_max: u32,
}

/// A message that a consumer has quarantined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedDelivery {
    /// Its position in the list.
    pub n: i64,
    /// The consumer that failed to handle it.
    pub consumer: String,
    /// Its id.
    pub id: String,
    /// Its source.
    pub source: String,
    /// Its topic.
    pub topic: String,
    /// Its key.
    pub key: Option<String>,
    /// Its headers.
    pub headers: Headers,
    /// The size of its body.
    pub body_bytes: u64,
    /// The name of its [`QuarantineReason`].
    pub reason: String,
    /// The last error.
    pub error: Option<String>,
    /// The number of handler attempts.
    pub attempts: u32,
    /// When it was quarantined.
    pub quarantined_at: Timestamp,
    /// When it was requeued, if it is waiting for its consumer.
    pub requeued_at: Option<Timestamp>,
}

/// A quarantined message that was requeued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requeued {
    /// Its position, for [`InboxAdmin::settle_requeued`].
    pub n: i64,
    /// The message.
    pub message: Message,
}

/// Checks that the inbox retention `keeps` covers the broker's redelivery period `redelivers`
/// (`None` means forever).
#[must_use]
pub fn judge_inbox_retention(
    keeps: Duration,
    redelivers: Option<Duration>,
    address: &str,
) -> Finding {
    const CHECK: &str = "inbox-retention";
    let keeps_s = keeps.as_secs();
    match redelivers {
        Some(redelivers) if redelivers <= keeps => Finding::ok(
            CHECK,
            format!(
                "inbox retention is {keeps_s} s, {address} can redeliver for {} s",
                redelivers.as_secs()
            ),
        ),
        Some(redelivers) => Finding::failure(
            CHECK,
            format!(
                "{address} can redeliver a message for {} s, but inbox retention is {keeps_s} s: \
                 a late duplicate would be handled again, so consumers refuse to start",
                redelivers.as_secs()
            ),
            "increase the retention (`sendoff inbox retention --keep`), or shorten the stream's \
             max_age",
        ),
        None => Finding::warning(
            CHECK,
            format!(
                "{address} retains messages forever, but inbox retention is {keeps_s} s: after a \
                 longer outage, unacknowledged messages may be handled again"
            ),
            "give the stream a max_age that is not longer than the inbox's retention",
        ),
    }
}

/// Validates an inbox retention. For store implementations.
///
/// # Errors
/// [`crate::ErrorKind::Invalid`] if it is under [`INBOX_KEEP_MIN`] or over 100 years.
pub fn check_inbox_retention(keep_for: Duration) -> Result<()> {
    if keep_for < INBOX_KEEP_MIN || keep_for > Duration::from_secs(100 * 366 * 86_400) {
        return Err(Error::invalid(
            "setting the inbox's retention",
            format!("{keep_for:?} is less than a minute or more than a hundred years"),
        )
        .advice("choose a retention longer than the broker's redelivery period"));
    }
    Ok(())
}
