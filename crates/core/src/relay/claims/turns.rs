//! In per-key order, decides which keys each claim skips, so that no key can fill every batch.
//!
//! A key that failed is skipped until its retry. Busy keys take turns, and between turns the relay
//! claims past all of them. A skipped key is never published, and all its rows return together, so
//! its order is kept. Nothing here is durable: forgetting a key only makes it claimable.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use super::attempts::{Name, name_of};
use super::publish::{Delivered, Delivery, End};
use super::retry::{self, concerns_target};
use super::sequences::sequences;
use crate::message::Message;
use crate::relay::bounds::bound;
use crate::relay::policy::Hold;
use crate::relay::run::is_unanswered;
use crate::store::{ActionRequest, Claimed, ClaimedRow, Content, Excluded};

/// The limit on skipped keys, and on rows skipped by name. Every claim sends them to the database.
const SKIPPED_MAX: usize = 50_000;
/// Keys retried per poll interval while retries keep failing.
const RETRIES_MIN: usize = 16;
const TURN_MIN: Duration = Duration::from_millis(500);
/// A turn lasts this many times as long as a claim, which may scan all the rows that it skips.
const TURN_CLAIMS: u32 = 10;

/// How long busy keys may publish if claiming takes `claim_took`.
pub(super) fn turn_length(claim_took: Duration) -> Duration {
    TURN_MIN.max(claim_took * TURN_CLAIMS)
}

/// Whether a key with `rows` rows has a large share of a claim.
pub(super) fn is_heavy(rows: usize, claimed: usize) -> bool {
    rows * 8 >= claimed
}

/// Rows that keep their order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Sequence {
    Key(String),
    Keyless(Name),
}

impl Sequence {
    fn of(message: &Message) -> Self {
        message
            .key()
            .map_or_else(|| Self::Keyless(name_of(message)), |key| Self::Key(key.to_owned()))
    }
}

#[derive(Clone, Copy)]
struct Retry {
    at: Instant,
    failures: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Due,
    Running,
    Over,
}

#[derive(Clone, Copy)]
enum Reason {
    Failed(Retry),
    Busy(Turn),
}

struct Entry {
    reason: Reason,
    /// Whether the current claim may take it.
    is_admitted: bool,
    /// Its rows that the store cannot skip by key.
    rows: BTreeSet<String>,
}

#[derive(Clone, Copy)]
enum Phase {
    Turn {
        until: Instant,
    },
    /// Claims skip all busy keys. `cost` is the claim time that this has added.
    Skip {
        until: Instant,
        cost: Duration,
    },
}

pub(super) struct Turns {
    poll: Duration,
    entries: BTreeMap<Sequence, Entry>,
    /// Targets that were unavailable.
    targets: HashMap<usize, Retry>,
    phase: Phase,
    /// How many failed keys a claim may retry, and from when.
    retries: (usize, Instant),
    /// How many more rows may be skipped by name.
    names_left: usize,
}

/// A claim whose rows were published as far as possible.
pub(super) struct Round<'a> {
    pub(super) delivery: &'a Delivery,
    pub(super) claimed: &'a dyn Claimed,
    pub(super) delivered: &'a [Delivered],
    /// Whether more rows may follow.
    pub(super) is_full: bool,
    pub(super) claim_took: Duration,
}

/// What became of one key's rows.
struct Outcome<'a> {
    rows: &'a [&'a ClaimedRow],
    finished: usize,
    failure: Option<&'a Delivered>,
}

impl Turns {
    pub(super) fn new(poll: Duration) -> Self {
        let now = Instant::now();
        Self {
            poll,
            entries: BTreeMap::new(),
            targets: HashMap::new(),
            phase: Phase::Turn { until: now },
            retries: (RETRIES_MIN, now),
            names_left: bound(SKIPPED_MAX),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The next claim's size. Keys that cannot be remembered are retried by every claim.
    pub(super) fn limit(&self, rows_max: usize) -> usize {
        if self.entries.len() < bound(SKIPPED_MAX) { rows_max } else { rows_max.min(RETRIES_MIN) }
    }

    /// Whether there is room to remember a failure of this message.
    pub(super) fn can_back_off(&self, message: &Message) -> bool {
        self.entries.len() < bound(SKIPPED_MAX) || self.entries.contains_key(&Sequence::of(message))
    }

    /// Whether the current claim must leave this message pending.
    pub(super) fn withholds(&self, message: &Message, target: Option<usize>) -> bool {
        let is_skipped =
            || self.entries.get(&Sequence::of(message)).is_some_and(|e| !e.is_admitted);
        self.target_retry(target).is_some() || (!self.is_empty() && is_skipped())
    }

    fn target_retry(&self, target: Option<usize>) -> Option<Instant> {
        self.targets.get(&target?).map(|retry| retry.at).filter(|at| *at > Instant::now())
    }

    /// Retries the keys of rows that an operator has changed at once, and every target.
    pub(super) fn end_backoff(&mut self, notices: &[&ActionRequest]) {
        if notices.is_empty() {
            return;
        }
        let now = Instant::now();
        let keys: HashSet<&str> = notices.iter().filter_map(|one| one.key.as_deref()).collect();
        let rows: HashSet<String> = notices.iter().map(|one| one.seq.to_string()).collect();
        for (sequence, entry) in &mut self.entries {
            let is_changed = match sequence {
                Sequence::Key(key) => keys.contains(key.as_str()),
                Sequence::Keyless(_) => entry.rows.iter().any(|name| rows.contains(name)),
            };
            if is_changed && entry.has_failed() {
                entry.reason = Reason::Failed(Retry { at: now, failures: 0 });
            }
        }
        // Otherwise each early retry would double the delay after it.
        self.targets.values_mut().for_each(|retry| *retry = Retry { at: now, failures: 0 });
        self.retries.1 = now;
    }

    /// Starts a claim and returns what it skips.
    pub(super) fn plan(&mut self) -> Excluded {
        let now = Instant::now();
        self.admit_busy(now);
        self.admit_retries(now);
        let mut excluded = Excluded::default();
        for (sequence, entry) in self.entries.iter().filter(|(_, entry)| !entry.is_admitted) {
            excluded.rows.extend(entry.rows.iter().cloned());
            if let Sequence::Key(key) = sequence {
                excluded.keys.insert(key.clone());
            }
        }
        let names = self.entries.values().map(|entry| entry.rows.len()).sum();
        self.names_left = bound(SKIPPED_MAX).saturating_sub(names);
        excluded
    }

    fn admit_busy(&mut self, now: Instant) {
        let mut busy = Vec::new();
        for Entry { reason, is_admitted, .. } in self.entries.values_mut() {
            if let Reason::Busy(turn) = reason {
                busy.push((turn, is_admitted));
            }
        }
        if matches!(self.phase, Phase::Turn { until } if now >= until) && !busy.is_empty() {
            self.phase = Phase::Skip { until: now + TURN_MIN, cost: Duration::ZERO };
        }
        let is_skipping = matches!(self.phase, Phase::Skip { .. });
        let is_new_lap = !is_skipping && busy.iter().all(|(turn, _)| **turn == Turn::Over);
        for (turn, is_admitted) in busy {
            if is_new_lap {
                *turn = Turn::Due;
            } else if is_skipping && *turn == Turn::Running {
                *turn = Turn::Over;
            }
            *is_admitted = !is_skipping && *turn != Turn::Over;
        }
    }

    fn admit_retries(&mut self, now: Instant) {
        let (count, from) = self.retries;
        let mut due = Vec::new();
        for Entry { reason, is_admitted, .. } in self.entries.values_mut() {
            let Reason::Failed(retry) = reason else { continue };
            *is_admitted = false;
            if now >= retry.at.max(from) {
                // A passing failure goes before the many keys that keep failing.
                due.push(((retry.failures, Reverse(retry.at)), is_admitted));
            }
        }
        due.sort_by_key(|(rank, _)| *rank);
        for (_, is_admitted) in due.into_iter().take(count) {
            *is_admitted = true;
        }
    }

    /// Ends a claim that found nothing. Returns whether the next one may find something.
    pub(super) fn found_nothing(&mut self, claim_took: Duration) -> bool {
        let skipped_busy = self.skips_busy();
        let gone = self.forget_absent(&BTreeSet::new());
        self.retries.0 = RETRIES_MIN.max(gone * 2);
        self.advance_phase(claim_took, false, false);
        skipped_busy
    }

    /// Ends a claim that failed. Skipping the busy keys may take too long, so that stops for a turn.
    pub(super) fn failed(&mut self, claim_took: Duration) {
        self.entries.retain(|_, entry| entry.has_failed());
        self.phase = Phase::Turn { until: Instant::now() + turn_length(claim_took) };
    }

    /// Ends a claim. Returns whether the next one may publish rows that this one did not reach.
    pub(super) fn record(&mut self, round: &Round<'_>) -> bool {
        let Round { delivery, claimed, delivered, is_full, claim_took } = *round;
        let (skipped_busy, rows) = (self.skips_busy(), claimed.rows());
        let is_outage = self.record_targets(delivery, delivered);
        let results: HashMap<i64, &Delivered> = delivered.iter().map(|d| (d.seq, d)).collect();
        let has_failed = |one: &&Delivered| matches!(one.end, End::Failed { .. });
        let has_progress = delivered.iter().any(|one| !has_failed(&one));
        let last = rows.last().and_then(message_of).map(Sequence::of);
        let reached_new_keys = last.is_some_and(|last| !self.entries.contains_key(&last));
        let (mut seen, mut skips_more, mut recovered) = (BTreeSet::new(), false, 0);
        for rows in &sequences(rows, Hold::Key) {
            let mut ends = rows.iter().filter_map(|row| results.get(&row.seq).copied());
            let finished = ends.clone().filter(|one| !has_failed(one)).count();
            let outcome = Outcome { rows, finished, failure: ends.find(has_failed) };
            let reason = self.reason(round, &outcome, is_outage);
            if reason.is_none() && self.is_empty() {
                continue;
            }
            let Some(message) = rows.iter().find_map(|row| message_of(row)) else { continue };
            let sequence = Sequence::of(message);
            let had_failed = self.entries.get(&sequence).is_some_and(Entry::has_failed);
            recovered += usize::from(had_failed && finished > 0);
            skips_more |= self.update(&sequence, reason, &outcome, claimed);
            seen.insert(sequence);
        }
        if !is_full || reached_new_keys || !(has_progress || skips_more) {
            recovered += self.forget_absent(&seen);
        }
        self.retries.0 = RETRIES_MIN.max(recovered * 2);
        self.advance_phase(claim_took, has_progress, is_full && (has_progress || skips_more));
        !is_outage && (skips_more || skipped_busy)
    }

    /// Returns whether all targets wait for a retry.
    fn record_targets(&mut self, delivery: &Delivery, delivered: &[Delivered]) -> bool {
        let confirmed = delivered.iter().filter(|one| matches!(one.end, End::Published));
        if !self.targets.is_empty() {
            let up: HashSet<usize> = confirmed.filter_map(|one| one.target).collect();
            self.targets.retain(|target, _| !up.contains(target));
        }
        for one in delivered {
            if let (Some(target), End::Failed { message, error, .. }) = (one.target, &one.end)
                && concerns_target(message, error)
            {
                let before = self.targets.get(&target).map_or(0, |retry| retry.failures);
                let failures = before.saturating_add(1);
                let at = Instant::now() + retry::delay(message, error, failures, self.poll);
                self.targets.insert(target, Retry { at, failures });
            }
        }
        (0..delivery.routes.list().len()).all(|target| self.target_retry(Some(target)).is_some())
    }

    /// A new reason to skip a key.
    fn reason(
        &mut self,
        round: &Round<'_>,
        outcome: &Outcome<'_>,
        is_outage: bool,
    ) -> Option<Reason> {
        let Outcome { rows, finished, failure } = *outcome;
        if let Some(retry) = failure.and_then(|one| self.retry_of(one, finished > 0)) {
            return Some(Reason::Failed(retry));
        }
        let next = rows.get(finished).and_then(|row| message_of(row));
        let target = next.and_then(|message| round.delivery.routes.place_of(message.topic()));
        if let Some(at) = self.target_retry(target).filter(|_| !is_outage) {
            return Some(Reason::Failed(Retry { at, failures: 0 }));
        }
        let fills_claims = round.is_full && is_heavy(rows.len(), round.claimed.rows().len());
        let is_busy = finished > 0
            && (fills_claims || next.is_some())
            && rows[0].key.is_some()
            && round.claimed.row_name(rows[0].seq).is_some();
        is_busy.then_some(Reason::Busy(Turn::Running))
    }

    /// When to retry a failed message, unless only its target has to wait.
    fn retry_of(&mut self, one: &Delivered, has_advanced: bool) -> Option<Retry> {
        let End::Failed { message, error, .. } = &one.end else { return None };
        let before = match self.entries.get(&Sequence::of(message)).map(|entry| entry.reason) {
            Some(Reason::Failed(retry)) if !has_advanced => Some(retry.failures),
            _ => None,
        };
        let failures = before.unwrap_or(0).max(one.attempts).saturating_add(1);
        let now = Instant::now();
        let (at, next_retries) = match self.target_retry(one.target) {
            // The message may be the cause, so other keys try the target first.
            Some(at) if is_unanswered(error) => (at + self.poll * 2, at + self.poll * 2),
            _ if concerns_target(message, error) => return None,
            _ => (now + retry::delay(message, error, failures, self.poll), now + self.poll),
        };
        if before.is_some() {
            self.retries.1 = self.retries.1.max(next_retries);
        }
        Some(Retry { at, failures })
    }

    /// Returns whether later claims can skip more rows than this one did.
    fn update(
        &mut self,
        sequence: &Sequence,
        reason: Option<Reason>,
        outcome: &Outcome<'_>,
        claimed: &dyn Claimed,
    ) -> bool {
        let (finished, left) = outcome.rows.split_at(outcome.finished);
        let names = left.iter().filter_map(|row| claimed.row_name(row.seq));
        let has_room = self.entries.len() < bound(SKIPPED_MAX);
        match (self.entries.get_mut(sequence), reason) {
            // The store returned these rows although their key was excluded.
            (Some(entry), _) if !entry.is_admitted => {
                let before = entry.rows.len();
                entry.rows.extend(names.take(self.names_left));
                self.names_left -= entry.rows.len() - before;
                entry.rows.len() > before
            }
            (Some(entry), Some(reason)) => {
                entry.reason = reason;
                for name in finished.iter().filter_map(|row| claimed.row_name(row.seq)) {
                    entry.rows.remove(&name);
                }
                names.take(1).count() > 0
            }
            (Some(_), None) if !finished.is_empty() => {
                self.entries.remove(sequence);
                false
            }
            (None, Some(reason)) if has_room => {
                let mut names = names.peekable();
                let can_skip = names.peek().is_some();
                let rows = names.filter(|_| matches!(sequence, Sequence::Keyless(_))).collect();
                self.entries.insert(sequence.clone(), Entry { reason, is_admitted: true, rows });
                can_skip
            }
            _ => false,
        }
    }

    fn skips_busy(&self) -> bool {
        self.entries.values().any(|entry| !entry.is_admitted && !entry.has_failed())
    }

    /// Forgets the keys that the claim could have returned but did not. Returns their number.
    fn forget_absent(&mut self, seen: &BTreeSet<Sequence>) -> usize {
        let before = self.entries.len();
        self.entries.retain(|sequence, entry| !entry.is_admitted || seen.contains(sequence));
        before - self.entries.len()
    }

    fn advance_phase(&mut self, claim_took: Duration, has_progress: bool, has_more: bool) {
        let Phase::Skip { until, cost } = self.phase else { return };
        let cost = if has_progress { cost.max(claim_took) } else { cost + claim_took };
        let now = Instant::now();
        self.phase = if has_more && now < until {
            Phase::Skip { until, cost }
        } else {
            Phase::Turn { until: now + turn_length(cost) }
        };
    }
}

impl Entry {
    fn has_failed(&self) -> bool {
        matches!(self.reason, Reason::Failed(_))
    }
}

fn message_of(row: &ClaimedRow) -> Option<&Message> {
    match &row.content {
        Content::Message(message) => Some(message),
        Content::Undecodable(_) | Content::Blocked => None,
    }
}
