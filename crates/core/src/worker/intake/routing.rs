//! Decides which subscribers of a queue get each record.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use crate::consumer::UNDECODABLE_PREFIX;
use crate::error::{Error, Result};
use crate::message::{Message, StoredMessage};
use crate::store::delivery::{BATCH_HEADER, Incoming, Subscribers, prefixed};
use crate::worker::intake_state::Intake;

/// Replaces [`BATCH_HEADER`], which would make the message a member of a local batch with that id.
const SENDER_BATCH_HEADER: &str = "sendoff-sender-batch";

/// What becomes of some records.
#[derive(Default)]
pub(super) struct Routed<'a> {
    pub(super) shares: BTreeMap<&'a str, Share>,
    /// The topic of the last record that no subscriber takes.
    pub(super) ignored_topic: Option<&'a str>,
    /// The index of a record that no subscriber takes, and that must not be dropped. Only the records
    /// before it were routed.
    pub(super) kept: Option<usize>,
}

/// One subscriber's part of the records.
#[derive(Default)]
pub(super) struct Share {
    /// In the broker's order. They differ in source or id.
    pub(super) incoming: Vec<Incoming>,
    /// Those that have the source and id of an earlier one in `incoming`.
    pub(super) repeated: Vec<Arc<Message>>,
    /// How many came from the subscriber's queue, and are taken by no subscriber.
    pub(super) ignored: u64,
}

/// The registry has the topics of all versions of a subscriber. So during a deploy, an old reader
/// keeps the messages of a topic that only the new version takes.
pub(super) fn route<'a>(
    intake: &'a Intake,
    registry: &'a Subscribers,
    records: &'a [Arc<Message>],
) -> Result<Routed<'a>> {
    let mut routed = Routed::default();
    let mut seen = HashSet::new();

    for (index, record) in records.iter().enumerate() {
        let readers = readers_of(intake, registry, record);
        let other_reading = LazyCell::new(|| record.other_reading().map(Arc::new));
        let mut is_taken = false;

        for &subscriber in &readers {
            let is_wanted =
                |message: &&Arc<Message>| registry.takes_from_broker(subscriber, message.topic());
            let reading = Some(record).filter(is_wanted);
            let Some(message) = reading.or_else(|| other_reading.as_ref().filter(is_wanted)) else {
                continue;
            };
            is_taken = true;

            let share = routed.shares.entry(subscriber).or_default();
            if seen.insert((subscriber, record.source(), record.id())) {
                share.incoming.push(Incoming::new(subscriber, without_commands(message)?));
            } else {
                share.repeated.push(Arc::clone(message));
            }
        }
        if is_taken {
            continue;
        }

        if record.is_recovered() || record.topic().starts_with(UNDECODABLE_PREFIX) {
            // An operator has requeued it, which must not delete it.
            let detail = format!("the subscriber does not take the topic {}", record.topic());
            return Err(Error::invalid("handling a requeued record", detail));
        }
        if intake.subscription.keeps_other_topics() {
            routed.kept = Some(index);
            break;
        }

        routed.ignored_topic = Some(record.topic());
        for subscriber in readers {
            routed.shares.entry(subscriber).or_default().ignored += 1;
        }
    }
    Ok(routed)
}

/// The subscribers whose URLs name the queue that the record came from.
fn readers_of<'a>(
    intake: &'a Intake,
    registry: &'a Subscribers,
    record: &Message,
) -> BTreeSet<&'a str> {
    let origin = LazyCell::new(|| record.record().map(|record| record.topic));
    let mut readers = BTreeSet::from([intake.name()]);

    for (queue, mark) in &intake.queues {
        // Another member of a Kafka group may read only some of this one's topics.
        let has_record = || queue.kafka_topic.is_none() || queue.kafka_topic == *origin;
        let others = registry.readers_of(mark).filter(|name| *name != intake.name());
        readers.extend(others.take_while(|_| has_record()));
    }
    readers
}

/// Takes the meaning from the headers that a worker would act on.
fn without_commands(message: &Arc<Message>) -> Result<Arc<Message>> {
    let is_batch = |name: &str| name.eq_ignore_ascii_case(BATCH_HEADER);
    let is_original = |name: &str| name.eq_ignore_ascii_case(prefixed::ORIGINAL);
    if !message.headers().iter().any(|(name, _)| is_batch(name) || is_original(name)) {
        return Ok(Arc::clone(message));
    }

    let kept = message
        .headers()
        .iter()
        .filter(|(name, _)| !is_original(name) && *name != SENDER_BATCH_HEADER);
    let headers =
        kept.map(|(name, value)| (if is_batch(name) { SENDER_BATCH_HEADER } else { name }, value));

    let cleaned = Message::restore(StoredMessage {
        id: message.id(),
        source: message.source(),
        topic: message.topic(),
        key: message.key(),
        headers: headers.collect(),
        body: message.body().clone(),
        due_at: None,
    });
    cleaned.map(Arc::new)
}
