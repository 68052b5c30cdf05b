//! Presents an external table's rows to the admin API as messages.

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::store::{
    Holder, MessageStatus, OutboxAdmin, Place, QuarantinedMessage, RepairResult, Schema, Stats,
    Which,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Headers, Message, Result};
use sendoff_stores::{ExternalTable, TableId, TableQuery, TableRow};

/// The rows are paged by offset, so a page reads every row before it.
const ROWS_MAX: u32 = 250_000;

#[derive(Debug)]
pub(super) struct TableOutbox(pub(super) Arc<dyn ExternalTable>);

#[async_trait]
impl OutboxAdmin for TableOutbox {
    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let id = table_id(id.to_owned(), source.map(str::to_owned));
        Ok(self.0.table_rows(&TableQuery::Id(id)).await?.into_iter().map(status).collect())
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let offset = u32::try_from(after_seq.max(0)).unwrap_or(ROWS_MAX);
        let first = TableQuery::Quarantined(offset.saturating_add(rows_max).min(ROWS_MAX));
        let rows = (1..).zip(self.0.table_rows(&first).await?).skip(offset as usize);
        let messages = rows.map(|(seq, row)| {
            let MessageStatus { id, source, topic, attempts, last_error, .. } = status(row);
            QuarantinedMessage {
                seq,
                id,
                source,
                topic,
                attempts,
                error: last_error.unwrap_or_default(),
                reason: "quarantined".to_owned(),
                // A layout does not expose these.
                key: None,
                headers: Headers::new(),
                body_bytes: 0,
                quarantined_at: Timestamp::UNIX_EPOCH,
                holds: 0,
            }
        });
        Ok(messages.collect())
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        Ok(RepairResult {
            messages: self.0.table_requeue(row(which)?.as_ref()).await?,
            released: 0,
        })
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        Ok(RepairResult {
            messages: self.0.table_discard(row(which)?.as_ref()).await?,
            released: 0,
        })
    }

    async fn migrate(&self) -> Result<Schema> {
        unsupported("migrating")
    }

    async fn schema(&self) -> Result<Schema> {
        unsupported("reading the schema version")
    }

    async fn send_all(&self, _: &[Message]) -> Result<()> {
        unsupported("sending messages")
    }

    async fn stats(&self) -> Result<Stats> {
        self.0.count().await
    }

    async fn holders(&self, _: u32) -> Result<Vec<Holder>> {
        unsupported("listing blocking messages")
    }
}

fn unsupported<T>(operation: &'static str) -> Result<T> {
    Err(Error::invalid(operation, "an external table does not support this"))
}

fn row(which: &Which) -> Result<Option<TableId>> {
    match which.clone() {
        Which::All => Ok(None),
        Which::Id { id, source } => Ok(Some(table_id(id, source))),
        Which::Reason(_) => unsupported("selecting by reason"),
    }
}

/// A row without a source is presented with an empty one.
fn table_id(id: String, source: Option<String>) -> TableId {
    TableId { id, source: source.filter(|source| !source.is_empty()) }
}

fn status(row: TableRow) -> MessageStatus {
    let attempts = row.attempts.and_then(|attempts| attempts.try_into().ok()).unwrap_or(0);
    let place = match row.state.as_str() {
        "quarantined" => Place::Quarantined,
        "published" => Place::Gone,
        "hidden" => Place::Held,
        _ if attempts > 0 => Place::Retrying,
        _ => Place::Ready,
    };
    MessageStatus {
        topic: row.topic.unwrap_or_default(),
        attempts,
        last_error: row.error,
        ..MessageStatus::new(row.id, row.source.unwrap_or_default(), place)
    }
}
