//! Retention of published messages in the memory store.

use std::ops::Bound;

use async_trait::async_trait;

use super::row::Stored;
use super::shared::micros;
use super::state::{Pair, State};
use super::store::MemoryStore;
use super::tables::RetainedRow;
use crate::error::Result;
use crate::message::RESERVED_PREFIX;
use crate::store::{
    Resent, RetainedCursor, RetainedMessage, RetainedQuery, Retention, RetentionAdmin,
};
use crate::time::Timestamp;

impl State {
    /// Retains a published row if retention is enabled.
    pub(super) fn retain_row(&mut self, row: Stored, target: Option<String>, now: Timestamp) {
        let was_retained = self.retained.resent.remove(&row.seq);
        if !self.retained.retention.keeps()
            || was_retained
            || row.plain.topic.starts_with(RESERVED_PREFIX)
        {
            return;
        }
        let n = i64::try_from(self.published).unwrap_or(i64::MAX);
        let mark = RetainedCursor { published_at: micros(now), n, seq: row.seq };
        self.retained.rows.insert(mark, RetainedRow { row, target });
    }

    /// Messages published before this time have expired.
    fn retained_since(&self, now: Timestamp) -> Timestamp {
        now.checked_sub(self.retained.keep_for).unwrap_or(Timestamp::MIN)
    }

    /// Deletes up to `rows_max` retained rows that have expired.
    pub(super) fn sweep_retained(&mut self, now: Timestamp, rows_max: u32) -> u64 {
        let before = self.retained_since(now);
        let mut swept = 0;
        while swept < u64::from(rows_max) {
            let Some(first) = self.retained.rows.first_entry() else { break };
            if first.key().published_at >= before {
                break;
            }
            first.remove();
            swept += 1;
        }
        swept
    }

    /// Returns the latest retained copy of a message.
    pub(super) fn retained_row(&self, id: &str, source: &str) -> Option<&Stored> {
        let rows = self.retained.rows.values().map(|retained| &retained.row);
        rows.rev().find(|row| row.plain.id == id && row.plain.source == source)
    }

    fn resend(&mut self, mark: RetainedCursor, now: Timestamp) -> Resent {
        let Some(retained) = self.retained.rows.get(&mark) else {
            return Resent { gone: 1, ..Resent::default() };
        };
        let mut plain = retained.row.plain.clone();
        let pair = (plain.id.clone(), plain.source.clone());
        if let Some(Pair::Claimed(_) | Pair::Committed { seq: Some(_), .. }) = self.pairs.get(&pair)
        {
            return Resent { waiting: 1, ..Resent::default() };
        }
        plain.due_at = None;
        let row = Stored::new(self.draw(), self.lane_of(&plain), plain, now);
        self.retained.resent.insert(row.seq);
        self.commit(vec![row]);
        Resent { sent: 1, ..Resent::default() }
    }
}

fn shown(mark: RetainedCursor, retained: &RetainedRow) -> RetainedMessage {
    let plain = &retained.row.plain;
    RetainedMessage {
        mark,
        published_at: mark.published_at,
        id: plain.id.clone(),
        source: plain.source.clone(),
        topic: plain.topic.clone(),
        key: plain.key.clone(),
        body_bytes: u64::try_from(plain.body.len()).unwrap_or(u64::MAX),
        sent_at: retained.row.created_at,
        attempts: retained.row.attempts,
        target: retained.target.clone(),
    }
}

#[async_trait]
impl RetentionAdmin for MemoryStore {
    async fn retention(&self) -> Result<Retention> {
        let state = self.shared.lock();
        state.need_schema("reading the retention")?;
        Ok(state.retained.retention)
    }

    async fn set_retention(&self, retention: Retention) -> Result<()> {
        retention.check()?;
        let mut state = self.shared.lock();
        state.need_schema("setting the retention")?;
        state.retained.retention = retention;
        if let Retention::KeepFor(time) = retention {
            state.retained.keep_for = time;
        }
        Ok(())
    }

    async fn kept(&self, query: &RetainedQuery) -> Result<Vec<RetainedMessage>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("reading retained messages")?;
        let after = query.after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = state
            .retained
            .rows
            .range((after, Bound::Unbounded))
            .filter(|(mark, _)| mark.published_at >= state.retained_since(now))
            .filter(|(mark, _)| query.from.is_none_or(|from| mark.published_at >= from))
            .filter(|(mark, _)| query.until.is_none_or(|until| mark.published_at < until))
            .filter(|(_, retained)| query.id.as_ref().is_none_or(|id| retained.row.plain.id == *id))
            .take(usize::try_from(query.rows_max).unwrap_or(usize::MAX))
            .map(|(mark, retained)| shown(*mark, retained))
            .collect();
        Ok(page)
    }

    async fn newest_kept(
        &self,
        before: Option<RetainedCursor>,
        rows_max: u32,
    ) -> Result<Vec<RetainedMessage>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("reading retained messages")?;
        let before = before.map_or(Bound::Unbounded, Bound::Excluded);
        let rows = state.retained.rows.range((Bound::Unbounded, before)).rev();
        let rows = rows.take_while(|(mark, _)| mark.published_at >= state.retained_since(now));
        Ok(rows.take(rows_max as usize).map(|(mark, retained)| shown(*mark, retained)).collect())
    }

    async fn resend(&self, marks: &[RetainedCursor]) -> Result<Resent> {
        let now = self.shared.now();
        let mut marks = marks.to_vec();
        marks.sort_unstable();
        marks.dedup();
        let mut resent = Resent::default();
        {
            let mut state = self.shared.lock();
            state.need_schema("resending retained messages")?;
            for mark in marks {
                let one = state.resend(mark, now);
                resent.sent += one.sent;
                resent.waiting += one.waiting;
                resent.gone += one.gone;
            }
        }
        self.shared.ended.notify_waiters();
        Ok(resent)
    }
}
