//! Keeps the broker's backlog in a consumer's status.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{BrokerBacklog, ConsumerProgress, Subscription};

const POLL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(super) async fn watch(subscription: Arc<dyn Subscription>, progress: ConsumerProgress) {
    loop {
        sleep(POLL).await;

        let status = progress.status();
        let previous = &status.backlog;
        let backlog = if status.is_active {
            match timeout(TIMEOUT, subscription.backlog()).await {
                Ok(Ok(backlog)) => backlog,
                _ => BrokerBacklog { messages: None, ..previous.clone() },
            }
        } else {
            BrokerBacklog { deleted: previous.deleted, ..BrokerBacklog::default() }
        };

        if status.is_active {
            log_changes(&status.name, previous, &backlog);
        }
        progress.update(|status| status.backlog = backlog);
    }
}

fn log_changes(consumer: &str, previous: &BrokerBacklog, current: &BrokerBacklog) {
    if let Some(error) = &current.stall
        && current.stall != previous.stall
    {
        tracing::error!(event = "consumer_stalled", consumer, error, "some messages cannot arrive");
    }
    if previous.stall.is_some() && current.stall.is_none() {
        tracing::info!(event = "consumer_stall_ended", consumer, "messages can arrive again");
    }

    let count = current.deleted.saturating_sub(previous.deleted);
    if count > 0 {
        tracing::error!(
            event = "messages_gone",
            consumer,
            count,
            "the broker deleted messages before they were read"
        );
    }
}
