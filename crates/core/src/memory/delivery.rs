//! The in-memory [`DeliveryStore`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;

use super::lines::{is_free, names, size};
use super::shared::{Shared, micros};
use super::state::{ADDRESS, State};
use super::tables::{Admission, Registration};
use crate::barrier::members::ClaimCheck;
use crate::error::Result;
use crate::inbox::ConsumerName;
use crate::store::PauseScope;
use crate::store::delivery::{
    AbortStore, BatchStore, Claims, DeliveryCount, DeliveryFilter, DeliveryRow, DeliveryState,
    DeliveryStore, Exchange, FanOut, Follower, Followers, GrantStore, HandlingStatus,
    HandlingStore, IntakeStore, Original, Peers, Queues, ScheduleStore, SubscriberAdmin,
    Subscribers, Update, WorkerReport,
};
use crate::time::{Timestamp, between};

pub(super) struct MemoryDeliveries(pub(super) Arc<Shared>);

impl fmt::Debug for MemoryDeliveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(ADDRESS)
    }
}

impl MemoryDeliveries {
    pub(super) fn lock(&self) -> Result<(MutexGuard<'_, State>, Timestamp)> {
        let state = self.0.lock();
        state.need_schema("accessing deliveries")?;
        Ok((state, micros(self.0.now())))
    }

    fn claim(&self, exchange: &Exchange) -> Result<Claims> {
        let ((mut state, now), mut seqs) = (self.lock()?, BTreeSet::new());
        let was_ready = state.deliveries.ready.clone();
        let found = state.update_deliveries(&exchange.updates, now);
        let lost = exchange
            .updates
            .iter()
            .zip(found)
            .filter_map(|(one, found)| (!found).then_some(one.seq));
        let (tables, last_old) = (&state.deliveries, state.deliveries.seq_last);
        let successors =
            exchange.successors.iter().filter_map(|line| tables.line(Some(*line), 0).next());
        let share = exchange.bytes_max / exchange.successors.len().max(1);
        let successors =
            successors.filter(|row| is_free(row) && row.run_at <= now && size(row) <= share);
        seqs.extend(successors.map(|row| row.seq).filter(|seq| !was_ready.contains(seq)));
        if let Some(FanOut { subscribers, messages, claims_max }) = &exchange.fan_out {
            state.fan_out(subscribers, messages, now);
            let share = exchange.bytes_max / (messages.len() * claims_max.len()).max(1);
            for (name, rows_max) in claims_max {
                let new = state
                    .deliveries
                    .ready()
                    .filter(|row| row.seq > last_old && row.subscriber == *name);
                seqs.extend(
                    new.take(*rows_max).filter(|row| size(row) <= share).map(|row| row.seq),
                );
            }
        }
        let tables = &mut state.deliveries;
        seqs.iter().for_each(|seq| tables.claim(*seq, exchange, now));
        for want in &exchange.wants {
            let mut bytes = 0;
            for seq in tables.wanted(want, now) {
                tables.claim(seq, exchange, now);
                seqs.insert(seq);
                bytes += size(&tables.rows[&seq]);
                if bytes >= exchange.bytes_max {
                    break;
                }
            }
        }

        let granted = tables.grant(exchange, now);
        seqs.extend(granted.iter().flatten());

        let (tables, mut rows) = (&state.deliveries, Vec::new());
        for row in seqs.iter().map(|seq| &tables.rows[seq]) {
            let (is_applied, is_repeat) = state
                .applied_at(row)
                .map_or((false, false), |at| (true, tables.is_repeat(row, at)));
            let behind = tables.behind(row).take(1).count() as u64;
            rows.push(DeliveryRow {
                is_applied,
                is_repeat,
                behind,
                ..tables.read(row, usize::MAX, now)
            });
        }
        Ok(Claims {
            rows,
            pauses: state.pause_scopes(),
            lost: lost.collect(),
            locked: BTreeSet::new(),
            has_fanned_out: exchange.fan_out.is_some(),
            is_grant_outdated: granted.is_none(),
        })
    }
}

#[async_trait]
impl DeliveryStore for MemoryDeliveries {
    async fn outbox_id(&self) -> Result<Option<String>> {
        Ok(Some(self.0.outbox_id.clone()))
    }

    async fn subscribers(&self) -> Result<Subscribers> {
        Ok(self.lock()?.0.deliveries.registry())
    }

    async fn register(&self, subscribers: &Subscribers, keep: Duration) -> Result<()> {
        let (mut state, now) = self.lock()?;
        let stored = &mut state.deliveries.topics;
        for (name, topics) in &subscribers.topics {
            for topic in topics {
                let new = Registration { added_at: now, seen_at: now };
                stored.entry((name.clone(), topic.to_string())).or_insert(new).seen_at = now;
            }

            stored.retain(|(other, topic), registration| {
                other != name
                    || topics.iter().any(|pattern| pattern.as_str() == topic)
                    || now.duration_since(registration.seen_at).unsigned_abs() < keep
            });
        }
        Ok(())
    }

    async fn fan_out(
        &self,
        subscribers: &Subscribers,
        messages: &[Original],
    ) -> Result<BTreeSet<String>> {
        let (mut state, now) = self.lock()?;
        Ok(state.fan_out(subscribers, messages, now))
    }

    async fn heartbeat(
        &self,
        worker: &str,
        lease: Duration,
        report: &WorkerReport,
    ) -> Result<Vec<DeliveryRow>> {
        let (mut state, now) = self.lock()?;
        let tables = &mut state.deliveries;
        // The clock was set back.
        if tables.workers.extract_if(.., |_, (at, _)| *at > now).count() > 0 {
            let waiting =
                tables.rows.values_mut().filter(|row| row.state != DeliveryState::Retrying);
            waiting.for_each(|row| row.run_at = row.run_at.min(now));
        }
        tables.workers.insert(worker.to_owned(), (now, lease));
        tables.add_report(worker, report, now);

        let tables = &state.deliveries;
        let claimed = tables.rows.values().filter(|row| row.claim.is_some());
        let claimed = claimed.map(|row| DeliveryRow {
            is_applied: row.has_timed_out && state.applied_at(row).is_some(),
            ..tables.read(row, 0, now)
        });
        Ok(claimed.filter(|row| row.worker.as_ref().is_none_or(|owner| owner == worker)).collect())
    }

    async fn message_status(&self, source: &str, id: &str) -> Result<HandlingStatus> {
        let (mut state, now) = self.lock()?;
        state.deliveries.expire(now);
        Ok(state.message_status(source, id, now))
    }

    async fn peers(&self) -> Result<Peers> {
        let mut peers = Peers::default();
        for (id, running) in self.snapshot(1).await?.workers {
            peers.workers.insert(id, running.into_keys().collect());
        }

        peers.has_aborts = self.lock()?.0.deliveries.pending_aborts().next().is_some();
        Ok(peers)
    }

    fn handling(&self) -> Option<&dyn HandlingStore> {
        Some(self)
    }

    fn aborts(&self) -> Option<&dyn AbortStore> {
        Some(self)
    }

    fn batches(&self) -> Option<&dyn BatchStore> {
        Some(self)
    }

    fn grants(&self) -> Option<&dyn GrantStore> {
        Some(self)
    }

    fn intake(&self) -> Option<&dyn IntakeStore> {
        Some(self)
    }

    fn has_timed_out_claims(&self) -> bool {
        true
    }

    fn schedules(&self) -> Option<&dyn ScheduleStore> {
        Some(self)
    }

    async fn followers(&self, of: &[(i64, i64)], rows_max: usize) -> Result<Vec<Followers>> {
        let state = self.lock()?.0;
        Ok(of.iter().map(|(line, seq)| state.followers(*line, *seq, rows_max)).collect())
    }

    async fn queues(&self) -> Result<Queues> {
        let ((state, now), mut first) = (self.lock()?, BTreeMap::new());
        for row in state.deliveries.ready() {
            let at = first.entry(row.queue.clone()).or_insert(row.run_at);
            *at = row.run_at.min(*at);
        }
        let ready = first.into_iter().map(|(queue, at)| (queue, at, between(now, at))).collect();
        Ok(Queues { ready, pauses: state.pause_scopes() })
    }

    async fn exchange(&self, exchange: &Exchange) -> Result<Claims> {
        let mut claims = self.claim(exchange)?;
        ClaimCheck::default().run(self, &mut claims.rows).await?;
        Ok(claims)
    }

    async fn update(&self, updates: &[Update]) -> Result<Vec<bool>> {
        let (mut state, now) = self.lock()?;
        Ok(state.update_deliveries(updates, now))
    }

    async fn list(&self, filter: &DeliveryFilter) -> Result<Vec<DeliveryRow>> {
        let (state, now) = self.lock()?;
        let tables = &state.deliveries;
        let matches =
            tables.rows.range(filter.after.saturating_add(1)..).map(|(_, row)| row).filter(|row| {
                (filter.seqs.is_empty() || filter.seqs.contains(&row.seq))
                    && filter.id.as_ref().is_none_or(|id| *id == row.names.id)
                    && (filter.key.is_none() || filter.key == row.names.key)
                    && filter.subscriber.as_ref().is_none_or(|name| name == row.owner())
                    && (!filter.is_claimed || row.claim.is_some())
                    && filter.state.is_none_or(|state| state == row.state)
            });
        let listed = |row: &DeliveryRow| {
            let first = tables.line(row.line, 0).next().filter(|first| first.seq != row.seq);
            DeliveryRow {
                ahead: first.map(|first| (first.seq, first.names.id.clone(), first.state)),
                behind: tables.held_by(row, filter.behind_max),
                ..tables.read(row, filter.content_bytes as usize, now)
            }
        };
        Ok(matches.take(filter.rows_max as usize).map(listed).collect())
    }

    async fn count(&self, count_max: u32) -> Result<Vec<DeliveryCount>> {
        let ((state, now), mut groups) = (self.lock()?, BTreeMap::new());
        let tables = &state.deliveries;
        for row in tables.rows.values() {
            let group = groups.entry((row.state, &row.queue, &row.reason)).or_insert_with(|| {
                let (state, queue, reason) = (row.state, row.queue.clone(), row.reason.clone());
                DeliveryCount { state, queue, reason, first_seq: row.seq, ..Default::default() }
            });
            let is_ready = tables.ready.contains(&row.seq);
            group.deliveries += 1;
            group.ready += u64::from(is_ready);
            group.behind += tables.held_by(row, count_max);
            if is_ready || row.state == DeliveryState::Retrying {
                let is_postponed = row.state == DeliveryState::Retrying
                    && (row.failures_in_a_row() == 0
                        || row.failures.first().is_some_and(|last| last.is_requested));
                let is_early = row.state == DeliveryState::Waiting && row.run_at > now;
                let since = if is_postponed || is_early { row.run_at } else { row.waiting_since() };
                group.oldest = group.oldest.max(Some(between(since, now)));
            }
        }
        Ok(groups.into_values().collect())
    }
}

impl State {
    fn fan_out(
        &mut self,
        subscribers: &Subscribers,
        messages: &[Original],
        now: Timestamp,
    ) -> BTreeSet<String> {
        let mut takers = BTreeSet::new();
        for Original { seq, names: expected, failures, groups, .. } in messages {
            let Some(row) = self.rows.get(seq).cloned() else { continue };
            let is_other = expected.as_ref().is_some_and(|names| names.id != row.plain.id);
            if is_other || self.deliveries.fanned_out.contains(seq) {
                continue;
            }
            for new in subscribers.deliveries(&names(&row, 0)) {
                takers.insert(new.subscriber.to_owned());
                self.deliveries.append(&row, new, failures.as_deref(), now);

                let appended = self.deliveries.rows.entry(self.deliveries.seq_last);
                appended.and_modify(|row| row.group = groups.get(new.subscriber).cloned());

                if new.prefix_bytes > 0 {
                    self.remove(*seq);
                }
            }
        }
        takers
    }

    /// When the subscriber's inbox recorded the delivery's message.
    pub(super) fn applied_at(&self, row: &DeliveryRow) -> Option<Timestamp> {
        let key = (
            ConsumerName::new(&row.subscriber).ok()?,
            row.names.source.clone(),
            row.names.id.clone(),
        );
        let Admission::Committed(at) = self.inbox.admitted.get(&key)? else { return None };
        Some(micros(*at))
    }

    fn followers(&self, line: i64, seq: i64, rows_max: usize) -> Followers {
        let behind = || self.deliveries.line(Some(line), seq);
        let rows = behind().take(rows_max).map(|row| Follower {
            seq: row.seq,
            topic: row.names.topic.clone(),
            size: size(row),
            member: row.member.as_deref().cloned(),
            is_fresh: is_free(row)
                && row.failures.is_empty()
                && row.first_seq.is_none()
                && !row.is_overtaken
                && !row.is_rerun
                && self.deliveries.aborted_at(&row.names, row.sent_at).is_none()
                && self.applied_at(row).is_none(),
        });
        Followers { rows: rows.collect(), last_seq: behind().last().map_or(0, |row| row.seq) }
    }

    fn pause_scopes(&self) -> Vec<PauseScope> {
        self.pauses.iter().map(|pause| pause.scope.clone()).collect()
    }

    fn update_deliveries(&mut self, updates: &[Update], now: Timestamp) -> Vec<bool> {
        let mut found = Vec::new();
        for update in updates {
            let is_found = self.deliveries.apply(update, now);
            if let Some((member, error)) = update.failure().filter(|_| is_found) {
                self.report(member, Some(&error), now);
            }
            found.push(is_found);
        }
        for (member, sent_at) in
            updates.iter().filter_map(|one| Some((one.success()?, one.sent_at)))
        {
            if !self
                .deliveries
                .rows
                .values()
                .any(|row| row.member.as_deref() == Some(member) && row.sent_at == sent_at)
            {
                self.report(member, None, now);
            }
        }
        updates.iter().for_each(|update| self.deliveries.promote(update.seq, update.line, now));
        found
    }
}
