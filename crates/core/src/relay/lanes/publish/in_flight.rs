//! Tickets, deadlines and results of publishes passed to a publisher in batches.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::call::{Finished, Published};
use super::trace::PublishSpan;
use crate::publisher::{Answers, PublishError};
use crate::relay::lanes::term::Term;

/// A ticket and its result; `None` if the message was not sent.
type Reply = (u64, Option<Result<(), PublishError>>);

/// The relay's result queue. Publishers write to it through [`Batch`].
#[derive(Debug, Default)]
struct Replies {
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
}

/// The publisher's handle for one batch.
#[derive(Debug)]
pub(super) struct Batch {
    replies: Arc<Replies>,
    term: Term,
}

impl Answers for Batch {
    fn may_leave(&self) -> bool {
        !self.replies.closed.load(Ordering::Acquire) && !self.term.has_ended()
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
pub(super) struct Pending {
    pub(super) sink: usize,
    pub(super) seq: i64,
    pub(super) started_at: Instant,
    pub(super) span: PublishSpan,
    /// The earlier of `timeout_at` and the term's end, as last seen.
    pub(super) deadline: Instant,
    pub(super) timeout_at: Instant,
    pub(super) term: Term,
}

impl Pending {
    pub(super) fn finish(self, result: Option<Result<(), PublishError>>) -> Finished {
        let Self { sink, seq, started_at, span, term, .. } = self;
        span.end(result.as_ref());
        Finished::new(sink, started_at, &term, Published::One { seq, result })
    }
}

/// Pending publishes, in one queue per sink because timeouts differ. Tickets are never reused.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    replies: Arc<Replies>,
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
    /// Waits for results. May wake spuriously.
    pub(super) async fn answered(&self) {
        self.replies.any.notified().await;
    }

    /// The handle for a batch submitted now.
    pub(super) fn batch(&self, term: &Term) -> Arc<Batch> {
        Arc::new(Batch { replies: Arc::clone(&self.replies), term: term.clone() })
    }

    /// Assigns a ticket. Deadlines within a sink must not decrease.
    pub(super) fn begin(&mut self, pending: Pending) -> u64 {
        let sink = pending.sink;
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
    pub(super) fn end(&mut self, ticket: u64) -> Option<Pending> {
        let sink = usize::try_from(ticket >> COUNT_BITS).ok()?;
        self.queues.get_mut(sink)?.end(ticket)
    }

    /// Completes the publishes that have results.
    pub(super) fn collect(&mut self, finished: &mut VecDeque<Finished>) {
        let replies = std::mem::take(&mut *self.replies.lock());
        let finish = |(ticket, result)| Some(self.end(ticket)?.finish(result));
        finished.extend(replies.into_iter().filter_map(finish));
    }

    /// The earliest deadline.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queues.iter().filter_map(Queue::deadline).min()
    }

    /// Removes one publish that has timed out or outlasted its term. `waited` extends the timeout,
    /// given the sink and the start.
    pub(super) fn overdue(
        &mut self,
        now: Instant,
        waited: impl Fn(usize, Instant) -> Duration,
    ) -> Option<Pending> {
        self.queues.iter_mut().enumerate().find_map(|(sink, queue)| {
            let front =
                queue.pending.front_mut()?.as_mut().filter(|front| front.deadline <= now)?;
            let timeout_at = front.timeout_at + waited(sink, front.started_at);
            front.deadline = timeout_at.min(now + front.term.left());
            if front.deadline <= now { queue.end(queue.first) } else { None }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;
    use crate::time::Clock;

    const SECOND: Duration = Duration::from_secs(1);

    fn of(seq: i64, deadline: Instant) -> Pending {
        let message = Message::builder("test", "t").build().unwrap();
        let (_, span) = PublishSpan::begin(Arc::new(message), "test:");
        let term = Term::new(&Clock::manual());
        Pending { sink: 0, seq, started_at: deadline, span, deadline, timeout_at: deadline, term }
    }

    fn overdue(pending: &mut InFlight, now: Instant) -> Option<i64> {
        pending.overdue(now, |_, _| Duration::ZERO).map(|one| one.seq)
    }

    fn term(valid_until: Duration, clock: &Clock) -> Term {
        let mut term = Term::new(clock);
        term.renewed(valid_until, true);
        term
    }

    #[test]
    fn an_answer_counts_once_and_only_under_its_own_ticket() {
        let now = Instant::now();
        let mut pending = InFlight::default();
        let tickets: Vec<u64> = (1..=3).map(|seq| pending.begin(of(seq, now + SECOND))).collect();
        assert_eq!(pending.end(tickets[1]).map(|one| one.seq), Some(2));
        assert!(pending.end(tickets[1]).is_none(), "it has ended");
        assert_eq!(pending.end(tickets[0]).map(|one| one.seq), Some(1));
        assert!(pending.end(tickets[0]).is_none(), "it has ended, and is no longer here");
        assert!(pending.end(tickets[2] + 1).is_none(), "it has not begun");
        let next = pending.begin(of(4, now + SECOND));
        assert!(next > tickets[2], "no ticket is given twice");
        assert_eq!(pending.end(next).map(|one| one.seq), Some(4));
    }

    #[test]
    fn overdue_publishes_are_returned_in_order() {
        let now = Instant::now();
        let mut pending = InFlight::default();
        let first = pending.begin(of(1, now + SECOND));
        pending.begin(of(2, now + SECOND));
        pending.begin(of(3, now + 2 * SECOND));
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
        let patient = pending.begin(Pending { sink: 2, ..of(1, now + 9 * SECOND) });
        let hasty = pending.begin(of(2, now + SECOND));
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
        let (short, long) = (pending.batch(&short), pending.batch(&long));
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
        let batch = pending.batch(&term(SECOND, &clock));
        for seq in [7, 8] {
            batch.not_sent(pending.begin(of(seq, Instant::now())));
            pending.answered().await;
            let mut finished = VecDeque::new();
            pending.collect(&mut finished);
            assert_eq!(Vec::from_iter(finished.iter().map(Finished::unconfirmed)), [[seq]]);
        }
    }
}
