//! Fetches deliveries, on a connection of its own because it blocks while the stream is idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::consumer::{Delivery, Receipt};
use sendoff_core::{Error, Result};
use tokio::time::Instant;

use super::group::{Group, PENDING_MAX};
use super::losses::Losses;
use super::position;
use crate::redis::connection::Connection;
use crate::redis::entry;
use crate::redis::reply::{self, Failure};

/// The longest block, and the pause between two passes over the pending entries.
const POLL: Duration = Duration::from_millis(100);
const COUNT_MAX: usize = 256;

/// The id, the delivery count, and the fields unless the entry was deleted.
type Entry = (String, u64, Option<Vec<Vec<u8>>>);

/// The last delivered id before and after a fetch, the next cursor, the numbers of pending and of
/// deleted entries, and the entries.
type Fetched = (String, String, String, u64, u64, Vec<redis::Value>);

#[derive(Debug)]
pub(super) struct Reader {
    group: Arc<Group>,
    losses: Arc<Losses>,
    connection: Option<Connection>,
    /// Where the pass over the pending entries continues; empty between passes.
    cursor: String,
    next_pass: Instant,
    /// The group's last delivered id after the previous fetch.
    last: Option<String>,
    fetched_at: Instant,
    pub(super) buffer: VecDeque<Delivery>,
    pub(super) error: Option<Error>,
    /// Entries were delivered that the consumer has not seen.
    pub(super) has_gap: bool,
}

impl Reader {
    pub(super) fn new(group: Arc<Group>, losses: Arc<Losses>) -> Self {
        Self {
            group,
            losses,
            connection: None,
            cursor: String::new(),
            next_pass: Instant::now(),
            last: None,
            fetched_at: Instant::now(),
            buffer: VecDeque::new(),
            error: None,
            has_gap: false,
        }
    }

    /// Drops buffered deliveries that another process may have reclaimed by now.
    pub(super) fn drop_expired(&mut self) {
        if !self.buffer.is_empty() && self.fetched_at.elapsed() >= self.group.ack_wait() {
            self.buffer.clear();
            self.has_gap = true;
        }
    }

    pub(super) async fn fill(&mut self, max: usize) {
        self.error = match self.fetch(max.min(COUNT_MAX)).await {
            Ok(Some(entries)) => self.decode(entries).err(),
            Ok(None) => self.group.refusal(),
            Err(failure) => Some(failure.into_error(&self.group.connector.address)),
        };
        self.fetched_at = Instant::now();
    }

    /// Returns `None` if another database owns the group. Any failure drops the connection: the server
    /// may have become a replica.
    async fn fetch(&mut self, count: usize) -> Result<Option<Vec<Entry>>, Failure> {
        let connection = self.group.connector.reuse(self.connection.take()).await?;
        if self.cursor.is_empty() && Instant::now() >= self.next_pass {
            self.cursor.push('-');
        }

        let fetched: Option<Fetched> =
            connection.query(&self.group.fetch(&self.cursor, count)).await?;
        let Some((before, after, cursor, pending, deleted, entries)) = fetched else {
            self.connection = Some(connection);
            return Ok(None);
        };

        self.losses.add_unread(deleted);
        if !std::mem::replace(&mut self.cursor, cursor).is_empty() {
            self.next_pass = Instant::now() + POLL;
        }
        self.has_gap |= self.last.replace(after.clone()) != Some(before);

        if entries.is_empty() && pending >= PENDING_MAX {
            tokio::time::sleep(POLL).await;
        } else if entries.is_empty() {
            connection.query::<()>(&self.group.wait(&after, POLL)).await?;
        }
        self.connection = Some(connection);
        entries
            .into_iter()
            .map(|entry| reply::parse(Some(entry)))
            .collect::<Result<Vec<Entry>, Failure>>()
            .map(Some)
    }

    fn decode(&mut self, entries: Vec<Entry>) -> Result<()> {
        let key = self.group.key.as_str();
        for (id, delivered, fields) in entries {
            let packed = position::of(&id);
            let Some(fields) = fields else {
                tracing::warn!(stream = key, id, "an entry was deleted before it was acknowledged");
                self.losses.add_pending(packed.unwrap_or(u64::MAX));
                continue;
            };

            let defect = packed.is_none().then_some(position::OUT_OF_RANGE);
            let content = entry::decode(&self.group.connector.address, (key, &id), fields, defect)?;
            let position = packed.unwrap_or_else(|| position::stand_in(&id));
            self.buffer.push_back(Delivery { position, delivered, receipt: Receipt(id), content });
        }
        Ok(())
    }
}
