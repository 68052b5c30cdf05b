//! A subscription's connections to one server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::jetstream::stream::{ClusterInfo, RetentionPolicy, Stream};
use async_nats::{ConnectOptions, Event, jetstream};
use sendoff_core::Result;

use super::NatsSubscription;
use super::durable::{Durable, horizon};
use super::puller::{PING_INTERVAL, Puller};
use super::socket::Socket;
use crate::nats::NatsOptions;
use crate::nats::servers::Link;
use crate::nats::stream::{add_command, create};

pub(super) struct Connection {
    /// Carries acknowledgements and API requests.
    pub(super) link: Link,
    pub(super) puller: Puller,
    /// Set when the server announces its shutdown or stops answering.
    unhealthy: Arc<AtomicBool>,
    pub(super) stream: Stream,
    pub(super) context: jetstream::Context,
    pub(super) durable: Durable,
    /// The next message exceeds a request's limit in bytes, so it must be requested alone.
    pub(super) next_is_oversize: AtomicBool,
}

impl Connection {
    pub(super) fn is_up(&self) -> bool {
        self.link.client.connection_state() == State::Connected
    }

    /// Makes the next request go to another server, if there is one.
    pub(super) fn mark_unhealthy(&self) {
        self.unhealthy.store(true, Ordering::Relaxed);
    }

    pub(super) fn takes_requests(&self) -> bool {
        self.is_up()
            && self.puller.is_up()
            && !(self.link.has_peers && self.unhealthy.load(Ordering::Relaxed))
    }

    /// Sends an acknowledgement of any kind for a delivery.
    pub(super) async fn send_ack(
        &self,
        receipt: String,
        answer: String,
    ) -> std::result::Result<(), String> {
        /// The client library blocks all callers while the socket is not writable.
        const TIMEOUT: Duration = Duration::from_millis(100);
        match tokio::time::timeout(TIMEOUT, self.link.client.publish(receipt, answer.into())).await
        {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("the server is not accepting requests".to_owned()),
        }
    }

    pub(super) async fn open(subscription: &NatsSubscription) -> Result<Self> {
        let unhealthy = Arc::default();
        let link = connect(subscription, &unhealthy).await?;
        let options = &subscription.options;
        if subscription.address.create() {
            let connect_timeout = options.connect_timeout;
            let creation = NatsOptions { connect_timeout, ..NatsOptions::default() };
            let created = Box::pin(create(&link.client, &subscription.address, &creation)).await;
            created.map_err(|why| subscription.failed(why))?;
        }

        let (context, stream) = find_stream(subscription, &link).await?;
        let durable = Box::pin(Durable::open(subscription, &stream)).await?;
        Box::pin(subscription.claim(&context, &durable.config)).await?;

        subscription.max_deliver.store(durable.config.max_deliver, Ordering::Relaxed);
        let ack_deletes = stream.cached_info().config.retention != RetentionPolicy::Limits;
        subscription.ack_deletes.store(ack_deletes, Ordering::Relaxed);

        let (address, wait) = (&subscription.address, options.connect_timeout);
        let socket = Socket::open(address, &link.candidate, &options.client_name);
        let socket = tokio::time::timeout(wait, Box::pin(socket))
            .await
            .unwrap_or_else(|_| Err(format!("the handshake timed out after {wait:?}")))
            .map_err(|why| subscription.failed(format!("opening the pull connection: {why}")))?;
        let subject = format!(
            "{}.CONSUMER.MSG.NEXT.{}.{}",
            address.api(),
            address.stream(),
            subscription.durable
        );
        let puller = Puller::start(socket, subject, Arc::clone(&subscription.signals));
        let next_is_oversize = AtomicBool::new(false);
        Ok(Self { link, puller, unhealthy, stream, context, durable, next_is_oversize })
    }
}

async fn connect(subscription: &NatsSubscription, unhealthy: &Arc<AtomicBool>) -> Result<Link> {
    let options = || {
        let (signals, unhealthy) = (Arc::clone(&subscription.signals), Arc::clone(unhealthy));
        ConnectOptions::new()
            .ping_interval(PING_INTERVAL)
            // The library would retry the same server with the same credentials forever.
            .max_reconnects(1)
            .event_callback(move |event| {
                match event {
                    Event::Disconnected | Event::SlowConsumer(_) => signals.interrupted(),
                    Event::LameDuckMode => unhealthy.store(true, Ordering::Relaxed),
                    Event::ServerError(error) => signals.server_reported(&error.to_string()),
                    _ => {}
                }
                std::future::ready(())
            })
    };
    subscription.servers.connect(options).await.map_err(|why| subscription.failed(why))
}

async fn find_stream(
    subscription: &NatsSubscription,
    link: &Link,
) -> Result<(jetstream::Context, Stream)> {
    let address = &subscription.address;
    let mut context = jetstream::with_prefix(link.client.clone(), &address.api());
    context.set_timeout(subscription.options.connect_timeout);
    let stream = context.get_stream(address.stream()).await.map_err(|error| {
        subscription
            .failed(format!("stream {}: {error}", address.stream()))
            .advice(add_command(address))
    })?;
    Ok((context, stream))
}

impl NatsSubscription {
    /// Returns how long the server can redeliver a message; `None` means forever. If the durable
    /// consumer is missing, this uses the settings it would get and does not create it.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Unreachable`] if the server or the stream is unavailable.
    pub async fn redelivery_horizon(&self) -> Result<Option<Duration>> {
        let link = connect(self, &Arc::default()).await?;
        let (_, stream) = find_stream(self, &link).await?;
        let max_age = stream.cached_info().config.max_age;
        Ok(match stream.consumer_info(&self.durable).await {
            Ok(info) => horizon(max_age, &info.config),
            Err(_) => horizon(max_age, &jetstream::consumer::Config::default()),
        })
    }
}

/// Whether a leader still hears from a majority. One that is cut off keeps answering for up to
/// 20 s.
pub(super) fn has_quorum(cluster: &ClusterInfo) -> bool {
    /// Three Raft heartbeats.
    const SILENT_MAX: Duration = Duration::from_secs(3);
    let active_peers = cluster.replicas.iter().filter(|peer| peer.active < SILENT_MAX).count();
    2 * (active_peers + 1) > cluster.replicas.len() + 1
}
