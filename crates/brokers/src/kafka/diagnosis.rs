//! Remembers why a client's connections fail or stall, which librdkafka reports only through
//! callbacks.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use sendoff_core::store::clean_error;
use sendoff_core::{Error, ErrorKind};
use serde::Deserialize;
use tokio::time::Instant;

use crate::lock::lock;

const OPERATION: &str = "connecting to Kafka";
const WARN_EVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Diagnosis {
    last_failure: Mutex<Option<String>>,
    all_down: AtomicBool,
    throttled_until: Mutex<Option<Instant>>,
    warned_at: Mutex<Option<Instant>>,
}

/// The `rdkafka` crate has no throttle callback, so throttling is read from the statistics.
#[derive(Deserialize)]
struct Statistics {
    brokers: HashMap<String, Broker>,
}

#[derive(Deserialize)]
struct Broker {
    nodename: String,
    throttle: Milliseconds,
}

#[derive(Deserialize)]
struct Milliseconds {
    max: u32,
}

impl Diagnosis {
    /// Whether all connections were down at some point since the last call. That is only a hint: a
    /// host may have another address, and brokers close idle connections.
    pub(super) fn take_all_down(&self) -> bool {
        self.all_down.swap(false, Ordering::Relaxed)
    }

    /// When the brokers that enforce a quota read from this client again.
    pub(super) fn throttled_until(&self) -> Option<Instant> {
        *lock(&self.throttled_until)
    }

    fn throttled(&self, broker: &str, wait_ms: u32) {
        let now = Instant::now();
        let mut until = lock(&self.throttled_until);
        *until = (*until).max(Some(now + Duration::from_millis(wait_ms.into())));
        drop(until);
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_none_or(|at| now >= at + WARN_EVERY) {
            *warned_at = Some(now);
            tracing::warn!(
                broker,
                wait_ms,
                "Kafka is throttling this client; raise its quota to go faster"
            );
        }
    }

    /// Short enough to leave room for advice in a stored error.
    pub(super) fn last_failure(&self) -> Option<String> {
        lock(&self.last_failure).as_ref().map(|text| clean_error(text).chars().take(320).collect())
    }

    pub(super) fn outage(&self) -> Error {
        let reason = self.last_failure().unwrap_or_else(|| "no broker responded".to_owned());
        let (kind, advice) = if reason.contains("SASL") {
            (ErrorKind::Denied, "check the user, password and `sasl.mechanism`")
        } else if reason.starts_with("ssl:") || reason.starts_with("sasl_ssl:") {
            (ErrorKind::Unreachable, "check the hosts, and the `ca`, `cert` and `key` parameters")
        } else {
            (ErrorKind::Unreachable, "check the hosts, and whether they need kafkas:// or a user")
        };
        Error::new(kind, OPERATION).detail(reason).advice(advice)
    }
}

impl ClientContext for Diagnosis {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        tracing::debug!(facility, text, "librdkafka");
        // Disconnects are logged, but not reported as errors.
        if facility == "FAIL" && !matches!(level, RDKafkaLogLevel::Debug) {
            let without_thread = text.split_once("]: ").map_or(text, |(_, rest)| rest);
            *lock(&self.last_failure) = Some(without_thread.to_owned());
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(%error, reason, "librdkafka");
        self.all_down.fetch_or(code(&error) == Code::AllBrokersDown, Ordering::Relaxed);
    }

    fn stats_raw(&self, json: &[u8]) {
        let Ok(Statistics { brokers }) = serde_json::from_slice(json) else { return };
        for broker in brokers.values().filter(|broker| broker.throttle.max > 0) {
            self.throttled(&broker.nodename, broker.throttle.max);
        }
    }
}

impl ConsumerContext for Diagnosis {}

pub(super) fn code(error: &KafkaError) -> Code {
    error.rdkafka_error_code().unwrap_or(Code::Fail)
}

/// A client could not be created, for example because a certificate file is missing.
pub(super) fn setup_failed(error: impl std::fmt::Display) -> Error {
    Error::invalid(OPERATION, error.to_string()).advice("check the URL's parameters")
}
