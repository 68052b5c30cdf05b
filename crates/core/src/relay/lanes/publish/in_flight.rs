//! Tickets, deadlines and results of publishes passed to a publisher in batches.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::term::Term;
use super::trace::PublishSpan;
use crate::publisher::{Answers, PublishError};
use crate::time::Clock;

/// A ticket and its result; `None` if the message was not sent.
type Reply = (u64, Option<Result<(), PublishError>>);

/// The relay's result queue. Publishers write to it through [`Batch`].
#[derive(Debug, Default)]
pub(crate) struct Replies {
    results: Mutex<Vec<Reply>>,
    /// Signalled when the queue becomes non-empty.
    any: Notify,
    /// The relay was dropped, so unsent messages must not be sent.
    closed: AtomicBool,
}

impl Replies {
    fn lock(&self) -> MutexGuard<'_, Vec<Reply>> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, reply: Reply) {
        let first = {
            let mut results = self.lock();
            results.push(reply);
            results.len() == 1
        };
        if first {
            self.any.notify_one();
        }
    }

    /// Waits for results. May wake spuriously.
    pub(crate) async fn arrived(&self) {
        self.any.notified().await;
    }

    /// Swaps the queued results with an empty buffer.
    fn take(&self, into: &mut Vec<Reply>) {
        std::mem::swap(&mut *self.lock(), into);
    }
}

/// The publisher's handle for one batch.
#[derive(Debug)]
pub(crate) struct Batch {
    replies: Arc<Replies>,
    clock: Clock,
    term: Term,
}

impl Answers for Batch {
    fn may_leave(&self) -> bool {
        !self.replies.closed.load(Ordering::Acquire) && !self.term.left(&self.clock).is_zero()
    }

    fn answer(&self, ticket: u64, result: Result<(), PublishError>) {
        self.replies.push((ticket, Some(result)));
    }

    fn not_sent(&self, ticket: u64) {
        self.replies.push((ticket, None));
    }
}

/// A publish awaiting its result.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) seq: i64,
    pub(crate) started_at: Instant,
    pub(crate) span: PublishSpan,
    /// The earlier of `timeout_at` and the term's end, as last seen.
    pub(crate) deadline: Instant,
    pub(crate) timeout_at: Instant,
    pub(crate) term: Term,
}

/// Pending publishes, in one queue per sink because timeouts differ. Tickets are never reused.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    replies: Arc<Replies>,
    taken: Vec<Reply>,
    queues: Vec<Queue>,
}

/// A ticket's low bits are a counter; its high bits are the sink index.
const COUNT_BITS: u32 = 48;

/// One sink's pending publishes, with consecutive tickets.
#[derive(Debug)]
struct Queue {
    /// The ticket of the front entry.
    first: u64,
    pending: VecDeque<Option<Pending>>,
}

impl Queue {
    fn next_ticket(&self) -> u64 {
        self.first + self.pending.len() as u64
    }

    fn end(&mut self, ticket: u64) -> Option<Pending> {
        let place = usize::try_from(ticket.checked_sub(self.first)?).ok()?;
        let pending = self.pending.get_mut(place)?.take();
        while let Some(None) = self.pending.front() {
            self.pending.pop_front();
            self.first += 1;
        }
        pending
    }

    fn deadline(&self) -> Option<Instant> {
        // `end` never leaves `None` at the front.
        self.pending.front()?.as_ref().map(|pending| pending.deadline)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.replies.closed.store(true, Ordering::Release);
    }
}

impl InFlight {
    pub(crate) fn replies(&self) -> Arc<Replies> {
        Arc::clone(&self.replies)
    }

    /// The handle for a batch submitted now.
    pub(crate) fn batch(&self, clock: &Clock, term: &Term) -> Arc<Batch> {
        let (replies, clock) = (Arc::clone(&self.replies), clock.clone());
        Arc::new(Batch { replies, clock, term: term.clone() })
    }

    /// Assigns a ticket. Deadlines within a sink must not decrease.
    pub(crate) fn begin(&mut self, sink: usize, pending: Pending) -> u64 {
        while self.queues.len() <= sink {
            let first = (self.queues.len() as u64) << COUNT_BITS;
            self.queues.push(Queue { first, pending: VecDeque::new() });
        }
        let queue = &mut self.queues[sink];
        let ticket = queue.next_ticket();
        queue.pending.push_back(Some(pending));
        ticket
    }

    /// Completes a publish; `None` if it was already complete.
    pub(crate) fn end(&mut self, ticket: u64) -> Option<Pending> {
        let sink = usize::try_from(ticket >> COUNT_BITS).ok()?;
        self.queues.get_mut(sink)?.end(ticket)
    }

    /// Takes the queued results. Return the buffer with [`InFlight::done`].
    pub(crate) fn answers(&mut self) -> Vec<Reply> {
        let mut taken = std::mem::take(&mut self.taken);
        self.replies.take(&mut taken);
        taken
    }

    /// Keeps the buffer for reuse.
    pub(crate) fn done(&mut self, mut taken: Vec<Reply>) {
        taken.clear();
        self.taken = taken;
    }

    /// The earliest deadline.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.queues.iter().filter_map(Queue::deadline).min()
    }

    /// Removes one publish that has timed out or outlasted its term. `waited` extends the timeout,
    /// given the sink and the start.
    pub(crate) fn overdue(
        &mut self,
        now: Instant,
        clock: &Clock,
        waited: impl Fn(usize, Instant) -> Duration,
    ) -> Option<Pending> {
        self.queues.iter_mut().enumerate().find_map(|(sink, queue)| {
            let front =
                queue.pending.front_mut()?.as_mut().filter(|front| front.deadline <= now)?;
            let timeout_at = front.timeout_at + waited(sink, front.started_at);
            front.deadline = timeout_at.min(now + front.term.left(clock));
            if front.deadline <= now { queue.end(queue.first) } else { None }
        })
    }

    /// Drops all pending publishes. Their results are ignored.
    pub(crate) fn evict(&mut self) {
        for queue in &mut self.queues {
            queue.first = queue.next_ticket();
            queue.pending.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    const SECOND: Duration = Duration::from_secs(1);

    fn of(seq: i64, deadline: Instant) -> Pending {
        let message = Message::builder("test", "t").build().unwrap();
        let (_, span) = PublishSpan::begin(Arc::new(message), "test:");
        let term = Term::default();
        Pending { seq, started_at: deadline, span, deadline, timeout_at: deadline, term }
    }

    fn overdue(pending: &mut InFlight, now: Instant) -> Option<i64> {
        pending.overdue(now, &Clock::manual(), |_, _| Duration::ZERO).map(|one| one.seq)
    }

    fn term(valid_until: Duration, clock: &Clock) -> Term {
        let mut term = Term::default();
        term.renewed(valid_until, true, clock);
        term
    }

    #[test]
    fn an_answer_counts_once_and_only_under_its_own_ticket() {
        let now = Instant::now();
        let mut pending = InFlight::default();
        let tickets: Vec<u64> =
            (1..=3).map(|seq| pending.begin(0, of(seq, now + SECOND))).collect();
        assert_eq!(pending.end(tickets[1]).map(|one| one.seq), Some(2));
        assert!(pending.end(tickets[1]).is_none(), "it has ended");
        assert_eq!(pending.end(tickets[0]).map(|one| one.seq), Some(1));
        assert!(pending.end(tickets[0]).is_none(), "it has ended, and is no longer here");
        assert!(pending.end(tickets[2] + 1).is_none(), "it has not begun");
        pending.evict();
        assert!(pending.end(tickets[2]).is_none(), "it was forgotten");
        let next = pending.begin(0, of(4, now + SECOND));
        assert!(next > tickets[2], "no ticket is given twice");
        assert_eq!(pending.end(next).map(|one| one.seq), Some(4));
    }

    #[test]
    fn overdue_publishes_are_returned_in_order() {
        let now = Instant::now();
        let mut pending = InFlight::default();
        let first = pending.begin(0, of(1, now + SECOND));
        pending.begin(0, of(2, now + SECOND));
        pending.begin(0, of(3, now + 2 * SECOND));
        pending.end(first);
        assert_eq!(pending.deadline(), Some(now + SECOND));
        assert!(overdue(&mut pending, now).is_none());
        assert_eq!(overdue(&mut pending, now + SECOND), Some(2));
        assert!(overdue(&mut pending, now + SECOND).is_none());
        assert_eq!(pending.deadline(), Some(now + 2 * SECOND));
    }

    #[test]
    fn a_long_timeout_does_not_hide_another_targets_overdue_publishes() {
        let now = Instant::now();
        let mut pending = InFlight::default();
        let patient = pending.begin(2, of(1, now + 9 * SECOND));
        let hasty = pending.begin(0, of(2, now + SECOND));
        assert_ne!(patient, hasty);
        assert_eq!(pending.deadline(), Some(now + SECOND));
        assert_eq!(overdue(&mut pending, now + SECOND), Some(2));
        assert!(overdue(&mut pending, now + SECOND).is_none(), "the other has time");
        assert!(pending.end(hasty).is_none(), "it was overdue");
        assert_eq!(pending.end(patient).map(|one| one.seq), Some(1));
        assert!(pending.end(1 << COUNT_BITS).is_none(), "nothing went through the one between");
        assert!(pending.end(u64::MAX).is_none());
    }

    #[test]
    fn a_batch_expires_with_its_lease_or_relay() {
        let clock = Clock::manual();
        let pending = InFlight::default();
        let (short, long) = (term(SECOND, &clock), term(9 * SECOND, &clock));
        let (short, long) = (pending.batch(&clock, &short), pending.batch(&clock, &long));
        assert!(short.may_leave() && long.may_leave());
        clock.advance(SECOND);
        assert!(!short.may_leave() && long.may_leave());
        drop(pending);
        assert!(!long.may_leave());
    }

    #[tokio::test]
    async fn results_notify_the_relay_and_are_drained() {
        let clock = Clock::manual();
        let mut pending = InFlight::default();
        let batch = pending.batch(&clock, &term(SECOND, &clock));
        batch.answer(7, Ok(()));
        batch.not_sent(8);
        pending.replies().arrived().await;
        let results = pending.answers();
        assert_eq!(results, [(7, Some(Ok(()))), (8, None)]);
        pending.done(results);
        batch.not_sent(9);
        pending.replies().arrived().await;
        assert_eq!(pending.answers(), [(9, None)]);
    }
}
