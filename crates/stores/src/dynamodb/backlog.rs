//! Counts the backlog for alerts and metrics without rereading waiting messages.
//!
//! A lane's owner counts from its index, and stores a summary for other processes whenever it
//! renews the lease. Only a lane without a summary is scanned.

use std::time::Duration;

use aws_sdk_dynamodb::types::AttributeValue;
use futures_util::future::try_join_all;
use sendoff_core::Result;
use sendoff_core::store::{Backlog, Place, Stats};
use sendoff_core::time::Timestamp;

use super::index::{ENTRIES_MAX, Entry};
use super::lease::Held;
use super::rows::{Row, micros, number};
use super::send::ready;
use super::sql::ENDS;
use super::store::{DynamoDbStore, later};

/// The most rows of one partition that an admin call scans.
pub(super) const SCAN_MAX: usize = 100_000;

const SUMMARY_VALID_FOR: Duration = Duration::from_secs(300);
/// Stall detection needs the count even while a stuck fetch has the index locked.
const INDEX_WAIT: Duration = Duration::from_secs(2);

impl DynamoDbStore {
    pub(super) async fn count_backlog(&self, count_max: u32) -> Result<Backlog> {
        let limit = usize::try_from(count_max).map_or(SCAN_MAX, |max| max.min(SCAN_MAX));
        let lanes = self.lanes().await?;
        let lanes = try_join_all(lanes.iter().map(|held| self.count_lane(held, limit))).await?;
        let sum = |of: fn(&Stats) -> u64| lanes.iter().map(of).sum::<u64>().min(count_max.into());
        let oldest_ms = lanes.iter().filter_map(|lane| lane.oldest_due_ms).max();
        Ok(Backlog {
            due: sum(|lane| lane.due),
            held: sum(|lane| lane.held),
            quarantined: sum(|lane| lane.quarantined),
            oldest_due: oldest_ms.map(Duration::from_millis),
        })
    }

    async fn count_lane(&self, held: &Held, limit: usize) -> Result<Stats> {
        let (lane, now) = (held.lane, self.now());
        let owner = held.live_owner(now).map(|relay| (relay, held.epoch));
        let is_owner = owner.is_some() && *self.cache(lane).owner() == owner;
        if is_owner && let Ok(state) = tokio::time::timeout(INDEX_WAIT, self.synced(lane)).await {
            let index = &mut state?.index;
            let mut after = index.ready.poll_from(0);
            loop {
                let stats = count(index.places(now), now);
                if after == i64::MAX
                    || stats.due >= limit as u64
                    || index.ready.len() >= ENTRIES_MAX
                {
                    return Ok(stats);
                }
                after = self.ready_page(lane, index, after, limit.max(100)).await?.through;
            }
        }
        let summary = &held.summary;
        if owner.is_none()
            || summary.maybe_number("epoch") != Some(held.epoch)
            || !summary.is_live(now)
        {
            let seen = self.scan_lane(lane, limit).await?;
            return Ok(count(seen.iter().map(|one| (&one.entry, one.place)), now));
        }
        let newer = self.scan_rows(&ready(lane), summary.number("through")?, limit).await?;
        let mut stats = count(newer.iter().map(|(_, entry, _)| (entry, Place::Ready)), now);
        if summary.count("due") > 0 {
            stats.due += summary.count("due");
            stats.oldest_due_ms = stats.oldest_due_ms.max(Some(summary.count("oldest_ms")));
        }
        (stats.held, stats.quarantined) = (summary.count("held"), summary.count("quarantined"));
        Ok(stats)
    }

    /// The summary to store with a renewal. The previous one is kept while the index is in use.
    pub(super) fn summary(&self, held: &Held) -> AttributeValue {
        let state = self.cache(held.lane).state.try_lock().ok();
        let Some(state) = state.filter(|state| state.is_loaded_at(held.epoch)) else {
            return AttributeValue::M(held.summary.0.clone());
        };
        let now = self.now();
        let stats = count(state.index.places(now), now);
        let unsigned = |value: u64| AttributeValue::N(value.to_string());
        let summary = Row::default()
            .with("epoch", number(held.epoch))
            .with("through", number(state.index.ready.poll_from(i64::MAX)))
            .with("due", unsigned(stats.due))
            .with("held", unsigned(stats.held))
            .with("quarantined", unsigned(stats.quarantined))
            .with_maybe("oldest_ms", stats.oldest_due_ms.map(unsigned))
            .with(ENDS, micros(later(now, SUMMARY_VALID_FOR)));
        AttributeValue::M(summary.0)
    }
}

pub(super) fn count<'a>(
    messages: impl Iterator<Item = (&'a Entry, Place)>,
    now: Timestamp,
) -> Stats {
    let mut stats = Stats::default();
    for (entry, place) in messages {
        match place {
            Place::Quarantined => stats.quarantined += 1,
            Place::Held => stats.held += 1,
            Place::DueLater => stats.pending += 1,
            place => {
                stats.pending += 1;
                stats.due += 1;
                stats.retrying += u64::from(place == Place::Retrying);
                let age = entry.since.map(|at| now.duration_since(at).as_millis().max(0));
                stats.oldest_due_ms =
                    stats.oldest_due_ms.max(age.and_then(|ms| ms.try_into().ok()));
            }
        }
    }
    stats
}
