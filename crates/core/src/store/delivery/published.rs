//! The topics that have gone to a target because no subscriber took them.
//!
//! Another service may depend on such a topic, so it still goes to that target when a subscriber is added.
//! A topic that has always had a subscriber is the application's own, and is never published.

use super::subscribers::Subscribers;
use crate::message::{RESERVED_PREFIX, TopicPattern};

/// Every fetch reads the registry. So beyond this many records, one stands for all topics with its first token.
const EXACT_MAX: usize = 200;
/// Beyond this many, one stands for all topics.
const RECORDS_MAX: usize = 300;

impl Subscribers {
    /// The name under which those topics are listed.
    pub const PUBLISHED: &str = "sendoff.published";

    /// The topics that still go to a worker's `to` if a subscriber is added for them.
    #[must_use]
    pub fn published(&self) -> &[TopicPattern] {
        match self.topics.get(Self::PUBLISHED) {
            Some(topics) if self.has_target_for_unsubscribed() => topics,
            _ => &[],
        }
    }

    /// Whether the topic went to a target before any of its subscribers took it.
    pub(super) fn was_published(&self, topic: &str) -> bool {
        if !self.published().iter().any(|record| record.matches(topic)) {
            return false;
        }

        // A record with a wildcard also matches the topics that had a subscriber all along.
        let published_at = self.subscribed_at(Self::PUBLISHED, topic);
        self.iter()
            .filter_map(|(name, _)| self.subscribed_at(name, topic))
            .all(|subscribed_at| Some(subscribed_at) >= published_at)
    }

    /// Whether only a record sends the topic to a target, although it has a subscriber.
    pub(crate) fn shares_by_record(&self, topic: &str) -> bool {
        self.was_published(topic) && self.iter().any(|(name, _)| self.takes(name, topic))
    }

    /// Records those of the topics that have neither a subscriber nor a record. Returns what to register.
    pub(crate) fn record_published<'a>(
        &mut self,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Option<Self> {
        let mut added = Vec::new();

        for topic in topics {
            let is_known = topic.starts_with(RESERVED_PREFIX)
                || self.iter().any(|(name, _)| self.takes(name, topic))
                || self.takes(Self::PUBLISHED, topic);

            if !is_known {
                let records = self.topics.entry(Self::PUBLISHED.to_owned()).or_default();
                let record = record_of(topic, records.len());
                records.push(record.clone());
                added.push(record);
            }
        }
        (!added.is_empty()).then(|| Self::one(Self::PUBLISHED, added))
    }

    /// If nobody has recorded what the target got, any new subscription may be to one of its topics.
    /// Returns what to register before these subscribers.
    pub(crate) fn presume_published(&self, subscribers: &Self) -> Option<Self> {
        let patterns = subscribers.iter().flat_map(|(_, patterns)| patterns);
        let new_patterns = Vec::from_iter(
            patterns
                .filter(|one| !one.as_str().starts_with(RESERVED_PREFIX) && !self.covers(one))
                .cloned(),
        );
        (!new_patterns.is_empty()).then(|| Self::one(Self::PUBLISHED, new_patterns))
    }
}

/// The narrowest pattern for a topic that the number of records allows. Not every topic is a valid pattern.
fn record_of(topic: &str, records: usize) -> TopicPattern {
    let exact = topic.parse().ok();
    let of_root = topic.split_once('.').and_then(|(root, _)| format!("{root}.>").parse().ok());

    let record = match records {
        ..EXACT_MAX => exact.or(of_root),
        EXACT_MAX..RECORDS_MAX => of_root.or(exact),
        _ => None,
    };
    record.unwrap_or_else(TopicPattern::any)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::delivery::{Listing, TargetsOf};
    use crate::time::Timestamp;

    #[test]
    fn the_records_are_bounded_and_cover_every_topic() {
        let mut registry = Subscribers::listing(TargetsOf::Workers, Listing::Unsubscribed);
        let topics =
            Vec::from_iter((0..1_000).map(|number| format!("root{}.{number}", number / 2)));
        registry.record_published(topics.iter().map(String::as_str)).unwrap();

        assert_eq!(registry.published().len(), RECORDS_MAX + 1);
        assert!(topics.iter().all(|topic| registry.was_published(topic)));
    }

    #[test]
    fn a_record_with_a_wildcard_spares_the_topics_of_older_subscribers() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut registry = Subscribers::listing(TargetsOf::Workers, Listing::Unsubscribed);
        registry.add_since("old", "orders.audit", at(1));
        registry.add_since(Subscribers::PUBLISHED, "orders.>", at(2));
        registry.add_since("new", "orders.>", at(3));

        assert!(registry.take_alone("orders.audit"));
        assert!(!registry.take_alone("orders.placed"));
    }
}
