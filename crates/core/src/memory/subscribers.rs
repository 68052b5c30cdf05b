//! The in-memory [`SubscriberAdmin`], and the records that it reads.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;

use super::delivery::MemoryDeliveries;
use super::tables::{DeliveryTables, OutcomeDetails};
use crate::error::Result;
use crate::inbox::ConsumerName;
use crate::store::RetainedMessage;
use crate::store::delivery::{
    Attempts, Change, DeliveryRow, DeliveryState, EndedDelivery, HistoryOf, NewDelivery, Period,
    Snapshot, SubscriberAdmin, Update, WorkerReport,
};
use crate::time::{Timestamp, between};

#[async_trait]
impl SubscriberAdmin for MemoryDeliveries {
    async fn snapshot(&self, _: u32) -> Result<Snapshot> {
        let (state, now) = self.lock()?;
        let (tables, mut all) = (&state.deliveries, Snapshot { now, ..Snapshot::default() });
        tables.topics.keys().for_each(|(name, topic)| all.subscribers.add(name, topic));
        for row in tables.rows.values() {
            let lease = row.worker.as_ref().and_then(|worker| tables.workers.get(worker));
            let has_worker = lease.is_some_and(|(at, lease)| between(*at, now) < *lease);
            *all.counts.entry((row.subscriber.clone(), row.state)).or_default() +=
                u64::from(!has_worker || row.state == DeliveryState::Quarantined);
            let first = tables.line(row.line, 0).next().unwrap_or(row);
            if has_worker || row.state == DeliveryState::Quarantined {
                continue;
            }
            all.waiting_since.entry(row.subscriber.clone()).or_insert(row.waiting_since());
            if [row.state, first.state] == [DeliveryState::Waiting; 2]
                && first.run_at <= now
                && row.suspicion == 0
                && row.failures.is_empty()
            {
                all.lagging_since.entry(row.subscriber.clone()).or_insert(row.sent_at);
            }
        }
        all.workers.clone_from(&tables.running);
        all.workers.retain(|id, _| {
            tables.workers.get(id).is_some_and(|(at, lease)| between(*at, now) < *lease)
        });
        for ((name, length), periods) in &tables.periods {
            let is_wanted = |one: &&Period| {
                *length == Period::TOTAL
                    || (*length == Period::SHORT && between(one.start, now) <= Snapshot::RECENT)
            };
            all.periods.extend(periods.iter().filter(is_wanted).map(|one| (name.clone(), *one)));
        }
        Ok(all)
    }

    async fn periods(&self, subscriber: &str, length: Duration) -> Result<Vec<Period>> {
        Ok(self
            .lock()?
            .0
            .deliveries
            .periods
            .get(&(subscriber.to_owned(), length))
            .cloned()
            .unwrap_or_default())
    }

    async fn history(
        &self,
        of: HistoryOf<'_>,
        before: i64,
        rows_max: u32,
    ) -> Result<Vec<EndedDelivery>> {
        let (mut state, now) = self.lock()?;
        state.deliveries.expire(now);
        let newest = state.deliveries.outcomes.range(..before).rev().map(|(_, one)| one);
        let matches = newest.filter(|one| match of {
            HistoryOf::All => true,
            HistoryOf::Id(id) => one.names.id == id,
            HistoryOf::Key(key) => one.names.key.as_deref() == Some(key),
            HistoryOf::Topic(topic) => one.names.topic == topic,
            HistoryOf::Subscriber(name) => one.subscriber == name,
        });
        Ok(matches.take(rows_max as usize).cloned().collect())
    }

    async fn history_retention(&self, new: Option<Duration>) -> Result<Duration> {
        let kept_for = &mut self.lock()?.0.deliveries.outcomes_kept_for;
        *kept_for = new.or(*kept_for);
        Ok(kept_for.unwrap_or(EndedDelivery::KEPT_FOR))
    }

    async fn redeliver(
        &self,
        subscriber: &str,
        messages: &[(&RetainedMessage, Option<i64>)],
    ) -> Result<u64> {
        let ((mut state, now), mut made) = (self.lock()?, 0);
        for &(RetainedMessage { mark, source, id, .. }, line) in messages {
            let is_own = |row: &DeliveryRow| {
                (&*row.subscriber, &row.names.source, &row.names.id) == (subscriber, source, id)
            };
            let kept = state.retained.rows.get(mark).map(|kept| kept.row.clone());
            if let Some(row) = kept.filter(|_| !state.deliveries.rows.values().any(is_own)) {
                state.inbox.admitted.remove(&(
                    ConsumerName::new(subscriber)?,
                    source.clone(),
                    id.clone(),
                ));

                // A member succeeds with the last of the deliveries that share this time.
                let mut others = state.deliveries.rows.values();
                let sibling =
                    others.find(|other| other.message_seq == row.seq && other.member.is_some());
                let sent_at = sibling.map_or(now, |sibling| sibling.sent_at);

                state.deliveries.append(
                    &row,
                    NewDelivery {
                        subscriber,
                        line,
                        prefix_bytes: 0,
                        subscribed_at: Timestamp::UNIX_EPOCH,
                    },
                    None,
                    now,
                );
                // An old message that runs again must not supersede a newer one.
                let seq = state.deliveries.seq_last;
                state.deliveries.rows.entry(seq).and_modify(|row| {
                    row.is_rerun = true;
                    row.sent_at = sent_at;
                });
                made += 1;
            }
        }
        Ok(made)
    }
}

impl DeliveryTables {
    pub(super) fn add_report(&mut self, worker: &str, report: &WorkerReport, now: Timestamp) {
        self.running.insert(worker.to_owned(), report.running.clone());
        self.add_attempts(&report.attempts, now);
    }

    pub(super) fn add_attempts(&mut self, by_name: &BTreeMap<String, Attempts>, now: Timestamp) {
        for (name, attempts) in by_name {
            for length in Period::LENGTHS {
                let start = now.as_second() - now.as_second() % length.as_secs().cast_signed();
                let start = Timestamp::from_second(start).unwrap_or_default();
                let periods = self.periods.entry((name.clone(), length)).or_default();
                periods.retain(|one| between(one.start, now) < length * Period::KEPT);
                let mut period = periods
                    .pop_if(|one| one.start == start)
                    .unwrap_or(Period { start, ..Period::default() });
                period.attempts.add(attempts);
                (period.failures_in_a_row, period.failing_since) = match attempts.handled {
                    0 => (
                        period.failures_in_a_row + attempts.failed,
                        period.failing_since.or(Some(now)),
                    ),
                    _ => (0, None),
                };
                periods.push(period);
            }
        }
    }

    /// Replaces a delivery with its outcome.
    pub(super) fn end(&mut self, update: &Update, now: Timestamp) {
        if let Some(row) = self.rows.remove(&update.seq).filter(|row| row.give_up.is_none()) {
            self.record_outcome(row, &update.change, now).result.clone_from(&update.result);
            self.expire(now);
        }
    }

    pub(super) fn record_outcome(
        &mut self,
        row: DeliveryRow,
        change: &Change,
        now: Timestamp,
    ) -> &mut OutcomeDetails {
        let seq = self.outcomes.last_key_value().map_or(1, |(last, _)| last + 1);
        let started_at = if *change == Change::Complete { row.claimed_at } else { row.started_at };
        let details = OutcomeDetails { created_at: row.created_at, started_at, result: None };

        let ended = EndedDelivery {
            seq,
            subscriber: row.subscriber,
            names: row.names,
            outcome: change.outcome().unwrap_or_default().to_owned(),
            failed_attempts: row.attempts,
            last_error: row.failures.into_iter().next().map(|last| last.error),
            worker: row.worker,
            sent_at: row.sent_at,
            ended_at: now,
            message_seq: Some(row.message_seq),
            invalid_columns: Vec::new(),
        };
        self.outcomes.insert(seq, ended);
        self.outcome_details.entry(seq).insert_entry(details).into_mut()
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        let kept_for = self.outcomes_kept_for.unwrap_or(EndedDelivery::KEPT_FOR);
        while let Some(first) = self
            .outcomes
            .first_entry()
            .filter(|first| between(first.get().ended_at, now) >= kept_for)
        {
            self.outcome_details.remove(&first.remove().seq);
        }

        self.aborts.retain(|_, one| one.settled_at.is_none_or(|at| between(at, now) < kept_for));
    }
}
