//! The filter that an operator writes, and its validation.

use sendoff_core::message::TopicPattern;
use sendoff_core::store::delivery::EndedDelivery;
use sendoff_core::store::{MessageFilter, Place};
use sendoff_core::{Error, Result};
use serde::Deserialize;
use utoipa::IntoParams;

/// The most rows that one page may scan.
pub const SCAN_MAX: u32 = 1_000_000;
/// The `state` that selects retained messages.
pub const PUBLISHED: &str = "published";
/// The `state` that selects deliveries with any outcome.
pub const ENDED: &str = "ended";
/// The `state` that selects the deliveries that workers have claimed.
pub const RUNNING: &str = "running";

const READING: &str = "reading the filter";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct MessageQuery {
    /// Look up this id, even if it was published. Of the other filters only `source` and `subscriber` apply
    pub id: Option<String>,
    /// Only this source
    pub source: Option<String>,
    /// Only this subscriber's deliveries
    pub subscriber: Option<String>,
    /// `ready`, `delayed` (or `due_later`), `retrying`, `held`, `postponed`, `paused`,
    /// `quarantined`, `running` for claimed deliveries, or `published` for retained messages.
    /// For `outcomes`: `ended`, `handled`,
    /// `duplicate`, `discarded`, `skipped` or `superseded`
    pub state: Option<String>,
    /// Only topics that match this pattern, such as `orders.*`
    pub topic: Option<String>,
    /// Only this key
    pub key: Option<String>,
    /// Only messages whose last error contains this text, in any case
    pub error: Option<String>,
    /// Only this quarantine reason
    pub reason: Option<String>,
    /// The previous page's `next_after`
    pub after: Option<String>,
    /// The page size
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<u32>,
    /// The most rows to scan for matches
    #[param(minimum = 1, maximum = 1000000, default = 2000)]
    pub scan: Option<u32>,
    /// Leave out running deliveries, which the console lists apart from the ready ones
    #[serde(skip)]
    pub omits_running: bool,
}

impl MessageQuery {
    pub fn is_of_outcomes(&self) -> bool {
        self.state
            .as_deref()
            .is_some_and(|state| state == ENDED || EndedDelivery::OUTCOMES.contains(&state))
    }

    pub fn is_of_running(&self) -> bool {
        self.state.as_deref() == Some(RUNNING)
    }

    pub fn is_of_published(&self) -> bool {
        self.state.as_deref() == Some(PUBLISHED)
    }

    /// The store's filter, without the id. Retained messages have a cursor of their own.
    pub(crate) fn filter(&self) -> Result<MessageFilter> {
        let texts = [
            &self.id,
            &self.source,
            &self.subscriber,
            &self.topic,
            &self.key,
            &self.error,
            &self.reason,
        ];
        // PostgreSQL rejects a NUL in text, which would look like a failure of the store.
        if texts.into_iter().flatten().any(|text| text.contains('\0')) {
            return Err(Error::invalid(READING, "it contains a NUL character"));
        }
        // An unset shell variable must not select every failed message.
        if self.error.as_deref() == Some("") {
            return Err(Error::invalid(READING, "the error text is empty"));
        }
        let mut filter = MessageFilter::default();
        filter.source.clone_from(&self.source);
        filter.subscriber.clone_from(&self.subscriber);
        filter.key.clone_from(&self.key);
        filter.error.clone_from(&self.error);
        filter.reason.clone_from(&self.reason);
        filter.topics = self.topic.as_deref().map(TopicPattern::lenient).transpose()?;
        filter.rows_max = in_range("limit", self.limit.unwrap_or(filter.rows_max), 1_000)?;
        filter.scan_max = in_range("scan", self.scan.unwrap_or(filter.scan_max), SCAN_MAX)?;
        if self.is_of_outcomes() {
            return Err(Error::invalid(
                READING,
                "deliveries that have ended can only be listed or resent",
            ));
        }
        if self.is_of_published() {
            if self.error.is_some() || self.reason.is_some() || self.subscriber.is_some() {
                return Err(Error::invalid(
                    READING,
                    "a published message has no subscriber, error or reason",
                ));
            }
            return Ok(filter);
        }
        if self.is_of_running() {
            filter.running = Some(true);
        } else {
            filter.running = self.omits_running.then_some(false);
            filter.state = self.state.as_deref().map(parse_state).transpose()?;
        }
        // Stores that predate `state` read this field.
        filter.quarantined = filter.only_state() == Some(Place::Quarantined);
        if let Some(after) = &self.after {
            filter.continue_after(after.parse()?);
        }
        Ok(filter)
    }
}

/// The store's own advice lacks the states that only a list has.
fn parse_state(text: &str) -> Result<Place> {
    text.parse().map_err(|error: Error| {
        error.advice(format!(
            "use one of {}; a list also takes {PUBLISHED}, {RUNNING}, {ENDED}, {}",
            Place::UNPUBLISHED.map(Place::name).join(", "),
            EndedDelivery::OUTCOMES.join(", ")
        ))
    })
}

pub(super) fn in_range(name: &str, value: u32, max: u32) -> Result<u32> {
    let invalid = || Error::invalid(READING, format!("{name} must be a number from 1 to {max}"));
    (1..=max).contains(&value).then_some(value).ok_or_else(invalid)
}
