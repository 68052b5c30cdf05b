//! Who takes which topics.

use std::collections::BTreeMap;

use super::give_up::GiveUp;
use super::intake::from_broker_pattern;
use super::line::Line;
use super::prefixed;
use super::queue_mark::QueueMark;
use super::row::MessageNames;
use crate::error::{Error, ErrorKind};
use crate::message::{RESERVED_PREFIX, TopicPattern};
use crate::schedule::Tick;
use crate::time::Timestamp;

/// The error of a quarantined message that a worker requeues once someone takes it.
pub(crate) const NO_SUBSCRIBER: &str = "no subscriber or target takes this topic";

/// The topics of each subscriber.
///
/// Relays are listed too, so that their messages wait for them while only workers are running. Their
/// names have a dot, and their topics are those that they publish even if a subscriber takes them.
#[derive(Debug, Clone, Default, Eq)]
#[non_exhaustive]
pub struct Subscribers {
    /// By name.
    pub topics: BTreeMap<String, Vec<TopicPattern>>,
    /// The outbox may have copies that 0.1.3 stored. Relays publish nothing until a worker has converted them.
    pub has_copies: bool,
    /// By name, when each topic was registered, if the store has recorded that.
    pub(crate) added_at: BTreeMap<String, BTreeMap<String, Timestamp>>,
    /// The queues of the subscribers with a broker, each with its subscriber's name.
    pub(crate) queues: Vec<(String, QueueMark)>,
}

impl PartialEq for Subscribers {
    /// Ignores the times, so that a store returns what was registered with it.
    fn eq(&self, other: &Self) -> bool {
        self.topics == other.topics && self.has_copies == other.has_copies
    }
}

impl Subscribers {
    /// The name under which relays are listed.
    pub const RELAYS: &str = "sendoff.relay";
    /// The name under which the targets of workers are listed.
    pub const WORKERS: &str = "sendoff.worker";

    /// One subscriber.
    #[must_use]
    pub fn one(name: &str, topics: Vec<TopicPattern>) -> Self {
        Self { topics: BTreeMap::from([(name.to_owned(), topics)]), ..Self::default() }
    }

    /// The error for a name that no subscriber has.
    #[must_use]
    pub fn not_found(operation: &'static str) -> Error {
        Error::new(ErrorKind::NotFound, operation)
            .detail("there is no subscriber with this name")
            .advice("`sendoff subscribers` lists them")
    }

    /// Adds a stored topic, unless this version cannot parse it or it is [`GiveUp::TOPIC`].
    pub fn add(&mut self, name: &str, topic: &str) {
        let topics = self.topics.entry(name.to_owned()).or_default();
        if let Some(mark) = QueueMark::parse(topic) {
            self.queues.push((name.to_owned(), mark));
            return;
        }

        topics.extend(
            TopicPattern::lenient(topic)
                .ok()
                .filter(|one| topic != GiveUp::TOPIC && !topics.contains(one)),
        );
    }

    /// Like [`Self::add`], for a topic that was registered at this time.
    #[doc(hidden)]
    pub fn add_since(&mut self, name: &str, topic: &str, added_at: Timestamp) {
        self.add(name, topic);
        self.added_at.entry(name.to_owned()).or_default().insert(topic.to_owned(), added_at);
    }

    /// Adds the other's topics and queues.
    pub(crate) fn include(&mut self, other: &Self) {
        for (name, topics) in &other.topics {
            topics.iter().for_each(|topic| self.add(name, topic.as_str()));
        }
        self.queues.extend_from_slice(&other.queues);
    }

    pub(super) fn subscribed_at(&self, name: &str, topic: &str) -> Option<Timestamp> {
        let times = self.added_at.get(name)?;
        let patterns = self.topics.get(name)?.iter().filter(|pattern| pattern.matches(topic));
        patterns.map(|pattern| times.get(pattern.as_str()).copied()).min()?
    }

    /// The subscribers, without the relays.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[TopicPattern])> {
        let all = self.topics.iter().map(|(name, topics)| (name.as_str(), topics.as_slice()));
        all.filter(|(name, _)| !name.contains('.'))
    }

    /// Whether there is no subscriber.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Whether this subscriber takes the topic.
    #[must_use]
    pub fn takes(&self, name: &str, topic: &str) -> bool {
        self.topics.get(name).is_some_and(|topics| matches(topics, topic))
    }

    /// Whether some worker of this subscriber handles the topic, as a message or as a tick.
    pub(crate) fn handles(&self, name: &str, topic: &str) -> bool {
        self.takes(name, topic)
            || self.takes_from_broker(name, topic)
            || (topic == Tick::TOPIC && self.is_scheduled(name))
    }

    pub(crate) fn takes_from_broker(&self, name: &str, topic: &str) -> bool {
        let registered = self.topics.get(name).into_iter().flatten();
        registered.filter_map(from_broker_pattern).any(|pattern| matches(&[pattern], topic))
    }

    pub(crate) fn is_scheduled(&self, name: &str) -> bool {
        self.topics
            .get(name)
            .is_some_and(|topics| topics.iter().any(|one| one.as_str() == Tick::TOPIC))
    }

    /// Whether a relay or worker with a target has used the outbox beside the subscribers.
    #[must_use]
    pub fn has_targets(&self) -> bool {
        [Self::RELAYS, Self::WORKERS].iter().any(|name| self.topics.contains_key(*name))
    }

    /// Whether subscribers take the topic, and no target does.
    pub(crate) fn take_alone(&self, topic: &str) -> bool {
        self.iter().any(|(_, topics)| matches(topics, topic))
            && !self.takes(Self::RELAYS, topic)
            && !self.takes(Self::WORKERS, topic)
            && !self.was_published(topic)
    }

    /// If 0.1.3 could have made the message as a copy, returns its subscriber and the length of its prefix.
    ///
    /// Any sender can write that prefix. So a message that would become a tick or a give-up delivery,
    /// or enter a schedule's line, stays an ordinary message under its whole topic.
    pub(crate) fn copy_for<'a>(&self, message: &'a MessageNames) -> Option<(&'a str, usize)> {
        let (subscriber, prefix_bytes) = message.copy_for()?;
        let topic = &message.topic[prefix_bytes..];

        // The names of give-up subscribers and of internal queues have other characters.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let is_subscriber = !subscriber.is_empty() && subscriber.chars().all(is_plain);
        let is_for_schedule = self.is_scheduled(subscriber) && !self.takes(subscriber, topic);

        let is_copy = is_subscriber && !is_for_schedule && !topic.starts_with(RESERVED_PREFIX);
        is_copy.then_some((subscriber, prefix_bytes))
    }

    /// The deliveries to make for a message.
    #[must_use]
    pub fn deliveries<'a>(&'a self, message: &'a MessageNames) -> Vec<NewDelivery<'a>> {
        let delivery = |subscriber, prefix_bytes: usize| {
            let key = message.key.as_ref().map(|key| &key[prefix_bytes..]);
            let line = key.map(|key| Line::of(subscriber, key).0);
            let subscribed_at = self.subscribed_at(subscriber, &message.topic).unwrap_or_default();
            NewDelivery { subscriber, line, prefix_bytes, subscribed_at }
        };
        if let Some((subscriber, prefix_bytes)) = self.copy_for(message) {
            return vec![delivery(subscriber, prefix_bytes)];
        }
        let takers = self.iter().filter(|(_, topics)| matches(topics, &message.topic));
        takers.map(|(name, _)| delivery(name, 0)).collect()
    }
}

fn matches(topics: &[TopicPattern], topic: &str) -> bool {
    !topic.starts_with(RESERVED_PREFIX) && topics.iter().any(|pattern| pattern.matches(topic))
}

/// A delivery to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewDelivery<'a> {
    /// Its subscriber, and so its queue.
    pub subscriber: &'a str,
    /// Its line, if the message has a key.
    pub line: Option<i64>,
    /// If not 0, the message is a copy that 0.1.3 made for the subscriber. Its source, topic and key lose
    /// this many bytes at their start, and it is deleted from the outbox.
    pub prefix_bytes: usize,
    /// Since when the subscriber has taken the topic. An earlier message gets a [belated](super::DeliveryRow::is_belated) delivery.
    #[doc(hidden)]
    pub subscribed_at: Timestamp,
}

impl NewDelivery<'_> {
    /// A hash of the subscriber's name, which is the same in every release.
    #[doc(hidden)]
    #[must_use]
    pub fn subscriber_hash(&self) -> i64 {
        prefixed::hash(self.subscriber)
    }
}
