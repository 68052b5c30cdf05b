//! Keeps each lane's [`Index`] in step with the table.
//!
//! DynamoDB bills every byte read. So a lane's owner reads the waiting rows once per lease, applies
//! its own writes, and learns of other writes from [`Notice`]s. An occasional reload finds changes
//! that came without a notice.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use sendoff_core::Result;
use sendoff_core::lane::Lane;

use super::index::{ENTRIES_MAX, Entry, Index};
use super::lane_state::{LaneState, Owner};
use super::lease::fence;
use super::notice::{Notice, STABLE_AFTER};
use super::rows::{Key, Row};
use super::send::{PREVIOUS_SEQ, ready, seq_of, sort_key, waiting};
use super::sql;
use super::store::DynamoDbStore;
use super::table::{Action, Ended, Expression, Range, TRANSACT_ITEMS_MAX, TransactItem};

const OPERATION: &str = "reading the queue";
/// How often an idle lane is polled, however often the relay fetches.
pub(super) const IDLE_POLL: Duration = Duration::from_millis(400);
pub(super) const PAGE_ROWS: usize = 1_000;
/// Concurrent single-row requests.
pub(super) const AT_ONCE: usize = 16;
/// Reloads are at least this far apart, and average at most one read unit a second.
const RELOAD_EVERY: Duration = Duration::from_secs(10);
const RELOAD_BYTES_PER_S: u64 = 4_096;

/// One query's worth of messages.
pub(super) struct Page {
    pub(super) rows: Vec<(i64, Row)>,
    /// The last seq covered: `i64::MAX` at the end of the partition.
    pub(super) through: i64,
}

impl DynamoDbStore {
    /// Locks a lane's state and brings its waiting rows up to date.
    pub(super) async fn synced(
        &self,
        lane: Lane,
    ) -> Result<tokio::sync::MutexGuard<'_, LaneState>> {
        let cache = self.cache(lane);
        let mut state = cache.state.lock().await;
        let (owner, now) = (cache.owner().clone(), self.clock.since_boot());
        if state.owner != owner {
            *state = LaneState { owner: owner.clone(), ..LaneState::default() };
        }
        if cache.has_ready.swap(false, Ordering::SeqCst) {
            (state.next_poll, state.was_empty) = (Duration::ZERO, false);
        }
        if cache.has_notices.swap(false, Ordering::SeqCst) {
            state.next_notices = Duration::ZERO;
        }
        if now >= state.next_notices {
            match &owner {
                Some(owner) => self.take_notices(lane, owner, &mut state).await?,
                // Notices are for the owner only.
                None => state.reload(),
            }
            state.next_notices = if state.is_behind { now } else { now + IDLE_POLL };
        }
        if now >= state.next_reload_check && state.loaded_through == i64::MAX {
            state.next_reload_check = now + RELOAD_EVERY;
            self.report_overflow(lane, &state.index);
            let pause = Duration::from_secs(state.index.row_bytes() / RELOAD_BYTES_PER_S);
            if now >= state.loaded_at + pause.max(RELOAD_EVERY) {
                state.reload();
            }
        }
        self.load_waiting(lane, &mut state).await?;
        Ok(state)
    }

    fn report_overflow(&self, lane: Lane, index: &Index) {
        if index.waiting.overflowed || index.ready.len() >= ENTRIES_MAX {
            tracing::error!(
                store = self.table.address,
                %lane,
                limit = ENTRIES_MAX,
                "too many delayed, failed or held messages in one lane; later ones are not \
                 delivered until there is room. Requeue or discard quarantined messages"
            );
        }
    }

    async fn take_notices(&self, lane: Lane, owner: &Owner, state: &mut LaneState) -> Result<()> {
        let limit = TRANSACT_ITEMS_MAX - 1;
        let rows =
            self.table.query(OPERATION, &Notice::partition(lane), Range::default(), limit).await?;
        // Fenced, so that a former owner cannot consume its successor's notices.
        let mut parts = vec![fence(&owner.0, lane, owner.1)];
        for row in &rows {
            match Notice::read(row) {
                Notice::Waiting(seqs) => state.stale.extend(seqs),
                Notice::Late(seqs) => {
                    let ready = &mut state.index.ready;
                    ready.complete = seqs.into_iter().fold(ready.complete, i64::min);
                    state.next_poll = Duration::ZERO;
                }
            }
            parts.push(TransactItem { key: row.key()?, action: Action::Delete, condition: None });
        }
        let deleted =
            !rows.is_empty() && self.table.transact(OPERATION, &parts).await? == Ended::Done;
        state.is_behind = deleted && rows.len() == limit;
        Ok(())
    }

    async fn load_waiting(&self, lane: Lane, state: &mut LaneState) -> Result<()> {
        if state.loaded_through == 0 {
            state.stale.clear();
        }
        while state.loaded_through < i64::MAX {
            let page = self.page(&waiting(lane), state.loaded_through, PAGE_ROWS).await?;
            for (seq, row) in &page.rows {
                state.index.waiting.insert(*seq, Entry::of(row));
            }
            (state.loaded_through, state.loaded_at) = (page.through, self.clock.since_boot());
        }
        while !state.stale.is_empty() {
            let seqs: Vec<i64> = state.stale.iter().copied().take(AT_ONCE).collect();
            let rows = try_join_all(seqs.iter().map(|seq| self.waiting_row(lane, *seq))).await?;
            for (seq, row) in seqs.into_iter().zip(rows) {
                match row {
                    Some(row) => {
                        state.index.ready.remove(seq);
                        state.index.waiting.insert(seq, Entry::of(&row));
                    }
                    None => state.index.waiting.remove(seq),
                }
                state.stale.remove(&seq);
            }
        }
        Ok(())
    }

    pub(super) async fn waiting_row(&self, lane: Lane, seq: i64) -> Result<Option<Row>> {
        self.table.get(OPERATION, &Key::new(waiting(lane), sort_key(seq))).await
    }

    /// Reads and indexes a page of ready rows.
    pub(super) async fn ready_page(
        &self,
        lane: Lane,
        index: &mut Index,
        after: i64,
        limit: usize,
    ) -> Result<Page> {
        let stable = self.seq_before(STABLE_AFTER);
        let page = self.page(&ready(lane), after, limit).await?;
        index.ready.replace((after, page.through), &page.rows, stable);
        Ok(page)
    }

    /// The seq of a row that was sent with this one, must go before it, and was missed by queries.
    ///
    /// A row that is not indexed has usually been published. Unlike a read, a transaction can tell:
    /// it conflicts with one that is still writing the row.
    pub(super) async fn missed_before(
        &self,
        lane: Lane,
        index: &Index,
        row: &Row,
    ) -> Result<Option<i64>> {
        let Some(seq) = row.maybe_number(PREVIOUS_SEQ).filter(|seq| !index.contains(*seq)) else {
            return Ok(None);
        };
        let is_absent = TransactItem {
            key: Key::new(ready(lane), sort_key(seq)),
            action: Action::Check,
            condition: Some(Expression::plain(sql::IS_NEW)),
        };
        Ok((self.table.transact(OPERATION, &[is_absent]).await? != Ended::Done).then_some(seq))
    }

    pub(super) async fn page(&self, partition: &str, after: i64, limit: usize) -> Result<Page> {
        let (rows, has_more) = self
            .table
            .page(OPERATION, partition, &sort_key(after), limit.clamp(1, PAGE_ROWS))
            .await?;
        // An item whose sort key is not a seq is not a message.
        let rows: Vec<_> = rows
            .into_iter()
            .filter_map(|row| Some((seq_of(&row).ok().filter(|seq| *seq > after)?, row)))
            .collect();
        let through = rows.last().filter(|_| has_more).map_or(i64::MAX, |(seq, _)| *seq);
        Ok(Page { rows, through })
    }
}
