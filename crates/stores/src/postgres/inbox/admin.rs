//! The inbox admin API: retention and quarantine.

use std::ops::RangeInclusive;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sendoff_core::inbox::{
    ConsumerName, DeliveryQuery, FirstInLine, InboxAdmin, QuarantineEntry, QuarantinedDelivery,
    Requeued, WhichDelivery, check_inbox_retention,
};
use sendoff_core::message::{Headers, StoredMessage};
use sendoff_core::store::{Which, clean_error};
use sendoff_core::time::Timestamp;
use sendoff_core::{Message, Result};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use crate::postgres::admin::count;
use crate::postgres::sql;
use crate::postgres::store::PostgresStore;
use crate::postgres::wire::Json;
use crate::postgres::wire::time;
use crate::sql::time::micros;

impl PostgresStore {
    /// Runs one statement on the admin pool. Returns the number of changed rows.
    pub(super) async fn changed(
        &self,
        operation: &'static str,
        statement: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<u64> {
        let changed = async {
            let mut checkout = self.admin.checkout(operation).await?;
            let statement = checkout.statement(statement).await?;
            let changed = checkout.autocommit(statement.execute(checkout.client(), params)).await;
            let changed = changed.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(changed)
        };
        self.admin.bounded(operation, changed).await
    }
}

#[async_trait]
impl InboxAdmin for PostgresStore {
    async fn inbox_retention(&self) -> Result<Duration> {
        let rows = self.read("reading the inbox's retention", sql::INBOX_RETENTION, &[]).await?;
        // If an operator has deleted the setting's row, nothing expires.
        Ok(rows.first().map_or(Duration::MAX, |row| Duration::from_micros(count(row, 0))))
    }

    async fn database_id(&self) -> Result<Option<String>> {
        sendoff_core::store::OutboxStore::outbox_id(self).await
    }

    async fn set_inbox_retention(&self, keep_for: Duration) -> Result<()> {
        check_inbox_retention(keep_for)?;
        let keep_for = micros(keep_for);
        let operation = "setting the inbox's retention";
        self.changed(operation, sql::INBOX_RETENTION_WRITE, &[&keep_for]).await.map(drop)
    }

    async fn sweep_inbox(&self, rows_max: u32) -> Result<u64> {
        let rows = [i64::from(rows_max)];
        let swept = self.read_by_index("sweeping the inbox", sql::SWEEP_INBOX, &[&rows[0]]).await?;
        Ok(swept.first().map_or(0, |row| count(row, 0)))
    }

    async fn set_aside(&self, entry: &QuarantineEntry) -> Result<()> {
        self.quarantine_delivery(entry, true).await.map(drop)
    }

    async fn try_set_aside(&self, entry: &QuarantineEntry) -> Result<bool> {
        self.quarantine_delivery(entry, false).await
    }

    async fn quarantined_deliveries(
        &self,
        query: &DeliveryQuery,
    ) -> Result<Vec<QuarantinedDelivery>> {
        let consumer = query.consumer.as_ref().map(ConsumerName::as_str);
        let rows_max = i64::from(query.rows_max);
        let params: [&(dyn ToSql + Sync); 4] = [&query.after, &consumer, &query.id, &rows_max];
        let rows = self.read("reading the inbox's quarantine", sql::INBOX_QUARANTINED, &params);
        Ok(rows.await?.iter().map(quarantined).collect())
    }

    async fn requeue_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
        self.repair("requeueing deliveries", sql::INBOX_REQUEUE, which).await
    }

    async fn discard_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
        self.repair("discarding deliveries", sql::INBOX_DISCARD, which).await
    }

    async fn requeued_deliveries(
        &self,
        consumer: &ConsumerName,
        after: i64,
        rows_max: u32,
    ) -> Result<Vec<Requeued>> {
        let rows_max = i64::from(rows_max);
        let params: [&(dyn ToSql + Sync); 3] = [&consumer.as_str(), &rows_max, &after];
        let rows = self.read("reading requeued deliveries", sql::INBOX_REQUEUED, &params).await?;

        let mut requeued = Vec::new();
        for row in &rows {
            let n: i64 = row.get(0);
            match requeued_message(row) {
                Ok(message) => requeued.push(Requeued { n, message }),
                Err(error) => tracing::warn!(n, %error, "skipped an unreadable requeued message"),
            }
        }
        Ok(requeued)
    }

    async fn settle_requeued(&self, n: i64) -> Result<()> {
        self.changed("settling a requeued delivery", sql::INBOX_SETTLE, &[&n]).await.map(drop)
    }

    async fn put_in_line(&self, entry: &QuarantineEntry, line: i64, is_held: bool) -> Result<bool> {
        let message = &entry.message;
        let params: [&(dyn ToSql + Sync); 5] =
            [&entry.consumer.as_str(), &message.source(), &message.id(), &line, &is_held];

        let operation = "holding a quarantined message's key";
        Ok(self.changed(operation, sql::INBOX_PUT_IN_LINE, &params).await? > 0)
    }

    async fn first_in_line(
        &self,
        consumer: &ConsumerName,
        lines: RangeInclusive<i64>,
    ) -> Result<Option<FirstInLine>> {
        let params: [&(dyn ToSql + Sync); 3] = [&consumer.as_str(), lines.start(), lines.end()];

        let operation = "looking for a quarantined message of a key";
        let rows = self.read(operation, sql::INBOX_FIRST_IN_LINE, &params).await?;
        Ok(rows.first().map(|row| FirstInLine { n: row.get(0), is_held: row.get(1) }))
    }
}

impl PostgresStore {
    async fn quarantine_delivery(
        &self,
        entry: &QuarantineEntry,
        may_replace: bool,
    ) -> Result<bool> {
        let message = &entry.message;
        let headers = Json(message.headers().to_json());
        let body: &[u8] = message.body();
        let attempts = i32::try_from(entry.attempts).unwrap_or(i32::MAX);
        let error = clean_error(&entry.error);
        let params: [&(dyn ToSql + Sync); 11] = [
            &entry.consumer.as_str(),
            &message.source(),
            &message.id(),
            &message.topic(),
            &message.key(),
            &headers,
            &body,
            &entry.reason.as_str(),
            &error,
            &attempts,
            &may_replace,
        ];
        Ok(self.changed("quarantining a message", sql::INBOX_QUARANTINE, &params).await? > 0)
    }

    async fn repair(
        &self,
        operation: &'static str,
        statement: &'static str,
        which: &WhichDelivery,
    ) -> Result<u64> {
        let consumer = which.consumer.as_ref().map(ConsumerName::as_str);
        let (id, source, reason) = match &which.which {
            Which::Id { id, source } => (Some(id.as_str()), source.as_deref(), None),
            Which::Reason(reason) => (None, None, Some(reason.as_str())),
            Which::All => (None, None, None),
        };
        let params: [&(dyn ToSql + Sync); 4] = [&consumer, &id, &source, &reason];
        self.changed(operation, statement, &params).await
    }
}

fn headers(row: &Row, column: usize) -> Result<Headers> {
    let json = row.try_get::<_, Json<&[u8]>>(column).map(|Json(text)| text);
    Headers::from_json(json.unwrap_or_default())
}

fn quarantined(row: &Row) -> QuarantinedDelivery {
    QuarantinedDelivery {
        n: row.get(0),
        consumer: row.get(1),
        id: row.get(2),
        source: row.get(3),
        topic: row.get(4),
        key: row.get(5),
        headers: headers(row, 6).unwrap_or_default(),
        body_bytes: count(row, 7),
        reason: row.get(8),
        error: row.get(9),
        attempts: u32::try_from(row.get::<_, i32>(10)).unwrap_or(0),
        quarantined_at: time(row, 11).unwrap_or(Timestamp::UNIX_EPOCH),
        requeued_at: time(row, 12),
    }
}

fn requeued_message(row: &Row) -> Result<Message> {
    Message::restore(StoredMessage {
        source: row.get(1),
        id: row.get(2),
        topic: row.get(3),
        key: row.get(4),
        headers: headers(row, 5)?,
        body: Bytes::copy_from_slice(row.get(6)),
        due_at: None,
    })
}
