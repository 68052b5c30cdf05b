//! Turns the result of an ordered run into results for its messages.

use tokio::time::Instant;

use crate::publisher::{PublishClass, RunResult};
use crate::relay::lanes::Engine;
use crate::relay::lanes::publish::run::Run;
use crate::relay::run::is_unanswered;

impl Engine {
    pub(crate) fn on_run(&mut self, run: Run, result: RunResult, now: Instant) {
        let Run { sink, seqs, spans, generation, started_at, timeout, .. } = run;
        let failure = result.error.clone().map(Err);
        for (index, span) in spans.into_iter().enumerate() {
            span.end(if index < result.confirmed { Some(&Ok(())) } else { failure.as_ref() });
        }
        if generation != self.publishing.generation {
            return;
        }
        self.sinks[sink].failures.ended(seqs[0]);
        let unknown = result.error.as_ref().is_some_and(is_unanswered);
        self.window.end_run(&seqs, result.confirmed, unknown);
        let (confirmed, rest) = seqs.split_at(result.confirmed);
        for seq in confirmed {
            self.on_confirmed(*seq, started_at, now);
        }
        self.sinks[sink].run_length.after_run(seqs.len(), &result, now - started_at, timeout);
        let Some(&next) = rest.first() else { return };
        // Once one row is dropped, all later ones must be too.
        let kept = rest.iter().take_while(|seq| self.may_requeue(**seq, unknown)).count();
        for seq in &rest[kept.max(1)..] {
            self.evict(*seq);
        }
        match result.error {
            None => {
                self.window.declined(rest);
                self.requeue(next, false, false);
            }
            // Any of them may be the cause, so none is blamed until it fails by itself.
            Some(error) if unknown => {
                self.parts.progress.unknown(rest.len() as u64);
                if error.class() == PublishClass::TimedOut {
                    self.begin_reset(sink);
                }
                self.target_down(sink, None, error);
                self.requeue(next, true, false);
            }
            Some(error) => self.on_failed(next, error, started_at, now),
        }
        // A request or pause that began during the run skipped its rows.
        for seq in rest {
            self.hand_over(*seq);
            self.park_if_paused(*seq);
        }
    }
}
