//! The host relay's publisher. It accepts every fetched message and schedules tenants fairly.
//!
//! A message that gets no turn in time returns to the relay as not sent. One whose store or partner
//! is unavailable is postponed in the store. Neither uses up an attempt.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::message::TopicPattern;
use sendoff_core::publisher::{Answers, PublishBatch, PublishClass, PublisherLimits};
use sendoff_core::relay::Routes;
use sendoff_core::{Message, PublishError, Publisher, Result};
use tokio::time::{sleep, timeout};
use url::Url;

use super::EVENTS_MAX;
use super::handler::Handler;
use super::outages::postponed;
use crate::topic::{self, Kind};
use crate::turns::{Share, Turns};

/// How long a message waits for a turn before it is returned to the relay.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_millis(500);
/// A tenant's concurrent writes and requests: to one bucket or partner, and in total.
const IO_MAX: usize = 16;
const IO_TOTAL_MAX: usize = 4 * IO_MAX;
/// Buckets and partners are hashed into this many queues, because scripts can name any number.
const IO_QUEUES: u64 = 1_024;
/// How long a retry, write or request waits in the store after it got no turn.
const WAIT_BUSY: Duration = Duration::from_secs(1);
/// The extra time for storing the outcome of a request that has timed out.
const REPLY_TIME: Duration = Duration::from_secs(1);

/// Maximum relay targets if the store cannot fetch each tenant separately. Beyond this, tenants
/// share targets.
const TARGETS_MAX: usize = 60;
/// Messages per such target that are running or waiting for a turn.
const IN_FLIGHT: usize = 16;

/// A relay target that serves one or more tenants.
#[derive(Debug)]
struct Dispatcher {
    address: String,
    handlers: BTreeMap<String, Arc<TenantSlot>>,
    in_flight_max: usize,
}

/// One tenant's handler, with the schedulers that admit messages to it.
#[derive(Debug)]
struct TenantSlot {
    handler: Arc<Handler>,
    script_turns: Turns,
    io_turns: Turns,
    /// How long a message may take once it has its turn.
    time_max: Duration,
}

/// Reports a message's result once. Dropping it unanswered reports a failure.
struct Reply {
    ticket: u64,
    answers: Option<Arc<dyn Answers>>,
}

impl Reply {
    fn may_leave(&self) -> bool {
        self.answers.as_ref().is_some_and(|answers| answers.may_leave())
    }

    fn not_sent(mut self) {
        if let Some(answers) = self.answers.take() {
            answers.not_sent(self.ticket);
        }
    }

    fn answer(mut self, result: Result<(), PublishError>) {
        if let Some(answers) = self.answers.take() {
            answers.answer(self.ticket, result);
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(answers) = self.answers.take() {
            answers.answer(self.ticket, Err(PublishError::failed("the event handler panicked")));
        }
    }
}

impl TenantSlot {
    fn new(handler: Arc<Handler>, time_max: Duration) -> Self {
        let (script_turns, io_turns) =
            (handler.turns.clone(), Turns::new(IO_TOTAL_MAX, Share::even(IO_MAX)));
        Self { handler, script_turns, io_turns, time_max }
    }

    async fn serve(self: Arc<Self>, message: Arc<Message>, reply: Reply) {
        let (tenant, outages) = (self.handler.tenant.name(), &self.handler.outages);
        let dependency = dependency(&message);
        if let Some(throttled) = outages.throttled(&dependency) {
            outages.record(&message, true);
            return reply.answer(Err(throttled));
        }
        let is_io = matches!(topic::kind(&message).1, Kind::Put | Kind::Delete | Kind::Request);
        let is_retry = outages.has_failed(&message);
        let turn = timeout(TURN_TIMEOUT, async {
            if is_io {
                let hash =
                    BuildHasherDefault::<DefaultHasher>::new().hash_one((&dependency, is_retry));
                return (None, self.io_turns.take(&(hash % IO_QUEUES).to_string()).await);
            }
            let permit = if is_retry { self.handler.retries.acquire().await.ok() } else { None };
            (permit, self.script_turns.take(tenant).await)
        });
        let (_permit, turn) = match turn.await {
            Ok((permit, Some(turn))) if reply.may_leave() => (permit, turn),
            // In memory these would fill the tenant's share while their dependency hangs.
            Err(_) if is_io || is_retry => {
                outages.record(&message, true);
                return reply
                    .answer(Err(postponed(WAIT_BUSY, "waiting behind slow or failing events")));
            }
            _ => return reply.not_sent(),
        };
        let is_request = topic::kind(&message).1 == Kind::Request;
        let time_max = if is_request { self.time_max + REPLY_TIME } else { self.time_max };
        let handled = tokio::select! {
            handled = turn.spend(timeout(time_max, self.handler.handle(&message))) => handled,
            // The lease has lapsed. A late write could overwrite that of the new owner.
            () = lease_lapsed(&reply) => return reply.not_sent(),
        };
        outages.record(&message, !matches!(handled, Ok(Ok(()))));
        match handled {
            Ok(Err(error)) if is_outage(&error) => {
                reply.answer(Err(outages.unavailable(tenant, &dependency, error)));
            }
            Ok(handled) => reply.answer(handled.map_err(blame_message)),
            Err(_) => {
                let detail = format!("timed out after {time_max:?}; the outcome is unknown");
                reply.answer(Err(PublishError::failed(detail)));
            }
        }
    }
}

/// Names a message's dependency: its bucket, its partner's origin, or empty for the store.
fn dependency(message: &Message) -> String {
    let header = |name| message.headers().get(name).unwrap_or_default();
    match topic::kind(message).1 {
        Kind::Put | Kind::Delete => header(topic::BUCKET).to_owned(),
        Kind::Request => match Url::parse(header(topic::URL)) {
            Ok(url) => url.origin().ascii_serialization(),
            Err(_) => String::new(),
        },
        _ => String::new(),
    }
}

/// Returns once the relay no longer permits the message to be published.
async fn lease_lapsed(reply: &Reply) {
    while reply.may_leave() {
        sleep(TURN_TIMEOUT).await;
    }
}

/// Whether the error is an outage or throttling, rather than the message's fault.
fn is_outage(error: &PublishError) -> bool {
    matches!(error.class(), PublishClass::Unreachable | PublishClass::Throttled { .. })
}

/// Counts a partner's timeout or lost response against the message, not against the host.
fn blame_message(error: PublishError) -> PublishError {
    match error.class() {
        PublishClass::Lost | PublishClass::TimedOut => PublishError::failed(error.detail()),
        _ => error,
    }
}

#[async_trait]
impl Publisher for Dispatcher {
    fn address(&self) -> &str {
        &self.address
    }

    fn is_local(&self) -> bool {
        true
    }

    fn limits(&self) -> PublisherLimits {
        PublisherLimits { in_flight_max: self.in_flight_max, ..PublisherLimits::default() }
    }

    /// Handles a single message directly, without waiting for a turn.
    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let (tenant, _) = topic::kind(message);
        match self.handlers.get(tenant) {
            Some(slot) => slot.handler.handle(message).await,
            None => Err(unknown_tenant(tenant)),
        }
    }

    fn hand_over(&self, batch: PublishBatch) -> Result<(), PublishBatch> {
        for (ticket, message) in batch.messages {
            let reply = Reply { ticket, answers: Some(Arc::clone(&batch.answers)) };
            let (tenant, _) = topic::kind(&message);
            match self.handlers.get(tenant) {
                Some(slot) => drop(tokio::spawn(Arc::clone(slot).serve(message, reply))),
                None => reply.answer(Err(unknown_tenant(tenant))),
            }
        }
        Ok(())
    }
}

fn unknown_tenant(tenant: &str) -> PublishError {
    PublishError::permanent(format!("there is no tenant {tenant}"))
}

fn target<'a>(
    name: &str,
    handlers: impl Iterator<Item = &'a Arc<Handler>>,
    time_max: Duration,
    in_flight_max: usize,
) -> Dispatcher {
    let slot = |handler: &Arc<Handler>| {
        let slot = TenantSlot::new(Arc::clone(handler), time_max);
        (handler.tenant.name().to_owned(), Arc::new(slot))
    };
    Dispatcher {
        address: format!("scripts:{name}"),
        handlers: handlers.map(slot).collect(),
        in_flight_max,
    }
}

/// Builds one target for all tenants. If the store cannot fetch tenants separately, builds one per
/// tenant instead, so that the relay parks each tenant's overflow.
pub(super) fn routes(
    handlers: &BTreeMap<String, Arc<Handler>>,
    time_max: Duration,
    per_tenant_fetch: bool,
) -> Result<Routes> {
    let topics_of = |tenant: &str| [&format!("{tenant}.>"), tenant].map(str::parse::<TopicPattern>);
    if per_tenant_fetch {
        let all = target("tenants", handlers.values(), time_max, EVENTS_MAX);
        let own = handlers.keys().flat_map(|tenant| topics_of(tenant)).collect::<Result<_>>()?;
        return Ok(Routes::single(Arc::new(all)).sharing(own));
    }
    let count = handlers.len().clamp(1, TARGETS_MAX);
    let mut groups: Vec<Vec<&Arc<Handler>>> = vec![Vec::new(); count];
    for (index, handler) in handlers.values().enumerate() {
        groups[index % count].push(handler);
    }
    let mut routes = Routes::builder();
    for (index, handlers) in groups.into_iter().enumerate() {
        let name = match handlers.as_slice() {
            [one] => one.tenant.name().to_owned(),
            _ => format!("tenants-{index}"),
        };
        for handler in &handlers {
            for topics in topics_of(handler.tenant.name()) {
                routes = routes.rule(topics?, name.as_str());
            }
        }
        let target = target(&name, handlers.into_iter(), time_max, IN_FLIGHT);
        routes = routes.target(name, Arc::new(target) as Arc<dyn Publisher>);
    }
    routes.build()
}
