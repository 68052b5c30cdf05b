//! The console's demo buttons, and the target that they make fail.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use sendoff_brokers::file::FilePublisher;
use sendoff_core::backend::Store;
use sendoff_core::publisher::{RunLimits, RunResult};
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Error, Message, PublishError, Publisher, Result};
use sendoff_server::DemoControls;

use super::metrics::Metrics;
use crate::demo::shop::NewUpload;

/// Not the shop's source, so discarding an invoice does not fail `sendoff verify`.
const INVOICES: &str = "shop.invoices";

/// The deliveries file, with simulated faults.
#[derive(Debug)]
pub(super) struct FaultyTarget {
    file: FilePublisher,
    is_down: AtomicBool,
    /// Ids to reject once, so that a requeue succeeds.
    rejected: Mutex<HashSet<String>>,
}

impl FaultyTarget {
    pub(super) fn new(file: FilePublisher) -> Self {
        Self { file, is_down: AtomicBool::new(false), rejected: Mutex::default() }
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    fn rejected(&self) -> MutexGuard<'_, HashSet<String>> {
        self.rejected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Publisher for FaultyTarget {
    fn address(&self) -> &str {
        self.file.address()
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        if self.is_down() {
            return Err(PublishError::unreachable("Connection refused (simulated)"));
        }
        if self.rejected().remove(message.id()) {
            return Err(PublishError::permanent(
                "422 unknown currency (simulated; a requeue succeeds)",
            ));
        }
        self.file.publish(message).await
    }

    fn run_limits(&self, message: &Message) -> Option<RunLimits> {
        self.file.run_limits(message).filter(|_| !self.is_down() && message.source() != INVOICES)
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        self.file.publish_run(messages).await
    }

    async fn reset(&self) {
        self.file.reset().await;
    }

    async fn close(&self) {
        self.file.close().await;
    }
}

pub(super) struct Controls {
    pub(super) target: Arc<FaultyTarget>,
    pub(super) is_mailer_broken: Arc<AtomicBool>,
    outbox: Arc<dyn OutboxAdmin>,
    metrics: Arc<Metrics>,
}

impl Controls {
    pub(super) fn new(target: &Arc<FaultyTarget>, store: &Store, metrics: &Arc<Metrics>) -> Self {
        Self {
            target: target.clone(),
            is_mailer_broken: Arc::default(),
            outbox: store.admin(),
            metrics: metrics.clone(),
        }
    }

    /// Sends a message that the target rejects, and two more with its key.
    async fn send_bad_message(&self) -> Result<()> {
        let key = format!("invoice-{}", fastrand::u32(100_000..1_000_000));
        let mut messages = Vec::new();
        for event in ["created", "sent", "paid"] {
            let message = Message::builder(INVOICES, format!("invoices.{event}"))
                .id(format!("{key}-{event}"));
            messages
                .push(message.key(key.clone()).body(r#"{"total":42,"currency":"XTS"}"#).build()?);
        }
        self.target.rejected().insert(messages[0].id().to_owned());
        self.outbox.send_all(&messages).await
    }
}

#[async_trait]
impl DemoControls for Controls {
    fn buttons(&self) -> Vec<(&'static str, &'static str)> {
        let outage = match self.target.is_down() {
            true => ("up", "Bring the target back"),
            false => ("down", "Take the target down"),
        };
        let mailer = match self.is_mailer_broken.load(Ordering::Relaxed) {
            true => ("repair", "Repair the mailer"),
            false => ("break", "Break the mailer"),
        };
        vec![
            mailer,
            outage,
            ("bad", "Send a bad message"),
            ("import", "Start a batch"),
            ("batch", "Wait for a partner"),
        ]
    }

    async fn press(&self, name: &str) -> Result<Option<String>> {
        match name {
            "up" | "down" => self.target.set_down(name == "down"),
            "break" | "repair" => self.is_mailer_broken.store(name == "break", Ordering::Relaxed),
            "bad" => self.send_bad_message().await?,
            "import" => return self.metrics.start_import().await.map(Some),
            "batch" => return Ok(Some(self.metrics.send_upload(NewUpload::default()).await?.id)),
            _ => return Err(Error::invalid("running the demo", "there is no such button")),
        }
        Ok(None)
    }
}
