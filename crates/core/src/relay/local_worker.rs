//! A relay's link to the worker that it runs in.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::message::Message;
use crate::store::delivery::{DeliveryStore, FanOut, Original, Subscribers, group_of};

/// A larger fan-out would delay the results that share its write.
const OFFERED_MAX: usize = 32;
/// If the worker takes longer, its connection may be stuck. Repeating a fan-out is safe.
const OFFER_LASTS: Duration = Duration::from_secs(1);

pub(crate) struct LocalWorker {
    pub(crate) deliveries: Arc<dyn DeliveryStore>,
    /// The worker's own subscribers, which count even if an operator has just removed them.
    pub(crate) subscribers: Subscribers,
    /// The name and `group_by` header of each of them that has groups.
    pub(crate) group_headers: Vec<(String, String)>,
    pub(crate) arrivals: mpsc::Sender<Arrival>,
}

/// What the relay tells its worker about new messages.
pub(crate) enum Arrival {
    /// The relay has made deliveries for these subscribers.
    FannedOut(BTreeSet<String>),
    /// The worker may make the deliveries itself, and so claim them in the same write.
    Offered(Offer),
}

/// Dropping an offer leaves the fan-out to the relay.
pub(crate) struct Offer {
    pub(crate) fan_out: FanOut,
    pub(crate) done: oneshot::Sender<()>,
}

impl LocalWorker {
    /// The message's group for each of the worker's subscribers that takes it and has groups.
    pub(super) fn groups_of(&self, message: &Message) -> BTreeMap<String, String> {
        self.group_headers
            .iter()
            .filter(|(subscriber, _)| self.subscribers.takes(subscriber, message.topic()))
            .map(|(subscriber, header)| (subscriber.clone(), group_of(message.headers(), header)))
            .collect()
    }

    /// Offers the messages to the worker, and returns whether it has fanned them out.
    pub(super) async fn offer(
        &self,
        subscribers: &Arc<Subscribers>,
        messages: &[Original],
    ) -> bool {
        if messages.len() > OFFERED_MAX || messages.iter().any(|one| one.names.is_none()) {
            return false;
        }
        let (done, is_done) = oneshot::channel();
        let fan_out = FanOut {
            subscribers: Arc::clone(subscribers),
            messages: messages.to_vec(),
            ..FanOut::default()
        };
        self.arrivals.try_send(Arrival::Offered(Offer { fan_out, done })).is_ok()
            && matches!(timeout(OFFER_LASTS, is_done).await, Ok(Ok(())))
    }

    pub(super) fn announce(&self, subscribers: BTreeSet<String>) {
        // If the channel is full, the worker's next poll finds the deliveries.
        let _ = self.arrivals.try_send(Arrival::FannedOut(subscribers));
    }
}
