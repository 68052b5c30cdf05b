//! Refills the streams (`order::stream`) from their keys' held rows, one call at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::relay::lanes::order::{Refill, Source};
use crate::relay::lanes::{Engine, Event, STORE_BACKOFF};
use crate::relay::report::Report;
use crate::store::{Content, FetchResult, HeldRequest, Reading, Row};

/// One refill of all streams is at most this part of the window. Two can be buffered.
const WINDOW_PART: usize = 8;

/// A finished call.
pub(crate) struct Refilled {
    refills: Vec<Refill>,
    bytes_max: usize,
    took: Duration,
    result: Result<FetchResult>,
}

impl Engine {
    pub(super) fn begin_refill(&mut self, now: Instant) {
        if self.fetches.refilling || !self.has_capacity(4, now) {
            return;
        }
        let settings = &self.parts.settings;
        let part = WINDOW_PART * self.targets();
        let limits = (settings.window_rows / part, settings.window_bytes / part);
        let limits = self.fetches.size.limit(limits);
        let lanes = &self.lanes;
        let refills = self.window.refills(limits, |lane, epoch| lanes.serves(lane, epoch), now);
        if refills.is_empty() {
            return;
        }
        let bytes_max = limits.1.min(settings.window_bytes - self.bytes_taken()).max(1);
        let keys = refills.iter().map(|refill| refill.cursor.clone()).collect();
        let request = HeldRequest::new(keys, bytes_max);
        self.fetches.refilling = true;
        self.fetches.reserved += bytes_max;
        self.parts.progress.looks(1);
        let store = self.parts.store.clone();
        self.tasks.spawn(async move {
            let result = store.fetch_held(&request).await;
            Event::Refilled(Refilled { refills, bytes_max, took: now.elapsed(), result })
        });
    }

    pub(crate) fn on_refilled(&mut self, done: Refilled, now: Instant) {
        self.fetches.refilling = false;
        self.fetches.reserved -= done.bytes_max;
        self.fetches.size.observe(done.result.as_ref(), done.bytes_max, done.took, now);
        let response = match done.result {
            Ok(response) => response,
            Err(error) => {
                // Ordinary fetches continue the keys, and decide whether the store is failing.
                done.refills.iter().for_each(|refill| self.window.close_stream(refill));
                self.fetches.not_before = now + STORE_BACKOFF.first;
                self.parts.progress.store_failures(1);
                return self.report(&Report::StoreFailed(error));
            }
        };
        self.parts.progress.read(response.rows.len() as u64);
        self.fetches.read_at = now;
        let mut by_key: HashMap<Option<Arc<str>>, Vec<Row>> = HashMap::new();
        for row in response.rows {
            by_key.entry(row.key.clone()).or_default().push(row);
        }
        for refill in &done.refills {
            let rows = by_key.remove(&Some(Arc::clone(&refill.cursor.key))).unwrap_or_default();
            let is_last = !response.truncated && rows.len() < refill.cursor.rows_max;
            self.buffer_refill(refill, rows, now);
            if is_last {
                self.window.close_stream(refill);
            }
        }
    }

    fn buffer_refill(&mut self, refill: &Refill, rows: Vec<Row>, now: Instant) {
        if !self.lanes.serves(refill.cursor.lane, refill.epoch) {
            return self.window.close_stream(refill);
        }
        // Fetches by root may have left earlier rows of this key unread in another root.
        let by_root = matches!(self.reading(), Reading::Roots(_));
        for row in rows {
            let is_blocker = matches!(row.content, Content::Blocked);
            if self.window.has_passed(refill, row.seq)
                || (by_root && self.window.changes_root(refill, &row.content))
                || (is_blocker && !self.window.has_fetched(refill, row.seq))
            {
                // The key continues from its first blocker, which is fetched as a waiting row.
                self.fetches.waiting_in(now, Duration::ZERO);
                return self.window.close_stream(refill);
            }
            if self.window.stream_to(refill, row.seq, row.content.size_bytes()) {
                let row = Row { blocker: false, waiting: true, ..row };
                self.buffer_row(row, self.fetches.started, Source::Stream);
            }
        }
    }
}
