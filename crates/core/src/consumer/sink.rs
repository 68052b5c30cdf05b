//! Where a consumer's messages go: to a handler one by one, or into a worker's deliveries in bulk.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;

use super::step::{Handled, Step, StepError};
use crate::inbox::ConsumerName;
use crate::message::Message;

/// Takes many messages in one call. Only one call runs at a time.
#[async_trait]
pub(crate) trait BulkStep: Send + Sync + 'static {
    /// Returns how many of the first messages it took, which is none only if it has just closed.
    /// An error concerns the first message.
    ///
    /// A closed step still takes what it is given: the messages that the consumer had received.
    async fn take(&self, messages: &[Arc<Message>]) -> Result<usize, StepError>;

    /// The consumers that it takes messages for, including its own. None of the others may read meanwhile.
    fn consumers(&self) -> BTreeSet<ConsumerName>;

    /// The consumers that may read its queue, including its own and those that read at the same time.
    fn sharers(&self) -> BTreeSet<ConsumerName>;

    /// While this is false, the consumer keeps its lease and leaves further messages to the broker.
    fn is_open(&self) -> watch::Receiver<bool>;

    /// Closes until it has confirmed that there is room.
    fn recheck(&self);
}

#[derive(Clone)]
pub(crate) enum Sink {
    Single(Arc<dyn Step>),
    Bulk(Arc<dyn BulkStep>),
}

impl Sink {
    /// The consumers whose leases and requeued messages belong to the one that runs this sink.
    pub(super) fn consumers(&self, own: &ConsumerName) -> BTreeSet<ConsumerName> {
        match self {
            Self::Single(_) => BTreeSet::from([own.clone()]),
            Self::Bulk(step) => step.consumers(),
        }
    }

    pub(super) fn is_open(&self) -> watch::Receiver<bool> {
        match self {
            Self::Single(_) => watch::channel(true).1,
            Self::Bulk(step) => step.is_open(),
        }
    }

    /// Also returns how many of the messages were taken. There must be at least one.
    pub(super) async fn take(
        &self,
        consumer: &ConsumerName,
        messages: &[Arc<Message>],
    ) -> Result<(Handled, usize), StepError> {
        match self {
            Self::Single(step) => Ok((step.handle(consumer, &messages[0]).await?, 1)),
            Self::Bulk(step) => Ok((Handled::First, step.take(messages).await?)),
        }
    }
}
