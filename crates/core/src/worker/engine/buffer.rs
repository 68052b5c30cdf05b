//! The deliveries that a worker has claimed and not started, in the order of their lines.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::message::Message;
use crate::store::PauseScope;
use crate::store::delivery::{DeliveryRow, Membership, QueueKind, Transition, Want, queue};
use crate::worker::suspects;

/// A claimed delivery that has not started within this time is released, so that another worker can take it.
pub(super) const STARTS_WITHIN: Duration = Duration::from_millis(250);

/// A shared transaction ends with the message that brings it to this size.
const BATCH_BYTES: u64 = 1 << 20;

/// A claimed delivery that can start.
pub(super) struct Job {
    pub(super) row: DeliveryRow,
    pub(super) message: Message,
    /// When to release the job if it has not started. `None` after a shared transaction has failed: the
    /// job then stays with this worker, and gets a transaction of its own.
    pub(super) expires_at: Option<Instant>,
}

impl Job {
    fn abort_scope(&self) -> Option<(&str, Membership)> {
        Some((&self.row.member.as_ref()?.batch, self.row.membership))
    }

    /// Whether this time may have passed since the claim. A job with a key may have waited in its line.
    pub(super) fn may_be_older_than(&self, time: Duration) -> bool {
        self.row.line.is_some()
            || suspects::is_suspect(&self.row)
            || self.expires_at.is_none_or(|at| at + time < Instant::now() + STARTS_WITHIN)
    }
}

/// A line whose first delivery this worker has.
struct ClaimedLine {
    subscriber: usize,
    behind: VecDeque<(DeliveryRow, Instant)>,
    /// The seq and claim of the last claimed delivery, if more follow it.
    more_after: Option<(i64, i64)>,
}

pub(super) struct Buffer {
    /// By subscriber.
    jobs: Vec<VecDeque<Job>>,
    pub(super) suspects: VecDeque<(usize, Job)>,
    lines: BTreeMap<i64, ClaimedLine>,
    /// The lines of which a delivery was released since the last exchange began.
    broken: BTreeSet<i64>,
}

impl Buffer {
    pub(super) fn new(subscribers: usize) -> Self {
        let jobs = (0..subscribers).map(|_| VecDeque::new()).collect();
        Self { jobs, suspects: VecDeque::new(), lines: BTreeMap::new(), broken: BTreeSet::new() }
    }

    pub(super) fn len(&self, subscriber: usize) -> usize {
        self.jobs[subscriber].len()
    }

    pub(super) fn jobs(&self, subscriber: usize) -> impl Iterator<Item = &Job> {
        self.jobs[subscriber].iter()
    }

    pub(super) fn has_job(&self, subscriber: usize) -> bool {
        self.len(subscriber) > 0 || self.suspects.iter().any(|(of, _)| *of == subscriber)
    }

    pub(super) fn begin_exchange(&mut self) {
        self.broken.clear();
    }

    /// Whether a newly claimed delivery would overtake one that was released meanwhile.
    pub(super) fn would_overtake(&self, row: &DeliveryRow) -> bool {
        row.line.is_some_and(|line| self.broken.contains(&line))
    }

    /// Adds a delivery to its line. Returns it if it is the first.
    pub(super) fn line_up(
        &mut self,
        subscriber: usize,
        row: DeliveryRow,
        now: Instant,
    ) -> Option<DeliveryRow> {
        let Some(line) = row.line else { return Some(row) };
        let more_after = row.claim.filter(|_| row.behind > 0).map(|claim| (row.seq, claim));
        match self.lines.entry(line) {
            Entry::Vacant(entry) => {
                entry.insert(ClaimedLine { subscriber, behind: VecDeque::new(), more_after });
                Some(row)
            }
            Entry::Occupied(mut line) => {
                line.get_mut().more_after = more_after;
                line.get_mut().behind.push_back((row, now + STARTS_WITHIN));
                None
            }
        }
    }

    /// The delivery was applied. Returns the next one of its line.
    pub(super) fn advance(&mut self, row: &DeliveryRow) -> Option<DeliveryRow> {
        let next = self.lines.get_mut(&row.line?)?.behind.pop_front();
        if next.is_none() {
            self.lines.remove(&row.line?);
        }
        next.map(|(row, _)| row)
    }

    /// The delivery was not applied. Returns those behind it, which must be released.
    pub(super) fn break_line(&mut self, row: &DeliveryRow) -> Vec<DeliveryRow> {
        self.broken.extend(row.line);
        let line = row.line.and_then(|line| self.lines.remove(&line));
        line.into_iter().flat_map(|line| line.behind).map(|(row, _)| row).collect()
    }

    pub(super) fn push(&mut self, subscriber: usize, row: DeliveryRow, message: Message) {
        // Decoding large headers can outlast the limit, so the time counts from now and not from the claim.
        let now = Instant::now();

        if suspects::is_suspect(&row) {
            let job = Job { row, message, expires_at: Some(now + suspects::STARTS_WITHIN) };
            return self.suspects.push_back((subscriber, job));
        }

        // One that has missed its start before goes first, or it could miss it again and again.
        let jobs = &mut self.jobs[subscriber];
        let was_returned = |row: &DeliveryRow| row.queue_kind() == QueueKind::Returned;
        let place = match was_returned(&row) {
            true => jobs.iter().take_while(|job| was_returned(&job.row)).count(),
            false => jobs.len(),
        };
        jobs.insert(place, Job { row, message, expires_at: Some(now + STARTS_WITHIN) });
    }

    /// Puts back the jobs of a shared transaction that has failed, to run one at a time.
    pub(super) fn split(&mut self, subscriber: usize, batch: Vec<Job>) {
        for job in batch.into_iter().rev() {
            self.jobs[subscriber].push_front(Job { expires_at: None, ..job });
        }
    }

    /// Lets the jobs expire that an operator has paused since their claim. Returns whether there are any.
    pub(super) fn mark_paused(&mut self, pauses: &[PauseScope], now: Instant) -> bool {
        let mut has_paused = false;
        for Job { row, message, expires_at } in self.jobs.iter_mut().flatten() {
            if queue::pause_for(pauses, &row.subscriber, message.topic(), message.key()).is_some() {
                *expires_at = Some(now);
                has_paused = true;
            }
        }
        has_paused
    }

    /// Lets the job of an aborted delivery expire, so that its next claim skips it. Returns whether it has one.
    pub(super) fn mark_aborted(&mut self, row: &DeliveryRow, now: Instant) -> bool {
        let job = self.jobs.iter_mut().flatten().find(|job| job.row.seq == row.seq);
        job.map(|job| job.expires_at = Some(now)).is_some()
    }

    /// Takes the jobs of one call. A batch's abort signal is for the whole call, so they are all
    /// members of the same batch, or none is a member.
    pub(super) fn take(&mut self, subscriber: usize, batch_max: usize) -> Vec<Job> {
        let waiting = &mut self.jobs[subscriber];
        let mut taken: Vec<Job> = Vec::new();
        let mut bytes = 0;
        let mut index = 0;

        // Each job is the first of its line, so passing one over keeps every key's order.
        while taken.len() < batch_max
            && bytes < BATCH_BYTES
            && let Some(job) = waiting.get(index)
        {
            if taken.first().is_some_and(|first| first.abort_scope() != job.abort_scope()) {
                index += 1;
                continue;
            }
            bytes += job.expires_at.map_or(BATCH_BYTES, |_| job.row.body_bytes);
            taken.extend(waiting.remove(index));
        }
        taken
    }

    /// Removes the deliveries that have waited too long, and every delivery of a subscriber that `returns_all`.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        returns_all: impl Fn(usize) -> bool,
    ) -> Vec<(DeliveryRow, Transition)> {
        let is_over = |subscriber, at: Option<Instant>| {
            returns_all(subscriber) || at.is_some_and(|at| at <= now)
        };
        let mut first = Vec::new();
        for (subscriber, jobs) in self.jobs.iter_mut().enumerate() {
            let (over, kept): (_, VecDeque<_>) =
                jobs.drain(..).partition(|job| is_over(subscriber, job.expires_at));
            first.extend(over);
            *jobs = kept;
        }
        while let Some((_, job)) =
            self.suspects.pop_front_if(|(of, job)| is_over(*of, job.expires_at))
        {
            first.push(job);
        }
        let mut rows = Vec::new();
        for Job { row, .. } in first {
            rows.extend(
                self.break_line(&row).into_iter().map(|behind| (behind, Transition::RETURN)),
            );
            rows.push((row, Transition::Unstart));
        }
        for (number, line) in &mut self.lines {
            if line.behind.front().is_some_and(|(_, at)| is_over(line.subscriber, Some(*at))) {
                line.more_after = None;
                self.broken.insert(*number);
                rows.extend(line.behind.drain(..).map(|(row, _)| (row, Transition::RETURN)));
            }
        }
        rows
    }

    /// Divides `rows_max` among the subscriber's lines. Asks for more deliveries of up to `lines_max` lines
    /// that have less than half their share.
    pub(super) fn refills(
        &mut self,
        subscriber: usize,
        lines_max: usize,
        rows_max: usize,
    ) -> Vec<Want> {
        let lines = self.lines.iter_mut().filter(|(_, line)| line.subscriber == subscriber);
        let lines = Vec::from_iter(lines);
        let share = rows_max / lines.len().max(1);
        let low =
            lines.into_iter().take(lines_max).filter(|(_, line)| line.behind.len() < share / 2);
        let want = |(number, line): (&i64, &mut ClaimedLine)| {
            let (seq, claim) = line.more_after.take()?;
            Some(Want::Behind { line: *number, seq, claim, rows_max: share - line.behind.len() })
        };
        low.filter_map(want).collect()
    }
}
