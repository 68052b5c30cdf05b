//! The admin API of the queue.

use std::collections::{BTreeMap, HashSet};

use async_trait::async_trait;
use sendoff_core::lane::Lane;
use sendoff_core::message::Headers;
use sendoff_core::step::{Step, StepStore};
use sendoff_core::store::{
    Activity, Holder, ListedMessage, MessageFilter, MessagePage, MessageStatus, OutboxAdmin, Place,
    QuarantinedMessage, RepairResult, Schema, Stats, Which,
};
use sendoff_core::{Message, Result};

use super::backlog::{SCAN_MAX, count};
use super::error::is_outage;
use super::index::{Entry, Waiting};
use super::lease::Held;
use super::notice::Notice;
use super::rows::{Row, micros, number};
use super::send::{pair_key, ready, source_in, waiting};
use super::sql;
use super::store::{DynamoDbStore, LANES};
use super::table::{Action, Expression, Range, TransactItem};

const READING: &str = "reading the queue";
const CHANGING: &str = "changing quarantined messages";
/// Messages per commit in a bulk send.
const SEND_AT_ONCE: usize = 500;

/// The most ready rows of one lane that a page of messages scans.
const BROWSE_MAX: u32 = 2_000;

/// A message without its body, and its state.
pub(super) struct Seen {
    lane: Lane,
    seq: i64,
    row: Row,
    pub(super) entry: Entry,
    pub(super) place: Place,
    held_behind: Option<i64>,
}

impl DynamoDbStore {
    /// Reads up to `limit` messages of a partition, without their bodies.
    pub(super) async fn scan_rows(
        &self,
        partition: &str,
        mut after: i64,
        limit: usize,
    ) -> Result<Vec<(i64, Entry, Row)>> {
        let mut rows = Vec::new();
        while after < i64::MAX && rows.len() < limit {
            let page = self.page(partition, after, limit - rows.len()).await?;
            after = page.through;
            for (seq, mut row) in page.rows {
                row.0.remove("body_bytes");
                rows.push((seq, Entry::of(&row), row));
            }
        }
        if rows.len() >= SCAN_MAX {
            tracing::warn!(partition, limit, "scan limit reached; later messages are not included");
        }
        Ok(rows)
    }

    /// Returns a lane's messages, reading at most `limit` rows of each partition.
    pub(super) async fn scan_lane(&self, lane: Lane, limit: usize) -> Result<Vec<Seen>> {
        let rows = self.scan_rows(&ready(lane), 0, limit).await?;
        self.with_waiting(lane, rows, limit).await
    }

    /// Adds up to `limit` waiting messages to a lane's ready `rows`.
    async fn with_waiting(
        &self,
        lane: Lane,
        rows: Vec<(i64, Entry, Row)>,
        limit: usize,
    ) -> Result<Vec<Seen>> {
        // Rows only move from ready to waiting, so reading in that order misses none.
        let waits = self.scan_rows(&waiting(lane), 0, limit).await?;
        let holders = holders(waits.iter().map(|(seq, entry, _)| (*seq, entry)));
        let (mut seen, now) = (BTreeMap::new(), self.now());
        for (seq, entry, row) in rows.into_iter().chain(waits) {
            let holder = holders.holder_of(seq, &entry);
            let place = entry.place(holder.is_some(), now);
            let held_behind = holder.filter(|_| place == Place::Held);
            seen.insert(seq, Seen { lane, seq, row, entry, place, held_behind });
        }
        Ok(seen.into_values().collect())
    }

    /// Returns all messages in seq order.
    async fn seen(&self) -> Result<Vec<Seen>> {
        let mut seen = Vec::new();
        for lane in (0..LANES).map(Lane) {
            seen.extend(self.scan_lane(lane, SCAN_MAX).await?);
        }
        seen.sort_by_key(|one| one.seq);
        Ok(seen)
    }

    /// `seen` must be in seq order.
    fn status(&self, one: &Seen, seen: &[Seen], lanes: &[Held]) -> MessageStatus {
        let row = &one.row;
        let holder =
            one.held_behind.and_then(|seq| seen.binary_search_by_key(&seq, |one| one.seq).ok());
        MessageStatus {
            id: text_of(row, "msg_id"),
            source: text_of(row, "msg_source"),
            place: one.place,
            topic: text_of(row, "topic_name"),
            key: row.maybe_text("order_key").map(str::to_owned),
            seq: Some(one.seq),
            lane: Some(one.lane.0),
            body_bytes: Some(row.count("body_size")),
            sent_at: row.maybe_time("sent_us"),
            due_at: row.maybe_time("due_us"),
            retry_at: row.maybe_time("retry_us"),
            attempts: attempts(row),
            last_error: row.maybe_text("last_error").map(str::to_owned),
            owner: lanes.get(usize::from(one.lane.0)).and_then(|lane| lane.live_owner(self.now())),
            held_behind: holder.map(|at| text_of(&seen[at].row, "msg_id")),
        }
    }

    /// Applies `action` to the messages that are still quarantined, and returns their seqs. A message
    /// that cannot be changed does not stop the others.
    async fn change_quarantined(&self, chosen: &[Seen], action: Action) -> Result<HashSet<i64>> {
        let (mut changed, mut result) = (HashSet::new(), Ok(()));
        for one in chosen {
            let condition = Some(Expression::plain(sql::IS_QUARANTINED));
            let parts = [
                TransactItem { key: one.row.key()?, action: action.clone(), condition },
                self.notice(one.lane, &Notice::Waiting(vec![one.seq])),
            ];
            match self.table.transact_if(CHANGING, &parts).await {
                Ok(true) => {
                    changed.insert(one.seq);
                    self.cache(one.lane).expect_notices();
                    if action == Action::Delete {
                        result = result.and(self.forget_body(&one.row).await);
                    }
                }
                Ok(false) => {}
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => result = Err(error),
            }
        }
        result.map(|()| changed)
    }

    /// Returns the deduplication keys that may match `id`: without a source, its whole partition.
    async fn pairs(&self, id: &str, source: Option<&str>) -> Result<Vec<Row>> {
        let key = pair_key(source.unwrap_or_default(), id);
        match source {
            Some(_) => Ok(self.table.get(READING, &key).await?.into_iter().collect()),
            None => self.table.query(READING, &key.partition, Range::default(), SCAN_MAX).await,
        }
    }
}

impl Seen {
    fn is_quarantined_as(&self, which: &Which) -> bool {
        let is = |name, value: &str| self.row.maybe_text(name) == Some(value);
        self.place == Place::Quarantined
            && match which {
                Which::All => true,
                Which::Reason(reason) => is("quarantine_why", reason.as_str()),
                Which::Id { id, source } => {
                    is("msg_id", id)
                        && source.as_deref().is_none_or(|source| is("msg_source", source))
                }
            }
    }
}

fn holders<'a>(messages: impl Iterator<Item = (i64, &'a Entry)>) -> Waiting {
    let mut holders = Waiting::default();
    for (seq, entry) in messages.filter(|(_, entry)| entry.holds_key) {
        holders.insert(seq, entry.clone());
    }
    holders
}

fn attempts(row: &Row) -> u32 {
    u32::try_from(row.count("attempt_count")).unwrap_or(u32::MAX)
}

fn text_of(row: &Row, name: &str) -> String {
    row.maybe_text(name).unwrap_or_default().to_owned()
}

/// Counts the messages held behind each seq.
fn held_counts(seen: &[Seen]) -> impl Fn(i64) -> u64 {
    let mut counts = BTreeMap::new();
    for holder in seen.iter().filter_map(|one| one.held_behind) {
        *counts.entry(holder).or_insert(0) += 1;
    }
    move |seq| counts.get(&seq).copied().unwrap_or(0)
}

#[async_trait]
impl OutboxAdmin for DynamoDbStore {
    async fn migrate(&self) -> Result<Schema> {
        self.ensure_table().await
    }

    async fn schema(&self) -> Result<Schema> {
        self.table_schema().await
    }

    async fn send_all(&self, messages: &[Message]) -> Result<()> {
        for some in messages.chunks(SEND_AT_ONCE) {
            self.commit(&Step { messages: some.to_vec(), ..Step::default() }).await?;
        }
        Ok(())
    }

    async fn stats(&self) -> Result<Stats> {
        let (lanes_leased, relays, published) = self.activity_counts().await?;
        let counts =
            count(self.seen().await?.iter().map(|one| (&one.entry, one.place)), self.now());
        Ok(Stats { published, lanes: u64::from(LANES), lanes_leased, relays, ..counts })
    }

    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let seen = self.seen().await?;
        let is_it = |one: &&Seen| {
            one.row.maybe_text("msg_id") == Some(id)
                && source.is_none_or(|source| one.row.maybe_text("msg_source") == Some(source))
        };
        let lanes = self.lanes().await?;
        let mut found: Vec<_> =
            seen.iter().filter(is_it).map(|one| self.status(one, &seen, &lanes)).collect();
        for pair in self.pairs(id, source).await? {
            let Some(source) = source_in(&pair, id) else { continue };
            if !pair.is_live(self.now()) || found.iter().any(|one| one.source == source) {
                continue;
            }
            let gone = MessageStatus::new(id.to_owned(), source.to_owned(), Place::Gone);
            found.push(MessageStatus { sent_at: pair.maybe_time("sent_us"), ..gone });
        }
        Ok(found)
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let seen = self.seen().await?;
        let behind = held_counts(&seen);
        let mut found = Vec::new();
        for one in seen.iter().filter(|one| one.place == Place::Quarantined) {
            let (row, seq) = (&one.row, one.seq);
            if seq <= after_seq || found.len() >= usize::try_from(rows_max).unwrap_or(1) {
                continue;
            }
            found.push(QuarantinedMessage {
                seq,
                id: text_of(row, "msg_id"),
                source: text_of(row, "msg_source"),
                topic: text_of(row, "topic_name"),
                key: row.maybe_text("order_key").map(str::to_owned),
                headers: Headers::from_json(text_of(row, "headers_json").as_bytes())
                    .unwrap_or_default(),
                body_bytes: row.count("body_size"),
                reason: text_of(row, "quarantine_why"),
                error: text_of(row, "last_error"),
                attempts: attempts(row),
                quarantined_at: row.time("quarantined_us")?,
                holds: behind(seq),
            });
        }
        Ok(found)
    }

    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        let mut filter = filter.clone();
        filter.scan_max = filter.scan_max.min(BROWSE_MAX);
        let mut seen = Vec::new();
        for lane in (0..LANES).map(Lane) {
            let rows = self.scan_rows(&ready(lane), filter.after, BROWSE_MAX as usize).await?;
            // Any earlier waiting message may hold one on this page.
            seen.extend(self.with_waiting(lane, rows, SCAN_MAX).await?);
        }
        seen.sort_by_key(|one| one.seq);
        let lanes = self.lanes().await?;
        let behind = held_counts(&seen);
        let scanned = seen.iter().filter(|one| one.seq > filter.after).filter_map(|one| {
            let reason = match one.place {
                Place::Quarantined => Some(text_of(&one.row, "quarantine_why")),
                _ if filter.quarantined => return None,
                _ => None,
            };
            Some(ListedMessage::new(self.status(one, &seen, &lanes), reason, behind(one.seq)))
        });
        Ok(filter.page((1..).zip(scanned)))
    }

    async fn activity(&self) -> Result<Activity> {
        self.read_activity().await
    }

    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>> {
        let seen = self.seen().await?;
        let behind = held_counts(&seen);
        let mut holders = Vec::new();
        for one in seen.iter().filter(|one| one.row.flag("holds_key")) {
            let (row, seq) = (&one.row, one.seq);
            holders.push(Holder {
                seq,
                id: text_of(row, "msg_id"),
                source: text_of(row, "msg_source"),
                topic: text_of(row, "topic_name"),
                key: row.maybe_text("order_key").map(str::to_owned),
                place: one.place,
                attempts: attempts(row),
                retry_at: row.maybe_time("retry_us"),
                error: row.maybe_text("last_error").map(str::to_owned),
                holds: behind(seq),
            });
        }
        let first_retry = holders.iter().find(|one| one.place == Place::Retrying).cloned();
        holders.retain(|holder| holder.holds > 0);
        holders.sort_by_key(|holder| std::cmp::Reverse(holder.holds));
        holders.truncate(usize::try_from(rows_max).unwrap_or(1));
        let first_retry =
            first_retry.filter(|first| holders.iter().all(|one| one.seq != first.seq));
        holders.extend(first_retry);
        Ok(holders)
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        let mut seen = self.seen().await?;
        seen.retain(|one| one.is_quarantined_as(which));
        let values = vec![(":zero", number(0)), (":now", micros(self.now()))];
        let retry = Action::Update(Expression::with(sql::RETRY_NOW, values));
        let requeued = self.change_quarantined(&seen, retry).await?;
        Ok(RepairResult { messages: requeued.len() as u64, released: 0 })
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        let (chosen, rest): (Vec<_>, Vec<_>) =
            self.seen().await?.into_iter().partition(|one| one.is_quarantined_as(which));
        let deleted = self.change_quarantined(&chosen, Action::Delete).await?;
        let holders = holders(rest.iter().map(|one| (one.seq, &one.entry)));
        let mut changed_count = RepairResult { messages: deleted.len() as u64, released: 0 };
        for one in
            rest.iter().filter(|one| one.held_behind.is_some_and(|seq| deleted.contains(&seq)))
        {
            changed_count.released += u64::from(holders.holder_of(one.seq, &one.entry).is_none());
        }
        Ok(changed_count)
    }
}
