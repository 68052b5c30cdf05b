//! A model of a broker or webhook, shared by all relays.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::PublishError;
use sendoff_core::publisher::{PublishClass, RunResult};
use tokio::time::sleep;

use crate::ledger::Draft;
use crate::pipe::{Pipe, jittered};
use crate::trace::note;
use crate::world::{World, seconds};

pub(crate) const QUEUE_FULL: &str = "a queue is full";

#[derive(Debug, Clone, Copy)]
pub(crate) struct BrokerModel {
    /// The longest round trip.
    pub(crate) latency: Duration,
    /// Concurrent publishes per relay.
    pub(crate) slots: usize,
    pub(crate) bandwidth: Bandwidth,
    pub(crate) batches: bool,
    pub(crate) runs: bool,
}

/// A limit in bytes per second.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Bandwidth {
    Unlimited,
    /// Requests wait in line at the broker, which stores them even if the relay has given up.
    Quota(usize),
    /// Requests slow each other down on the way. One that is given up never arrives.
    Shared(usize),
}

impl Bandwidth {
    pub(crate) fn rate(self) -> Option<usize> {
        match self {
            Self::Unlimited => None,
            Self::Quota(rate) | Self::Shared(rate) => Some(rate),
        }
    }
}

/// A fault of a broker. Those with a text affect the keys that start with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BrokerFault {
    Down,
    /// Stores nothing and never answers.
    Silent,
    Throttles,
    /// Stores messages, but now and then closes the connection or never answers.
    LosesConfirmations,
    /// Like RabbitMQ: the other queues get a copy of each rejected message.
    QueueFull,
    /// Like a webhook's 404, which may concern one message or all of them.
    NotFound(&'static str),
    Fails(&'static str),
    RejectsForGood(&'static str),
}

impl BrokerFault {
    fn rejection(self, draft: &Draft) -> Option<PublishError> {
        let affects = |prefix| draft.key.as_deref().is_some_and(|key| key.starts_with(prefix));
        let wait = seconds(1);
        Some(match self {
            Self::Down => PublishError::unreachable("connection refused"),
            Self::Throttles => PublishError::new(PublishClass::Throttled { wait }, "429"),
            Self::QueueFull => PublishError::new(PublishClass::Postponed { wait }, QUEUE_FULL),
            Self::NotFound(keys) if affects(keys) => PublishError::unreachable("404").ambiguous(),
            Self::Fails(keys) if affects(keys) => PublishError::failed("500"),
            Self::RejectsForGood(keys) if affects(keys) => PublishError::permanent("422"),
            _ => return None,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) model: BrokerModel,
    pub(crate) faults: Mutex<Vec<BrokerFault>>,
    requests: AtomicUsize,
    answers: AtomicUsize,
    pipe: Option<Pipe>,
}

impl Broker {
    pub(crate) fn new(model: &BrokerModel) -> Self {
        let pipe = model.bandwidth.rate().map(Pipe::new);
        let (requests, answers) = Default::default();
        Self { model: *model, faults: Mutex::default(), requests, answers, pipe }
    }

    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Whether it has a limited bandwidth, and a relay gave up a request.
    pub(crate) fn was_overloaded(&self) -> bool {
        self.pipe.is_some() && self.answers.load(Ordering::Relaxed) < self.requests()
    }

    /// Stores messages up to the first that it rejects. `None` if no answer is sent.
    fn store(&self, world: &World, ids: &[usize]) -> Option<RunResult> {
        let faults = self.faults.lock().unwrap();
        if faults.contains(&BrokerFault::Silent) {
            return None;
        }
        let mut ledger = world.ledger();
        for (stored, id) in ids.iter().enumerate() {
            let draft = &ledger.messages[*id].draft;
            if let Some(error) = faults.iter().find_map(|fault| fault.rejection(draft)) {
                note!("broker rejects m{id}: {error}");
                ledger.rejected(*id, &error);
                return Some(RunResult::failed(stored, error));
            }
            note!("broker stores m{id}");
            ledger.delivered(*id);
        }
        if faults.contains(&BrokerFault::LosesConfirmations) && fastrand::u8(..4) == 0 {
            note!("broker loses the confirmation of {ids:?}");
            let closed = PublishError::new(PublishClass::Lost, "connection closed");
            return fastrand::bool().then(|| RunResult::failed(0, closed));
        }
        Some(RunResult::confirmed(ids.len()))
    }
}

/// Sends one request to a broker and waits for the answer, possibly for ever.
pub(crate) async fn request(world: &Arc<World>, target: usize, ids: Vec<usize>) -> RunResult {
    let broker = &world.brokers[target];
    broker.requests.fetch_add(1, Ordering::Relaxed);
    let bytes = ids.iter().map(|id| world.ledger().messages[*id].draft.bytes).sum();
    let (world, one_way) = (Arc::clone(world), jittered(broker.model.latency) / 2);
    if let (Bandwidth::Shared(_), Some(pipe)) = (broker.model.bandwidth, &broker.pipe) {
        // The whole round trip comes first, so that a request is either given up or answered.
        sleep(one_way * 2).await;
        pipe.share(bytes).await;
        let Some(result) = broker.store(&world, &ids) else { return std::future::pending().await };
        broker.answers.fetch_add(1, Ordering::Relaxed);
        return result;
    }
    // A task of its own, because a request that has left cannot be called back.
    let served = tokio::spawn(async move {
        let broker = &world.brokers[target];
        if let (Bandwidth::Quota(_), Some(pipe)) = (broker.model.bandwidth, &broker.pipe) {
            pipe.queue(bytes).await;
        }
        sleep(one_way).await;
        broker.store(&world, &ids)
    });
    let Some(result) = served.await.unwrap() else { return std::future::pending().await };
    sleep(one_way).await;
    broker.answers.fetch_add(1, Ordering::Relaxed);
    result
}
