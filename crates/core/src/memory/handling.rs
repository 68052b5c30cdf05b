//! What has become of the messages in the memory store.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::value::RawValue;

use super::abort::identity;
use super::delivery::MemoryDeliveries;
use super::lines::names;
use super::row::Stored;
use super::state::State;
use crate::error::Result;
use crate::message::RESERVED_PREFIX;
use crate::store::delivery::{
    DeliveryDetails, DeliveryRow, DeliveryStatus, EndedDelivery, HandlingCounts, HandlingFilter,
    HandlingPage, HandlingState, HandlingStatus, HandlingStore, MessageNames, Stage, Wait,
};
use crate::time::Timestamp;

/// The parts of a list, in order.
const OUTBOX: usize = 0;
const DELIVERIES: usize = 1;
const OUTCOMES: usize = 2;

/// An entry of a list, with its part and its seq there.
type Entry = (usize, i64, DeliveryDetails);

#[async_trait]
impl HandlingStore for MemoryDeliveries {
    async fn message_details(
        &self,
        source: &str,
        id: &str,
        with_bodies: bool,
    ) -> Result<Vec<DeliveryDetails>> {
        let (mut state, now) = self.lock()?;
        state.deliveries.expire(now);

        let mut rows = state.latest_records(source, id, now);
        let pending = state.deliveries.pending_aborts();
        for abort in
            pending.filter(|one| one.due_at.is_some() && is_message(&one.names, source, id))
        {
            rows.push(DeliveryDetails {
                state: HandlingState::Skipped,
                ended_at: Some(abort.requested_at),
                ..state.details(&abort.names, abort.sent_at, None)
            });
        }

        rows.sort_by_key(|row| row.state);
        Ok(rows.into_iter().map(|row| with_content(row, with_bodies)).collect())
    }

    async fn list_messages(&self, filter: &HandlingFilter) -> Result<HandlingPage> {
        let (mut state, now) = self.lock()?;
        state.deliveries.expire(now);

        let positions = filter.positions().unwrap_or_default();
        let entries = state.matching(filter, now).into_iter().filter(|(part, seq, details)| {
            *seq < positions[*part] && filter.state.is_none_or(|state| state == details.state)
        });

        let mut page = HandlingPage::default();
        let mut next = [0; 3];
        let mut bytes = 0;
        for (part, seq, details) in entries {
            if page.messages.len() >= filter.limit as usize
                || bytes >= HandlingFilter::BODY_BYTES_MAX
            {
                // Messages may yet move into the later parts, so those keep their positions.
                next[part] = seq + 1;
                next[part + 1..].copy_from_slice(&positions[part + 1..]);
                break;
            }

            let details = with_content(details, filter.with_bodies);
            bytes += details.body.as_ref().map_or(0, |body| body.len());
            bytes += details.headers.as_ref().map_or(0, String::len);
            page.messages.push(details);
        }

        page.next = (next != [0; 3]).then(|| next.map(|seq| seq.to_string()).join("-"));
        Ok(page)
    }

    async fn count_messages(&self, filter: &HandlingFilter) -> Result<HandlingCounts> {
        let (mut state, now) = self.lock()?;
        state.deliveries.expire(now);

        let mut counts = BTreeMap::from_iter(HandlingState::listed().map(|state| (state, 0)));
        for (.., details) in state.matching(filter, now) {
            *counts.entry(details.state).or_default() += 1;
        }
        Ok(HandlingCounts { counts, ..HandlingCounts::default() })
    }
}

fn is_message(names: &MessageNames, source: &str, id: &str) -> bool {
    names.id == id && names.source == source
}

fn with_content(details: DeliveryDetails, is_wanted: bool) -> DeliveryDetails {
    if is_wanted { details } else { DeliveryDetails { headers: None, body: None, ..details } }
}

impl State {
    pub(super) fn message_status(&self, source: &str, id: &str, now: Timestamp) -> HandlingStatus {
        let mut rows = self.latest_records(source, id, now);
        rows.sort_by_key(|row| row.state);

        let statuses = rows.into_iter().map(|row| DeliveryStatus {
            subscriber: row.subscriber.unwrap_or_default(),
            state: row.state,
            attempts: row.attempts,
            error: row.error,
        });
        HandlingStatus::of(statuses.collect())
    }

    /// The newest record of a message for the outbox, and for each subscriber.
    fn latest_records(&self, source: &str, id: &str, now: Timestamp) -> Vec<DeliveryDetails> {
        let mut latest = BTreeMap::new();
        for (.., details) in
            self.entries(|of_source, of_id| (of_source, of_id) == (source, id), now)
        {
            latest.entry(details.subscriber.clone()).or_insert(details);
        }
        latest.into_values().collect()
    }

    fn matching(&self, filter: &HandlingFilter, now: Timestamp) -> Vec<Entry> {
        let registry = self.deliveries.registry();
        let is_of_subscriber =
            |details: &DeliveryDetails| match (&filter.subscriber, &details.subscriber) {
                (None, None) => !details.topic.starts_with(RESERVED_PREFIX),
                (None, Some(_)) => true,
                (Some(wanted), None) => registry.takes(wanted, &details.topic),
                (Some(wanted), Some(name)) => wanted == name,
            };

        let mut entries = self.entries(|_, _| true, now);
        entries.retain(|(.., details)| {
            is_of_subscriber(details)
                && filter.topic.as_ref().is_none_or(|topic| *topic == details.topic)
                && (filter.key.is_none() || filter.key == details.key)
        });
        entries
    }

    /// The entries whose source and id are wanted, in the order of a list.
    fn entries(&self, is_wanted: impl Fn(&str, &str) -> bool, now: Timestamp) -> Vec<Entry> {
        let tables = &self.deliveries;
        let mut entries = Vec::new();

        for row in self.rows.values().rev() {
            if is_wanted(&row.plain.source, &row.plain.id) && !tables.fanned_out.contains(&row.seq)
            {
                entries.push((OUTBOX, row.seq, self.of_message(row, now)));
            }
        }
        for row in tables.rows.values().rev() {
            if is_wanted(&row.names.source, &row.names.id) && row.give_up.is_none() {
                entries.push((DELIVERIES, row.seq, self.of_delivery(row)));
            }
        }
        for ended in tables.outcomes.values().rev() {
            if is_wanted(&ended.names.source, &ended.names.id) {
                entries.push((OUTCOMES, ended.seq, self.of_outcome(ended)));
            }
        }
        entries
    }

    fn details(
        &self,
        names: &MessageNames,
        sent_at: Timestamp,
        created_at: Option<Timestamp>,
    ) -> DeliveryDetails {
        let abort = self.deliveries.aborts.get(&identity(names, sent_at));

        DeliveryDetails {
            id: names.id.clone(),
            source: names.source.clone(),
            topic: names.topic.clone(),
            key: names.key.clone(),
            sent_at: created_at.unwrap_or(sent_at),
            due_at: created_at.map(|_| sent_at).or(abort.and_then(|abort| abort.due_at)),
            cancelled_at: abort.map(|abort| abort.requested_at),
            ..DeliveryDetails::default()
        }
    }

    fn of_message(&self, row: &Stored, now: Timestamp) -> DeliveryDetails {
        let state = if row.quarantine.is_some() {
            HandlingState::Quarantined
        } else if row.plain.due_at > Some(now) {
            HandlingState::Delayed
        } else {
            HandlingState::Waiting
        };

        DeliveryDetails {
            state,
            error: row.last_error.clone(),
            ended_at: row.quarantine.map(|quarantine| quarantine.at),
            headers: Some(row.plain.headers.clone()),
            body: Some(row.plain.body.clone()),
            ..self.details(&names(row, 0), row.due_since(), row.delayed_since())
        }
    }

    fn of_delivery(&self, row: &DeliveryRow) -> DeliveryDetails {
        let state = match row.stage() {
            Stage::Claimed => HandlingState::Running,
            Stage::Queued(Wait::Handler | Wait::Window(_) | Wait::Parked) => HandlingState::Waiting,
            Stage::Queued(Wait::Backoff(_) | Wait::Throttle(_)) => HandlingState::Retrying,
            Stage::Quarantined => HandlingState::Quarantined,
        };

        DeliveryDetails {
            subscriber: Some(row.subscriber.clone()),
            state,
            attempts: row.attempts,
            error: row.failures.first().map(|last| last.error.clone()),
            retry_at: (state == HandlingState::Retrying).then_some(row.run_at),
            started_at: if row.claim.is_some() { row.claimed_at } else { row.started_at },
            ended_at: row.quarantined_at,
            headers: Some(String::from_utf8_lossy(&row.headers).into_owned()),
            body: Some(row.body.clone()),
            ..self.details(&row.names, row.sent_at, row.created_at)
        }
    }

    fn of_outcome(&self, ended: &EndedDelivery) -> DeliveryDetails {
        let is_handled =
            matches!(ended.outcome.as_str(), EndedDelivery::HANDLED | EndedDelivery::DUPLICATE);
        let state =
            if is_handled { HandlingState::Handled } else { HandlingState::parse(&ended.outcome) };

        let extra = self.deliveries.outcome_details.get(&ended.seq).cloned().unwrap_or_default();
        DeliveryDetails {
            subscriber: Some(ended.subscriber.clone()),
            state,
            attempts: ended.failed_attempts.saturating_add(is_handled.into()),
            error: ended.last_error.clone().filter(|_| !is_handled),
            started_at: extra.started_at,
            ended_at: Some(ended.ended_at),
            result: extra.result.and_then(|json| RawValue::from_string(json).ok()),
            ..self.details(&ended.names, ended.sent_at, extra.created_at)
        }
    }
}
