//! The admin API of the inbox: retention and the quarantine.
//!
//! Quarantined messages are stored in one partition, in quarantine order. Each also has a lookup
//! row and, once requeued, a row in a partition that its consumer polls.

use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::inbox::{
    ConsumerName, DeliveryQuery, INBOX_KEEP_DEFAULT, InboxAdmin, QuarantineEntry,
    QuarantinedDelivery, Requeued, WhichDelivery, check_inbox_retention,
};
use sendoff_core::message::Headers;
use sendoff_core::store::{Which, clean_error};
use sendoff_core::time::whole_micros;
use sendoff_core::{Error, ErrorKind, Message, Result};

use crate::dynamodb::rows::{Key, Row, bytes, micros, number, text};
use crate::dynamodb::send::{BODY_INLINE_MAX, seq_of, sort_key};
use crate::dynamodb::sql::{self, PARTITION, SORT};
use crate::dynamodb::store::DynamoDbStore;
use crate::dynamodb::table::{Action, Expression, Range, TransactItem};

const READING: &str = "reading the inbox's quarantine";
const CHANGING: &str = "changing the inbox's quarantine";
const QUARANTINE: &str = "quarantining a message";
const RETENTION: &str = "reading the inbox's retention";
/// Rows per query. Each has at most 64 KiB of body.
const PAGE: usize = 100;
/// Attempts to quarantine a message that another call is changing.
const TRIES_MAX: u32 = 6;
/// DynamoDB's limit of 400 KiB for an item, less room for the names and the error.
const CONTENT_BYTES_MAX: usize = 395 << 10;

/// What to do with a quarantined message.
#[derive(Debug, Clone, Copy)]
enum Change {
    Requeue,
    Discard,
}

fn retention_key() -> Key {
    Key::new("inbox", "retention")
}

/// Returns the key of a quarantined message.
fn quarantine_key(n: i64) -> Key {
    Key::new("aside", sort_key(n))
}

/// Returns the key of a quarantined message's lookup row.
fn lookup_key(consumer: &str, source: &str, id: &str) -> Key {
    Key::new(format!("a/{consumer}"), format!("{}/{source}/{id}", source.len()))
}

fn requeued_partition(consumer: &str) -> String {
    format!("r/{consumer}")
}

fn requeued_key(consumer: &str, n: i64) -> Key {
    Key::new(requeued_partition(consumer), sort_key(n))
}

fn delete(key: Key) -> TransactItem {
    TransactItem { key, action: Action::Delete, condition: None }
}

/// Refuses a message whose row would be too large, before any part of its body is written.
fn check_size(message: &Message) -> Result<()> {
    let mut bytes = message.headers().to_json().len();
    if message.body().len() <= BODY_INLINE_MAX {
        bytes += message.body().len();
    }

    if bytes > CONTENT_BYTES_MAX {
        let detail = format!("its item needs {bytes} bytes, the limit is {CONTENT_BYTES_MAX}");
        return Err(Error::new(ErrorKind::TooLarge, QUARANTINE).detail(detail));
    }
    Ok(())
}

fn is_selected(row: &Row, which: &WhichDelivery) -> bool {
    let is = |name: &str, wanted: &str| row.maybe_text(name) == Some(wanted);
    which.consumer.as_ref().is_none_or(|consumer| is("consumer_name", consumer.as_str()))
        && match &which.which {
            Which::All => true,
            Which::Reason(reason) => is("quarantine_why", reason.as_str()),
            Which::Id { id, source } => {
                is("msg_id", id) && source.as_ref().is_none_or(|source| is("msg_source", source))
            }
        }
}

impl DynamoDbStore {
    pub(super) async fn read_retention(&self) -> Result<Duration> {
        let row = self.table.get(RETENTION, &retention_key()).await?;
        let retention = row.map(|row| row.number("keep_us")).transpose()?;
        let retention =
            retention.and_then(|micros| u64::try_from(micros).ok()).map(Duration::from_micros);
        Ok(retention.unwrap_or(INBOX_KEEP_DEFAULT))
    }

    /// Returns a page of quarantined messages after `after`, and the next cursor.
    async fn quarantine_page(&self, after: i64) -> Result<(Vec<Row>, Option<i64>)> {
        let after = sort_key(after);
        let range = Range { after: Some(&after), ..Range::default() };
        let rows = self.table.query(READING, "aside", range, PAGE).await?;
        let last = rows.last().filter(|_| rows.len() == PAGE).map(seq_of).transpose()?;
        Ok((rows, last))
    }

    async fn quarantine_delivery(&self, what: &QuarantineEntry, may_replace: bool) -> Result<bool> {
        check_size(&what.message)?;

        let (consumer, message) = (what.consumer.as_str(), &what.message);
        let at = lookup_key(consumer, message.source(), message.id());
        let mut row = self.queued(message).await?.row;
        row.set("consumer_name", text(consumer));
        row.set("quarantine_why", text(what.reason.as_str()));
        row.set("last_error", text(clean_error(&what.error)));
        row.set("attempt_count", number(i64::from(what.attempts)));
        row.set("quarantined_us", micros(self.now()));
        for _ in 0..TRIES_MAX {
            let there = self.table.get(QUARANTINE, &at).await?;
            let n = match &there {
                Some(there) => there.number("seq_no")?,
                None => self.next_seq(),
            };
            let key = quarantine_key(n);
            row.set(PARTITION, text(key.partition.as_str()));
            row.set(SORT, bytes(&key.sort));
            let before =
                if there.is_some() { self.table.get(QUARANTINE, &key).await? } else { None };
            if !may_replace
                && let Some(before) = &before
                && !self.message_of(before).await?.is_ok_and(|stored| stored == *message)
            {
                return self.forget_body(&row).await.map(|()| false);
            }
            let is_as_read = if there.is_some() { sql::IS_THERE } else { sql::IS_NEW };
            let found = Row::at(&at).with("seq_no", number(n));
            let is_as_read = Some(Expression::plain(is_as_read));
            let parts = [
                TransactItem {
                    key: at.clone(),
                    action: Action::Put(found),
                    condition: is_as_read.clone(),
                },
                TransactItem { key, action: Action::Put(row.clone()), condition: is_as_read },
                delete(requeued_key(consumer, n)),
            ];
            if self.table.transact_if(QUARANTINE, &parts).await? {
                if let Some(before) = before {
                    self.forget_body(&before).await?;
                }
                return Ok(true);
            }
        }
        Err(Error::new(ErrorKind::Conflict, QUARANTINE)
            .subject(&self.table.address)
            .detail(format!("conflicted with other writes {TRIES_MAX} times")))
    }

    /// Requeues or discards the selected messages. Returns the count.
    async fn change_deliveries(&self, which: &WhichDelivery, change: Change) -> Result<u64> {
        let (mut changed_count, mut after) = (0, Some(0));
        while let Some(from) = after {
            let (mut rows, next) = self.quarantine_page(from).await?;
            rows.retain(|row| is_selected(row, which));
            for row in &rows {
                changed_count += u64::from(match change {
                    Change::Requeue => self.requeue_one(row).await?,
                    Change::Discard => self.delete_quarantined(row, sql::IS_THERE).await?,
                });
            }
            after = next;
        }
        Ok(changed_count)
    }

    async fn requeue_one(&self, row: &Row) -> Result<bool> {
        let marker = requeued_key(row.text("consumer_name")?, seq_of(row)?);
        let now = Expression::with(sql::REQUEUE, vec![(":at", micros(self.now()))]);
        let parts = [
            TransactItem {
                key: row.key()?,
                action: Action::Update(now),
                condition: Some(Expression::plain(sql::MAY_REQUEUE)),
            },
            TransactItem { action: Action::Put(Row::at(&marker)), key: marker, condition: None },
        ];
        self.table.transact_if(CHANGING, &parts).await
    }

    /// Deletes a quarantined message and its related rows.
    async fn delete_quarantined(&self, row: &Row, condition: &'static str) -> Result<bool> {
        let consumer = row.text("consumer_name")?;
        let parts = [
            TransactItem { condition: Some(Expression::plain(condition)), ..delete(row.key()?) },
            delete(lookup_key(consumer, row.text("msg_source")?, row.text("msg_id")?)),
            delete(requeued_key(consumer, seq_of(row)?)),
        ];
        let is_gone = self.table.transact_if(CHANGING, &parts).await?;
        if is_gone {
            self.forget_body(row).await?;
        }
        Ok(is_gone)
    }
}

#[async_trait]
impl InboxAdmin for DynamoDbStore {
    async fn inbox_retention(&self) -> Result<Duration> {
        self.read_retention().await
    }

    async fn database_id(&self) -> Result<Option<String>> {
        self.table_id().await.map(Some)
    }

    /// Existing admissions keep their expiry. Running hosts pick up the change within a minute.
    async fn set_inbox_retention(&self, keep_for: Duration) -> Result<()> {
        check_inbox_retention(keep_for)?;
        let retention = i64::try_from(whole_micros(keep_for)).unwrap_or(i64::MAX);
        let row = Row::at(&retention_key()).with("keep_us", number(retention));
        self.table.put("setting the inbox's retention", row).await?;
        self.cache_retention(keep_for);
        Ok(())
    }

    /// The table's TTL deletes expired rows.
    async fn sweep_inbox(&self, _rows_max: u32) -> Result<u64> {
        Ok(0)
    }

    async fn set_aside(&self, what: &QuarantineEntry) -> Result<()> {
        self.quarantine_delivery(what, true).await.map(drop)
    }

    async fn try_set_aside(&self, what: &QuarantineEntry) -> Result<bool> {
        self.quarantine_delivery(what, false).await
    }

    async fn quarantined_deliveries(
        &self,
        query: &DeliveryQuery,
    ) -> Result<Vec<QuarantinedDelivery>> {
        let rows_max = usize::try_from(query.rows_max).unwrap_or(usize::MAX);
        let which = match &query.id {
            Some(id) => Which::Id { id: id.clone(), source: None },
            None => Which::All,
        };
        let which = WhichDelivery { consumer: query.consumer.clone(), which };
        let (mut found, mut after) = (Vec::new(), Some(query.after));
        while let Some(from) = after.filter(|_| found.len() < rows_max) {
            let (rows, next) = self.quarantine_page(from).await?;
            for row in rows.iter().filter(|row| is_selected(row, &which)) {
                if found.len() < rows_max {
                    found.push(quarantined(row)?);
                }
            }
            after = next;
        }
        Ok(found)
    }

    async fn requeue_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
        self.change_deliveries(which, Change::Requeue).await
    }

    async fn discard_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
        self.change_deliveries(which, Change::Discard).await
    }

    async fn requeued_deliveries(
        &self,
        consumer: &ConsumerName,
        after: i64,
        rows_max: u32,
    ) -> Result<Vec<Requeued>> {
        let limit = usize::try_from(rows_max).unwrap_or(usize::MAX);
        let partition = requeued_partition(consumer.as_str());
        let mut requeued = Vec::new();
        let after = sort_key(after);
        let range = Range { after: Some(&after), ..Range::default() };
        for marker in self.table.query(READING, &partition, range, limit).await? {
            let n = seq_of(&marker)?;
            // Another call may have settled or discarded it since, also while its body was read.
            let Some(row) = self.table.get(READING, &quarantine_key(n)).await? else { continue };
            match self.message_of(&row).await? {
                Ok(message) => requeued.push(Requeued { n, message }),
                Err(error) => tracing::warn!(n, %error, "skipped an unreadable requeued message"),
            }
        }
        Ok(requeued)
    }

    async fn settle_requeued(&self, n: i64) -> Result<()> {
        match self.table.get(CHANGING, &quarantine_key(n)).await? {
            Some(row) => self.delete_quarantined(&row, sql::IS_REQUEUED).await.map(drop),
            None => Ok(()),
        }
    }
}

fn quarantined(row: &Row) -> Result<QuarantinedDelivery> {
    Ok(QuarantinedDelivery {
        n: seq_of(row)?,
        consumer: row.text("consumer_name")?.to_owned(),
        id: row.text("msg_id")?.to_owned(),
        source: row.text("msg_source")?.to_owned(),
        topic: row.text("topic_name")?.to_owned(),
        key: row.maybe_text("order_key").map(str::to_owned),
        headers: Headers::from_json(row.text("headers_json")?.as_bytes()).unwrap_or_default(),
        body_bytes: row.count("body_size"),
        reason: row.text("quarantine_why")?.to_owned(),
        error: row.maybe_text("last_error").map(str::to_owned),
        attempts: u32::try_from(row.count("attempt_count")).unwrap_or(u32::MAX),
        quarantined_at: row.time("quarantined_us")?,
        requeued_at: row.maybe_time("requeued_us"),
    })
}
