//! Decodes stored rows again, so that a requeue delivers them once the layout or the prefix is corrected.
//!
//! The stored row is left as it is: the relay's role may not change a message.

use std::collections::HashMap;

use sendoff_core::Result;
use sendoff_core::store::{Content, Row};

use super::connection::OPERATION;
use super::decode::{UNTRUSTED_SOURCE, USUAL_PREFIX, logical};
use super::project::Column;
use super::source::Source;
use super::spill::Payload;
use crate::postgres::fetch::UNDECODABLE;
use crate::postgres::sql::wal as sql;

const ADVICE: &str = "insert the row again from this message's body, then discard the message";

impl Source {
    /// Replaces the content of each undecodable row that the current layout can read.
    pub(super) async fn reread(&self, rows: &mut [Row]) -> Result<()> {
        let rows = rows.iter_mut().filter(|row| matches!(row.content, Content::Undecodable(_)));
        let mut rows: HashMap<_, _> = rows.map(|row| (row.seq, row)).collect();
        let Some(external) = self.external.as_ref().filter(|_| !rows.is_empty()) else {
            return Ok(());
        };
        let seqs: Vec<i64> = rows.keys().copied().collect();
        let header = UNDECODABLE;

        if self.options.prefix.as_deref() == Some(USUAL_PREFIX) {
            let source = UNTRUSTED_SOURCE;
            let untrusted =
                self.writes.read(OPERATION, sql::UNDECODED, &[&seqs, &source, &header]).await?;
            for stored in untrusted {
                if let Some(row) = rows.remove(&stored.get::<_, i64>(0)) {
                    row.content = logical(stored.get(2), || stored.get(1)).content();
                }
            }
        }

        let name = external.layout.name();
        let stored = self.writes.read(OPERATION, sql::UNDECODED, &[&seqs, &name, &header]).await?;
        if stored.is_empty() {
            return Ok(());
        }
        // A missing table is reported as a gap, and must not stop the outbox's other rows.
        let Some(columns) = self.recent_columns().await? else { return Ok(()) };
        for stored in stored {
            if let Some(row) = rows.remove(&stored.get::<_, i64>(0))
                && let Some(content) = self.decode(&columns, stored.get(1), stored.get(2))
            {
                row.content = content;
            }
        }
        Ok(())
    }

    fn decode(&self, columns: &[Column], id: &str, json: &[u8]) -> Option<Content> {
        let stored: HashMap<String, Option<String>> = serde_json::from_slice(json).ok()?;
        let value = |column: &Column| {
            let value = stored.get(&column.definition.name)?;
            Some((column.clone(), value.as_deref().map(str::as_bytes)))
        };
        let (columns, values): (_, Vec<_>) = columns.iter().filter_map(value).unzip();
        let projection = self.external.as_ref()?.project(columns);
        Some(match projection.read(&values, false, || id.to_owned())? {
            // Settling checks the id, so the row would be published again and again.
            Payload::Message(message) if message.id() != id => Content::Undecodable(format!(
                "message {id:?}: the layout now gives it another id; {ADVICE}"
            )),
            payload => payload.content(),
        })
    }
}
