//! What the registry holds besides subscribers and their topics: the targets of relays, and give-up handlers.
//!
//! Both are stored in the subscribers' table, under reserved names and topics that only this module uses.

use super::give_up::GiveUp;
use super::subscribers::Subscribers;
use crate::message::TopicPattern;

/// Stored for [`Listing::Unsubscribed`]. No subscriber can take a reserved topic.
const UNSUBSCRIBED: &str = "$sendoff.unsubscribed";
/// Stored beside it by a process that records the topics that it publishes.
const RECORDED: &str = "$sendoff.recorded";
/// Stored for [`Listing::Guessed`], beside the pattern for all topics.
const GUESSED: &str = "$sendoff.guessed";

/// The kind of process that publishes to a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetsOf {
    Relays,
    Workers,
}

impl TargetsOf {
    fn stored_name(self) -> &'static str {
        match self {
            Self::Relays => Subscribers::RELAYS,
            Self::Workers => Subscribers::WORKERS,
        }
    }
}

/// The topics that a process publishes to its targets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Listing<'a> {
    /// These topics, even if a subscriber takes them too.
    Shared(&'a [TopicPattern]),
    /// Only the topics that no subscriber takes, or that were published before one did.
    Unsubscribed,
    /// All topics, as a worker must assume of a relay that has not listed its own.
    Guessed,
}

impl Listing<'_> {
    fn stored_topics(&self) -> Vec<&str> {
        match self {
            Self::Shared(topics) => topics.iter().map(TopicPattern::as_str).collect(),
            Self::Unsubscribed => vec![UNSUBSCRIBED, RECORDED],
            Self::Guessed => vec![">", GUESSED],
        }
    }
}

impl Subscribers {
    /// A registry with nothing but this listing.
    pub(crate) fn listing(of: TargetsOf, listing: Listing<'_>) -> Self {
        let mut registry = Self::default();
        registry.list(of, listing);
        registry
    }

    pub(crate) fn list(&mut self, of: TargetsOf, listing: Listing<'_>) {
        listing.stored_topics().into_iter().for_each(|topic| self.add(of.stored_name(), topic));
    }

    pub(crate) fn unlist(&mut self, of: TargetsOf) {
        self.topics.remove(of.stored_name());
    }

    pub(crate) fn is_listed(&self, of: TargetsOf) -> bool {
        self.topics.contains_key(of.stored_name())
    }

    /// Whether the registry has everything in this listing.
    pub(crate) fn lists(&self, of: TargetsOf, listing: Listing<'_>) -> bool {
        listing.stored_topics().into_iter().all(|topic| self.stores(of, topic))
    }

    fn stores(&self, of: TargetsOf, topic: &str) -> bool {
        self.topics.get(of.stored_name()).into_iter().flatten().any(|one| one.as_str() == topic)
    }

    pub(super) fn has_target_for_unsubscribed(&self) -> bool {
        self.stores(TargetsOf::Workers, UNSUBSCRIBED)
            || self.stores(TargetsOf::Relays, UNSUBSCRIBED)
    }

    /// Whether the workers have a target for unsubscribed topics, and no record of what it got.
    pub(crate) fn has_unrecorded_target(&self) -> bool {
        self.stores(TargetsOf::Workers, UNSUBSCRIBED) && !self.stores(TargetsOf::Workers, RECORDED)
    }

    /// Whether any subscriber or target would get a message with this topic.
    pub(crate) fn has_taker(&self, topic: &str) -> bool {
        let takers = self.topics.iter().filter(|(name, _)| name.as_str() != Self::PUBLISHED);
        let mut patterns = takers.flat_map(|(_, patterns)| patterns);
        patterns.any(|one| one.as_str() == UNSUBSCRIBED || one.matches(topic))
    }

    /// Whether one subscriber or listed target already gets every topic of this pattern.
    pub(crate) fn covers(&self, pattern: &TopicPattern) -> bool {
        // A wildcard matches itself as a token. Only a final `>` stands for more than `*` matches.
        let example = pattern.as_str().replace('>', "*.*");
        let mut registered = self.topics.values().flatten();
        registered.any(|other| {
            other == pattern || (other.matches(pattern.as_str()) && other.matches(&example))
        })
    }

    /// Asks for give-up deliveries in a registration.
    pub(crate) fn add_give_up_handler(&mut self, subscriber: &str) {
        self.topics.entry(subscriber.to_owned()).or_default().extend(GiveUp::TOPIC.parse().ok());
    }
}
