//! The in-memory [`GrantStore`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use jiff::SignedDuration;

use super::delivery::MemoryDeliveries;
use super::lines::size;
use super::tables::DeliveryTables;
use crate::error::Result;
use crate::store::delivery::{
    Assigned, DeliveryRow, DeliveryState, Exchange, Grant, GrantStore, Holder, LimitChange,
    QueueFront, QueueScan, StoredLimit, group_name,
};
use crate::time::Timestamp;

#[async_trait]
impl GrantStore for MemoryDeliveries {
    async fn fronts(&self, scans: &[QueueScan]) -> Result<Vec<QueueFront>> {
        let (state, now) = self.lock()?;
        Ok(scans.iter().map(|scan| state.deliveries.front(scan, now)).collect())
    }

    async fn limits(&self, names: &[String]) -> Result<(Timestamp, Vec<StoredLimit>)> {
        let (state, now) = self.lock()?;
        let stored = names.iter().map(|name| state.deliveries.limits.get(name).cloned());
        Ok((now, stored.map(Option::unwrap_or_default).collect()))
    }

    async fn holders(&self, claims: &[i64]) -> Result<Vec<Holder>> {
        let state = self.lock()?.0;
        let holders = state.deliveries.rows.values().filter_map(|row| {
            let claim = row.claim.filter(|claim| claims.contains(claim))?;
            Some(Holder { claim, subscriber: row.subscriber.clone(), group: row.group.clone() })
        });
        Ok(holders.collect())
    }

    async fn assign_groups(&self, subscriber: &str, header: &str, after: i64) -> Result<Assigned> {
        let mut state = self.lock()?.0;
        let later = state.deliveries.rows.range_mut(after.saturating_add(1)..).map(|(_, row)| row);

        let mut assigned = Assigned::default();
        for row in later.filter(|row| row.subscriber == subscriber) {
            row.group.get_or_insert_with(|| group_name(&row.headers, header));
            assigned.last_seq = Some(row.seq);
        }
        Ok(assigned)
    }

    async fn largest_groups(
        &self,
        subscriber: &str,
        count_max: u32,
        groups_max: usize,
    ) -> Result<Vec<(String, u64)>> {
        let state = self.lock()?.0;

        let mut counts = BTreeMap::<String, u64>::new();
        for counted in [DeliveryState::Waiting, DeliveryState::Retrying] {
            let rows = state.deliveries.rows.values();
            let rows = rows.filter(|row| row.subscriber == subscriber && row.state == counted);
            let unclaimed = rows.take(count_max as usize).filter(|row| row.claim.is_none());

            for group in unclaimed.filter_map(|row| row.group.clone()) {
                *counts.entry(group).or_default() += 1;
            }
        }

        let mut largest = Vec::from_iter(counts);
        largest.sort_by_key(|(_, count)| Reverse(*count));
        largest.truncate(groups_max);
        Ok(largest)
    }
}

impl DeliveryTables {
    /// The due deliveries of a queue, oldest first.
    fn due(&self, queue: &str, from: Timestamp, now: Timestamp) -> Vec<&DeliveryRow> {
        let due =
            self.ready().filter(|row| row.queue == queue && (from..=now).contains(&row.run_at));

        let mut due = Vec::from_iter(due);
        due.sort_by_key(|row| row.run_at);
        due
    }

    fn front(&self, scan: &QueueScan, now: Timestamp) -> QueueFront {
        let due = self.due(&scan.queue, scan.from, now);

        let mut groups = BTreeMap::new();
        let due_by = scan.due_by.unwrap_or(now);
        for row in due.iter().filter(|row| row.group > scan.after_group && row.run_at <= due_by) {
            groups.entry(row.group.clone().unwrap_or_default()).or_insert(row.run_at);
        }

        QueueFront {
            due_at: due.first().map(|row| row.run_at),
            read_at: due.first().map(|_| now),
            ungrouped_seq: due.first().filter(|row| row.group.is_none()).map(|row| row.seq),
            groups: groups.into_iter().take(scan.groups_max).collect(),
        }
    }

    /// Applies the exchange's grant. Returns the seqs that it has claimed, or `None` if it is outdated.
    pub(super) fn grant(&mut self, exchange: &Exchange, now: Timestamp) -> Option<BTreeSet<i64>> {
        let Grant { limits, wants, transfers } = &exchange.grant;

        for (name, subscriber) in transfers {
            self.limits.entry(name.clone()).and_modify(|limit| {
                limit.version += 1;
                limit.tickets += &StoredLimit::ticket(subscriber, exchange.claim);
            });
        }

        let is_next = |change: &LimitChange| {
            self.limits.get(&change.name).map_or(0, |limit| limit.version) + 1
                == change.next.version
        };
        if !limits.iter().all(is_next) {
            return None;
        }

        for change in limits {
            let delay = change.next_in_us.map(SignedDuration::from_micros);
            let after_write = delay.and_then(|delay| now.checked_add(delay).ok());
            let next = StoredLimit {
                next_at: change.next.next_at.max(after_write.unwrap_or_default()),
                tickets: change.tickets(exchange.claim),
                ..change.next.clone()
            };
            self.limits.insert(change.name.clone(), next);
        }

        let mut seqs = BTreeSet::new();
        let mut bytes = 0;
        for want in wants {
            let due = self.due(&want.queue, want.from, now).into_iter();
            let in_group = due.filter(|row| want.group.is_none() || row.group == want.group);

            for row in in_group.take(want.rows_max) {
                if bytes < exchange.bytes_max.max(1) {
                    bytes += size(row);
                    seqs.insert(row.seq);
                }
            }
        }

        seqs.iter().for_each(|seq| self.claim(*seq, exchange, now));
        Some(seqs)
    }
}
