//! Looks up a message by id, and explains what it is waiting for.

use sendoff_core::backend::Store;
use sendoff_core::inbox::QuarantinedDelivery;
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::store::{
    ListedMessage, MessageDetails, MessageFilter, MessageStatus, OutboxAdmin, PauseStatus, Place,
    RetainedMessage, RetainedQuery, Stall, WaitsFor, task_name,
};
use sendoff_core::worker::message_details;
use sendoff_core::{ErrorKind, Result};

use super::history::{self, Outcome};
use super::message::{Attempt, Message};
use super::query::MessageQuery;
use crate::operations::display::{handler_of, own_name, subscriber_of};
use crate::operations::headers::masked_header;
use crate::operations::{inbox, subscribers};

/// How much of a body is shown.
pub const BODY_BYTES_MAX: u32 = 16 << 10;
/// An id can be reused after its horizon, so it may have many retained messages.
const RETAINED_MAX: u32 = 100;

/// Everything that a store has under one id.
#[derive(Debug)]
pub struct Found {
    /// One for each source, including messages that have left the outbox.
    pub messages: Vec<MessageDetails>,
    pub retained: Vec<RetainedMessage>,
    /// The copies that consumers have quarantined.
    pub inbox: Vec<QuarantinedDelivery>,
    /// The deliveries that have ended, newest first.
    pub outcomes: Vec<Outcome>,
}

/// What the caller knows that the store does not.
#[derive(Debug, Default)]
pub struct Conditions {
    pub stall: Option<Stall>,
    /// The relays use row locks, so no lane is leased.
    pub row_locks: bool,
    /// Include the headers, the body and the receiver's response.
    pub shows_bodies: bool,
}

pub async fn find(
    store: &Store,
    id: &str,
    source: Option<&str>,
    subscriber: Option<&str>,
) -> Result<Found> {
    let admin = store.admin();
    let mut messages = Vec::new();
    for status in admin.find(id, source).await? {
        if subscriber.zip(subscriber_of(&status.source)).is_none_or(|(wanted, own)| wanted == own) {
            messages.push(details(&*admin, status).await?);
        }
    }
    if messages.iter().any(|one| one.subscriber.is_some()) {
        // The waiting deliveries come before the message that they were made from.
        messages.sort_by_key(|one| one.message.status.place == Place::Gone);
    }
    // After the deliveries, so that one that ends meanwhile is not missed.
    let ended = MessageQuery {
        id: Some(id.to_owned()),
        source: source.map(|source| own_name(source).to_owned()),
        subscriber: subscriber.or(source.and_then(subscriber_of)).map(str::to_owned),
        limit: Some(1_000),
        ..MessageQuery::default()
    };
    let outcomes = history::read(store, &ended).await?.outcomes;
    let retained = retained(store, id, source).await?;
    let inbox = inbox::if_readable(store, inbox::find(store, None, id, source)).await?;
    Ok(Found { messages, retained, inbox, outcomes })
}

/// Reads pages until it has [`RETAINED_MAX`] matches, because other sources may use the same id.
async fn retained(store: &Store, id: &str, source: Option<&str>) -> Result<Vec<RetainedMessage>> {
    let Ok(retention) = store.retention() else { return Ok(Vec::new()) };
    let has_source =
        |message: &RetainedMessage| source.is_none_or(|source| source == message.source);
    let mut query = RetainedQuery {
        id: Some(id.to_owned()),
        rows_max: RETAINED_MAX,
        ..RetainedQuery::default()
    };

    let mut found = Vec::new();
    loop {
        let page = retention.kept(&query).await?;
        query.after = page.get(RETAINED_MAX as usize - 1).map(|last| last.mark);
        found.extend(page.into_iter().filter(has_source));

        if query.after.is_none() || found.len() >= RETAINED_MAX as usize {
            return Ok(found);
        }
    }
}

/// Whether a message has left the outbox, and its deliveries or outcomes say more than that.
pub fn is_superseded(message: &Message, all: &[Message], outcomes: &[Outcome]) -> bool {
    let deliveries =
        all.iter().filter(|one| one.subscriber.is_some()).map(|one| own_name(&one.source));
    let mut sources = deliveries.chain(outcomes.iter().map(|one| one.source.as_str()));
    message.state == Place::Gone
        && message.published_at.is_none()
        && sources.any(|source| source == message.source)
}

/// Why [`find`] may have found nothing, in lower case.
pub async fn why_unknown(store: &Store) -> &'static str {
    if store.outbox().replication_slots().await.is_ok_and(|slots| !slots.is_empty()) {
        "in WAL mode, a message that has never had to wait leaves no record. It may be published, \
         or still in the slot: pause its key to move it to the outbox"
    } else {
        "it was never committed here, or its id has expired (`horizon`, 24 h by default)"
    }
}

async fn details(admin: &dyn OutboxAdmin, status: MessageStatus) -> Result<MessageDetails> {
    let mut listed = None;
    if let Some(seq) = status.seq {
        if let Some(details) = admin.details(seq).await? {
            return Ok(details);
        }
        // A store that keeps no details still lists the reason, and perhaps what a retry holds.
        let mut filter = MessageFilter::default();
        (filter.after, filter.scan_max) = (seq - 1, 1);
        if status.place == Place::Quarantined {
            filter.quarantined = true;
            listed = admin.browse(&filter).await?.messages.pop();
        } else if status.place == Place::Retrying {
            listed = admin.browse(&filter).await.ok().and_then(|mut page| page.messages.pop());
        }
    }
    let listed = listed.filter(|listed| listed.status.seq == status.seq);
    let (reason, held) = listed.map_or((None, 0), |listed| (listed.reason, listed.held));
    Ok(MessageDetails::new(ListedMessage::new(status, reason, held)))
}

impl Found {
    /// Whether a stall could be what one of the messages is waiting for.
    pub fn has_due(&self) -> bool {
        let mut states = self.messages.iter().map(|one| one.message.status.place);
        states.any(|state| matches!(state, Place::Ready | Place::Retrying | Place::Postponed))
    }

    /// Explains each of [`Self::messages`], in order.
    pub async fn explain(&self, store: &Store, conditions: &Conditions) -> Result<Vec<Message>> {
        let pauses = match store.pauses() {
            // Only their scopes matter, not their counts.
            Ok(admin) => admin.pauses_up_to(1).await?,
            Err(_unsupported) => Vec::new(),
        };
        let subscribers =
            match self.has_due() && self.messages.iter().any(|one| one.subscriber.is_some()) {
                true => subscribers::if_readable(store, 1).await?,
                false => Vec::new(),
            };
        let mut messages = Vec::new();
        for details in &self.messages {
            let subscriber = subscriber_of(&details.message.status.source);
            let subscriber = subscribers.iter().find(|one| Some(&*one.name) == subscriber);
            let mut message = explained(details, &pauses, conditions, subscriber);
            if is_aborted(store, &message).await? {
                explain_abort(&mut message);
            }
            if let (true, Some(seq), Ok(tail)) =
                (conditions.shows_bodies, message.seq, store.tail())
            {
                let body = tail.bodies(&[seq], BODY_BYTES_MAX).await?.pop();
                message.body = body.map(|(_, body)| body.to_vec());
            }
            messages.push(message);
        }
        Ok(messages)
    }
}

/// False also if the store has no aborts, or this role may not read them.
async fn is_aborted(store: &Store, message: &Message) -> Result<bool> {
    // A give-up delivery runs in spite of an abort.
    let is_give_up = handler_of(&message.source).as_deref() != subscriber_of(&message.source);
    let has_details = store.deliveries().is_ok_and(|deliveries| deliveries.handling().is_some());
    if message.state == Place::Gone || is_give_up || !has_details {
        return Ok(false);
    }

    let details = match message_details(store, own_name(&message.source), &message.id, false).await
    {
        Err(error) if error.kind() == ErrorKind::Denied => None,
        details => details?,
    };
    let Some(details) = details else { return Ok(false) };

    let mut entries = details.subscribers.iter().chain([&details.message]);
    Ok(entries.any(|entry| entry.subscriber == message.subscriber && entry.cancelled_at.is_some()))
}

fn explain_abort(message: &mut Message) {
    if message.waiting_cause == Some("handler") {
        message.waiting_for.get_or_insert_default().push_str(" The application has aborted it.");
        return;
    }

    let sentence = if message.subscriber.is_none() && message.state == Place::Quarantined {
        "The application has aborted it, so it would not run. Waiting for an operator to discard it."
    } else if message.waiting_cause == Some("backoff") && message.subscriber.is_some() {
        "The application has aborted it. Waiting for a worker to skip it, after any pause that its handler has asked for."
    } else {
        "The application has aborted it. Waiting for a worker to skip it."
    };
    message.waiting_for = Some(sentence.to_owned());
    message.waiting_cause = Some("abort");
}

/// Says what a message waits for, and what keeps its subscriber from running.
fn waiting_for(waits_for: &WaitsFor, subscriber: Option<&SubscriberStatus>) -> String {
    use SubscriberState::{Blocked, Limited, NoWorker, Removed, Stuck, Throttled};

    let stopped = subscriber.filter(|one| {
        matches!(one.state(), Blocked | Limited | NoWorker | Removed | Stuck | Throttled)
    });
    let is_limited = stopped.is_some_and(|one| one.state() == Limited);

    match (waits_for, stopped.and_then(SubscriberStatus::detail)) {
        // A limit may hold only other groups' messages.
        (WaitsFor::Worker(_), Some(detail)) if is_limited => {
            format!("Waiting for its turn. The {detail}.")
        }
        _ if is_limited => waits_for.to_string(),
        (WaitsFor::Worker(_), Some(detail)) => format!("Waiting while {detail}."),
        (WaitsFor::Backoff(_) | WaitsFor::Handler(_) | WaitsFor::HungHandler(_), Some(detail)) => {
            format!("{waits_for} The {detail}.")
        }
        _ => waits_for.to_string(),
    }
}

fn explained(
    details: &MessageDetails,
    pauses: &[PauseStatus],
    conditions: &Conditions,
    subscriber: Option<&SubscriberStatus>,
) -> Message {
    // One subscriber's stall does not hold up the outbox.
    let stall = conditions.stall.as_ref().filter(|stall| stall.subscriber.is_none());
    let mut message = Message::from(details.message.clone());
    let waits_for = match (details.waits_for(pauses, stall), message.retry_at) {
        (WaitsFor::NoRelay, Some(at)) if conditions.row_locks => WaitsFor::Backoff(at),
        (waits_for, _) => waits_for,
    };
    if let WaitsFor::Message { id, .. } = &waits_for {
        message.held_behind = Some(id.clone());
    }
    message.waiting_for = Some(waiting_for(&waits_for, subscriber));
    message.waiting_cause = Some(waits_for.as_str());
    if conditions.row_locks && waits_for == WaitsFor::NoRelay {
        message.waiting_for = Some("Waiting for a relay to claim it.".to_owned());
        message.waiting_cause = Some("relay");
    }
    message.task = task_name::find(details.headers.iter().map(|(name, value)| (&**name, &**value)));
    message.quarantined_at = details.quarantined_at;
    let failures = details.attempts.iter();
    message.failures =
        failures.map(|one| Attempt { at: one.at, error: one.error.clone() }).collect();
    if conditions.shows_bodies && message.state != Place::Gone {
        let masked = |(name, value): &(String, String)| {
            (name.clone(), masked_header(&message.topic, name, value))
        };
        message.headers = Some(details.headers.iter().map(masked).collect());
        message.error_detail.clone_from(&details.error_detail);
    }
    // A subscriber's response is a stack trace, which has no payload.
    if message.headers.is_some() || message.subscriber.is_some() {
        message.response.clone_from(&details.response);
    }
    message
}
