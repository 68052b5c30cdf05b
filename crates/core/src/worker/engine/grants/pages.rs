//! Goes round the groups of each queue one page at a time, so that a survey costs the same with 10,000 groups.

use std::collections::BTreeMap;

use crate::store::delivery::{QueueFront, QueueScan};

const GROUPS_MIN: usize = 32;
const GROUPS_MAX: usize = 250;

#[derive(Default)]
pub(super) struct Pages {
    /// By queue, the group after which its next page begins. Without an entry, the page begins with the first group.
    after: BTreeMap<String, String>,
    /// How many surveys in a row have found no group that may start.
    pub(super) fruitless: u32,
}

impl Pages {
    /// Sets which groups a scan lists, for a claim of this many deliveries.
    pub(super) fn aim(&self, scan: &mut QueueScan, rows: usize) {
        scan.after_group = self.after.get(&scan.queue).cloned();
        scan.groups_max =
            if self.fruitless > 0 { GROUPS_MAX } else { (rows * 2).clamp(GROUPS_MIN, GROUPS_MAX) };
    }

    /// Moves past the last of a page's groups that `is_chosen`, or past the whole page if none is.
    pub(super) fn turn(
        &mut self,
        scan: &QueueScan,
        front: &QueueFront,
        is_chosen: impl Fn(&str) -> bool,
    ) {
        let groups = || front.groups.iter().map(|(group, _)| group);
        let passed = groups().rfind(|group| is_chosen(group)).or(groups().next_back());

        let is_last_page = front.groups.len() < scan.groups_max;
        let is_round_over =
            is_whole(scan, front) || (is_last_page && passed == groups().next_back());
        match passed.filter(|_| !is_round_over) {
            Some(group) => self.after.insert(scan.queue.clone(), group.clone()),
            None => self.after.remove(&scan.queue),
        };
    }

    pub(super) fn keep_only(&mut self, is_due: impl Fn(&str) -> bool) {
        self.after.retain(|queue, _| is_due(queue));
    }
}

/// Whether a page has all the due groups of its queue.
pub(super) fn is_whole(scan: &QueueScan, front: &QueueFront) -> bool {
    scan.after_group.is_none() && front.groups.len() < scan.groups_max.max(1)
}
