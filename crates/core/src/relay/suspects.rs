//! Decides whether a failure is an outage of the target or the message's fault.
//!
//! Every relay and the consumer share this rule. A failure is an outage until the target accepts
//! another message. Each further failure after such an acceptance is a *strike*. A missing response
//! needs more proof than a rejection, because a crash also takes down the messages beside its cause.

use std::hash::Hash;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::run::is_unanswered;
use crate::publisher::{PublishClass, PublishError};
use crate::relay::bounds::bound;

/// Beyond this many messages the history starts over, which costs each one another probe.
pub(crate) const REMEMBERED_MAX: usize = 200_000;

/// From this many strikes, a rejection or a missing response may count as an attempt.
const STRIKES_TO_BLAME: u32 = 2;

/// A message that was the only one in flight during this many missing responses may be
/// [blamed](Suspects::blames) for them without any strike.
const ALONE_LOSSES_MAX: u32 = 3;

/// While a target confirms nothing, the interval between blamed messages doubles within these
/// bounds.
const BLAME_FIRST: Duration = Duration::from_secs(10);
const BLAME_MAX: Duration = Duration::from_secs(3_600);

/// If several messages get no response, the receiver has this long to restart and accept the
/// bystanders before any is blamed.
const RESTART_WITHIN: Duration = Duration::from_secs(30);

/// Isolating a suspect stops the other messages, so it may use 1/20 of the time.
const ISOLATION_SHARE: u32 = 20;
/// That share may be taken this far in advance, so that one crash's suspects are tried in a row.
const ISOLATION_ADVANCE: Duration = Duration::from_secs(300);
const ISOLATION_DEBT_MAX: Duration = Duration::from_secs(900);

/// A failure that a retry may fix.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Failure<'a> {
    pub(crate) error: &'a PublishError,
    pub(crate) started_at: Instant,
    /// Nothing else is in flight.
    pub(crate) alone: bool,
    /// No other failure has begun an outage that still lasts.
    pub(crate) is_up: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Outage,
    /// It keeps getting no response, but so might any message. Others should go first.
    Unproven,
    /// Probably the message's fault. It backs off by this number of strikes, and uses no attempt.
    Strike(u32),
    Attempt,
}

#[derive(Debug)]
struct Suspect {
    failed_at: Instant,
    strikes: u32,
    /// It got no response, and another message may have been the cause.
    is_lost: bool,
    /// Missing responses since its last strike or attempt, with nothing else in flight.
    alone_losses: u32,
}

/// Which messages have got no response since the last confirmation.
#[derive(Debug, Clone, Copy)]
enum Losses<K> {
    None,
    One { key: K, in_a_row: u32 },
    Several { since: Instant },
}

/// One target's failing messages.
#[derive(Debug)]
pub(crate) struct Suspects<K> {
    is_in_order: bool,
    messages: FxHashMap<K, Suspect>,
    confirmed_at: Option<Instant>,
    /// The latest start of a confirmed publish.
    up_at: Option<Instant>,
    /// When the target last gave no response or was unreachable.
    down_at: Option<Instant>,
    losses: Losses<K>,
    /// When a message was last blamed, and the interval until the next may be.
    blamed: Option<(Instant, Duration)>,
    /// The suspect that the other messages wait for, and since when.
    isolated: Option<(K, Instant)>,
    /// When the isolations so far will be within their share of the time.
    repaid_at: Option<Instant>,
}

impl<K> Default for Suspects<K> {
    fn default() -> Self {
        Self {
            is_in_order: false,
            messages: FxHashMap::default(),
            confirmed_at: None,
            up_at: None,
            down_at: None,
            losses: Losses::None,
            blamed: None,
            isolated: None,
            repaid_at: None,
        }
    }
}

impl<K: Copy + Eq + Hash> Suspects<K> {
    /// For a relay that cannot put other messages first, and so cannot wait for a comparison.
    pub(crate) fn in_order() -> Self {
        Self { is_in_order: true, ..Self::default() }
    }

    /// Whether untried messages should go before this one.
    pub(crate) fn contains(&self, key: K) -> bool {
        !self.is_in_order && self.messages.contains_key(&key)
    }

    pub(crate) fn forget(&mut self, key: K) {
        self.messages.remove(&key);
    }

    pub(crate) fn confirmed(&mut self, key: K, started_at: Instant, now: Instant) {
        self.confirmed_at = Some(now);
        self.up_at = self.up_at.max(Some(started_at));
        self.blamed = None;
        self.losses = Losses::None;
        self.forget(key);
        // A later start shows that the suspect was withdrawn.
        if self.isolated.is_some_and(|(one, since)| one == key || started_at > since) {
            self.end_isolation(now);
        }
    }

    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed_at
    }

    /// Whether the target kept confirming while a publish timed out. Only late confirmations count:
    /// the target may have frozen just after that publish started.
    pub(crate) fn others_went(&self, started_at: Instant, now: Instant) -> bool {
        self.confirmed_at >= Some(started_at + now.saturating_duration_since(started_at) / 2)
    }

    /// Records a failure and judges it. The caller also obeys a delay that the target asks for.
    pub(crate) fn failed(&mut self, key: K, failure: Failure<'_>, now: Instant) -> Verdict {
        let Failure { error, started_at, alone, is_up } = failure;
        let is_rejected = error.is_ambiguous() && error.class().requested_delay().is_none();
        let hangs = error.class() == PublishClass::TimedOut && self.others_went(started_at, now);
        let is_lost = is_unanswered(error) && !hangs;
        let is_unreachable = error.class() == PublishClass::Unreachable && !is_rejected;
        // A target that is still restarting after another message's crash proves nothing.
        let is_sole_cause = is_lost && alone && is_up && self.has_recovered();
        if is_lost || is_unreachable {
            self.down_at = Some(now);
        }
        self.losses = match self.losses {
            Losses::None if is_lost => Losses::One { key, in_a_row: 1 },
            Losses::One { key: one, in_a_row } if is_lost && one == key => {
                Losses::One { key, in_a_row: in_a_row.saturating_add(1) }
            }
            Losses::One { .. } if is_lost => Losses::Several { since: now },
            Losses::One { .. } if error.has_response() => Losses::None,
            unchanged => unchanged,
        };
        if is_lost || self.isolated.is_some_and(|(one, _)| one == key) {
            self.end_isolation(now);
        }
        if self.messages.len() >= bound(REMEMBERED_MAX) {
            self.messages.clear();
        }
        let first = Suspect { failed_at: now, strikes: 0, is_lost, alone_losses: 0 };
        let suspect = self.messages.entry(key).or_insert(first);
        // One strike is evidence enough for further rejections, so attempts run out without traffic.
        let is_strike =
            self.up_at > Some(suspect.failed_at) || (is_rejected && is_up && suspect.strikes > 0);
        suspect.failed_at = now;
        suspect.strikes = suspect.strikes.saturating_add(u32::from(is_strike));
        suspect.is_lost = is_lost || (suspect.is_lost && is_unreachable);
        suspect.alone_losses = suspect.alone_losses.saturating_add(u32::from(is_lost && alone));
        let Suspect { strikes, alone_losses, .. } = *suspect;
        let is_clear = error.class() == PublishClass::Failed && (!is_rejected || self.is_in_order);
        let is_poison = is_lost && alone && alone_losses >= ALONE_LOSSES_MAX;
        let verdict = match strikes {
            _ if is_clear || hangs => Verdict::Attempt,
            STRIKES_TO_BLAME.. if is_strike && (is_rejected || is_sole_cause) => Verdict::Attempt,
            _ if is_strike => Verdict::Strike(strikes),
            _ if is_poison && self.blames(error, now) => Verdict::Attempt,
            _ if is_poison && alone_losses % ALONE_LOSSES_MAX == 0 => return Verdict::Unproven,
            _ => return Verdict::Outage,
        };
        self.messages.entry(key).and_modify(|suspect| suspect.alone_losses = 0);
        verdict
    }

    /// Which of `count` waiting retries goes next. If they took turns while the receiver crashes and
    /// restarts, the cause could be the first to reach it every time.
    pub(crate) fn next_of(&self, count: usize) -> usize {
        match self.losses {
            Losses::Several { .. } if count > 1 => fastrand::usize(..count),
            _ => 0,
        }
    }

    /// Whether a message whose turn has come must be published with nothing else in flight.
    pub(crate) fn isolates(&mut self, key: K, now: Instant) -> bool {
        let is_suspect = |one: &Suspect| one.is_lost && one.strikes >= STRIKES_TO_BLAME;
        if !(self.messages.get(&key).is_some_and(is_suspect) && self.has_recovered()) {
            return false;
        }
        if self.isolated.is_none_or(|(one, _)| one != key) {
            self.end_isolation(now);
            self.isolated = (self.repaid_at <= Some(now + ISOLATION_ADVANCE)).then_some((key, now));
        }
        self.isolated.is_some()
    }

    /// Whether [`ALONE_LOSSES_MAX`] missing responses count as an attempt. An outage looks the same,
    /// so this backs off: a long outage costs few attempts, yet a poison message is still detected.
    fn blames(&mut self, error: &PublishError, now: Instant) -> bool {
        let is_gateway = error.has_response();
        let is_outage = match self.losses {
            Losses::None => is_gateway,
            Losses::One { in_a_row, .. } => is_gateway && in_a_row < ALONE_LOSSES_MAX,
            // A gateway answers like this for as long as the receiver is stopped. In order, though,
            // no confirmation would ever end the doubt.
            Losses::Several { since } => {
                (is_gateway && !self.is_in_order) || now < since + RESTART_WITHIN
            }
        };
        if is_outage {
            return false;
        }
        let wait = match self.blamed {
            Some((at, wait)) if now < at + wait => return false,
            Some((_, wait)) => (wait * 2).min(BLAME_MAX),
            None => BLAME_FIRST,
        };
        self.blamed = Some((now, wait));
        true
    }

    /// Whether the target has accepted a message since it last seemed down.
    fn has_recovered(&self) -> bool {
        self.up_at > self.down_at
    }

    fn end_isolation(&mut self, now: Instant) {
        if let Some((_, since)) = self.isolated.take() {
            let debt = self.repaid_at.map_or(Duration::ZERO, |at| at - now);
            let debt = debt + (now - since) * ISOLATION_SHARE;
            self.repaid_at = Some(now + debt.min(ISOLATION_DEBT_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn lost() -> PublishError {
        PublishError::new(PublishClass::Lost, "the connection ended")
    }

    #[test]
    fn while_nothing_is_confirmed_attempts_are_counted_more_and_more_seldom() {
        let (mut suspects, started) = (Suspects::default(), Instant::now());
        let hour = (0..3_600).map(|second| started + SECOND * second);
        let counted = hour.filter(|now| suspects.blames(&lost(), *now)).count();
        assert!((8..=10).contains(&counted), "{counted} in an hour");
        suspects.confirmed(0, started, started);
        assert!(suspects.blames(&lost(), started), "another message was confirmed");
        assert!(!suspects.blames(&lost(), started + BLAME_FIRST / 2));
    }

    #[test]
    fn a_gateways_errors_for_a_second_message_count_only_in_order() {
        let (error, started) = (lost().with_response(b"502"), Instant::now());
        for (mut suspects, counts) in [(Suspects::default(), false), (Suspects::in_order(), true)] {
            let is_counted = (0..60).any(|second| {
                let now = started + SECOND * second;
                let failure = Failure { error: &error, started_at: now, alone: true, is_up: false };
                suspects.failed(second.min(1), failure, now) == Verdict::Attempt
            });
            assert_eq!(is_counted, counts);
        }
    }

    #[test]
    fn isolation_keeps_to_its_share_of_the_time() {
        let (mut suspects, started, error) = (Suspects::default(), Instant::now(), lost());
        let mut isolated = 0;
        for now in (0..3_600).map(|turn| started + SECOND * 2 * turn) {
            suspects.confirmed(0, now, now);
            let alone = suspects.isolates(1, now);
            let failure = Failure { error: &error, started_at: now, alone, is_up: true };
            assert_eq!(suspects.failed(1, failure, now + SECOND) == Verdict::Attempt, alone);
            isolated += u32::from(alone);
        }
        assert!((360..=380).contains(&isolated), "{isolated} of 7,200 seconds");
    }
}
