//! The task that owns one publishing connection and spreads requests over its channels.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{Stream, StreamExt};
use lapin::Event;
use sendoff_core::PublishError;
use sendoff_core::publisher::PublishClass;
use tokio::sync::{Mutex, mpsc, watch};

use super::batch::{BatchChannel, Broker, Request};
use super::connection::Connection;
use super::rejection::{PUBLISHING, explain};

const CHANNELS: usize = 4;
const BATCH_MAX: usize = 500;
pub(super) const IN_FLIGHT_MAX: usize = CHANNELS * BATCH_MAX;
/// A larger message is published alone, so its rejection affects no other.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// After this long, a blocked connection is replaced in case its peer is gone.
const BLOCKED_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Clone)]
pub(super) enum Status {
    Open,
    /// A resource alarm is active. Each new connection would be blocked too, and would leave another
    /// copy of a message in the server's socket.
    Blocked(PublishError),
    /// The error applies to all requests without a reply.
    Ended(PublishError),
}

/// Runs until the connection fails or all senders are dropped.
pub(super) async fn run(
    broker: Arc<Broker>,
    requests: mpsc::Receiver<Request>,
    status: watch::Sender<Status>,
) {
    let error = match broker.connector.connect().await {
        Ok(connection) => serve(&broker, &connection, requests, &status).await,
        Err(error) => PublishError::unreachable(error.to_string()),
    };
    status.send_replace(Status::Ended(error));
}

async fn serve(
    broker: &Broker,
    connection: &Connection,
    requests: mpsc::Receiver<Request>,
    status: &watch::Sender<Status>,
) -> PublishError {
    let mut events = pin!(connection.amqp.events_listener());
    let unwritten = AtomicUsize::new(0);
    let queue = Mutex::new(Queue { requests, next: None });
    let channels =
        (0..CHANNELS).map(|_| work(BatchChannel::new(broker, connection, &unwritten), &queue));
    let interrupted = tokio::select! {
        biased;
        ended = try_join_all(channels) => ended.map(|_| None),
        alarm = next_alarm(events.as_mut()) => alarm,
    };
    drop(queue);
    match interrupted {
        Err(error) => lost(&explain(PUBLISHING, &error).to_string()),
        Ok(None) => {
            connection.close().await;
            lost("the connection was closed")
        }
        Ok(Some(reason)) => {
            let error = lost(&format!(
                "RabbitMQ is blocking publishers because of a resource alarm ({reason}); free \
                 memory or disk space on the server"
            ));
            // lapin would send buffered messages after the alarm, when the lease may be gone.
            if unwritten.load(Ordering::Relaxed) == 0 {
                status.send_replace(Status::Blocked(error.clone()));
                drop(tokio::time::timeout(BLOCKED_MAX, next_alarm(events)).await);
            }
            error
        }
    }
}

/// Waits until an alarm starts (with its reason) or ends, or the connection fails.
async fn next_alarm(
    mut events: Pin<&mut impl Stream<Item = Event>>,
) -> lapin::Result<Option<String>> {
    loop {
        match events.next().await {
            Some(Event::ConnectionBlocked(reason)) => return Ok(Some(reason)),
            Some(Event::ConnectionUnblocked) | None => return Ok(None),
            Some(Event::Error(error)) if !error.is_amqp_soft_error() => return Err(error),
            Some(_) => {}
        }
    }
}

pub(super) fn lost(detail: &str) -> PublishError {
    PublishError::new(PublishClass::Lost, detail)
}

async fn work(mut channel: BatchChannel<'_>, queue: &Mutex<Queue>) -> lapin::Result<()> {
    loop {
        let Some(batch) = queue.lock().await.next_batch().await else { return Ok(()) };
        channel.publish(batch).await?;
    }
}

struct Queue {
    requests: mpsc::Receiver<Request>,
    /// The request that did not fit into the last batch.
    next: Option<Request>,
}

impl Queue {
    async fn next_batch(&mut self) -> Option<Vec<Request>> {
        let first = match self.next.take() {
            Some(request) => request,
            None => self.requests.recv().await?,
        };
        // Lets the other publishes of a burst join the batch.
        tokio::task::yield_now().await;
        let mut bytes = first.message.size_bytes();
        let mut batch = vec![first];
        while let Ok(request) = self.requests.try_recv() {
            bytes += request.message.size_bytes();
            if batch.len() == BATCH_MAX || bytes > BATCH_BYTES_MAX {
                self.next = Some(request);
                break;
            }
            batch.push(request);
        }
        Some(batch)
    }
}
