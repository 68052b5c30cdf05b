//! A JetStream durable pull consumer as a subscription for [`sendoff_core::Consumer`].
//!
//! A missing durable consumer is created with explicit acknowledgements and unlimited deliveries.
//! It reads the subjects under the URL's prefix, or all if the stream has none under the default
//! prefix. An existing one is used if compatible, and only its description is changed.

mod connection;
mod durable;
mod external;
mod ledger;
mod owner;
mod place;
mod protocol;
mod puller;
mod record;
mod refetch;
mod request;
mod signals;
mod socket;
mod stored;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::response::Response;
use async_trait::async_trait;
use futures_util::FutureExt;
use sendoff_core::consumer::{
    BrokerBacklog, BrokerQueue, Checkpoints, Delivery, DeliveryContent, Outstanding, Receipt,
    Subscription, UNDECODABLE_PREFIX,
};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::message::BrokerRecord;
use sendoff_core::{Error, ErrorKind, Limits, Message, Result};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::coop::unconstrained;

use crate::lock::lock;
use crate::nats::address::NatsAddress;
use crate::nats::headers::read_delivery;
use crate::nats::parameters::PARAMETERS;
use crate::nats::servers::Servers;
use crate::nats::subject::subject_of;
use crate::owner::Owner;
use crate::roles::Role;
use crate::{percent, queue_name, raw};

use connection::{Connection, has_quorum};
use external::Metadata;
pub use external::read_external;
use protocol::Frame;
use refetch::Refetcher;
use request::Request;
use signals::Signals;

/// Options of a [`NatsSubscription`].
#[derive(Debug, Clone)]
pub struct SubscriptionOptions {
    /// The durable consumer's name. Defaults to the consumer's name, percent-encoded as needed.
    pub durable: Option<String>,
    /// A topic filter under the URL's prefix, such as `orders.>` or `orders.*`. Defaults to all
    /// topics.
    pub topics: Option<String>,
    /// How long the server waits before redelivering. A live consumer keeps extending it, so it
    /// only delays messages that were lost in transit or held by a dead process. Default 10 s.
    pub ack_wait: Duration,
    /// Maximum unacknowledged deliveries. Default 10,000.
    pub max_ack_pending: i64,
    /// Timeout for connecting to one server, and for JetStream API requests. Default 2 s.
    pub connect_timeout: Duration,
    /// The connection's name in the server's monitoring.
    pub client_name: String,
    /// Decodes a delivery, with the same source and id on every redelivery. Defaults to
    /// [`read_delivery`]; [`read_external`] also accepts messages that Sendoff did not publish.
    pub decode: fn(&async_nats::Message) -> Result<Message>,
}

impl Default for SubscriptionOptions {
    fn default() -> Self {
        Self {
            durable: None,
            topics: None,
            ack_wait: Duration::from_secs(10),
            max_ack_pending: 10_000,
            connect_timeout: Duration::from_secs(2),
            client_name: "sendoff".to_owned(),
            decode: read_delivery,
        }
    }
}

/// A subscription to one durable consumer. Connects on first use.
pub struct NatsSubscription {
    address: Arc<NatsAddress>,
    servers: Arc<Servers>,
    shown: String,
    durable: String,
    filter: String,
    options: SubscriptionOptions,
    connection: Mutex<Option<Arc<Connection>>>,
    request: Mutex<Option<Request>>,
    signals: Arc<Signals>,
    /// The consumer sequence number of the last delivery, and whether one was skipped.
    last_delivery: AtomicU64,
    gap: AtomicBool,
    /// The durable consumer's delivery limit, if it is positive.
    max_deliver: AtomicI64,
    /// The durable consumer's longest wait before a redelivery.
    longest_wait_secs: AtomicU64,
    /// Whether it is an interest or work-queue stream.
    ack_deletes: AtomicBool,
    owner: std::sync::Mutex<Option<Owner>>,
    refetcher: Refetcher,
}

impl fmt::Debug for NatsSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NatsSubscription")
            .field("address", &self.shown)
            .field("durable", &self.durable)
            .finish_non_exhaustive()
    }
}

impl NatsSubscription {
    /// Creates a subscription to the stream in the URL. See [`crate::nats`] for the syntax.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for a malformed URL, name or pattern, and for an `ack_wait` under
    /// 300 ms.
    pub fn new(url: &str, consumer: &ConsumerName, options: SubscriptionOptions) -> Result<Self> {
        const OPERATION: &str = "reading a subscription";
        let address = Arc::new(NatsAddress::parse(url)?);
        Role::Consuming.warn_of_unused(PARAMETERS, url, &address.to_string());

        let durable = match &options.durable {
            None => percent::encode(consumer.as_str(), not_in_names).into_owned(),
            Some(name) if name.is_empty() || name.contains(not_in_names) => {
                return Err(Error::invalid(OPERATION, "invalid durable consumer name")
                    .subject(name.escape_debug().to_string()));
            }
            Some(name) => name.clone(),
        };
        if options.ack_wait < Duration::from_millis(300) {
            return Err(Error::invalid(OPERATION, "ack_wait must be at least 300 ms"));
        }
        let filter = match &options.topics {
            None => address.filter(),
            Some(topics) => filter(address.prefix(), topics)?,
        };
        Ok(Self {
            shown: address.to_string(),
            servers: Servers::new(
                Arc::clone(&address),
                &options.client_name,
                options.connect_timeout,
            ),
            address,
            durable,
            filter,
            options,
            connection: Mutex::default(),
            request: Mutex::default(),
            signals: Arc::default(),
            last_delivery: AtomicU64::new(0),
            gap: AtomicBool::new(false),
            max_deliver: AtomicI64::new(0),
            longest_wait_secs: AtomicU64::new(0),
            ack_deletes: AtomicBool::new(false),
            owner: std::sync::Mutex::default(),
            refetcher: Refetcher::default(),
        })
    }

    /// Returns the durable consumer's name on the server.
    #[must_use]
    pub fn durable(&self) -> &str {
        &self.durable
    }

    /// Whether the filter is the user's choice, and not just derived from the stream's name.
    fn names_subjects(&self) -> bool {
        self.options.topics.is_some() || self.address.prefix() != self.address.stream()
    }

    /// Returns the current connection, reconnecting if it is unusable.
    async fn connection(&self) -> Result<Arc<Connection>> {
        let mut slot = self.connection.lock().await;
        if let Some(connection) = slot.take().filter(|connection| connection.takes_requests()) {
            return Ok(Arc::clone(slot.insert(connection)));
        }
        let connection = Connection::open(self).await?;
        let longest_wait = durable::longest_wait(&connection.durable.config);
        self.longest_wait_secs.store(longest_wait.as_secs(), Ordering::Relaxed);

        let connection = Arc::new(connection);
        *slot = Some(Arc::clone(&connection));
        Ok(connection)
    }

    fn delivery_limit(&self) -> Option<u64> {
        u64::try_from(self.max_deliver.load(Ordering::Relaxed)).ok().filter(|limit| *limit > 0)
    }

    fn failed(&self, detail: impl Into<String>) -> Error {
        Error::new(ErrorKind::Unreachable, "receiving messages")
            .subject(self.shown.clone())
            .detail(detail)
    }

    /// Cancels a pull request and returns the deliveries already sent for it. Any that are sent
    /// later are redelivered after `ack_wait`.
    async fn last(&self, request: Option<Request>) -> Result<Vec<Delivery>> {
        let Some(mut request) = request else { return Ok(Vec::new()) };
        let (connection, wait) = (Arc::clone(request.connection()), self.options.connect_timeout);
        // After these round trips, everything that the server sent earlier has arrived.
        drop(self.outstanding().await);
        connection.puller.flush(wait).await;
        let mut deliveries = Vec::new();
        while let Some(Some(Ok(frame))) = unconstrained(request.next()).now_or_never()
            && self.refetcher.accept(&frame)
        {
            deliveries.extend(self.read(&frame));
        }
        // Wait until the server has seen the unsubscribe, so that it redelivers nothing there.
        drop(request);
        connection.puller.flush(wait).await;
        drop(self.outstanding().await);
        Ok(deliveries)
    }

    /// Handles a failed pull request. If deliveries arrived first, returns them and leaves the
    /// error to the next call.
    fn broken(&self, deliveries: Vec<Delivery>, why: &str) -> Result<Vec<Delivery>> {
        if deliveries.is_empty() {
            return Err(self.failed(why));
        }
        self.signals.interrupted();
        Ok(deliveries)
    }

    /// Sends an acknowledgement of any kind. Does not reconnect, because each of many pending
    /// acknowledgements could then wait for a connect timeout.
    async fn answer(&self, receipt: &Receipt, answer: String) -> Result<()> {
        let connection =
            self.connection.lock().await.clone().filter(|connection| connection.is_up());
        let connection = connection.ok_or_else(|| self.failed("not connected; reconnecting"))?;
        connection.send_ack(receipt.0.clone(), answer).await.map_err(|why| self.failed(why))
    }

    fn read(&self, frame: &Frame) -> Result<Delivery> {
        let receipt = frame.reply.as_deref().unwrap_or_default();
        let metadata = Metadata::of(receipt)
            .ok_or_else(|| self.failed("a delivery has no JetStream reply subject"))?;
        let previous = self.last_delivery.swap(metadata.consumer_sequence, Ordering::Relaxed);
        if metadata.consumer_sequence != previous.wrapping_add(1) && !self.refetcher.is_active() {
            self.gap.store(true, Ordering::Relaxed);
        }

        let mut record = record::capture(frame, &metadata);
        let decoded = match frame.to_message(crate::wire::text) {
            Ok(message) => (self.options.decode)(&message),
            Err(why) => {
                record.notes.defect = Some(why.to_owned());
                Err(Error::new(ErrorKind::Corrupt, "reading a delivery").detail(why))
            }
        };
        let content = match decoded {
            Ok(message) => self.apply_naming(&record, message),
            Err(error) => DeliveryContent::Undecodable {
                stands_for: self.stand_in(frame, metadata.sequence)?,
                error: error.to_string(),
            },
        };
        let content = raw::attach(&record, content);

        Ok(Delivery {
            position: metadata.sequence,
            delivered: metadata.delivered,
            receipt: Receipt(receipt.to_owned()),
            content,
        })
    }

    fn apply_naming(&self, record: &BrokerRecord, message: Message) -> DeliveryContent {
        self.address.naming().apply_to_source("nats:", record, DeliveryContent::Message(message))
    }

    /// Builds a placeholder message for a delivery that cannot be decoded.
    fn stand_in(&self, delivered: &Frame, position: u64) -> Result<Message> {
        let mut subject = String::from_utf8_lossy(&delivered.subject).replace(char::is_control, "");
        subject.truncate(subject.floor_char_boundary(200));
        Message::builder(
            format!("nats:{}", self.address.stream()),
            format!("{UNDECODABLE_PREFIX}{subject}"),
        )
        .id(position.to_string())
        .body(delivered.payload.clone())
        .limits(Limits::UNBOUNDED)
        .build()
    }
}

/// Whether `c` must not appear literally in a durable consumer's name.
fn not_in_names(c: char) -> bool {
    matches!(c, '.' | '*' | '>' | '/' | '\\' | '%') || c.is_whitespace() || c.is_control()
}

/// Converts a topic pattern to a subject filter.
fn filter(prefix: &str, topics: &str) -> Result<String> {
    let tokens: Vec<&str> = topics.split('.').collect();
    let last = tokens.len() - 1;
    let refused = tokens.iter().enumerate().any(|(at, token)| {
        token.is_empty() || (*token == ">" && at != last) || token.contains(char::is_whitespace)
    });
    if refused {
        return Err(Error::invalid("reading a subscription", "invalid topic pattern")
            .subject(topics.escape_debug().to_string())
            .advice("use a topic, with `*` for one token or `>` for all remaining tokens"));
    }
    let encoded = tokens.into_iter().map(|token| match token {
        "*" | ">" => token.to_owned(),
        plain => subject_of("x", plain)[2..].to_owned(),
    });
    let encoded = encoded.collect::<Vec<_>>().join(".");
    Ok(if prefix.is_empty() { encoded } else { format!("{prefix}.{encoded}") })
}

#[async_trait]
impl Subscription for NatsSubscription {
    fn address(&self) -> &str {
        &self.shown
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        let address = &self.address;
        let parts = ["nats", address.domain().unwrap_or_default(), address.stream(), &self.durable];

        let mut queue = queue_name::describe(&parts, address.seeds(), address.naming());
        queue.is_named = self.options.durable.is_some();
        vec![queue]
    }

    fn keeps_other_topics(&self) -> bool {
        self.ack_deletes.load(Ordering::Relaxed) && self.address.other_topics().are_kept()
    }

    fn decode_again(&self, placeholder: &Message) -> Result<Message> {
        let record = raw::quarantined(record::BROKER, placeholder)?;
        let delivery = record::restore(&record, self.address.stream(), placeholder.body())?;

        let message = (self.options.decode)(&delivery)?;
        raw::decoded(raw::attach(&record, self.apply_naming(&record, message)))
    }

    fn ack_wait(&self) -> Duration {
        self.options.ack_wait
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        // The request outlives this call, so cancelling the call loses no deliveries.
        let mut slot = self.request.lock().await;
        if max == 0 {
            self.refetcher.finish();
            return self.last(slot.take()).await;
        }
        if self.signals.take_interrupted() {
            *slot = None;
            return Err(self.failed("connection lost; reconnecting"));
        }
        let request = match &mut *slot {
            Some(request) => request,
            None => {
                let connection = self.connection().await?;
                let lost = self.refetcher.fetch(&connection, max).await;
                let lost = lost.map_err(|why| self.failed(why))?;
                if !lost.is_empty() {
                    return lost.iter().map(|frame| self.read(frame)).collect();
                }

                let Some(request) = Request::make(connection, max) else {
                    self.connection.lock().await.take();
                    return Err(self.failed("connection lost; reconnecting"));
                };
                slot.insert(request)
            }
        };
        let mut deliveries = Vec::new();
        while deliveries.len() < max {
            let next = if deliveries.is_empty() {
                tokio::select! {
                    next = request.next() => next,
                    () = self.signals.wait() => None,
                }
            } else {
                match request.next().now_or_never() {
                    None => return Ok(deliveries),
                    Some(next) => next,
                }
            };
            match next {
                Some(Ok(delivered)) if !self.refetcher.accept(&delivered) => {
                    *slot = None;
                    return Ok(deliveries);
                }
                Some(Ok(delivered)) => deliveries.push(self.read(&delivered)?),
                Some(Err(error)) => {
                    let failed = Arc::clone(request.connection());
                    *slot = None;
                    // Reconnecting moves to another server, and recreates a deleted durable
                    // consumer.
                    self.connection
                        .lock()
                        .await
                        .take_if(|connection| Arc::ptr_eq(connection, &failed));
                    return self.broken(deliveries, &error);
                }
                None => {
                    let (overran, suspect) = (request.overran(), request.may_be_cut_off());
                    *slot = None;
                    if overran {
                        self.signals.interrupted();
                    } else if suspect {
                        self.outstanding().await?;
                    }
                    return Ok(deliveries);
                }
            }
        }
        Ok(deliveries)
    }

    fn take_gap(&self) -> bool {
        self.gap.swap(false, Ordering::Relaxed)
    }

    async fn acknowledge(&self, receipt: &Receipt) -> Result<()> {
        self.refetcher.answered(receipt, |ledger, delivery| ledger.settle(delivery.sequence));
        self.answer(receipt, "+ACK".to_owned()).await
    }

    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        self.refetcher.answered(receipt, |ledger, delivery| {
            if self.delivery_limit().is_some_and(|limit| delivery.delivered >= limit) {
                ledger.schedule(delivery.sequence, after);
            } else {
                ledger.expect(delivery.sequence, after);
            }
        });

        let answer = match after.as_nanos() {
            0 => "-NAK".to_owned(),
            nanos => format!("-NAK {{\"delay\": {nanos}}}"),
        };
        self.answer(receipt, answer).await
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.refetcher.answered(receipt, |ledger, delivery| ledger.settle(delivery.sequence));
        self.answer(receipt, "+TERM".to_owned()).await
    }

    async fn keep(&self, receipt: &Receipt) -> Result<()> {
        self.refetcher.answered(receipt, |ledger, delivery| {
            ledger.expect(delivery.sequence, Duration::ZERO);
        });
        self.answer(receipt, "+WPI".to_owned()).await
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        let connection = self.connection().await?;
        // The reply also confirms that the server received our earlier acknowledgements.
        let info = connection
            .stream
            .consumer_info(&self.durable)
            .await
            .inspect_err(|_| connection.mark_unhealthy());
        let info = info.map_err(|error| self.failed(error.to_string()))?;
        if !info.cluster.as_ref().is_none_or(has_quorum) {
            connection.mark_unhealthy();
            return Err(self.failed("the durable consumer's leader has lost its quorum"));
        }
        // Nothing is missing so far, so the next delivery is no gap.
        if info.num_ack_pending == 0 {
            self.last_delivery.store(info.delivered.consumer_sequence, Ordering::Relaxed);
        }
        Ok(Outstanding {
            messages: u64::try_from(info.num_ack_pending).unwrap_or(u64::MAX),
            up_to: info.delivered.stream_sequence,
            more: info.num_pending > 0,
        })
    }

    async fn is_there(&self, position: u64) -> Result<bool> {
        let connection = self.connection().await?;
        // The library's `get_raw_message` parses the stored headers, which may be malformed.
        let subject = format!("STREAM.MSG.GET.{}", self.address.stream());
        match connection.context.request(subject, &json!({ "seq": position })).await {
            Ok(Response::Ok(IgnoredAny)) => Ok(true),
            Ok(Response::Err { error }) if error.error_code() == ErrorCode::NO_MESSAGE_FOUND => {
                Ok(false)
            }
            Ok(Response::Err { error }) => Err(self.failed(error.to_string())),
            Err(error) => Err(self.failed(error.to_string())),
        }
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        Ok(self.connection().await?.durable.redelivers_for)
    }

    async fn release(&self) -> Result<()> {
        *self.request.lock().await = None;

        let connection = self.connection.lock().await.clone();
        self.refetcher.release(connection.as_deref()).await
    }

    fn is_last_chance(&self, delivery: &Delivery) -> bool {
        self.delivery_limit().is_some_and(|limit| delivery.delivered >= limit)
            && !self.refetcher.loses_nothing()
    }

    fn redelivers_within(&self) -> Duration {
        Duration::from_secs(self.longest_wait_secs.load(Ordering::Relaxed)).max(self.ack_wait())
    }

    fn attempts_max(&self) -> Option<u32> {
        self.delivery_limit().and_then(|limit| limit.try_into().ok())
    }

    fn use_checkpoints(&self, checkpoints: Checkpoints) {
        *lock(&self.owner) = self.address.ownership().owner(&checkpoints);
        self.refetcher.use_checkpoints(checkpoints);
    }

    async fn backlog(&self) -> Result<BrokerBacklog> {
        // While the consumer has stopped reading, nothing else would reconnect.
        let connection = self.connection().await?;
        let subject = format!("CONSUMER.INFO.{}.{}", self.address.stream(), self.durable);
        let DurableState { info, paused } =
            match connection.context.request(subject, &json!({})).await {
                Ok(Response::Ok(state)) => state,
                Ok(Response::Err { error }) => return Err(self.failed(error.to_string())),
                Err(error) => return Err(self.failed(error.to_string())),
            };

        if let Err(refusal) = self.check_owner(&info.config) {
            // The next connection is refused too.
            self.connection.lock().await.take();
            self.signals.interrupted();
            return Err(refusal);
        }

        let mut backlog = BrokerBacklog::of(info.num_pending + info.num_ack_pending as u64);
        if paused {
            backlog.stall = Some(format!(
                "the durable consumer is paused on the server; run `nats consumer resume {} {}`",
                self.address.stream(),
                self.durable
            ));
        } else if info.delivered.consumer_sequence == 0 {
            // A stream can transform its subjects, so a delivery disproves the stall.
            backlog.stall.clone_from(&connection.durable.stall);
        } else {
            backlog.stall = self.signals.denied_ack.within(info.config.ack_wait.saturating_mul(3));
        }
        Ok(backlog)
    }
}

/// The library reads `paused` only with a feature that would change its public types.
#[derive(serde::Deserialize)]
struct DurableState {
    #[serde(flatten)]
    info: async_nats::jetstream::consumer::Info,
    #[serde(default)]
    paused: bool,
}

#[cfg(test)]
mod tests {
    use sendoff_core::inbox::ConsumerName;

    use super::{NatsSubscription, SubscriptionOptions, filter};

    #[test]
    fn a_pattern_of_topics_is_one_of_subjects() {
        assert_eq!(filter("SHOP", "orders.placed").unwrap(), "SHOP.orders.placed");
        assert_eq!(filter("SHOP", "orders.>").unwrap(), "SHOP.orders.>");
        assert_eq!(filter("", "orders.*.eu").unwrap(), "orders.*.eu");
        for wrong in ["", "a..b", ">.a", "a b", ".a"] {
            assert!(filter("SHOP", wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_name_that_nats_does_not_take_is_encoded() {
        let of = |name: &str| {
            let name = ConsumerName::new(name).unwrap();
            let options = SubscriptionOptions::default();
            NatsSubscription::new("nats://h/S", &name, options).unwrap().durable
        };
        assert_eq!(of("billing"), "billing");
        assert_eq!(of("shop.eu billing"), "shop%2Eeu%20billing");
        assert_ne!(of("a%2Eb"), of("a.b"));
    }
}
