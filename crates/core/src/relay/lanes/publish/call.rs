//! Calls a publisher within the timeout and the lease.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::hand_over;
use super::trace::PublishSpan;
use crate::barrier::members::publishes::{Verdict, may_be_member};
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError, Publisher, QueueDelay, RunResult};
use crate::relay::lanes::term::Term;
use crate::relay::run::{publish_run, timed_out};
use crate::relay::{Parts, guard};

pub(crate) struct Finished {
    pub(crate) sink: usize,
    pub(crate) started_at: Instant,
    /// It timed out because the lease ended.
    pub(crate) is_cut_short: bool,
    pub(crate) published: Published,
}

pub(crate) enum Published {
    /// There is no result if the lease expired before the message was sent.
    One {
        seq: i64,
        result: Option<Result<(), PublishError>>,
    },
    /// A cancelled batch's member, which was not sent.
    Skipped {
        seq: i64,
    },
    Run {
        seqs: Vec<i64>,
        result: RunResult,
    },
}

impl Finished {
    pub(super) fn new(sink: usize, started_at: Instant, term: &Term, published: Published) -> Self {
        let finished = Self { sink, started_at, is_cut_short: false, published };
        Self { is_cut_short: finished.has_timed_out() && term.has_ended(), ..finished }
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.error().is_some_and(|error| error.class() == PublishClass::TimedOut)
    }

    /// Whether the target confirmed or rejected a message.
    pub(super) fn was_answered(&self) -> bool {
        self.unconfirmed().len() < self.seqs().len()
            || self.error().is_some_and(|error| {
                error.is_ambiguous()
                    || matches!(error.class(), PublishClass::Failed | PublishClass::Permanent)
            })
    }

    pub(super) fn seqs(&self) -> &[i64] {
        match &self.published {
            Published::One { seq, .. } | Published::Skipped { seq } => std::slice::from_ref(seq),
            Published::Run { seqs, .. } => seqs,
        }
    }

    pub(crate) fn unconfirmed(&self) -> &[i64] {
        match &self.published {
            Published::One { result: Some(Ok(())), .. } | Published::Skipped { .. } => &[],
            Published::One { .. } => self.seqs(),
            Published::Run { seqs, result } => &seqs[result.confirmed..],
        }
    }

    fn error(&self) -> Option<&PublishError> {
        match &self.published {
            Published::One { result, .. } => result.as_ref()?.as_ref().err(),
            Published::Skipped { .. } => None,
            Published::Run { result, .. } => result.error.as_ref(),
        }
    }
}

#[derive(Clone)]
pub(super) struct Call {
    pub(super) sink: usize,
    pub(super) started_at: Instant,
    pub(super) timeout: Duration,
    pub(super) term: Term,
    pub(super) queue_delay: QueueDelay,
}

impl Call {
    /// Publishes one message, or runs an internal task. `member` is the stored message, if it may belong to a batch.
    pub(super) async fn single(
        self,
        parts: Arc<Parts>,
        seq: i64,
        message: Arc<Message>,
        member: Option<Arc<Message>>,
        span: PublishSpan,
    ) -> Finished {
        let target = parts.routes.list().get(self.sink).map(|target| &target.publisher);
        if target.is_some() {
            match parts.check_members(&[seq], member.as_slice()).await {
                Verdict::Publish => {}
                Verdict::Skip => {
                    span.end(None);
                    return self.finish(Published::Skipped { seq });
                }
                Verdict::Postpone(error) => {
                    span.end(None);
                    return self.finish(Published::One { seq, result: Some(Err(error)) });
                }
            }
        }

        let mut was_sent = true;
        let publish = guard::publish(async {
            match target {
                Some(publisher) if may_be_member(&message) => {
                    let result =
                        Box::pin(hand_over::publish(&**publisher, &message, &self.term)).await;
                    was_sent = result.is_some();
                    result.unwrap_or(Ok(()))
                }
                Some(publisher) => publisher.publish(&message).await,
                None if message.is_reserved() => {
                    Box::pin(parts.subscribers.run_task(
                        &*parts.store,
                        parts.tasks.as_deref(),
                        &message,
                    ))
                    .await
                }
                // Only subscribers take it.
                None => Ok(()),
            }
        });
        let ended = self.bounded(publish).await;

        let result = if was_sent { ended.map(|ended| ended?) } else { None };
        span.end(result.as_ref());
        self.finish(Published::One { seq, result })
    }

    /// Publishes an ordered run.
    pub(super) fn run<R: Iterator<Item = (i64, Arc<Message>)>>(
        self,
        parts: Arc<Parts>,
        publisher: &Arc<dyn Publisher>,
        rows: R,
    ) -> impl Future<Output = Finished> + use<R> {
        let traced =
            rows.map(|(seq, message)| (seq, PublishSpan::begin(message, publisher.address())));
        let (seqs, (messages, spans)): (Vec<_>, (Vec<_>, Vec<_>)) = traced.unzip();
        let publisher = Arc::clone(publisher);
        async move {
            let ended = match parts.check_members(&seqs, &messages).await {
                Verdict::Publish => {
                    let outgoing =
                        Vec::from_iter(seqs.iter().zip(&messages).map(|(seq, message)| {
                            parts.qualifier.outgoing(&*publisher, *seq, message)
                        }));
                    self.bounded(publish_run(&*publisher, &outgoing, Duration::MAX)).await
                }
                Verdict::Skip | Verdict::Postpone(_) => None,
            };
            let result = match ended {
                Some(ended) => ended.unwrap_or_else(|error| RunResult::failed(0, error)),
                None => RunResult::declined(),
            };

            let failure = result.error.clone().map(Err);
            for (index, span) in spans.into_iter().enumerate() {
                span.end(if index < result.confirmed { Some(&Ok(())) } else { failure.as_ref() });
            }
            self.finish(Published::Run { seqs, result })
        }
    }

    /// `None` if the lease has expired, as it may have while the process was suspended.
    async fn bounded<T>(
        &self,
        publish: impl Future<Output = T>,
    ) -> Option<Result<T, PublishError>> {
        if self.term.has_ended() {
            return None;
        }
        let first_polled = Instant::now();
        let timeout_at = || first_polled + self.timeout + self.queue_delay.of(self.started_at);
        Some(self.term.run(timeout_at, publish).await.map_err(timed_out))
    }

    fn finish(self, published: Published) -> Finished {
        Finished::new(self.sink, self.started_at, &self.term, published)
    }
}
