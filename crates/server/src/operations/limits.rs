//! A subscriber's limits and groups as operators see them.

use sendoff_core::store::delivery::{self, LimitStatus};
use sendoff_core::text::{counted, grouped, plural};
use serde::Serialize;
use utoipa::ToSchema;

/// A subscriber's limits and groups, over all workers.
#[derive(Debug, Serialize, ToSchema)]
pub struct Limits {
    /// The limit that all replicas share, with all subscribers that name it.
    pub limit: Option<Limit>,
    /// The running handlers of all those subscribers.
    pub running: u64,
    /// Their attempts per second, in the last minute.
    pub attempts_per_s: f64,
    /// How much of that limit is used, in words.
    pub usage: Option<String>,
    /// The header whose values take turns.
    pub group_by: Option<String>,
    /// The limit of each group.
    pub group_limit: Option<Limit>,
    /// The five groups that have the most of its oldest deliveries.
    #[schema(inline)]
    pub largest_groups: Vec<Group>,
    /// The name of the limit for which due deliveries wait.
    pub waits_for: Option<String>,
    /// Its workers that lack a limit which another has, and so ignore it.
    pub unlimited_workers: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Limit {
    pub name: String,
    /// The starts that it allows in `per_ms`.
    pub rate: Option<u32>,
    pub per_ms: Option<u64>,
    /// The handlers that it allows at once.
    pub running: Option<u32>,
    /// Its name and numbers in words.
    pub description: String,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Group {
    /// The header's value, shortened if it is over 64 bytes. Empty for the messages without the header.
    pub name: String,
    /// Its waiting and retrying deliveries.
    pub deliveries: u64,
}

impl From<&LimitStatus> for Limits {
    fn from(status: &LimitStatus) -> Self {
        let largest = status.largest_groups.iter().cloned();

        Self {
            limit: status.limit.as_ref().map(Limit::from),
            running: status.running,
            attempts_per_s: status.attempts_per_s,
            usage: status.usage(),
            group_by: status.group_by.clone(),
            group_limit: status.group_limit.as_ref().map(Limit::from),
            largest_groups: largest.map(|(name, deliveries)| Group { name, deliveries }).collect(),
            waits_for: status.waits_for.as_ref().map(|limit| limit.name().to_owned()),
            unlimited_workers: status.unlimited_workers as u64,
        }
    }
}

impl From<&delivery::Limit> for Limit {
    fn from(limit: &delivery::Limit) -> Self {
        let (rate, period) = limit.starts_max().unzip();

        Self {
            name: limit.name().to_owned(),
            rate,
            per_ms: period.map(|period| period.as_millis().try_into().unwrap_or(u64::MAX)),
            running: limit.running_max(),
            description: limit.to_string(),
        }
    }
}

impl Limits {
    /// The largest groups, for people.
    pub fn largest_text(&self) -> Option<String> {
        let groups = self.largest_groups.iter().map(|Group { name, deliveries }| {
            let name = if name.is_empty() { "without the header" } else { name };
            format!("{name} ({})", grouped(*deliveries))
        });
        (!self.largest_groups.is_empty()).then(|| Vec::from_iter(groups).join(", "))
    }

    /// Says that some workers ignore a limit, if any does.
    pub fn warning(&self) -> Option<String> {
        (self.unlimited_workers > 0).then(|| {
            format!(
                "{} {} its limit, having an older release or other options",
                counted(self.unlimited_workers, "worker"),
                plural(self.unlimited_workers, "ignores", "ignore"),
            )
        })
    }
}
