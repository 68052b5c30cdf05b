//! The lines exchanged with the parent process, as in `docs/contributing/worker-protocol.md`.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sendoff_core::barrier::Json;
use sendoff_core::publisher::PublishClass;
use sendoff_core::worker::{self, Delivery, GiveUp, Limit, Subscriber};
use sendoff_core::{Error, Message, PublishError};
use serde::{Deserialize, Serialize};

use super::broker::BrokerUrl;
use super::schedule::Times;
use crate::log::Record;

#[derive(Debug, Deserialize)]
pub(crate) struct Start {
    pub(crate) concurrency: usize,
    pub(crate) subscribers: Vec<Subscription>,
    pub(crate) pool: Option<Pool>,
    pub(crate) log: Option<bool>,
    pub(crate) heartbeat: Option<bool>,
    register_only: Option<bool>,
}

impl Start {
    /// Whether the worker takes no message, as in a server's master process, which must not use its pool.
    pub(crate) fn only_registers(&self) -> bool {
        self.register_only == Some(true)
    }

    /// Whether the worker runs only for a test's drain.
    pub(crate) fn is_for_test(&self) -> bool {
        self.pool.as_ref().is_some_and(|pool| pool.must_match == Some(true))
    }
}

/// The application's connection pool.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Pool {
    pub(super) dialect: Option<String>,
    pub(super) schema: Option<String>,
    must_match: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) name: String,
    pub(super) topics: Vec<String>,
    pub(crate) broker: Option<BrokerUrl>,
    pub(super) timeout_ms: u64,
    pub(super) attempts_max: Option<u32>,
    pub(super) batch_max: Option<usize>,
    pub(super) transaction: Option<bool>,
    pub(super) concurrency: Option<usize>,
    pub(super) backoff_first_ms: Option<u64>,
    pub(super) backoff_max_ms: Option<u64>,
    pub(super) give_up: Option<bool>,
    pub(super) schedule: Option<Times>,
    pub(super) period_max_ms: Option<u64>,
    pub(super) latest: Option<bool>,
    pub(super) wait_ms: Option<u64>,
    pub(super) continue_after_give_up: Option<bool>,
    pub(super) discard_after_ms: Option<u64>,
    limit: Option<LimitFields>,
    group_by: Option<String>,
    group_limit: Option<LimitFields>,
}

/// The numbers are signed, so that a negative one is refused by its name.
#[derive(Debug, Clone, Deserialize)]
struct LimitFields {
    #[serde(default)]
    name: String,
    rate: Option<i64>,
    per_ms: Option<i64>,
    running: Option<i64>,
}

impl LimitFields {
    /// A number that does not fit becomes 0, which the worker refuses. So does the rate of a period that has none.
    fn to_limit(&self) -> Limit {
        let mut limit = Limit::new(&self.name);

        if self.rate.is_some() || self.per_ms.is_some() {
            let starts = self.rate.and_then(|rate| rate.try_into().ok()).unwrap_or(0);
            let period_ms = self.per_ms.unwrap_or(1_000).try_into().unwrap_or(0);
            limit = limit.rate(starts, Duration::from_millis(period_ms));
        }
        if let Some(running) = self.running {
            limit = limit.running(running.try_into().unwrap_or(0));
        }
        limit
    }
}

impl Subscription {
    /// Applies the options that do not concern the handlers.
    pub(super) fn configure(&self, mut subscriber: Subscriber) -> Subscriber {
        subscriber = subscriber.timeout(Duration::from_millis(self.timeout_ms));
        if let Some(limit) = self.concurrency {
            subscriber = subscriber.concurrency(limit);
        }

        if let Some(limit) = &self.limit {
            subscriber = subscriber.limit(limit.to_limit());
        }
        if let Some(header) = &self.group_by {
            subscriber = subscriber.group_by(header);
        }
        if let Some(limit) = &self.group_limit {
            subscriber = subscriber.group_limit(limit.to_limit());
        }

        if let Some(limit) = self.attempts_max {
            subscriber = subscriber.attempts_max(limit);
        }
        if let Some(ms) = self.backoff_first_ms {
            subscriber = subscriber.backoff_first(Duration::from_millis(ms));
        }
        if let Some(ms) = self.backoff_max_ms {
            subscriber = subscriber.backoff_max(Duration::from_millis(ms));
        }
        if self.continue_after_give_up == Some(true) {
            subscriber = subscriber.continue_after_give_up();
        }
        if let Some(ms) = self.discard_after_ms {
            subscriber = subscriber.discard_after(Duration::from_millis(ms));
        }

        if self.latest == Some(true) {
            subscriber = subscriber.latest();
        }
        if let Some(ms) = self.wait_ms {
            subscriber = subscriber.wait(Duration::from_millis(ms));
        }
        if let Some(ms) = self.period_max_ms {
            subscriber = subscriber.period_max(Duration::from_millis(ms));
        }
        subscriber
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Answer {
    pub(super) id: u64,
    outcome: ResultKind,
    error: Option<String>,
    stack: Option<String>,
    detail: Option<String>,
    after_ms: Option<f64>,
    undecodable: Option<bool>,
    stuck: Option<bool>,
    /// JSON, from a handler that had no transaction to store it in.
    result: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ResultKind {
    Applied,
    Failed,
    Rejected,
    Unavailable,
    Disconnected,
    Postponed,
    Throttled,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Outgoing<'a> {
    Ready,
    Health {
        ready: bool,
    },
    Heartbeat {
        silence_max_ms: u64,
    },
    Probe {
        sql: &'a str,
    },
    Credentials,
    Log(Record),
    Tick(Content<'a>),
    Drained {
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    Abort {
        id: u64,
    },
    AbortMessage {
        id: u64,
        seq: i64,
    },
    Turn {
        id: u64,
    },
    Deliver {
        id: u64,
        subscriber: &'a str,
        consumer: &'a str,
        messages: Vec<Delivered<'a>>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        exclusive: bool,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        takes_turns: bool,
    },
    Error {
        error: String,
    },
}

#[derive(Serialize)]
pub(super) struct Content<'a> {
    id: &'a str,
    source: &'a str,
    topic: &'a str,
    key: Option<&'a str>,
    headers: BTreeMap<&'a str, &'a str>,
    body: String,
}

impl<'a> Content<'a> {
    pub(super) fn of(message: &'a Message) -> Self {
        Self {
            id: message.id(),
            source: message.source(),
            topic: message.topic(),
            key: message.key(),
            headers: message.headers().iter().collect(),
            body: STANDARD.encode(message.body()),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Delivered<'a> {
    #[serde(flatten)]
    content: Content<'a>,
    seq: i64,
    claim: i64,
    sent_at_us: i64,
    attempt: u32,
    last_attempt: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    give_up: Option<&'a GiveUp>,
}

impl<'a> Delivered<'a> {
    pub(super) fn of(delivery: &'a Delivery) -> Self {
        let Delivery { message, claim, .. } = delivery;
        Self {
            content: Content::of(message),
            seq: claim.seq,
            claim: claim.token,
            sent_at_us: delivery.sent_at.as_microsecond(),
            attempt: delivery.attempt,
            last_attempt: delivery.is_last_attempt,
            give_up: delivery.give_up.as_ref(),
        }
    }
}

impl Outgoing<'_> {
    pub(super) fn line(&self) -> Vec<u8> {
        // These types have no map key or value that JSON could refuse.
        let mut line = serde_json::to_string(self).unwrap_or_default();
        // JSON allows these, but some readers end a line at them, such as readline in Node.js 24.
        if !line.is_ascii() {
            for separator in ['\u{85}', '\u{2028}', '\u{2029}'] {
                line = line.replace(separator, &format!("\\u{:04x}", u32::from(separator)));
            }
        }
        line.push('\n');
        line.into_bytes()
    }
}

impl Answer {
    /// The handler has succeeded already, so a result that cannot be stored is only logged.
    pub(super) fn set_result(&self, deliveries: &[Delivery]) {
        let (Some(text), [delivery]) = (&self.result, deliveries) else { return };

        let is_storable = Json::parse(text).is_ok_and(|json| delivery.set_result(json).is_ok());
        // The client has stored a member's own copy.
        drop(delivery.claim.take_result());

        if !is_storable {
            tracing::warn!(
                event = "result_dropped",
                subscriber = delivery.subscriber,
                id = delivery.message.id(),
                "the handler's result is not JSON, or is too large, so it was not stored"
            );
        }
    }

    pub(super) fn outcome(&self, start: &Start, deliveries: &[Delivery]) -> worker::Outcome {
        let messages = deliveries.iter().map(|one| &one.message);
        let cleaned =
            self.error.as_ref().map(|error| worker::without_message_values(error, messages));
        let error = cleaned.as_deref().unwrap_or("the handler failed");

        // A wait that was computed from a date may be fractional or negative.
        let seconds = self.after_ms.map_or(1.0, |ms| ms.max(0.0) / 1_000.0);
        let wait = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        let failure = match self.outcome {
            ResultKind::Applied => return worker::Outcome::Applied,
            ResultKind::Failed => PublishError::failed(error),
            // Each drain starts a new worker, which is no deploy.
            ResultKind::Rejected if self.undecodable == Some(true) && !start.is_for_test() => {
                PublishError::undecodable(error)
            }
            ResultKind::Rejected => PublishError::permanent(error),
            ResultKind::Disconnected => PublishError::new(PublishClass::Lost, error),
            ResultKind::Postponed => PublishError::new(PublishClass::Postponed { wait }, error),
            ResultKind::Throttled => PublishError::new(PublishClass::Throttled { wait }, error),
            ResultKind::Unavailable if self.stuck == Some(true) => {
                return worker::Outcome::Stuck(PublishError::unreachable(error));
            }
            ResultKind::Unavailable => PublishError::unreachable(error),
        };

        let stack = super::stack::shorten(self.stack.as_deref().unwrap_or_default());
        worker::Outcome::Failed(
            failure
                .with_response(stack.as_bytes())
                .with_full_text(self.detail.as_deref().unwrap_or_default()),
        )
    }
}

pub(super) fn write(line: &[u8]) -> std::io::Result<()> {
    std::io::stdout().lock().write_all(line)
}

/// Tells the application why the relay ends, so that it can raise that as its own error.
pub(crate) fn report_to_parent(error: &Error) {
    let error = sendoff_core::text::escape(&error.to_string()).to_string();
    // There is no one to tell if the application is gone.
    let _ = write(&Outgoing::Error { error }.line());
}
