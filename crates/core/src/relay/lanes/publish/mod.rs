//! Stage 4, publish: sends messages in ordered runs or batches where the publisher supports them,
//! otherwise one by one.

mod busy;
mod call;
mod hand_over;
mod in_flight;
mod trace;
mod turns;

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;

use self::busy::BusyKeys;
use self::call::Call;
pub(super) use self::call::{Finished, Published};
use self::in_flight::{InFlight, Pending};
use self::trace::PublishSpan;
use self::turns::Turns;
use super::order::Window;
use super::sink::Sink;
use super::sink::breaker::Allows;
use super::tables::Tables;
use super::term::Term;
use crate::barrier::members::publishes::may_be_member;
use crate::message::Message;
use crate::publisher::{PublishBatch, PublishError, QueueDelay};
use crate::relay::limit::Limit;
use crate::relay::run::{RUN_MIN, RunLength, run_len, timed_out};
use crate::relay::{Parts, guard};

/// Maximum single results collected per loop iteration.
const RESULTS_AT_ONCE: usize = 256;

pub(super) struct Publishing {
    parts: Arc<Parts>,
    /// By sink.
    flows: Vec<Flow>,
    busy: BusyKeys,
    batched: InFlight,
    calls: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// Each returns its sink.
    resets: FuturesUnordered<BoxFuture<'static, usize>>,
    finished: VecDeque<Finished>,
}

/// How much one sink is sent, and in which order.
#[derive(Default)]
struct Flow {
    /// For publishes that share a link, and so time out together.
    in_flight: Limit,
    queue_delay: QueueDelay,
    run_length: RunLength,
    turns: Turns,
    is_resetting: bool,
}

impl Publishing {
    pub(super) fn new(parts: &Arc<Parts>, now: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            flows: (0..=parts.targets()).map(|_| Flow::default()).collect(),
            busy: BusyKeys::new(now),
            batched: InFlight::default(),
            calls: FuturesUnordered::new(),
            resets: FuturesUnordered::new(),
            finished: VecDeque::new(),
        }
    }

    /// When the first batched publish times out.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.batched.deadline()
    }

    pub(super) fn is_resetting(&self) -> bool {
        !self.resets.is_empty()
    }

    /// Starts as many publishes as each sink has capacity for.
    pub(super) fn begin(&mut self, tables: &mut Tables, term: &Term, now: Instant) {
        self.busy.watch(&self.parts, tables, now);
        let Tables { window, sinks, .. } = tables;
        for sink in sinks {
            let Some(in_flight_max) = self.in_flight_max(sink, now) else { continue };
            if window.in_flight_of(sink.index()) >= in_flight_max || !window.has_next(sink.index())
            {
                continue;
            }
            // Another relay may own the rows by now. Each publish checks again just before sending.
            if term.has_ended() {
                return window.evict_queued(|_| true);
            }
            sink.choose_probes(window);
            self.begin_through(sink, window, in_flight_max, term, now);
        }
    }

    /// `None` while the sink takes nothing. A publisher whose `limits` panics counts as down.
    fn in_flight_max(&self, sink: &mut Sink, now: Instant) -> Option<usize> {
        let flow = &self.flows[sink.index()];
        let fits = match sink.breaker().allows(now) {
            _ if flow.is_resetting => return None,
            Allows::NoneBefore(_) => return None,
            Allows::One => usize::MAX,
            Allows::All => flow.in_flight.get(),
        };
        let Some(limits) = sink.limits() else {
            let error = "the publisher panicked when asked for its limits";
            sink.went_down(&PublishError::unreachable(error), now);
            return None;
        };
        Some(self.parts.settings.in_flight_max.min(limits.in_flight_max).min(fits).max(1))
    }

    fn begin_through(
        &mut self,
        sink: &mut Sink,
        window: &mut Window,
        in_flight_max: usize,
        term: &Term,
        now: Instant,
    ) {
        let (index, timeout) = (sink.index(), sink.timeout());
        let (timeout_at, deadline) = (now + timeout, now + timeout.min(term.left()));
        let queue_delay = self.flows[index].queue_delay.clone();
        let call = Call { sink: index, started_at: now, timeout, term: term.clone(), queue_delay };
        let mut batch = Vec::new();
        while window.in_flight_of(index) < in_flight_max
            && self.flows[index].turns.select(sink, window, in_flight_max, now)
            && let Some((seq, message)) = window.next(index)
        {
            if self.busy.hold(seq, window) {
                self.flows[index].turns.ended(seq);
            } else if let Some(len) = self.run_len_at(sink, seq, window, in_flight_max) {
                self.parts.progress.begun(len as u64);
                let rows =
                    std::iter::once((seq, message)).chain(window.begin_followers(seq, len - 1));
                let parts = Arc::clone(&self.parts);
                self.calls
                    .extend(sink.publisher().map(|to| call.clone().run(parts, to, rows).boxed()));
            } else {
                self.parts.progress.begun(1);
                let member = may_be_member(&message).then(|| Arc::clone(&message));
                let message = match sink.publisher() {
                    Some(to) => self.parts.qualifier.outgoing(&**to, seq, &message),
                    None => message,
                };
                let (message, span) = PublishSpan::begin(message, sink.address());
                // Batched deadlines must not decrease, so a topic with its own timeout goes singly.
                // So does a member, which first waits for the check of its barrier.
                let own = sink.timeout_of(message.topic());
                if own == timeout && member.is_none() {
                    let term = term.clone();
                    let pending = Pending {
                        sink: index,
                        seq,
                        started_at: now,
                        span,
                        deadline,
                        timeout_at,
                        term,
                    };
                    batch.push((self.batched.begin(pending), message));
                } else {
                    let call = Call { timeout: own, ..call.clone() };
                    self.calls.push(
                        call.single(Arc::clone(&self.parts), seq, message, member, span).boxed(),
                    );
                }
            }
        }
        if !batch.is_empty() {
            self.publish_batch(sink, batch, &call);
        }
    }

    /// A run uses only the capacity that other keys leave unused.
    fn run_len_at(
        &self,
        sink: &Sink,
        head: i64,
        window: &Window,
        in_flight_max: usize,
    ) -> Option<usize> {
        // Ready keys share the free capacity, and a run leaves a quarter for keys that come later.
        let free = in_flight_max - window.in_flight_of(sink.index()) + 1;
        let len_max = (free / (window.ready_of(sink.index()) + 1))
            .min(in_flight_max - in_flight_max / 4)
            .min(self.flows[sink.index()].run_length.get());
        // Probes and retries go singly.
        if len_max < RUN_MIN || sink.breaker().is_open() || sink.suspects().contains(head) {
            return None;
        }
        let (candidates, timeout) = (window.run_candidates(head, RUN_MIN)?, sink.timeout());
        let members =
            candidates.take(len_max).take_while(|one| sink.timeout_of(one.topic()) == timeout);
        run_len(sink.publisher()?.as_ref(), members)
    }

    fn publish_batch(&mut self, sink: &Sink, messages: Vec<(u64, Arc<Message>)>, call: &Call) {
        let tickets: Vec<u64> = messages.iter().map(|(ticket, _)| *ticket).collect();
        let batch = PublishBatch { messages, answers: self.batched.batch(&call.term) };
        let taken = match sink.publisher() {
            Some(publisher) => catch_unwind(AssertUnwindSafe(|| publisher.hand_over(batch))),
            None => Ok(Err(batch)),
        };
        match taken {
            Ok(Ok(())) => {}
            Ok(Err(declined)) => {
                for (ticket, message) in declined.messages {
                    let Some(Pending { seq, span, .. }) = self.batched.end(ticket) else {
                        continue;
                    };
                    let parts = Arc::clone(&self.parts);
                    self.calls.push(call.clone().single(parts, seq, message, None, span).boxed());
                }
            }
            Err(_) => {
                let panicked = || Some(Err(guard::panicked()));
                let pending = tickets.into_iter().filter_map(|ticket| self.batched.end(ticket));
                self.finished.extend(pending.map(|pending| pending.finish(panicked())));
            }
        }
    }

    /// Drives the publishes until one has finished or a reset has ended. Cancel safe.
    pub(super) async fn progressed(&mut self) {
        if !self.finished.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            Some(sink) = self.resets.next() => self.flows[sink].is_resetting = false,
            () = self.batched.answered() => self.batched.collect(&mut self.finished),
            Some(first) = self.calls.next() => {
                let more = std::iter::from_fn(|| self.calls.next().now_or_never().flatten());
                self.finished.extend(std::iter::once(first).chain(more.take(RESULTS_AT_ONCE)));
            }
        }
    }

    /// The next publish that has a result or is overdue. Its rows are still in flight.
    pub(super) fn next_finished(
        &mut self,
        Tables { window, sinks, .. }: &Tables,
        now: Instant,
    ) -> Option<Finished> {
        if self.finished.is_empty() && self.deadline()? <= now {
            // A result that arrived in time counts even if the loop was slow to read it.
            self.batched.collect(&mut self.finished);
        }
        let finished = self.finished.pop_front().or_else(|| {
            let queued = |sink: usize, since| self.flows[sink].queue_delay.of(since);
            let pending = self.batched.overdue(now, queued)?;
            let waited = pending.deadline - pending.started_at;
            Some(pending.finish(Some(Err(timed_out(waited)))))
        })?;
        self.adapt(&finished, &sinks[finished.sink], window.in_flight_of(finished.sink), now);
        Some(finished)
    }

    /// Fits the sink's flow to a result.
    fn adapt(&mut self, finished: &Finished, sink: &Sink, in_flight: usize, now: Instant) {
        let (flow, started_at, timeout) =
            (&mut self.flows[sink.index()], finished.started_at, sink.timeout());
        flow.turns.ended(finished.seqs()[0]);
        if finished.unconfirmed().len() < finished.seqs().len() {
            flow.run_length.after_confirmation(now - started_at, timeout);
            flow.in_flight.raise(in_flight, now - started_at, timeout / 2);
        }
        if finished.was_answered() {
            flow.queue_delay.confirmed(started_at, now, timeout);
        }
        let is_late = finished.has_timed_out();
        if let Published::Run { seqs, result } = &finished.published {
            flow.run_length.after_run(seqs.len(), result, now - started_at, timeout);
        } else if is_late
            && !sink.suspects().others_went(started_at, now)
            && !sink.breaker().is_open()
        {
            flow.in_flight.timed_out(in_flight);
        }
        if let Some(publisher) = sink.publisher().filter(|_| is_late && !flow.is_resetting) {
            flow.is_resetting = true;
            let (index, publisher) = (sink.index(), Arc::clone(publisher));
            let reset = async move { guard::reset(&*publisher, timeout).await };
            self.resets.push(reset.map(move |()| index).boxed());
        }
    }
}
