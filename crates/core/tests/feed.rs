//! `FeedSubscription` on a simulated queue, in virtual time.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sendoff_core::consumer::{
    Delivery, DeliveryContent, Feed, FeedSubscription, Fetched, Subscription,
};
use sendoff_core::{Message, Result};
use tokio::time::{Instant, sleep, timeout, timeout_at};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct State {
    unacknowledged: BTreeSet<usize>,
    cursor: usize,
    connection: u32,
    body: Bytes,
}

#[derive(Debug, Clone)]
struct Queue(Arc<Mutex<State>>);

impl Queue {
    fn with(messages: usize, body_bytes: usize) -> (Self, FeedSubscription<Self>) {
        let (unacknowledged, body) = ((0..messages).collect(), vec![0; body_bytes].into());
        let queue = Self(Arc::new(Mutex::new(State { unacknowledged, body, ..State::default() })));
        (queue.clone(), FeedSubscription::new(queue))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn reconnect(&self) {
        let mut state = self.state();
        (state.connection, state.cursor) = (state.connection + 1, 0);
    }

    fn pop(&self) -> Option<Fetched<(u32, usize)>> {
        let mut state = self.state();
        let n = *state.unacknowledged.range(state.cursor..).next()?;
        state.cursor = n + 1;
        let message = Message::builder("shop", "t").id(n.to_string()).body(state.body.clone());
        Some(Fetched::new(
            (state.connection, n),
            DeliveryContent::Message(message.build().unwrap()),
        ))
    }
}

#[async_trait]
impl Feed for Queue {
    type Handle = (u32, usize);

    fn address(&self) -> &str {
        "memory:"
    }

    async fn fetch(&self, max: usize) -> Result<Vec<Fetched<Self::Handle>>> {
        let batch = std::iter::from_fn(|| self.pop()).take(max).collect();
        sleep(SECOND / 10).await;
        Ok(batch)
    }

    async fn acknowledge(&self, handle: &Self::Handle) -> Result<()> {
        assert!(self.is_current(handle) && self.state().unacknowledged.remove(&handle.1));
        Ok(())
    }

    async fn release(&self) -> Result<()> {
        self.reconnect();
        Ok(())
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        Ok(None)
    }

    fn is_current(&self, handle: &Self::Handle) -> bool {
        handle.0 == self.state().connection
    }
}

async fn receive(from: &impl Subscription, max: usize, seconds: u32) -> Vec<Delivery> {
    let (mut all, end) = (Vec::new(), Instant::now() + SECOND * seconds);
    while Instant::now() < end
        && let Ok(batch) = timeout_at(end, from.next(max)).await
    {
        all.extend(batch.unwrap());
    }
    all
}

fn counts(deliveries: &[Delivery]) -> Vec<(u64, u64)> {
    deliveries.iter().map(|delivery| (delivery.position, delivery.delivered)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_loses_nothing() {
    let (_, subscription) = Queue::with(2, 0);
    assert!(timeout(SECOND / 20, subscription.next(9)).await.is_err());
    assert_eq!(counts(&receive(&subscription, 1, 1).await), [(1, 1), (2, 1)]);
}

#[tokio::test(start_paused = true)]
async fn returned_and_unanswered_messages_come_again_when_due() {
    let (_, subscription) = Queue::with(3, 0);
    let first = receive(&subscription, 9, 1).await;
    subscription.give_back(&first[0].receipt, SECOND * 10).await.unwrap();
    assert_eq!(counts(&receive(&subscription, 9, 9).await), []);
    assert_eq!(counts(&receive(&subscription, 9, 2).await), [(1, 2)]);
    subscription.keep(&first[1].receipt).await.unwrap();
    assert_eq!(counts(&receive(&subscription, 9, 20).await), [(3, 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_reconnect_renews_handles_and_a_release_voids_receipts() {
    let (queue, subscription) = Queue::with(3, 0);
    let first = receive(&subscription, 9, 1).await;
    queue.reconnect();
    subscription.acknowledge(&first[0].receipt).await.unwrap();
    assert_eq!(counts(&receive(&subscription, 9, 1).await), [(4, 1)]);
    subscription.acknowledge(&first[1].receipt).await.unwrap();
    subscription.release().await.unwrap();
    assert_eq!(counts(&receive(&subscription, 9, 1).await), [(5, 1), (6, 1)]);
    subscription.acknowledge(&first[2].receipt).await.unwrap();
    assert_eq!(queue.state().unacknowledged, [0, 2].into());
}

#[tokio::test(start_paused = true)]
async fn fetching_pauses_while_memory_is_full() {
    for (body_bytes, max, limit) in [(0, 3_000, 10_000), (8 << 20, 1, 8)] {
        let (_, subscription) = Queue::with(10_010, body_bytes);
        let held = receive(&subscription, max, 5).await;
        assert_eq!(held.len(), limit);
        subscription.acknowledge(&held[0].receipt).await.unwrap();
        assert_eq!(receive(&subscription, max, 5).await.len(), 1);
    }
}
