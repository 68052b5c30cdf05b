//! A subscriber's broker, and what this worker knows about reading from it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::subscriber::Subscriber;
use crate::consumer::{BrokerQueue, ConsumerProgress, Subscription};
use crate::error::Result;
use crate::inbox::ConsumerName;
use crate::message::TopicPattern;
use crate::store::clean_error;
use crate::store::delivery::{IntakeStatus, QueueMark, Subscribers, to_broker_pattern};

#[derive(Debug)]
pub(super) struct Intake {
    pub(super) name: ConsumerName,
    /// The subscriber's patterns, as they are registered.
    pub(super) patterns: Vec<TopicPattern>,
    pub(super) subscription: Arc<dyn Subscription>,
    pub(super) queues: Vec<(BrokerQueue, QueueMark)>,
    /// `None` until the worker has registered, and has read the registry.
    pub(super) sharers: watch::Sender<Option<Sharers>>,
    pub(super) progress: ConsumerProgress,
    /// The part of the status that the step knows.
    observed: Mutex<IntakeStatus>,
}

/// The subscribers that an intake reads for, including its own.
#[derive(Debug, Clone, Default)]
pub(super) struct Sharers {
    pub(super) all: BTreeSet<String>,
    /// Those whose own intakes must stand by while this one reads.
    pub(super) exclusive: BTreeSet<ConsumerName>,
}

impl Intake {
    pub(super) fn new(
        subscriber: &Subscriber,
        subscription: &Arc<dyn Subscription>,
    ) -> Result<Self> {
        let mut queues = Vec::new();
        for queue in subscription.queues() {
            let mark = QueueMark::of(&queue);
            queues.push((queue, mark));
        }

        Ok(Self {
            name: subscriber.name.clone(),
            patterns: subscriber.topics.iter().map(to_broker_pattern).collect::<Result<_>>()?,
            subscription: Arc::clone(subscription),
            queues,
            sharers: watch::Sender::new(None),
            progress: ConsumerProgress::of(&subscriber.name, &**subscription),
            observed: Mutex::default(),
        })
    }

    pub(super) fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Whether the URL names a queue or group, which another subscriber's URL may name too.
    pub(super) fn names_its_queue(&self) -> bool {
        self.queues.iter().any(|(queue, _)| queue.is_named)
    }

    pub(super) fn sharers(&self) -> Sharers {
        self.sharers.borrow().clone().unwrap_or_default()
    }

    pub(super) fn find_sharers(&self, registry: &Subscribers) {
        let mut sharers = Sharers::default();
        sharers.all.insert(self.name().to_owned());
        sharers.exclusive.insert(self.name.clone());

        // A subscriber that is changing queues needs its lease for the other queue. Every reader
        // of this one still needs the leases of those that stay.
        let stays = !self.has_other_queue(registry, self.name());
        let needs_lease = |name| !(stays && self.has_other_queue(registry, name));

        for (queue, mark) in &self.queues {
            for name in registry.readers_of(mark) {
                sharers.all.insert(name.to_owned());
                if queue.is_exclusive && needs_lease(name) {
                    sharers.exclusive.extend(ConsumerName::new(name));
                }
            }
        }
        self.sharers.send_replace(Some(sharers));
    }

    /// Whether a version of the subscriber reads a queue that this intake does not.
    fn has_other_queue(&self, registry: &Subscribers, subscriber: &str) -> bool {
        let is_own = |mark| self.queues.iter().any(|(_, own)| own.is_same_queue(mark));
        registry.queue_marks().any(|(name, mark)| name == subscriber && !is_own(mark))
    }

    pub(super) fn status(&self) -> IntakeStatus {
        let consumer = self.progress.status();
        let observed = self.observed().clone();
        let error = consumer
            .broker_outage
            .or(consumer.backlog.stall)
            .or(consumer.lease_failure)
            .or(observed.error);

        IntakeStatus {
            broker: consumer.from,
            lag: consumer.backlog.messages,
            deleted: consumer.counters.gone,
            counts_deleted: consumer.backlog.counts_deleted,
            error: error.as_deref().map(clean_error),
            is_reader: consumer.is_active,
            is_divided: self.subscription.divides_keys(),
            ..observed
        }
    }

    pub(super) fn observed(&self) -> MutexGuard<'_, IntakeStatus> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
