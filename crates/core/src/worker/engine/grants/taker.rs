//! What a worker remembers between the grants of one subscriber.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::choice::{Choice, Situation};
use super::grouping::Grouping;
use super::meter::{Meter, Reason, Wait};
use super::pages::{self, Pages};
use super::scout::Scout;
use super::survey::Question;
use super::waiting::Waiting;
use crate::store::delivery::{DeliveryRow, GroupWant, Queue, QueueFront, QueueKind, QueueScan};
use crate::worker::engine::order::GroupOrder;
use crate::worker::engine::supply::Supply;
use crate::worker::subscriber::Subscriber;

/// The most queues that one survey reads for a subscriber.
const QUEUES_MAX: usize = 8;

/// How long to pass over a group whose claim got nothing, and to wait for deliveries to get their groups.
const PASS_OVER_FOR: Duration = Duration::from_millis(200);

/// The longest rest after a slow survey. Without one, refused subscribers would pass a free handler back and forth.
const REST_MAX: Duration = Duration::from_millis(500);

/// The most that a replica adds to its wait after another has taken a start.
const LOSERS_PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Taker {
    pub(super) grouping: Grouping,
    pub(super) order: GroupOrder,
    pub(super) scout: Scout,
    pub(super) waiting: Waiting,
    pages: Pages,
    /// By queue and group, until when to pass it over. Its due deliveries may be locked.
    set_aside: BTreeMap<(String, String), Instant>,
    latest: LatestGrant,
    /// Its latest wait was for a start that would be allowed at its end.
    expects_start: bool,
}

/// The starts that can still be given back.
#[derive(Default)]
struct LatestGrant {
    claim: i64,
    /// The version that it gave to each limit with a rate.
    versions: BTreeMap<String, i64>,
    /// By group, the starts that were not used.
    unused: BTreeMap<String, u32>,
    /// By line, the group whose start has passed to a newer update, which has another claim.
    passed_on: BTreeMap<i64, String>,
    /// A claimed delivery has not started, so the start is worth a write of its own.
    is_urgent: bool,
}

/// A subscriber's part of an exchange's grant.
pub(super) struct Planned {
    pub(super) wants: Vec<GroupWant>,
    versions: BTreeMap<String, i64>,
}

impl Taker {
    pub(super) fn question(
        &mut self,
        index: usize,
        subscriber: &Subscriber,
        supply: &mut Supply,
        rows: usize,
    ) -> Question {
        if supply.begin_survey() {
            self.pages.hurry();
        }
        self.latest.is_urgent = false;
        self.pages.keep_only(|queue| supply.due.contains_key(queue));

        // Old throttles can leave many queues, which must not crowd out the usual ones.
        let is_rare = |queue: &str| {
            use QueueKind::{Main, Retry, Returned, Window};
            !matches!(Queue::parse(queue).kind, Main | Returned | Retry | Window)
        };
        let mut due = Vec::from_iter(supply.due.iter().filter(|_| rows > 0));
        due.sort_by_key(|(queue, at)| (is_rare(queue), **at));

        let scans = due.into_iter().take(QUEUES_MAX).map(|(queue, from)| {
            let mut scan = QueueScan { queue: queue.clone(), from: *from, ..QueueScan::default() };
            if subscriber.limits.group_by.is_some() {
                self.pages.aim(&mut scan, rows);
            }
            scan
        });
        let owed_groups = self.latest.unused.keys().cloned().collect();
        Question { subscriber: index, scans: scans.collect(), owed_groups }
    }

    /// Notes which queues a survey has found due.
    pub(super) fn surveyed(
        &mut self,
        subscriber: &Subscriber,
        supply: &mut Supply,
        fronts: &[(QueueScan, QueueFront)],
    ) {
        for (scan, front) in fronts {
            supply.surveyed(&scan.queue, front.due_at);

            if subscriber.limits.group_by.is_some()
                && let Some(seq) = front.ungrouped_seq
            {
                self.grouping.found(seq);
            }
        }
    }

    pub(super) fn give_back(&self, subscriber: &Subscriber, meters: &mut BTreeMap<String, Meter>) {
        for (group, starts) in &self.latest.unused {
            for (name, _) in subscriber.limits.of_delivery(group) {
                if let Some((meter, version)) =
                    meters.get_mut(&name).zip(self.latest.versions.get(&name))
                {
                    meter.give_back(*version, *starts);
                }
            }
        }
    }

    /// Chooses what to claim, and makes the supply wait if nothing more can start.
    pub(super) fn plan(
        &mut self,
        subscriber: &Subscriber,
        supply: &mut Supply,
        room: Room<'_>,
        meters: &mut BTreeMap<String, Meter>,
        now: Instant,
    ) -> Planned {
        self.set_aside.retain(|_, until| now < *until);
        let is_set_aside = |queue: &str, group: &str| {
            !self.set_aside.is_empty()
                && self.set_aside.contains_key(&(queue.to_owned(), group.to_owned()))
        };

        let Room { rows, fronts, active, survey_took } = room;
        let situation = Situation {
            subscriber: subscriber.name.as_str(),
            limits: &subscriber.limits,
            rows,
            fronts,
            active,
            is_set_aside: &is_set_aside,
            survey_took,
            has_backlog: self.waiting.limit(now).is_some(),
            work_order: &supply.order,
            group_order: &self.order,
        };
        let Choice { wants, still_open, blocked_by } = situation.choose(meters);

        let has_due = fronts.iter().any(|(_, front)| front.due_at.is_some());
        let shared = subscriber.limits.of_all().map(|(name, _)| name);
        let is_all_blocked =
            blocked_by.as_ref().is_some_and(|(name, _)| Some(name) == shared.as_ref());
        if rows > 0 && !(is_all_blocked && wants.is_empty()) {
            self.pages.turn_all(fronts, &wants, &still_open);
        }

        let has_seen_all = fronts.iter().all(|(scan, front)| pages::is_whole(scan, front));
        let wait = match &blocked_by {
            Some((name, wait)) if is_all_blocked || has_seen_all => {
                let has_lost_race = wants.is_empty()
                    && self.expects_start
                    && !meters[name].is_contested(subscriber.name.as_str());
                Some(if has_lost_race { after_lost_race(*wait) } else { *wait })
            }
            _ if !wants.is_empty() || !has_due || rows == 0 => None,
            _ if has_seen_all => Some(Wait { time: PASS_OVER_FOR, reason: Reason::Place }),
            _ => {
                self.pages.pause(survey_took).map(|time| Wait { time, reason: Reason::LaterStart })
            }
        };

        let mut pause = Duration::ZERO;
        if let Some(Wait { time, reason }) = wait {
            let is_for_all_groups = is_all_blocked && reason != Reason::Place;
            let rest = if reason == Reason::NextStart { Duration::ZERO } else { survey_took * 5 };
            pause = time.max(rest.min(REST_MAX));
            supply.await_grant(now + pause, !is_for_all_groups);
        }

        // On a slow database, the handler was also idle during its last claim, its result and this survey.
        let awaits_start =
            blocked_by.as_ref().is_some_and(|(_, wait)| wait.reason == Reason::NextStart);
        if awaits_start && wants.is_empty() {
            self.waiting.came_too_soon(survey_took * 3);
        }

        // Several surveys and exchanges may come before the next choice, since other subscribers have theirs too.
        let until_next_choice = pause + survey_took * 10;
        let refusal = blocked_by.as_ref().map(|(name, _)| (&**name, until_next_choice));
        self.waiting.chosen(refusal, has_due, now);
        self.expects_start = awaits_start;

        let names = wants.iter().flat_map(|want| subscriber.limits.of_delivery(group_of(want)));
        let versions = names.filter_map(|(name, _)| {
            let version = meters.get(&name).filter(|meter| meter.has_rate())?.next_version();
            Some((name, version))
        });
        Planned { versions: versions.collect(), wants }
    }

    /// Notes what a stored grant has claimed. Returns whether some of its starts are unused.
    pub(super) fn claimed(
        &mut self,
        planned: Planned,
        claim: i64,
        rows: &[DeliveryRow],
        now: Instant,
    ) -> bool {
        self.latest = LatestGrant { claim, versions: planned.versions, ..LatestGrant::default() };

        let mut counts = BTreeMap::<_, usize>::new();
        for row in rows {
            *counts.entry((row.queue.as_str(), row.group.as_deref())).or_default() += 1;
            if row.group.is_some() {
                *counts.entry((row.queue.as_str(), None)).or_default() += 1;
            }
        }

        let mut has_unused = false;
        for want in &planned.wants {
            let group = group_of(want);
            let claimed =
                counts.get(&(want.queue.as_str(), want.group.as_deref())).copied().unwrap_or(0);

            if claimed == 0 {
                self.set_aside.insert((want.queue.clone(), group.to_owned()), now + PASS_OVER_FOR);
            } else if want.group.is_some() {
                self.order.started(group);
            }

            let unused = u32::try_from(want.rows_max.saturating_sub(claimed)).unwrap_or(0);
            has_unused |= unused > 0;
            self.latest.add_unused(group, unused, claimed == 0);
        }

        // It has asked for more than was due, so the limit has held nothing back.
        if has_unused {
            self.waiting.had_room();
        }
        has_unused
    }

    /// Notes that a claimed delivery has not started. Returns whether it has a start to give back.
    pub(super) fn not_started(&mut self, row: &DeliveryRow) -> bool {
        if row.claim == Some(self.latest.claim) {
            self.latest.add_unused(row.group.as_deref().unwrap_or_default(), 1, true);
        } else if let Some(group) = row.line.and_then(|line| self.latest.passed_on.remove(&line)) {
            self.latest.add_unused(&group, 1, true);
        }
        self.owes_start()
    }

    /// Notes that a newer update takes over this delivery's start.
    pub(super) fn pass_on(&mut self, row: &DeliveryRow) {
        if let Some(line) = row.line.filter(|_| row.claim == Some(self.latest.claim)) {
            self.latest.passed_on.insert(line, row.group.clone().unwrap_or_default());
        }
    }

    pub(super) fn owes_start(&self) -> bool {
        self.latest.is_urgent
    }
}

/// The room that a subscriber has, and what a survey has found for it.
pub(super) struct Room<'a> {
    pub(super) rows: usize,
    pub(super) fronts: &'a [(QueueScan, QueueFront)],
    pub(super) active: BTreeMap<&'a str, usize>,
    pub(super) survey_took: Duration,
}

impl LatestGrant {
    fn add_unused(&mut self, group: &str, starts: u32, is_urgent: bool) {
        if starts > 0 && !self.versions.is_empty() {
            *self.unused.entry(group.to_owned()).or_default() += starts;
            self.is_urgent |= is_urgent;
        }
    }
}

fn group_of(want: &GroupWant) -> &str {
    want.group.as_deref().unwrap_or_default()
}

/// Another replica has taken the start that this one waited for, and will probably take the next one too.
/// At a high rate, it would be wasteful for all replicas to ask for each start.
fn after_lost_race(wait: Wait) -> Wait {
    if wait.reason != Reason::NextStart || wait.time >= LOSERS_PAUSE_MAX / 2 {
        return wait;
    }
    Wait { time: wait.time + LOSERS_PAUSE_MAX.min(wait.time * 8).mul_f64(fastrand::f64()), ..wait }
}
