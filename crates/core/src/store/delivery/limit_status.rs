//! What workers report of a subscriber's limits and groups, and what operators see of them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::limit::Limit;

/// With starts further apart than this, the last minute has too few to tell how much of a rate is used.
const KNOWN_SPACING_MAX: Duration = Duration::from_secs(3);

/// The idle handler may move between workers, so a subscriber waits for a limit if their waits add up to this.
const WAITED_PERCENT_MIN: u32 = 70;

/// One worker's limits for one subscriber.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LimitReport {
    pub(crate) limit: Option<Limit>,
    pub(crate) group_by: Option<String>,
    pub(crate) group_limit: Option<Limit>,
    /// The name of the limit that has lately kept a due delivery waiting.
    pub(crate) waits_for: Option<String>,
    /// For how much of the time that limit has left a handler idle.
    pub(crate) waited_percent: u8,
}

/// A subscriber's limits and groups, over all workers.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct LimitStatus {
    /// The limit that it shares, as one of its workers defines it.
    pub limit: Option<Limit>,
    /// The running handlers of all subscribers that name that limit.
    pub running: u64,
    /// Their attempts per second, in about the last minute.
    pub attempts_per_s: f64,
    /// The header whose values take turns.
    pub group_by: Option<String>,
    /// The limit of each group.
    pub group_limit: Option<Limit>,
    /// The groups with the most deliveries, each with their number. The messages without the header have an
    /// empty name. Only [`SubscriberStatus::read`](super::SubscriberStatus::read) sets this.
    pub largest_groups: Vec<(String, u64)>,
    /// The limit for which due deliveries wait.
    pub waits_for: Option<Limit>,
    /// How many of its workers lack a limit that another has. They are older, or run other code, and ignore it.
    pub unlimited_workers: usize,
    /// The most running handlers that any of its workers allows, unless one allows any number.
    running_max: Option<u32>,
}

impl LimitStatus {
    /// How many groups [`Self::largest_groups`] lists.
    pub const GROUPS_LISTED: usize = 5;

    /// Combines the reports of a subscriber's workers. `None` if none of them has a limit or groups.
    pub(super) fn of<'a>(workers: impl Iterator<Item = Option<&'a LimitReport>>) -> Option<Self> {
        let workers = Vec::from_iter(workers);
        let reports = Vec::from_iter(workers.iter().copied().flatten());
        if reports.is_empty() {
            return None;
        }

        let limit = reports.iter().find_map(|report| report.limit.clone());
        let group_limit = reports.iter().find_map(|report| report.group_limit.clone());
        let has_both = |report: &LimitReport| {
            report.limit.is_some() == limit.is_some()
                && report.group_limit.is_some() == group_limit.is_some()
        };
        let unlimited_workers = workers
            .iter()
            .filter(|report| !has_both(report.unwrap_or(&LimitReport::default())))
            .count();

        let running_max = workers.iter().try_fold(0, |highest, report| {
            let own_max = (*report)?.limit.as_ref()?.running_max()?;
            Some(own_max.max(highest))
        });

        let waited_percent: u32 =
            reports.iter().map(|report| u32::from(report.waited_percent)).sum();
        let longest_wait = reports.iter().max_by_key(|report| report.waited_percent);
        let waits_for = match longest_wait {
            Some(report) if waited_percent >= WAITED_PERCENT_MIN => report.awaited().cloned(),
            _ => None,
        };

        Some(Self {
            limit,
            group_by: reports.iter().find_map(|report| report.group_by.clone()),
            group_limit,
            waits_for,
            unlimited_workers,
            running_max,
            ..Self::default()
        })
    }

    /// Says which limit it waits for, and how much of a shared one is used.
    pub(super) fn waiting_detail(&self) -> Option<String> {
        let awaited = self.waits_for.as_ref()?;
        if self.limit.as_ref().map(Limit::name) != Some(awaited.name()) {
            return Some(format!("has groups that wait for their limit {awaited}"));
        }
        Some(format!("waits for its limit {awaited}: {}", self.usage()?))
    }

    /// How much of the shared limit is used, such as "95% of its rate in the last minute, 12 running".
    #[must_use]
    pub fn usage(&self) -> Option<String> {
        let limit = self.limit.as_ref()?;

        let starts = limit.starts_max().and_then(|(starts_max, period)| {
            let share = self.attempts_per_s * period.as_secs_f64() / f64::from(starts_max);
            let is_known = period / starts_max <= KNOWN_SPACING_MAX;
            is_known
                .then(|| format!("{:.0}% of its rate in the last minute", share.min(1.0) * 100.0))
        });
        let running = format!("{} running", self.running);

        Some(Vec::from_iter(starts.into_iter().chain([running])).join(", "))
    }
}

impl LimitReport {
    fn awaited(&self) -> Option<&Limit> {
        let name = self.waits_for.as_deref()?;
        self.limit.iter().chain(&self.group_limit).find(|limit| limit.name() == name)
    }
}

/// Gives each status the use of its limit by all subscribers. Each comes with its own running handlers and rate.
pub(super) fn add_usage(all: &mut [(&mut LimitStatus, u64, f64)]) {
    let mut usages = BTreeMap::<String, Usage>::new();
    for (status, running, attempts_per_s) in all.iter() {
        let Some(limit) = &status.limit else { continue };

        let usage = usages.entry(limit.name().to_owned()).or_default();
        usage.running += running;
        usage.running_max = usage.running_max.max(status.running_max.map_or(u64::MAX, u64::from));
        usage.attempts_per_s += attempts_per_s;
    }

    for (status, ..) in all {
        let Some(usage) = status.limit.as_ref().and_then(|limit| usages.get(limit.name())) else {
            continue;
        };

        // Workers report at different moments, so a place that has passed from one to another is counted twice.
        status.running = usage.running.min(usage.running_max);
        status.attempts_per_s = usage.attempts_per_s;
    }
}

/// The use of one limit by all its subscribers.
#[derive(Default)]
struct Usage {
    running: u64,
    running_max: u64,
    attempts_per_s: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The running handlers that are shown if workers with these limits together report nine.
    fn shown(limits: &[Option<u32>]) -> u64 {
        let report = |running| LimitReport {
            limit: Some(Limit::new("crm").running(running)),
            ..LimitReport::default()
        };
        let reports = Vec::from_iter(limits.iter().map(|running| running.map(report)));
        let mut status = LimitStatus::of(reports.iter().map(Option::as_ref)).unwrap();

        add_usage(&mut [(&mut status, 9, 0.0)]);
        status.running
    }

    #[test]
    fn the_waits_of_all_workers_add_up() {
        let is_limited = |percents: [u8; 2]| {
            let reports = percents.map(|waited_percent| LimitReport {
                limit: Some(Limit::new("crm").running(1)),
                waits_for: Some("crm".to_owned()),
                waited_percent,
                ..LimitReport::default()
            });
            LimitStatus::of(reports.iter().map(Some)).unwrap().waits_for.is_some()
        };

        assert!(is_limited([35, 35]));
        assert!(!is_limited([35, 34]));
    }

    #[test]
    fn more_handlers_than_the_limit_are_shown_only_if_a_worker_allows_them() {
        assert_eq!(shown(&[Some(5), Some(5)]), 5);
        assert_eq!(shown(&[Some(5), Some(7)]), 7);
        assert_eq!(shown(&[Some(5), Some(20)]), 9);
        assert_eq!(shown(&[Some(5), None]), 9);
    }
}
