//! A subscription's connections to one server, and the setup of its durable consumer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::stream::{ClusterInfo, Stream};
use async_nats::{ConnectOptions, Event, jetstream};
use sendoff_core::{Error, ErrorKind, Result};

use super::NatsSubscription;
use super::puller::{PING_INTERVAL, Puller};
use super::socket::Socket;
use crate::nats::servers::Link;
use crate::nats::stream::add_command;

pub(super) struct Connection {
    /// Carries acknowledgements and API requests.
    pub(super) link: Link,
    pub(super) puller: Puller,
    /// Set when the server announces its shutdown or stops answering.
    unhealthy: Arc<AtomicBool>,
    pub(super) stream: Stream,
    pub(super) context: jetstream::Context,
    /// How long after publishing a message can be redelivered.
    pub(super) redelivers_for: Option<Duration>,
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
        let (link, context, stream) = connect(subscription, &unhealthy).await?;
        let options = &subscription.options;
        let config = pull::Config {
            durable_name: Some(subscription.durable.clone()),
            ack_policy: AckPolicy::Explicit,
            ack_wait: options.ack_wait,
            max_deliver: -1,
            max_ack_pending: options.max_ack_pending,
            filter_subject: subscription.filter.clone(),
            ..pull::Config::default()
        };
        let consumer: PullConsumer =
            stream.get_or_create_consumer(&subscription.durable, config).await.map_err(
                |error| subscription.failed(format!("durable {}: {error}", subscription.durable)),
            )?;
        let existing = &consumer.cached_info().config;
        check(subscription, existing)?;
        let max_age = stream.cached_info().config.max_age;
        let redelivers_for = horizon(max_age, existing.max_deliver, existing.ack_wait);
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
        Ok(Self { link, puller, unhealthy, stream, context, redelivers_for })
    }
}

/// Connects and looks up the stream.
async fn connect(
    subscription: &NatsSubscription,
    unhealthy: &Arc<AtomicBool>,
) -> Result<(Link, jetstream::Context, Stream)> {
    let address = &subscription.address;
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
                    _ => {}
                }
                std::future::ready(())
            })
    };
    let link =
        subscription.servers.connect(options).await.map_err(|why| subscription.failed(why))?;
    let mut context = jetstream::with_prefix(link.client.clone(), &address.api());
    context.set_timeout(subscription.options.connect_timeout);
    let stream = context.get_stream(address.stream()).await.map_err(|error| {
        subscription
            .failed(format!("stream {}: {error}", address.stream()))
            .advice(add_command(address))
    })?;
    Ok((link, context, stream))
}

impl NatsSubscription {
    /// Returns how long the server can redeliver a message; `None` means forever. If the durable
    /// consumer is missing, this uses the settings it would get and does not create it.
    ///
    /// # Errors
    /// [`ErrorKind::Unreachable`] if the server or the stream is unavailable.
    pub async fn redelivery_horizon(&self) -> Result<Option<Duration>> {
        let (_, _, stream) = connect(self, &Arc::default()).await?;
        let max_age = stream.cached_info().config.max_age;
        Ok(match stream.consumer_info(&self.durable).await {
            Ok(info) => horizon(max_age, info.config.max_deliver, info.config.ack_wait),
            Err(_) => horizon(max_age, -1, self.options.ack_wait),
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

/// Checks that an existing durable consumer is compatible with the options.
fn check(subscription: &NatsSubscription, existing: &jetstream::consumer::Config) -> Result<()> {
    let refuse = |what: String| {
        Err(Error::new(ErrorKind::Invalid, "subscribing")
            .subject(format!("durable {} on {}", subscription.durable, subscription.shown))
            .detail(what)
            .advice(
                "edit the durable consumer, or delete it with `nats consumer rm` so that it is \
                 recreated",
            ))
    };
    if existing.ack_policy != AckPolicy::Explicit {
        return refuse("its ack policy is not explicit".to_owned());
    }
    if existing.ack_wait < subscription.options.ack_wait {
        let (existing, ours) = (existing.ack_wait, subscription.options.ack_wait);
        return refuse(format!("its ack_wait is {existing:?}, but {ours:?} is configured"));
    }
    if existing.filter_subject != subscription.filter {
        let (existing, ours) = (&existing.filter_subject, &subscription.filter);
        return refuse(format!("its subject filter is `{existing}`, but `{ours}` is configured"));
    }
    if existing.max_deliver > 0 {
        tracing::warn!(
            durable = subscription.durable,
            max_deliver = existing.max_deliver,
            "the durable consumer has a delivery limit; the server stops redelivering unhandled \
             messages at that limit"
        );
    }
    Ok(())
}

/// Returns how long after publishing a message can be redelivered: until the stream expires it or
/// the delivery limit is reached.
fn horizon(max_age: Duration, max_deliver: i64, ack_wait: Duration) -> Option<Duration> {
    let retention = (!max_age.is_zero()).then_some(max_age);
    let times = u32::try_from(max_deliver).ok().filter(|times| *times > 0);
    let tried = times.map(|times| ack_wait.saturating_mul(times));
    match (retention, tried) {
        (Some(retention), Some(tried)) => Some(retention.min(tried)),
        (retention, tried) => retention.or(tried),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::horizon;

    #[test]
    fn the_horizon_is_bounded_by_max_age_and_max_deliver() {
        let s = Duration::from_secs;
        assert_eq!(horizon(s(0), -1, s(30)), None);
        assert_eq!(horizon(s(3_600), -1, s(30)), Some(s(3_600)));
        assert_eq!(horizon(s(3_600), 5, s(30)), Some(s(150)));
        assert_eq!(horizon(s(0), 5, s(30)), Some(s(150)));
        assert_eq!(horizon(s(60), 5, s(30)), Some(s(60)));
    }
}
