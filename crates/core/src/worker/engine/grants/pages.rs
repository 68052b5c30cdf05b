//! Goes round the groups of each queue one page at a time, so that a survey costs the same with 10,000 groups.
//!
//! A round covers the groups that were due when it began. Otherwise new groups with ever higher names would never let it end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::store::delivery::{GroupWant, QueueFront, QueueScan};
use crate::time::Timestamp;

const GROUPS_MIN: usize = 32;
const GROUPS_MAX: usize = 250;

/// The bounds of a pause between two pages on which no group may start.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The queue and name of each group that might have started, had there been more room or more of the shared limit.
pub(super) type StillOpen = BTreeSet<(String, String)>;

#[derive(Default)]
pub(super) struct Pages {
    /// By queue, the group after which its next page begins, and when its round began. Without an entry, a round begins.
    after: BTreeMap<String, (String, Option<Timestamp>)>,
    /// How many surveys in a row have found no group that may start.
    fruitless: u32,
    /// How many rounds have ended since one did, or since the subscriber had news.
    fruitless_rounds: u32,
}

impl Pages {
    /// Sets which groups a scan lists, for a claim of this many deliveries.
    pub(super) fn aim(&self, scan: &mut QueueScan, rows: usize) {
        if let Some((group, round_began_at)) = self.after.get(&scan.queue) {
            scan.after_group = Some(group.clone());
            scan.due_by = *round_began_at;
        }
        scan.groups_max =
            if self.fruitless > 0 { GROUPS_MAX } else { (rows * 2).clamp(GROUPS_MIN, GROUPS_MAX) };
    }

    /// Moves on to the pages after these, from which the wants were chosen.
    pub(super) fn turn_all(
        &mut self,
        fronts: &[(QueueScan, QueueFront)],
        wants: &[GroupWant],
        still_open: &StillOpen,
    ) {
        let positions = self.after.len();
        for (scan, front) in fronts {
            self.turn(scan, front, wants, still_open);
        }

        if wants.is_empty() {
            let has_ended_round = self.after.len() < positions;
            self.fruitless = self.fruitless.saturating_add(1);
            self.fruitless_rounds = self.fruitless_rounds.saturating_add(has_ended_round.into());
        } else {
            self.fruitless = 0;
            self.hurry();
        }
    }

    /// Notes that some group may have become able to start.
    pub(super) fn hurry(&mut self) {
        self.fruitless_rounds = 0;
    }

    /// The pause before the next page, after one on which no group may start. The search must not crowd out
    /// other work. Once a whole round has found nothing, it only waits for time to pass, and slows down further.
    pub(super) fn pause(&self, survey_took: Duration) -> Option<Duration> {
        let factor = if self.fruitless_rounds < 2 { 5 } else { 50 };
        (self.fruitless > 1).then(|| (survey_took * factor).clamp(PAUSE_MIN, PAUSE_MAX))
    }

    /// Moves past the last of a page's groups that is wanted. If none is, it stops before the first that is still open.
    fn turn(
        &mut self,
        scan: &QueueScan,
        front: &QueueFront,
        wants: &[GroupWant],
        still_open: &StillOpen,
    ) {
        let is_wanted = |group: &&String| {
            wants.iter().any(|want| want.queue == scan.queue && want.group.as_ref() == Some(group))
        };
        let is_closed =
            |group: &&String| !still_open.contains(&(scan.queue.clone(), (*group).clone()));

        let groups = || front.groups.iter().map(|(group, _)| group);
        let passed = groups().rfind(is_wanted).or_else(|| groups().take_while(is_closed).last());

        let is_last_page = front.groups.len() < scan.groups_max;
        if is_whole(scan, front) || (is_last_page && passed == groups().next_back()) {
            self.after.remove(&scan.queue);
        } else if let Some(group) = passed {
            let round_began_at = scan.due_by.or(front.read_at);
            self.after.insert(scan.queue.clone(), (group.clone(), round_began_at));
        }
    }

    pub(super) fn keep_only(&mut self, is_due: impl Fn(&str) -> bool) {
        self.after.retain(|queue, _| is_due(queue));
    }
}

/// Whether a page has all the due groups of its queue.
pub(super) fn is_whole(scan: &QueueScan, front: &QueueFront) -> bool {
    scan.after_group.is_none() && front.groups.len() < scan.groups_max.max(1)
}
