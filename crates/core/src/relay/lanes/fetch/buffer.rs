//! Applies a finished call to the window, the lanes and the schedule.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::call::Completed;
use super::delayed::Coverage;
use super::held::Refilled;
use super::route::Router;
use super::{Ended, Fetcher, Found, Read};
use crate::error::Result;
use crate::relay::lanes::config::STORE_BACKOFF;
use crate::relay::lanes::control::pause::Pauses;
use crate::relay::lanes::order::{Offered, Rewind, Source};
use crate::relay::lanes::tables::Tables;
use crate::relay::lanes::watermark::{Fetched, NO_READY_ROWS};
use crate::relay::report::Report;
use crate::store::delivery::Original;
use crate::store::{FetchResult, LaneCursor, Reading};

impl Fetcher {
    pub(crate) fn ended(
        &mut self,
        Read(ended): Read,
        tables: &mut Tables,
        pauses: &Pauses,
        now: Instant,
    ) -> Result<Found> {
        self.catch_up(tables);
        let is_scan = matches!(*ended, Ended::Scan(_));
        let found = match *ended {
            Ended::Scan(done) => self.scanned(done, tables, now),
            Ended::Refill(done) => {
                self.refilled(done, tables, pauses, now);
                Ok(Found::Other)
            }
            Ended::Fetch { done, is_last, was_woken } => {
                let (newest, took) = (tables.lanes.newest(), done.took());
                let found = self.fetched(done, is_last, tables, pauses, now);
                // Rows that are read again, as during an outage, must not keep the polls quick.
                self.schedule.adapt(tables.lanes.newest() > newest && !was_woken, took, now);
                found
            }
        };
        self.is_reading &= is_scan;
        found.inspect_err(|_| {
            self.failures += 1;
            self.not_before = now + STORE_BACKOFF.wait_with_jitter(self.failures);
            self.want();
            tables.lanes.assume_crash();
        })
    }

    fn scanned(
        &mut self,
        done: Completed,
        Tables { lanes, window, .. }: &mut Tables,
        now: Instant,
    ) -> Result<Found> {
        self.scans.ended(done.took(), now);
        let Some(response) = done.result? else { return Ok(Found::Idle) };
        self.failures = 0;
        for lane in lanes.scanned(&done.request.lanes, &response, &done.on_boot_clock) {
            window.rewind(lane, Rewind::Lane);
        }
        if !response.rows.is_empty() {
            self.want();
        }
        Ok(Found::Other)
    }

    fn refilled(&mut self, done: Refilled, tables: &mut Tables, pauses: &Pauses, now: Instant) {
        let Tables { lanes, window, sinks } = tables;
        let router = Router::new(&self.parts, sinks, pauses, now);
        match done.buffer(&self.parts, lanes, window, &router, &mut self.size) {
            // The key continues from its first blocker, which is fetched as a waiting row.
            Ok(true) => self.want_waiting(now),
            Ok(false) => {}
            // Fetches continue the keys, and decide whether the store is failing.
            Err(error) => {
                self.not_before = now + STORE_BACKOFF.first;
                self.parts.progress.store_failures(1);
                self.parts.emit(&Report::StoreFailed(error));
            }
        }
    }

    fn fetched(
        &mut self,
        mut done: Completed,
        is_last: bool,
        tables: &mut Tables,
        pauses: &Pauses,
        now: Instant,
    ) -> Result<Found> {
        let Some(result) = std::mem::replace(&mut done.result, Ok(None)).transpose() else {
            return Ok(Found::Idle);
        };
        self.size.observe(result.as_ref(), done.request.bytes_max, done.took());
        let response = result?;
        self.failures = 0;
        self.reread(&done.passed.found, tables, now);
        self.reroute(tables, now);
        let is_empty = response.rows.is_empty() && !response.truncated;
        let (from, ended) = (&mut done.request.lanes, self.senders.checked(&done.check, now));
        let skipped = |seq| from.iter().any(|lane| seq < lane.after && lane.after != NO_READY_ROWS);
        let missed_a_sender = ended.is_some_and(skipped);
        let cut = from.iter().filter(|from| response.is_cut(from.lane));
        self.backlogged = cut.count() + self.capped.len();
        let Tables { lanes, window, .. } = tables;
        from.retain(|from| lanes.accepts(from.lane));
        if missed_a_sender {
            self.want();
            self.want_waiting(now);
        } else if lanes.has_wrong_floors(from, &response) {
            tracing::warn!(
                event = "sequence_rewound",
                "sequence numbers went backwards, as after a restore; rescanning the outbox"
            );
            lanes.clear_floors();
            lanes.iter().for_each(|(lane, _)| window.rewind(lane, Rewind::Lane));
            self.want();
            self.want_waiting(now);
        } else {
            self.schedule.fetched(&done, &response, self.backlogged > 0, now);
            self.buffer(&done, response, tables, pauses, now);
        }
        // Last, because a sender may have ended after this very fetch had read its range.
        ended.inspect(|seq| tables.lanes.reread_above(*seq));
        Ok(if is_empty && is_last { Found::Drained } else { Found::Other })
    }

    /// Reads lanes again from below the rows that fetches have passed. The current fetch's rows of
    /// those lanes are no longer accepted.
    fn reread(&mut self, lanes: &[LaneCursor], tables: &mut Tables, now: Instant) {
        if lanes.is_empty() {
            return;
        }

        for from in lanes {
            tables.lanes.lower_floor(from.lane, from.after);
            tables.window.rewind(from.lane, Rewind::Lane);
        }
        self.catch_up(tables);
        self.want();
        self.want_waiting(now);
    }

    /// Fetches the queued rows again if some of them wait for a target that no longer gets their topic.
    fn reroute(&mut self, tables: &mut Tables, now: Instant) {
        let Some(subscribers) = self.parts.subscribers.take_change() else { return };

        let misrouted = tables.window.parkable(|sink, message| {
            sink < self.parts.targets() && subscribers.take_alone(message.topic())
        });
        if misrouted.is_empty() {
            return;
        }

        tables.window.evict_unsent(|_| true);
        self.catch_up(tables);
        self.want();
        self.want_waiting(now);
    }

    /// Adds a fetch's rows to the window, and advances the lanes.
    fn buffer(
        &mut self,
        done: &Completed,
        mut response: FetchResult,
        tables: &mut Tables,
        pauses: &Pauses,
        now: Instant,
    ) {
        let Tables { lanes, window, sinks } = tables;
        let router = Router::new(&self.parts, sinks, pauses, now);
        let (from, reading) = (&done.request.lanes, done.request.reading);
        let mut rows = std::mem::take(&mut response.rows);
        rows.retain(|row| lanes.accepts(row.lane));
        self.parts.progress.read(rows.len() as u64);
        let mut reached = BTreeMap::new();
        for row in rows.iter().filter(|row| !row.waiting) {
            let last = reached.entry(row.lane).or_insert(row.seq);
            *last = row.seq.max(*last);
        }
        let fetched = Fetched {
            from,
            reached: &reached,
            response: &response,
            by_lane: reading == Reading::Lanes,
            watched: &done.check.ranges,
            during: done.on_boot_clock.clone(),
        };
        let coverage = Coverage { fetched: &fetched, reading, capped: &self.capped };
        let mut has_advanced = false;
        for row in rows {
            let Some(owned) = lanes.get(row.lane) else { continue };
            if self.joins.may_join(&row, owned, window, &coverage) {
                match router.offer(row, owned.epoch, Source::Fetch, window) {
                    Offered::Taken => has_advanced = true,
                    Offered::Skipped => (has_advanced, self.was_refused) = (true, true),
                    Offered::Refused => self.was_refused = true,
                    Offered::Known => {}
                }
            }
        }

        let released = self.joins.release(lanes, window, &coverage);
        if released.has_reached_place {
            // Otherwise the row would wait for the next regular poll, while other lanes go ahead.
            self.want_waiting(now);
        }
        if self.parts.subscribers.exist() {
            let originals = released.streamed.into_iter().map(|seq| Original::new(seq, None));
            window.offered.extend(originals);
        }

        self.catch_up(tables);
        tables.lanes.fetched(&fetched, &tables.window.lowest());
        if response.truncated && matches!(reading, Reading::Roots(_)) {
            self.settled_of_roots.get_or_insert(tables.window.settled_rows());
        } else if response.truncated && (has_advanced || !self.was_refused) {
            // Otherwise the same rows would be refused again until their key is settled.
            self.want();
        }
    }
}
