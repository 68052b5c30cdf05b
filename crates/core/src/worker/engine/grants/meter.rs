//! Decides how many handlers one limit lets start, from its stored state. It does no I/O.
//!
//! A subscriber that finds the limit used by others joins its list of waiting subscribers. One start is kept for
//! each that is ahead, so subscribers take turns even if they run in different workers. A subscriber may be unable
//! to use its turn, so a start is kept only for as long as that costs none of the rate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::store::delivery::{Holder, Limit, LimitChange, Rate, StoredLimit};
use crate::time::{Timestamp, between, later, whole_micros};

/// The longest wait between two looks at a limit. Its rate may be corrected, or a start given back.
const LOOK_MAX: Duration = Duration::from_secs(1);

/// The shortest wait for a start that is kept for another subscriber.
const LOOK_MIN: Duration = Duration::from_millis(1);

/// How often to look for a free place. A worker whose handler ends fills that place itself, so this is rarely needed.
const LOOK_FOR_PLACE: Duration = Duration::from_millis(200);

/// The same for a subscriber on the waiting list, for which others leave a place free.
const LOOK_FOR_TURN: Duration = Duration::from_millis(50);

/// A subscriber leaves the waiting list if it has not used its turn for this long.
const TURN_KEPT_FOR: Duration = Duration::from_secs(2);

/// The same for a limit with places, unless the database is slow. A place that is kept for it is idle meanwhile.
const PLACE_KEPT_FOR: Duration = Duration::from_millis(300);

/// A limit that was unused for this long allows no catching up. Cold handlers start late, and need the slack for that.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The stored [`StoredLimit::details`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Details {
    /// The time between starts that led to the stored `next_at`.
    interval_us: u64,
    /// The version that granted the latest starts, and their subscriber.
    granted_in: i64,
    granted_to: String,
    /// Until when that subscriber may use a start again that it has given back.
    turn_ends_at: i64,
    /// The waiting subscribers, first come first, each with the time at which it loses its turn.
    waiting: Vec<(String, i64)>,
}

/// How long a limit keeps a subscriber waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) time: Duration,
    pub(super) reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The next start is allowed once the time has passed.
    NextStart,
    /// The next start is further away, or is another subscriber's.
    LaterStart,
    /// The end of a handler may end the wait sooner.
    Place,
}

pub(super) struct Meter {
    rate: Option<Rate>,
    running_max: Option<usize>,
    now: Timestamp,
    version: i64,
    next_at: Timestamp,
    details: Details,
    /// The tickets whose deliveries are still claimed.
    tickets: BTreeSet<(String, i64)>,
    /// By subscriber, its claimed deliveries and the starts that it has just taken.
    running: BTreeMap<String, usize>,
    /// By subscriber, the starts that it has just taken.
    taken: BTreeMap<String, u32>,
    /// Until when the next start is kept for a waiting subscriber. Keeping it longer would waste it.
    start_kept_until: Timestamp,
    has_refund: bool,
    is_changed: bool,
}

impl Meter {
    /// `holders` must include every delivery that the stored tickets name. For a group's limit, it has only that group's.
    pub(super) fn new<'a>(
        limit: &Limit,
        stored: &StoredLimit,
        holders: impl Iterator<Item = &'a Holder>,
        now: Timestamp,
    ) -> Self {
        let mut details: Details = serde_json::from_str(&stored.details).unwrap_or_default();
        details.waiting.retain(|(_, until)| now.as_microsecond() < *until);

        let stored_tickets = BTreeSet::from_iter(stored.claims());
        let mut tickets = BTreeSet::new();
        let mut running = BTreeMap::new();
        for Holder { subscriber, claim, .. } in holders {
            if stored_tickets.contains(&(subscriber.as_str(), *claim)) {
                tickets.insert((subscriber.clone(), *claim));
                *running.entry(subscriber.clone()).or_default() += 1;
            }
        }

        let rate = limit.spacing();
        let next_at = rate.map_or(now, |rate| next_start(rate, stored.next_at, &details, now));

        // Only a clock that was set back leaves a turn this far in the future.
        let latest_turn = later(next_at.max(now), TURN_KEPT_FOR * 2).as_microsecond();
        details.waiting.retain(|(_, until)| *until <= latest_turn);

        Self {
            rate,
            running_max: limit.running_max().map(|handlers| handlers as usize),
            now,
            version: stored.version,
            next_at,
            details,
            tickets,
            running,
            taken: BTreeMap::new(),
            start_kept_until: rate
                .map_or(Timestamp::MAX, |rate| later(stored.next_at.min(next_at), rate.slack())),
            has_refund: false,
            is_changed: false,
        }
    }

    /// Gives a waiting subscriber the time that it needs to use its turn on a slow database.
    pub(super) fn allow_for(&mut self, survey_took: Duration) {
        self.start_kept_until = later(self.start_kept_until, survey_took * 3);
    }

    /// Whether its next start is far away, and later than a turn at the end of the other limit's waiting list.
    pub(super) fn outlasts(&self, other: &Self) -> bool {
        let turns = u32::try_from(other.details.waiting.len()).unwrap_or(u32::MAX);
        let round = other.rate.map_or(Duration::ZERO, |rate| rate.interval().saturating_mul(turns));

        between(self.now, self.next_at) >= LOOK_MAX && self.next_at > later(other.next_at, round)
    }

    /// The version that [`Self::change`] stores.
    pub(super) fn next_version(&self) -> i64 {
        self.version.saturating_add(1)
    }

    pub(super) fn has_rate(&self) -> bool {
        self.rate.is_some()
    }

    /// How many handlers its rate lets start now.
    pub(super) fn starts(&self) -> usize {
        let Some(rate) = self.rate else { return usize::MAX };
        if self.next_at > self.now {
            return 0;
        }

        let overdue = between(self.next_at, self.now).min(rate.slack());
        usize::try_from(overdue.as_micros() / rate.interval().as_micros()).unwrap_or(0) + 1
    }

    /// How many more handlers may run.
    pub(super) fn places(&self) -> usize {
        self.running_max.map_or(usize::MAX, |max| max.saturating_sub(self.running.values().sum()))
    }

    /// Whether this subscriber may start a handler.
    pub(super) fn allows(&self, subscriber: &str) -> bool {
        self.allows_beside(subscriber, None)
    }

    /// The same for a subscriber that also has a shared limit. No place is kept for one that waits behind it there.
    /// Otherwise each could have its turn at one of the two limits, and neither would start.
    pub(super) fn allows_beside(&self, subscriber: &str, shared: Option<&Self>) -> bool {
        let ahead = self.waiting_before(subscriber);
        let kept_starts = if self.now < self.start_kept_until { ahead.len() } else { 0 };

        let waits_behind = |other: &str| {
            shared.is_some_and(|shared| {
                shared.is_waiting(other) && shared.waiting_before(other).contains(&subscriber)
            })
        };
        let kept_places = ahead.iter().filter(|other| !waits_behind(other)).count();

        self.starts() > kept_starts && self.places() > kept_places
    }

    fn is_waiting(&self, subscriber: &str) -> bool {
        self.details.waiting.iter().any(|(other, _)| other == subscriber)
    }

    pub(super) fn ahead_of(&self, subscriber: &str) -> usize {
        self.waiting_before(subscriber).len()
    }

    /// The waiting subscribers that go first. While places are scarce, those with fewer running handlers do.
    fn waiting_before(&self, subscriber: &str) -> Vec<&str> {
        if self.has_turn_left(subscriber) {
            return Vec::new();
        }

        let waiting = &self.details.waiting;
        let are_places_scarce = self.places() <= waiting.len();
        let rank = |name: &str| {
            let running = self.running.get(name).filter(|_| are_places_scarce);
            let position = waiting.iter().position(|(other, _)| other == name);
            (running.copied().unwrap_or(0), position.unwrap_or(usize::MAX))
        };

        let names = waiting.iter().map(|(name, _)| name.as_str());
        names.filter(|other| rank(other) < rank(subscriber)).collect()
    }

    /// A start that was given back has not used up its subscriber's turn. But a long run of claims that need no
    /// handler must not keep the others waiting, so a turn lasts no longer than the time between two starts.
    fn has_turn_left(&self, subscriber: &str) -> bool {
        self.has_refund
            && self.taken.is_empty()
            && self.details.granted_to == subscriber
            && self.now.as_microsecond() < self.details.turn_ends_at
    }

    pub(super) fn take(&mut self, subscriber: &str) {
        if let Some(rate) = self.rate {
            let due_at = self.next_at.max(earlier(self.now, rate.slack()));
            self.next_at = later(due_at, rate.interval());
            self.start_kept_until = Timestamp::MAX;

            if self.taken.is_empty() && !self.has_turn_left(subscriber) {
                self.details.turn_ends_at = later(self.now, rate.interval()).as_microsecond();
            }
        }

        *self.running.entry(subscriber.to_owned()).or_default() += 1;
        *self.taken.entry(subscriber.to_owned()).or_default() += 1;

        self.details.waiting.retain(|(other, _)| other != subscriber);
        self.details.granted_in = self.next_version();
        subscriber.clone_into(&mut self.details.granted_to);
        self.is_changed = true;
    }

    /// Takes back starts of the grant with this version. After a later grant, that could overfill a period.
    pub(super) fn give_back(&mut self, version: i64, starts: u32) {
        if let Some(rate) = self.rate.filter(|_| self.details.granted_in == version) {
            self.next_at = earlier(self.next_at, rate.interval().saturating_mul(starts));
            self.has_refund = true;
            self.is_changed = true;
        }
    }

    /// Notes that the subscriber has a due delivery that it may not start.
    pub(super) fn line_up(&mut self, subscriber: &str, survey_took: Duration) {
        if !self.is_contested(subscriber) {
            return;
        }

        let kept_for = match self.running_max {
            Some(_) => (PLACE_KEPT_FOR + survey_took * 10).min(TURN_KEPT_FOR),
            None => TURN_KEPT_FOR,
        };
        let until = later(self.next_at.max(self.now), kept_for).as_microsecond();
        let renew_below = later(self.next_at.max(self.now), kept_for / 2).as_microsecond();
        match self.details.waiting.iter_mut().find(|(other, _)| other == subscriber) {
            Some((_, kept_until)) if *kept_until >= renew_below => return,
            Some((_, kept_until)) => *kept_until = until,
            None => self.details.waiting.push((subscriber.to_owned(), until)),
        }
        self.is_changed = true;
    }

    pub(super) fn is_contested(&self, subscriber: &str) -> bool {
        let waiting = self.details.waiting.iter().map(|(name, _)| name);
        let mut users = waiting.chain(self.running.keys()).chain([&self.details.granted_to]);
        users.any(|user| !user.is_empty() && user != subscriber)
    }

    /// When to look again, for a subscriber that it does not allow to start.
    pub(super) fn wait(&self, subscriber: &str) -> Wait {
        let until_start = between(self.now, self.next_at);
        let until_free = self.rate.map_or(LOOK_FOR_TURN, |rate| {
            between(self.now, later(self.next_at, rate.slack())).min(rate.interval())
        });

        let (time, reason) = if until_start > LOOK_MAX {
            (LOOK_MAX, Reason::LaterStart)
        } else if self.starts() == 0 {
            (until_start, Reason::NextStart)
        } else if self.places() > self.ahead_of(subscriber) {
            (until_free.clamp(LOOK_MIN, LOOK_FOR_TURN), Reason::LaterStart)
        } else if self.is_contested(subscriber) {
            (LOOK_FOR_TURN, Reason::Place)
        } else {
            (LOOK_FOR_PLACE, Reason::Place)
        };
        Wait { time, reason }
    }

    /// What to store under this name, if anything has changed.
    pub(super) fn change(mut self, name: String) -> Option<LimitChange> {
        if !self.is_changed {
            return None;
        }

        let taken: u32 = self.taken.values().sum();
        let next_in_us = self.rate.filter(|_| taken > 0).map(|rate| {
            whole_micros(rate.interval().saturating_mul(taken)).cast_signed()
                - whole_micros(rate.slack()).cast_signed()
        });

        // A worker that misses the reply gives the same starts back again.
        if self.has_refund && taken == 0 {
            self.details.granted_in = 0;
        }
        self.details.interval_us = self.rate.map_or(0, |rate| whole_micros(rate.interval()));

        let tickets = self.tickets.iter().map(|(taker, claim)| StoredLimit::ticket(taker, *claim));
        let next = StoredLimit {
            version: self.next_version(),
            next_at: self.next_at,
            details: serde_json::to_string(&self.details).unwrap_or_default(),
            tickets: tickets.collect(),
        };
        let takers = self.running_max.map(|_| self.taken.into_keys().collect()).unwrap_or_default();
        Some(LimitChange { name, next, next_in_us, takers })
    }
}

/// The stored time of the next start, corrected for a rate that was raised, a clock that was set back, or a long rest.
fn next_start(rate: Rate, stored: Timestamp, details: &Details, now: Timestamp) -> Timestamp {
    let excess = Duration::from_micros(details.interval_us).saturating_sub(rate.interval());
    let next_at = earlier(stored, excess);

    let is_possible = between(now, next_at) <= rate.interval() + LOOK_MAX;
    let is_idle = between(next_at, now) > IDLE_AFTER;
    if is_possible && !is_idle { next_at } else { now }
}

fn earlier(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_sub(by).unwrap_or(Timestamp::MIN)
}

#[cfg(test)]
mod tests;
