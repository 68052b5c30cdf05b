//! Finds the messages that a target accepts while it rejects a backlog of others.
//!
//! Trying the whole backlog would flood a target that really is down. So probes favour the messages
//! most likely to differ from it: those of topics that have not failed, then the newest. If the
//! backlog fills the window, its oldest rows are parked to make room for new ones.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

use super::share::PROBE_ROWS;
use super::{GRACE, Sink};
use crate::message::Message;
use crate::relay::bounds::bound;
use crate::relay::lanes::config::Fill;
use crate::relay::lanes::order::Window;

/// Beyond this many topics the list starts over.
const TOPICS_MAX: usize = 4_096;
/// Rows moved to the front per round of probes, at least. Those left go first once the target is up.
const CHOSEN_MIN: usize = 32;
/// The minimum interval between scans of the window for rows to park.
const PARK_EVERY: Duration = Duration::from_millis(20);

/// What is known about the current outage.
#[derive(Debug, Default)]
pub(super) struct Rejections {
    topics: HashSet<Box<str>>,
    /// The latest failure was a response that may concern only its message.
    answers: bool,
    round: Option<Instant>,
    parked_at: Option<Instant>,
}

impl Rejections {
    pub(super) fn has_parked(&self) -> bool {
        self.parked_at.is_some()
    }

    pub(super) fn outage_ended(&mut self) {
        self.topics.clear();
        self.answers = false;
    }

    /// Sorts the most promising probes first.
    fn rank(&self, seq: i64, message: &Message) -> (bool, Reverse<i64>) {
        (self.topics.contains(message.topic()), Reverse(seq))
    }
}

impl Sink {
    pub(crate) fn topic_failed(&mut self, topic: &str, is_rejected: bool) {
        let Rejections { topics, answers, .. } = &mut self.rejections;
        if topics.len() >= bound(TOPICS_MAX) {
            topics.clear();
        }
        if !topics.contains(topic) {
            topics.insert(topic.into());
        }
        *answers = is_rejected;
    }

    /// Whether the target has been responding for a while, but only with rejections.
    pub(super) fn is_rejecting(&self, now: Instant) -> bool {
        self.rejections.answers
            && self.has_been_down(GRACE, now)
            && self.publisher().is_some()
            && self.parts.can_hold_backlog()
    }

    /// Moves the best probes to the front, once per round. Half of a wide round is still the oldest
    /// rows, so that every row gets a turn.
    pub(crate) fn choose_probes(&mut self, window: &mut Window) {
        if let Some((round, probes)) = self.breaker.round().zip(self.breaker.probes())
            && self.rejections.round.replace(round) != Some(round)
        {
            let count = CHOSEN_MIN.max(probes / 2);
            window.prefer(self.index, count, |seq, message| self.rejections.rank(seq, message));
        }
    }

    /// Parks a rejecting target's least promising rows once they use most of its share.
    pub(super) fn park_rejected(&mut self, window: &mut Window, now: Instant) {
        let exceeds = |window: &Window, fill| {
            self.uses(window, fill) && window.rows_of(self.index) > PROBE_ROWS
        };
        let is_due = self.rejections.parked_at.is_none_or(|at| now >= at + PARK_EVERY);
        if !(self.is_rejecting(now) && is_due && exceeds(window, Fill::ThreeQuarters)) {
            return;
        }
        let mut queued = window.parkable(|sink, _| sink == self.index);
        queued.sort_by_cached_key(|seq| {
            let message = window.get(*seq).and_then(|entry| entry.message.as_ref());
            Reverse(message.map(|message| self.rejections.rank(*seq, message)))
        });
        for seq in queued {
            if exceeds(window, Fill::Quarter) {
                window.park(seq, self.mark_of(seq));
            }
        }
        self.rejections.parked_at = Some(now);
    }
}
