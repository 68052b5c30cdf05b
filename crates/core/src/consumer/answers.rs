//! What the broker is told of its deliveries.
//!
//! What it does not hear is told by time: it delivers again, and the inbox knows what was handled.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Parts;
use super::port::{Receipt, Subscription};
use crate::error::Result;
use crate::inbox::ConsumerName;

const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Answers {
    consumer: ConsumerName,
    subscription: Arc<dyn Subscription>,
    /// Of handled messages whose acknowledgement the broker has not taken, and how long it is of use.
    untold: VecDeque<(Receipt, Instant)>,
    untold_max: usize,
}

impl Answers {
    pub(super) fn of(parts: &Parts) -> Self {
        Self {
            consumer: parts.name.clone(),
            subscription: Arc::clone(&parts.subscription),
            untold: VecDeque::new(),
            untold_max: parts.settings.window,
        }
    }

    /// Acknowledges a message that is handled.
    pub(super) async fn acknowledge(&mut self, receipt: Receipt) {
        if self.untold.len() < self.untold_max {
            let until = Instant::now() + self.subscription.ack_wait();
            self.untold.push_back((receipt, until));
        }
        self.tell_untold().await;
    }

    /// Acknowledges what was handled while the broker did not answer. It has these messages out until then,
    /// and new work would wait for them to come again.
    pub(super) async fn tell_untold(&mut self) {
        while let Some((receipt, until)) = self.untold.pop_front() {
            if Instant::now() >= until {
                continue;
            }
            if !self.told(&self.subscription.acknowledge(&receipt).await) {
                // Behind the others: it may be the only one that is not taken.
                self.untold.push_back((receipt, until));
                return;
            }
        }
    }

    /// Leaves all deliveries, handled or not, to another process.
    pub(super) async fn release(&mut self) {
        self.untold.clear();
        if let Ok(told) = tokio::time::timeout(RELEASE_TIMEOUT, self.subscription.release()).await {
            self.told(&told);
        }
    }

    /// Says that these are in work.
    pub(super) async fn keep(&self, receipts: impl IntoIterator<Item = Receipt>) {
        for receipt in receipts {
            if !self.told(&self.subscription.keep(&receipt).await) {
                // Nor would it hear the rest.
                return;
            }
        }
    }

    /// Gives these back, to be delivered again after `wait`.
    pub(super) async fn give_back(
        &self,
        receipts: impl IntoIterator<Item = Receipt>,
        wait: Duration,
    ) {
        for receipt in receipts {
            if !self.told(&self.subscription.give_back(&receipt, wait).await) {
                return;
            }
        }
    }

    /// Says that the message is not to come again.
    pub(super) async fn terminate(&self, receipt: &Receipt) {
        self.told(&self.subscription.terminate(receipt).await);
    }

    fn told(&self, told: &Result<()>) -> bool {
        if let Err(error) = told {
            let consumer = self.consumer.as_str();
            tracing::debug!(consumer, %error, "failed to respond to the broker; it will redeliver the message");
        }
        told.is_ok()
    }
}
