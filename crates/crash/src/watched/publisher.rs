//! A publisher wrapper that records marks for sends and confirmations, and injects failures.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use sendoff_core::publisher::{
    Answers, PublishBatch, PublishClass, PublisherLimits, RunLimits, RunResult,
};
use sendoff_core::{Message, PublishError, Publisher};
use uuid::Uuid;

use super::exit_on_error;
use crate::marks::{Marks, Phase};
use crate::order::POISON_TOPIC;

/// Failures to inject before a message is sent.
#[derive(Debug)]
pub struct InjectedFailures {
    /// One in this many messages fails on its first attempt in this process.
    pub fails_one_in: u128,
    /// One in this many messages fails `STUBBORN_TIMES` times, which outlasts a freeze. Its row
    /// therefore still exists when the frozen relay resumes and writes a stale publish result.
    pub stubborn_one_in: u128,
    /// Messages to [`POISON_TOPIC`] fail permanently until this file exists. `None` disables those
    /// failures.
    pub healed: Option<PathBuf>,
    /// Delays the result of each ordered run.
    pub run_delay: Duration,
}

/// How often a stubborn message fails in one process.
const STUBBORN_TIMES: u32 = 8;

/// A message with at least this many failures left is marked as a candidate for a fault.
const FAULT_CANDIDATE_MIN: u32 = 3;

/// A publisher that records marks for sends and confirmations.
#[derive(Debug)]
pub struct WatchedPublisher {
    inner: Arc<dyn Publisher>,
    marks: Arc<Marks>,
    failures: InjectedFailures,
    publish_timeout: Duration,
    failed: Mutex<HashMap<u128, u32>>,
    relay: OnceLock<String>,
}

impl WatchedPublisher {
    /// Wraps a publisher.
    #[must_use]
    pub fn new(
        inner: Arc<dyn Publisher>,
        marks: Arc<Marks>,
        failures: InjectedFailures,
        publish_timeout: Duration,
    ) -> Self {
        Self {
            inner,
            marks,
            failures,
            publish_timeout,
            failed: Mutex::default(),
            relay: OnceLock::new(),
        }
    }

    /// Sets the relay name that injected failures include, so that the database can tell which
    /// relay wrote a publish result; see [`crate::environment::Environment::fence_violations`].
    pub fn name_relay(&self, relay: &str) {
        // Called once, before the relay runs.
        drop(self.relay.set(relay.to_owned()));
    }

    fn injected_error(&self, what: &str) -> String {
        match self.relay.get() {
            Some(relay) => format!("{what} on purpose by relay {relay}"),
            // Row-lock relays own no lanes, so there is no owner to check.
            None => format!("{what} on purpose"),
        }
    }

    fn fails(&self, message: &Message, id: u128) -> Option<PublishError> {
        let healed = self.failures.healed.as_ref().is_none_or(|healed| healed.exists());
        if message.topic() == POISON_TOPIC && !healed {
            let class =
                if id.is_multiple_of(2) { PublishClass::TooLarge } else { PublishClass::Permanent };
            return Some(PublishError::new(class, self.injected_error("poison")));
        }
        let times = if id.is_multiple_of(self.failures.stubborn_one_in) {
            STUBBORN_TIMES
        } else {
            u32::from(id.is_multiple_of(self.failures.fails_one_in))
        };
        if times == 0 {
            return None;
        }
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let failures = failed.entry(id).or_default();
        if *failures == times {
            return None;
        }
        *failures += 1;
        if times - *failures >= FAULT_CANDIDATE_MIN {
            exit_on_error(self.marks.enter(Phase::Failing, id));
        }
        Some(PublishError::failed(self.injected_error("a failure")))
    }
}

#[async_trait]
impl Publisher for WatchedPublisher {
    fn address(&self) -> &str {
        self.inner.address()
    }

    fn limits(&self) -> PublisherLimits {
        self.inner.limits()
    }

    fn check(&self, message: &Message) -> Result<(), PublishError> {
        self.inner.check(message)
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let Ok(id) = Uuid::try_parse(message.id()).map(|id| id.as_u128()) else {
            return Err(PublishError::permanent("the harness sends UUIDs only"));
        };
        if let Some(error) = self.fails(message, id) {
            return Err(error);
        }
        exit_on_error(self.marks.publish(id));
        let mut ended = Ended { marks: &self.marks, id, phase: Phase::Unknown };
        let result = self.inner.publish(message).await;
        ended.phase = phase_of(&result);
        drop(ended);
        result
    }

    fn hand_over(&self, batch: PublishBatch) -> Result<(), PublishBatch> {
        let PublishBatch { messages, answers } = batch;
        let mut going = Vec::with_capacity(messages.len());
        let mut ids = HashMap::with_capacity(messages.len());
        for (ticket, message) in messages {
            let Ok(id) = Uuid::try_parse(message.id()).map(|id| id.as_u128()) else {
                let error = PublishError::permanent("the harness sends UUIDs only");
                answers.answer(ticket, Err(error));
                continue;
            };
            if let Some(error) = self.fails(&message, id) {
                answers.answer(ticket, Err(error));
                continue;
            }
            // Check just before sending, as a real publisher does: the process may have frozen.
            if !answers.may_leave() {
                answers.not_sent(ticket);
                continue;
            }
            exit_on_error(self.marks.publish(id));
            ids.insert(ticket, id);
            going.push((ticket, message));
        }
        let watched = WatchedAnswers {
            answers: Arc::clone(&answers),
            marks: Arc::clone(&self.marks),
            ids,
            // Leaves a margin, since writing the mark also takes time.
            in_time_until: Instant::now() + self.publish_timeout.mul_f64(0.75),
        };
        let batch = PublishBatch { messages: going, answers: Arc::new(watched) };
        self.inner.hand_over(batch).map_err(|PublishBatch { messages, .. }| {
            for (_, message) in &messages {
                if let Ok(id) = Uuid::try_parse(message.id()) {
                    exit_on_error(self.marks.enter(Phase::Refused, id.as_u128()));
                }
            }
            PublishBatch { messages, answers }
        })
    }

    fn run_limits(&self, message: &Message) -> Option<RunLimits> {
        self.inner.run_limits(message)
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        let (mut sent, mut injected) = (Vec::new(), None);
        for message in messages {
            let Ok(id) = Uuid::try_parse(message.id()).map(|id| id.as_u128()) else { break };
            injected = self.fails(message, id);
            if injected.is_some() {
                break;
            }
            // The relay checks its lease once per run.
            exit_on_error(if sent.is_empty() {
                self.marks.publish(id)
            } else {
                self.marks.enter(Phase::InRun, id)
            });
            sent.push(Ended { marks: &self.marks, id, phase: Phase::Unknown });
        }
        let result = match &messages[..sent.len()] {
            [] => RunResult::declined(),
            [one] => match self.inner.publish(one).await {
                Ok(()) => RunResult::confirmed(1),
                Err(error) => RunResult::failed(0, error),
            },
            run => self.inner.publish_run(run).await,
        };
        tokio::time::sleep(self.failures.run_delay).await;
        let rest = result.error.clone().map_or(Phase::Refused, |error| phase_of(&Err(error)));
        for (index, ended) in sent.iter_mut().enumerate() {
            ended.phase = if index < result.confirmed { Phase::Confirmed } else { rest };
        }
        match injected {
            Some(error) if result.confirmed == sent.len() => RunResult::failed(sent.len(), error),
            _ => result,
        }
    }

    async fn reset(&self) {
        self.inner.reset().await;
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}

/// Records marks for a batch's results. A publish with no response stays marked as sent.
#[derive(Debug)]
struct WatchedAnswers {
    answers: Arc<dyn Answers>,
    marks: Arc<Marks>,
    ids: HashMap<u64, u128>,
    /// The relay stops accepting results shortly after this time.
    in_time_until: Instant,
}

impl WatchedAnswers {
    /// Whether the relay may have stopped waiting, and so treats the outcome as unknown.
    fn may_be_late(&self) -> bool {
        Instant::now() >= self.in_time_until || !self.answers.may_leave()
    }

    fn enter(&self, phase: Phase, ticket: u64) {
        if let Some(id) = self.ids.get(&ticket) {
            exit_on_error(self.marks.enter(phase, *id));
        }
    }
}

impl Answers for WatchedAnswers {
    fn may_leave(&self) -> bool {
        self.answers.may_leave()
    }

    fn answer(&self, ticket: u64, result: Result<(), PublishError>) {
        let phase = if self.may_be_late() { Phase::Unknown } else { phase_of(&result) };
        self.enter(phase, ticket);
        self.answers.answer(ticket, result);
    }

    fn not_sent(&self, ticket: u64) {
        self.enter(Phase::Refused, ticket);
        self.answers.not_sent(ticket);
    }
}

fn phase_of(result: &Result<(), PublishError>) -> Phase {
    match result.as_ref().map_err(PublishError::class) {
        Ok(()) => Phase::Confirmed,
        Err(PublishClass::Lost | PublishClass::TimedOut) => Phase::Unknown,
        Err(_) => Phase::Refused,
    }
}

/// Records a publish's final phase on drop, so that a publish cancelled by a timeout is marked too.
struct Ended<'a> {
    marks: &'a Marks,
    id: u128,
    phase: Phase,
}

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        exit_on_error(self.marks.enter(self.phase, self.id));
    }
}
