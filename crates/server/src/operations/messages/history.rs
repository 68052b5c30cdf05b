//! Finds out what became of the deliveries that have ended.

use sendoff_core::backend::Store;
use sendoff_core::store::RelayId;
use sendoff_core::store::delivery::{EndedDelivery, HistoryOf};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Result};
use serde::Serialize;
use utoipa::ToSchema;

use super::query::{ENDED, MessageQuery};
use crate::operations::display::counted;

const STEP_MAX: u32 = 5_000;

/// What became of a message at one subscriber.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = DeliveryOutcome)]
pub struct Outcome {
    pub id: String,
    pub source: String,
    pub topic: String,
    pub key: Option<String>,
    pub subscriber: String,
    /// `handled`, `duplicate`, `discarded`, `skipped` or `superseded`.
    pub outcome: String,
    /// Since it was last requeued, including the one that succeeded. Like the times, it is null if
    /// the stored value is invalid.
    pub attempts: Option<u32>,
    pub last_error: Option<String>,
    /// Where its worker ran.
    pub host: Option<String>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub sent_at: Option<Timestamp>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ended_at: Option<Timestamp>,
}

impl From<EndedDelivery> for Outcome {
    fn from(one: EndedDelivery) -> Self {
        let is_valid = |column| !one.invalid_columns.contains(&column);
        let successes = u32::from(one.outcome == EndedDelivery::HANDLED);

        Self {
            attempts: is_valid("attempts").then(|| one.failed_attempts.saturating_add(successes)),
            sent_at: is_valid("sent_at").then_some(one.sent_at),
            ended_at: is_valid("ended_at").then_some(one.ended_at),
            host: one.worker.map(|id| RelayId::host_of(&id).to_owned()),
            id: one.names.id,
            source: one.names.source,
            topic: one.names.topic,
            key: one.names.key,
            subscriber: one.subscriber,
            outcome: one.outcome,
            last_error: one.last_error,
        }
    }
}

impl Outcome {
    /// What happened, as a sentence.
    pub fn meaning(&self) -> String {
        let after = |noun| match self.attempts {
            Some(attempts) => format!(" after {}", counted(attempts.into(), noun)),
            None => String::new(),
        };

        match self.outcome.as_str() {
            EndedDelivery::HANDLED => format!("Its handler succeeded{}.", after("attempt")),
            EndedDelivery::DISCARDED => {
                format!(
                    "It was discarded{}, by an operator or because its quarantine expired.",
                    after("failed attempt")
                )
            }
            EndedDelivery::DUPLICATE => {
                "The subscriber had handled a message with this source and id before.".to_owned()
            }
            EndedDelivery::SKIPPED => "It or its batch was cancelled.".to_owned(),
            EndedDelivery::SUPERSEDED => "A newer message or tick replaced it.".to_owned(),
            _ => String::new(),
        }
    }
}

/// Outcomes, newest first.
#[derive(Default)]
pub(super) struct Page {
    pub(super) outcomes: Vec<Outcome>,
    pub(super) next: Option<i64>,
    /// The scan reached its bound before the page was full.
    pub(super) capped: bool,
}

pub(super) async fn read(store: &Store, query: &MessageQuery) -> Result<Page> {
    let (Ok(store), mut page) = (store.deliveries(), Page::default()) else {
        return Ok(Page::default());
    };
    let filter = MessageQuery { state: None, after: None, ..query.clone() }.filter()?;
    if query.reason.is_some() {
        return Err(Error::invalid(
            "reading the filter",
            "a delivery that has ended has no quarantine reason",
        ));
    }
    page.next = query
        .after
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|_| Error::invalid("parsing a cursor", "it is malformed"))?;
    let error = query.error.as_deref().map(str::to_lowercase);
    let matches = |one: &EndedDelivery| {
        query.state.as_ref().is_none_or(|state| state == ENDED || *state == one.outcome)
            && query.source.as_ref().is_none_or(|source| *source == one.names.source)
            && query.subscriber.as_ref().is_none_or(|name| *name == one.subscriber)
            && filter.topics.as_ref().is_none_or(|pattern| pattern.matches(&one.names.topic))
            && error.as_ref().is_none_or(|text| {
                one.last_error.iter().any(|last| last.to_lowercase().contains(text))
            })
    };
    let (mut left, mut step) = (filter.scan_max, filter.rows_max.min(filter.scan_max));
    while left > 0 {
        let scanned = store.history(index(query), page.next.unwrap_or(i64::MAX), step).await?;
        let is_last = scanned.len() < step as usize;
        for one in scanned {
            page.next = Some(one.seq);
            page.outcomes.extend(matches(&one).then(|| one.into()));
            if page.outcomes.len() >= filter.rows_max as usize {
                return Ok(page);
            }
        }
        if is_last {
            return Ok(Page { next: None, ..page });
        }
        left -= step;
        step = (step * 8).min(STEP_MAX).min(left);
    }
    Ok(Page { capped: true, ..page })
}

/// The condition that is likely to leave the fewest rows.
fn index(query: &MessageQuery) -> HistoryOf<'_> {
    match query {
        MessageQuery { id: Some(id), .. } => HistoryOf::Id(id),
        MessageQuery { key: Some(key), .. } => HistoryOf::Key(key),
        MessageQuery { topic: Some(topic), .. } if !topic.contains(['*', '>']) => {
            HistoryOf::Topic(topic)
        }
        MessageQuery { subscriber: Some(name), .. } => HistoryOf::Subscriber(name),
        _ => HistoryOf::All,
    }
}
