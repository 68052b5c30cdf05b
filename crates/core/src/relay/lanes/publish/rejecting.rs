//! Finds the messages that a target accepts while it rejects a backlog of others.
//!
//! Trying the whole backlog would flood a target that really is down. So probes favour the messages
//! most likely to differ from it: those of topics that have not failed, then the newest. If the
//! backlog fills the window, its oldest rows are parked to make room for new ones.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::message::Message;
use crate::relay::lanes::Engine;
use crate::store::Reading;

/// Beyond this many topics the list starts over.
const TOPICS_MAX: usize = 4_096;
/// Rows moved to the front per round of probes, at least. Those left go first once the target is up.
const CHOSEN_MIN: usize = 32;
/// Rows that are never parked, however small the share, so that there is something to probe with.
const BUFFERED_ROWS_MIN: usize = 8;
/// The minimum interval between scans of the window for rows to park.
const PARK_EVERY: Duration = Duration::from_millis(20);

/// What is known about the current outage.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    topics: HashSet<Box<str>>,
    /// The latest failure was a response that may concern only its message.
    answers: bool,
    round: Option<Instant>,
    pub(super) parked_at: Option<Instant>,
}

impl Rejections {
    pub(crate) fn failed(&mut self, topic: &str, answers: bool) {
        if self.topics.len() >= TOPICS_MAX {
            self.topics.clear();
        }
        if !self.topics.contains(topic) {
            self.topics.insert(topic.into());
        }
        self.answers = answers;
    }

    pub(crate) fn outage_ended(&mut self) {
        self.topics.clear();
        self.answers = false;
    }

    /// Sorts the most promising probes first.
    fn rank(&self, seq: i64, message: &Message) -> (bool, Reverse<i64>) {
        (self.topics.contains(message.topic()), Reverse(seq))
    }
}

impl Engine {
    /// Whether the target has been responding for a while, but only with rejections.
    pub(super) fn is_rejecting(&self, sink: usize, now: Instant) -> bool {
        let state = &self.sinks[sink];
        state.rejections.answers
            && state.is_in_outage(now)
            && self.window.has_streams_enabled()
            && self.reading() == Reading::Lanes
    }

    /// Moves the best probes to the front, once per round. Half of a wide round is still the oldest
    /// rows, so that every row gets a turn.
    pub(super) fn choose_probes(&mut self, sink: usize) {
        let state = &mut self.sinks[sink];
        let Some((round, probes)) = state.breaker.round().zip(state.breaker.probes()) else {
            return;
        };
        if state.rejections.round.replace(round) != Some(round) {
            let count = CHOSEN_MIN.max(probes / 2);
            self.window.prefer(sink, count, |seq, message| state.rejections.rank(seq, message));
        }
    }

    /// Parks a rejecting target's least promising rows once they use most of its share.
    pub(super) fn park_rejected(&mut self, now: Instant) {
        for target in 0..self.targets() {
            let is_due =
                self.sinks[target].rejections.parked_at.is_none_or(|at| now >= at + PARK_EVERY);
            let is_crowded = self.is_rejecting(target, now)
                && self.uses(target, 3)
                && self.window.rows_of(target) > BUFFERED_ROWS_MIN;
            if !is_crowded || !is_due || self.stop_by.is_some() {
                continue;
            }
            let rejections = &mut self.sinks[target].rejections;
            rejections.parked_at = Some(now);
            let mut queued = self.window.queued_of(|sink, _| sink == target);
            queued.sort_by_cached_key(|seq| {
                let message = self.window.get(*seq).and_then(|entry| entry.message.as_ref());
                Reverse(message.map(|message| rejections.rank(*seq, message)))
            });
            for seq in queued {
                let is_surplus =
                    self.uses(target, 1) && self.window.rows_of(target) > BUFFERED_ROWS_MIN;
                if is_surplus && self.window.get(seq).is_some() {
                    self.park_queued(seq, self.mark_of(target, seq));
                }
            }
        }
    }
}
