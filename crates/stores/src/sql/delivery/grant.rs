//! The [`GrantStore`] of all three databases.

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{
    Assigned, GrantStore, Holder, QueueFront, QueueScan, StoredLimit, group_name,
};
use sendoff_core::time::Timestamp;

use super::read::{integer, number, text, time};
use super::{Deliveries, Purpose, groups, limits, write_limit};

/// How many deliveries one call reads in search of those without a group.
const SEARCHED_MAX: u32 = 2_000;

#[async_trait]
impl GrantStore for Deliveries {
    async fn fronts(&self, scans: &[QueueScan]) -> Result<Vec<QueueFront>> {
        if scans.is_empty() {
            return Ok(Vec::new());
        }

        let mut queries = Vec::new();
        for scan in scans {
            queries.push(self.dialect.statement(|sql| groups::oldest_due(sql, scan)));
            if scan.groups_max > 0 {
                queries.push(self.dialect.statement(|sql| groups::page(sql, scan)));
            }
        }
        let mut results = self.database.read(Purpose::Work, queries).await?.into_iter();

        let fronts = scans.iter().map(|scan| {
            let mut front = QueueFront::default();
            if let Some(mut oldest) = results.next().and_then(|mut rows| rows.pop()) {
                front.due_at = time(&mut oldest);
                front.ungrouped_seq = integer(&mut oldest);
                front.read_at = time(&mut oldest);
            }

            let page = if scan.groups_max > 0 { results.next() } else { None };
            for mut row in page.into_iter().flatten() {
                front.groups.push((text(&mut row), time(&mut row).unwrap_or(scan.from)));
            }
            front
        });
        Ok(fronts.collect())
    }

    async fn limits(&self, names: &[String]) -> Result<(Timestamp, Vec<StoredLimit>)> {
        self.query(Purpose::Work, |sql| limits::read(sql, names)).await.map(limits::to_limits)
    }

    async fn holders(&self, claims: &[i64]) -> Result<Vec<Holder>> {
        let rows = self.query(Purpose::Work, |sql| limits::holders(sql, claims)).await?;
        Ok(rows.into_iter().map(limits::to_holder).collect())
    }

    async fn assign_groups(&self, subscriber: &str, header: &str, after: i64) -> Result<Assigned> {
        let next = self
            .query(Purpose::Work, |sql| {
                groups::next_deliveries(sql, subscriber, after, SEARCHED_MAX)
            })
            .await?;

        let mut assigned = Assigned::default();
        assigned.has_more = next.len() >= SEARCHED_MAX as usize;
        let mut ungrouped = Vec::new();
        for mut row in next {
            let seq = number(&mut row);
            assigned.last_seq = Some(seq);
            ungrouped.extend(integer(&mut row).map(|size| (seq, size.try_into().unwrap_or(0))));
        }

        // One write is enough for a call, so that the first deliveries can start while later ones get their groups.
        let parts = self.limit.split(&ungrouped, |(_, size)| write_limit::of_copy(*size));
        let Some(part) = parts.first() else { return Ok(assigned) };
        if parts.len() > 1 {
            assigned.last_seq = part.items.last().map(|(seq, _)| *seq);
            assigned.has_more = true;
        }

        let seqs = part.items.iter().map(|(seq, _)| *seq);
        let rows = self.query(Purpose::Work, |sql| groups::headers(sql, seqs)).await?;
        let names = Vec::from_iter(
            rows.into_iter()
                .map(|mut row| (number(&mut row), group_name(text(&mut row).as_bytes(), header))),
        );
        if names.is_empty() {
            return Ok(assigned);
        }

        let assign = self.dialect.statement(|sql| groups::assign(sql, &names));
        let counts =
            self.limit.adapt(part.weight, self.write(Purpose::Work, vec![assign]).await)?;
        assigned.is_incomplete = counts[0] < names.len() as u64;
        Ok(assigned)
    }

    async fn largest_groups(
        &self,
        subscriber: &str,
        count_max: u32,
        groups_max: usize,
    ) -> Result<Vec<(String, u64)>> {
        let rows = self
            .query(Purpose::Inspect, |sql| groups::largest(sql, subscriber, count_max, groups_max))
            .await?;
        Ok(rows.into_iter().map(|mut row| (text(&mut row), number(&mut row))).collect())
    }
}
