//! The filter of a list of messages, as its URL states it.

use sendoff_core::store::Place;

use super::context::Context;
use crate::admin::Result;
use crate::admin::inbox::InboxQuery;
use crate::operations::messages::{MessageQuery, PUBLISHED, Selection};

#[derive(Clone, Default)]
pub(super) struct Filter {
    pub(super) query: MessageQuery,
    pub(super) consumer: Option<String>,
}

impl Filter {
    pub(super) fn read(context: &Context) -> Result<Self> {
        let mut query: MessageQuery = context.filters_without(&["consumer", "pick", "back"])?;
        if context.path() == "/quarantine" || (query.reason.is_some() && query.state.is_none()) {
            query.state = Some(Place::Quarantined.as_str().to_owned());
        }
        let consumer = Some(context.parameter("consumer")).filter(|name| !name.is_empty());
        Ok(Self { query, consumer })
    }

    pub(super) fn state(&self) -> Option<Place> {
        self.query.state.as_ref()?.parse().ok()
    }

    /// Whether it has a condition besides the state and the quarantine reason.
    pub(super) fn is_narrowed(&self) -> bool {
        let MessageQuery { id, source, subscriber, topic, key, error, .. } = &self.query;
        [id, source, subscriber, topic, key, error].into_iter().any(Option::is_some)
    }

    /// The same search in another state, from its first page.
    pub(super) fn in_state(&self, state: Option<&str>) -> Self {
        let MessageQuery { source, subscriber, topic, key, error, .. } = self.query.clone();
        let [subscriber, error] =
            [subscriber, error].map(|text| text.filter(|_| state != Some(PUBLISHED)));
        let state = state.map(str::to_owned);
        let query = MessageQuery {
            source,
            subscriber,
            state,
            topic,
            key,
            error,
            ..MessageQuery::default()
        };
        Self { query, consumer: None }
    }

    pub(super) fn with_reason(&self, reason: &str) -> Self {
        let mut filter = self.in_state(Some(Place::Quarantined.as_str()));
        filter.query.reason = Some(reason.to_owned());
        filter
    }

    /// Its conditions, as URL parameters.
    pub(super) fn conditions(&self) -> Vec<(&'static str, &str)> {
        let MessageQuery { id, source, subscriber, state, topic, key, error, reason, .. } =
            &self.query;
        let state = self.state().map(Place::name).or(state.as_deref());
        let all = [
            ("id", id.as_deref()),
            ("source", source.as_deref()),
            ("subscriber", subscriber.as_deref()),
            ("state", state),
            ("topic", topic.as_deref()),
            ("key", key.as_deref()),
            ("error", error.as_deref()),
            ("reason", reason.as_deref()),
            ("consumer", self.consumer.as_deref()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    pub(super) fn url(&self, context: &Context, path: &str) -> String {
        let implies_state = path == "/quarantine" || path.contains("/inbox");
        let mut conditions = self.conditions();
        conditions.retain(|(name, _)| *name != "state" || !implies_state);
        context.url(path, &conditions)
    }

    /// The URL of the outbox's matches.
    pub(super) fn list_url(&self, context: &Context) -> String {
        let is_quarantine = self.state() == Some(Place::Quarantined);
        self.url(context, if is_quarantine { "/quarantine" } else { "/messages" })
    }

    pub(super) fn selection(&self) -> Selection {
        let MessageQuery { id, source, subscriber, state, topic, key, error, reason, .. } =
            self.query.clone();
        Selection {
            id,
            source,
            subscriber,
            state,
            topic,
            key,
            error,
            reason,
            ..Selection::default()
        }
    }

    /// The first page of the matches that consumers have quarantined.
    pub(super) fn inbox(&self) -> InboxQuery {
        let MessageQuery { id, source, topic, key, error, reason, limit, .. } = self.query.clone();
        let consumer = self.consumer.clone().or_else(|| self.query.subscriber.clone());
        InboxQuery { consumer, id, source, topic, key, error, reason, after: None, limit }
    }
}
