//! The inbox's retention and quarantine.

use std::ops::RangeInclusive;
use std::time::Duration;

use sendoff_core::inbox::{
    ConsumerName, DeliveryQuery, FirstInLine, HELD, QuarantineEntry, QuarantinedDelivery, Requeued,
    WhichDelivery, check_inbox_retention,
};
use sendoff_core::message::{Headers, StoredMessage};
use sendoff_core::store::{Which, clean_error};
use sendoff_core::time::whole_micros;
use sendoff_core::{ErrorKind, Message, Result};

use super::guard::DELETE_RECORD;
use super::{InboxSql, InboxTables, Statement};
use crate::sql::value::{Fields, Value};

/// Takes the values of [`selection`]. A null matches every row.
const SELECTED: &str = "consumer = coalesce(?, consumer) AND id = coalesce(?, id)
    AND source = coalesce(?, source) AND reason = coalesce(?, reason)";

pub(super) fn micros(duration: Duration) -> Value {
    Value::Integer(i64::try_from(whole_micros(duration)).unwrap_or(i64::MAX))
}

/// The retention and the current time. Without the retention's row, records are kept forever.
async fn read_retention<T: InboxTables>(tables: &T) -> Result<Option<Fields>> {
    let sql = format!("SELECT keep_for, {} FROM sendoff_inbox_retention", T::SQL.now);
    Ok(tables.read_inbox("reading the inbox's retention", Statement::new(sql, [])).await?.pop())
}

pub(crate) async fn retention(tables: &impl InboxTables) -> Result<Duration> {
    let row = read_retention(tables).await?;
    row.map_or(Ok(Duration::MAX), |mut row| row.count().map(Duration::from_micros))
}

pub(crate) async fn set_retention(tables: &impl InboxTables, keep_for: Duration) -> Result<()> {
    check_inbox_retention(keep_for)?;
    let sql = "REPLACE INTO sendoff_inbox_retention (one, keep_for) VALUES (1, ?)";
    let set = Statement::new(sql, [micros(keep_for)]);
    tables.write_inbox("setting the inbox's retention", vec![set]).await.map(drop)
}

pub(crate) async fn sweep<T: InboxTables>(tables: &T, rows_max: u32) -> Result<u64> {
    let Some(mut row) = read_retention(tables).await? else { return Ok(0) };
    let (keep_for, now) = (row.integer()?, row.integer()?);
    let cutoff = now.saturating_sub(keep_for);
    let writes = vec![
        Statement::new(T::SQL.sweep_records, [cutoff, rows_max.into()].map(Value::Integer)),
        Statement::new(T::SQL.sweep_claims, [cutoff, now, rows_max.into()].map(Value::Integer)),
    ];
    tables.write_inbox("sweeping the inbox", writes).await
}

const QUARANTINING: &str = "quarantining a message";
/// Takes the values of [`entry`].
const ENTRY: &str = "sendoff_inbox_quarantine
    (reason, error, attempts, consumer, source, id, topic, `key`, headers, body, quarantined_at)";

fn entry(what: &QuarantineEntry) -> [Value; 10] {
    let message = &what.message;
    [
        Value::text(what.reason.as_str()),
        Value::Text(clean_error(&what.error)),
        Value::Integer(what.attempts.into()),
        Value::text(what.consumer.as_str()),
        Value::text(message.source()),
        Value::text(message.id()),
        Value::text(message.topic()),
        Value::maybe(message.key()),
        Value::Text(message.headers().to_json()),
        Value::Blob(message.body().to_vec()),
    ]
}

pub(crate) async fn quarantine<T: InboxTables>(tables: &T, what: &QuarantineEntry) -> Result<()> {
    let InboxSql { now, requarantine, .. } = T::SQL;
    let sql =
        format!("INSERT INTO {ENTRY} VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, {now}) {requarantine}");

    match tables.write_inbox(QUARANTINING, vec![Statement::new(sql, entry(what))]).await {
        Err(error) if error.kind() == ErrorKind::TooLarge => {
            if end_requeue(tables, what).await? {
                Ok(())
            } else {
                Err(error)
            }
        }
        result => result.map(drop),
    }
}

/// Returns a requeued message to its entry without sending the content again. That may no longer fit,
/// because the error is longer or the server's limit is lower.
async fn end_requeue<T: InboxTables>(tables: &T, what: &QuarantineEntry) -> Result<bool> {
    let sql = format!(
        "UPDATE sendoff_inbox_quarantine
            SET reason = ?, error = ?, attempts = ?, quarantined_at = {}, requeued_at = NULL
          WHERE consumer = ? AND source = ? AND id = ? AND topic = ?
            AND coalesce(`key`, '') = coalesce(?, '') AND octet_length(headers) = ? AND octet_length(body) = ?",
        T::SQL.now
    );

    let [names @ .., _headers, _body] = entry(what);
    let sizes = [what.message.headers().to_json().len(), what.message.body().len()];
    let sizes = sizes.map(|bytes| Value::count(bytes as u64));

    let update = Statement::new(sql, Vec::from_iter(names.into_iter().chain(sizes)));
    Ok(tables.write_inbox(QUARANTINING, vec![update]).await? > 0)
}

pub(crate) async fn try_quarantine<T: InboxTables>(
    tables: &T,
    what: &QuarantineEntry,
) -> Result<bool> {
    let InboxSql { now, insert_ignore, .. } = T::SQL;
    let insert =
        format!("{insert_ignore} INTO {ENTRY} VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, {now})");
    let update = format!(
        "UPDATE sendoff_inbox_quarantine
            SET reason = ?, error = ?, attempts = ?, quarantined_at = {now}, requeued_at = NULL
          WHERE consumer = ? AND source = ? AND id = ? AND topic = ?
            AND coalesce(`key`, '') = coalesce(?, '') AND headers = ? AND body = ?"
    );
    // Separate transactions: on MySQL, upgrading the ignored insert's shared lock can deadlock.
    for sql in [insert, update] {
        if tables.write_inbox(QUARANTINING, vec![Statement::new(sql, entry(what))]).await? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) async fn quarantined(
    tables: &impl InboxTables,
    query: &DeliveryQuery,
) -> Result<Vec<QuarantinedDelivery>> {
    let sql =
        "SELECT n, consumer, id, source, topic, `key`, headers, octet_length(body), reason, error,
                      attempts, quarantined_at, requeued_at
                 FROM sendoff_inbox_quarantine
                WHERE n > ? AND consumer = coalesce(?, consumer) AND id = coalesce(?, id)
                ORDER BY n LIMIT ?";
    let values = [
        Value::Integer(query.after),
        Value::maybe(query.consumer.as_ref().map(ConsumerName::as_str)),
        Value::maybe(query.id.as_deref()),
        Value::Integer(query.rows_max.into()),
    ];
    let rows = tables.read_inbox("reading the inbox's quarantine", Statement::new(sql, values));
    rows.await?.into_iter().map(quarantined_row).collect()
}

pub(crate) async fn requeue<T: InboxTables>(tables: &T, which: &WhichDelivery) -> Result<u64> {
    delete_markers(tables, which).await?;

    let sql = format!(
        "UPDATE sendoff_inbox_quarantine SET requeued_at = {}
          WHERE requeued_at IS NULL AND {SELECTED}",
        T::SQL.now
    );
    tables.write_inbox("requeueing deliveries", vec![Statement::new(sql, selection(which))]).await
}

/// Lets rejected messages run again although an attempt has [committed early](super::guard).
async fn delete_markers(tables: &impl InboxTables, which: &WhichDelivery) -> Result<()> {
    const OPERATION: &str = "requeueing deliveries";

    // The range of `_running.` has few rows. The rest of such a name is the start of the consumer's.
    let search = format!(
        "SELECT i.consumer, i.source, i.id FROM sendoff_inbox i
          WHERE i.consumer > '_running.' AND i.consumer < '_running/' AND EXISTS (
                SELECT 1 FROM sendoff_inbox_quarantine q
                 WHERE substr(q.consumer, 1, 246) = substr(i.consumer, 10) AND q.source = i.source AND q.id = i.id
                   AND q.reason = 'permanent' AND q.requeued_at IS NULL AND {SELECTED})
          LIMIT 500"
    );
    let delete = |mut row: Fields| {
        let key: [Value; 3] = std::array::from_fn(|_| Value::Text(text(&mut row)));
        Statement::new(DELETE_RECORD, key)
    };

    loop {
        let markers =
            tables.read_inbox(OPERATION, Statement::new(&search, selection(which))).await?;
        let deletes = Vec::from_iter(markers.into_iter().map(delete));

        if deletes.is_empty() || tables.write_inbox(OPERATION, deletes).await? == 0 {
            return Ok(());
        }
    }
}

pub(crate) async fn discard(tables: &impl InboxTables, which: &WhichDelivery) -> Result<u64> {
    let is_named = matches!(which.which, Which::Id { .. });
    let not_held = if is_named { String::new() } else { format!(" AND reason <> '{HELD}'") };

    let sql = format!("DELETE FROM sendoff_inbox_quarantine WHERE {SELECTED}{not_held}");
    tables.write_inbox("discarding deliveries", vec![Statement::new(sql, selection(which))]).await
}

pub(crate) async fn requeued(
    tables: &impl InboxTables,
    consumer: &ConsumerName,
    after: i64,
    rows_max: u32,
) -> Result<Vec<Requeued>> {
    let sql = "SELECT n, source, id, topic, `key`, headers, body FROM sendoff_inbox_quarantine q
                WHERE consumer = ? AND requeued_at IS NOT NULL AND n > ?
                  AND (SELECT 1 FROM sendoff_inbox_quarantine b
                        WHERE b.consumer = q.consumer AND b.line = q.line AND b.n < q.n
                          AND (b.requeued_at IS NULL OR b.n <= ?)
                        LIMIT 1) IS NULL
                ORDER BY n LIMIT ?";
    let values = [
        Value::text(consumer.as_str()),
        Value::Integer(after),
        Value::Integer(after),
        Value::Integer(rows_max.into()),
    ];
    let rows = tables.read_inbox("reading requeued deliveries", Statement::new(sql, values));

    let mut requeued = Vec::new();
    for mut row in rows.await? {
        let n = row.integer()?;
        match requeued_message(row) {
            Ok(message) => requeued.push(Requeued { n, message }),
            Err(error) => tracing::warn!(n, %error, "skipped an unreadable requeued message"),
        }
    }
    Ok(requeued)
}

pub(crate) async fn settle(tables: &impl InboxTables, n: i64) -> Result<()> {
    let sql = "DELETE FROM sendoff_inbox_quarantine WHERE n = ? AND requeued_at IS NOT NULL";
    let settle = Statement::new(sql, [Value::Integer(n)]);
    tables.write_inbox("settling a requeued delivery", vec![settle]).await.map(drop)
}

pub(crate) async fn put_in_line<T: InboxTables>(
    tables: &T,
    what: &QuarantineEntry,
    line: i64,
    is_held: bool,
) -> Result<bool> {
    let now = T::SQL.now;
    let held =
        if is_held { format!(", reason = '{HELD}', requeued_at = {now}") } else { String::new() };
    let sql = format!(
        "UPDATE sendoff_inbox_quarantine SET line = ?{held} WHERE consumer = ? AND source = ? AND id = ?"
    );

    let values = [
        Value::Integer(line),
        Value::text(what.consumer.as_str()),
        Value::text(what.message.source()),
        Value::text(what.message.id()),
    ];
    let update = Statement::new(sql, values);
    Ok(tables.write_inbox("holding a quarantined message's key", vec![update]).await? > 0)
}

pub(crate) async fn first_in_line(
    tables: &impl InboxTables,
    consumer: &ConsumerName,
    lines: RangeInclusive<i64>,
) -> Result<Option<FirstInLine>> {
    let sql = "SELECT n, reason FROM sendoff_inbox_quarantine
                WHERE consumer = ? AND line >= ? AND line <= ? ORDER BY line, n LIMIT 1";
    let (lowest, highest) = lines.into_inner();
    let values = [Value::text(consumer.as_str()), Value::Integer(lowest), Value::Integer(highest)];

    let query = Statement::new(sql, values);
    let mut rows = tables.read_inbox("looking for a quarantined message of a key", query).await?;
    let Some(mut row) = rows.pop() else { return Ok(None) };
    Ok(Some(FirstInLine { n: row.integer()?, is_held: text(&mut row) == HELD }))
}

fn selection(which: &WhichDelivery) -> [Value; 4] {
    let consumer = which.consumer.as_ref().map(ConsumerName::as_str);
    let (id, source, reason) = match &which.which {
        Which::Id { id, source } => (Some(id.as_str()), source.as_deref(), None),
        Which::Reason(reason) => (None, None, Some(reason.as_str())),
        Which::All => (None, None, None),
    };
    [consumer, id, source, reason].map(Value::maybe)
}

// A damaged value must not hide the other rows of a page.
fn text(row: &mut Fields) -> String {
    row.lossy_text().unwrap_or_default()
}

fn headers(row: &mut Fields) -> Headers {
    Headers::from_json(text(row).as_bytes()).unwrap_or_default()
}

fn quarantined_row(mut row: Fields) -> Result<QuarantinedDelivery> {
    Ok(QuarantinedDelivery {
        n: row.integer()?,
        consumer: text(&mut row),
        id: text(&mut row),
        source: text(&mut row),
        topic: text(&mut row),
        key: row.lossy_text(),
        headers: headers(&mut row),
        body_bytes: row.count()?,
        reason: text(&mut row),
        error: row.lossy_text(),
        attempts: u32::try_from(row.count()?).unwrap_or(u32::MAX),
        quarantined_at: row.time().unwrap_or_default(),
        requeued_at: row.maybe_time().unwrap_or_default(),
    })
}

fn requeued_message(mut row: Fields) -> Result<Message> {
    Message::restore(StoredMessage {
        source: &text(&mut row),
        id: &text(&mut row),
        topic: &text(&mut row),
        key: row.lossy_text().as_deref(),
        headers: Headers::from_json(text(&mut row).as_bytes())?,
        body: row.maybe_bytes().unwrap_or_default().into(),
        due_at: None,
    })
}

/// Implements `InboxAdmin` for a store that implements [`InboxTables`].
macro_rules! impl_inbox_admin {
    ($store:ty) => {
        const _: () = {
            use std::ops::RangeInclusive;
            use std::time::Duration;

            use sendoff_core::Result;
            use sendoff_core::inbox::{
                ConsumerName, DeliveryQuery, FirstInLine, InboxAdmin, QuarantineEntry,
                QuarantinedDelivery, Requeued, WhichDelivery,
            };
            use $crate::sql::inbox::admin;

            #[async_trait::async_trait]
            impl InboxAdmin for $store {
                async fn inbox_retention(&self) -> Result<Duration> {
                    admin::retention(self).await
                }

                async fn database_id(&self) -> Result<Option<String>> {
                    sendoff_core::store::OutboxStore::outbox_id(self).await
                }

                async fn set_inbox_retention(&self, keep_for: Duration) -> Result<()> {
                    admin::set_retention(self, keep_for).await
                }

                async fn sweep_inbox(&self, rows_max: u32) -> Result<u64> {
                    admin::sweep(self, rows_max).await
                }

                async fn set_aside(&self, what: &QuarantineEntry) -> Result<()> {
                    admin::quarantine(self, what).await
                }

                async fn try_set_aside(&self, what: &QuarantineEntry) -> Result<bool> {
                    admin::try_quarantine(self, what).await
                }

                async fn quarantined_deliveries(
                    &self,
                    query: &DeliveryQuery,
                ) -> Result<Vec<QuarantinedDelivery>> {
                    admin::quarantined(self, query).await
                }

                async fn requeue_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
                    admin::requeue(self, which).await
                }

                async fn discard_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
                    admin::discard(self, which).await
                }

                async fn requeued_deliveries(
                    &self,
                    consumer: &ConsumerName,
                    after: i64,
                    rows_max: u32,
                ) -> Result<Vec<Requeued>> {
                    admin::requeued(self, consumer, after, rows_max).await
                }

                async fn settle_requeued(&self, n: i64) -> Result<()> {
                    admin::settle(self, n).await
                }

                async fn put_in_line(
                    &self,
                    what: &QuarantineEntry,
                    line: i64,
                    is_held: bool,
                ) -> Result<bool> {
                    admin::put_in_line(self, what, line, is_held).await
                }

                async fn first_in_line(
                    &self,
                    consumer: &ConsumerName,
                    lines: RangeInclusive<i64>,
                ) -> Result<Option<FirstInLine>> {
                    admin::first_in_line(self, consumer, lines).await
                }
            }
        };
    };
}
pub(crate) use impl_inbox_admin;
