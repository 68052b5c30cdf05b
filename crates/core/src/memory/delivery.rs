//! The in-memory [`DeliveryStore`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;

use super::row::Stored;
use super::shared::{Shared, later, micros};
use super::state::{ADDRESS, State};
use super::tables::{Admission, DeliveryTables};
use crate::barrier::members::check_claims;
use crate::error::Result;
use crate::inbox::ConsumerName;
use crate::store::delivery::{
    BatchStore, Change, Claims, DeliveryCount, DeliveryFilter, DeliveryRow, DeliveryState,
    DeliveryStore, EndedDelivery, Exchange, FanOut, GiveUp, MessageNames, NewDelivery, Original,
    Queues, Release, Subscribers, Update, Want, WorkerReport,
};
use crate::store::{FailedAttempt, PauseScope};
use crate::time::Timestamp;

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
        seqs.iter().for_each(|seq| tables.claim(*seq, exchange));
        for want in &exchange.wants {
            let mut bytes = 0;
            for seq in tables.wanted(want, now) {
                tables.claim(seq, exchange);
                seqs.insert(seq);
                bytes += size(&tables.rows[&seq]);
                if bytes >= exchange.bytes_max {
                    break;
                }
            }
        }
        let (tables, mut rows) = (&state.deliveries, Vec::new());
        for row in seqs.iter().map(|seq| &tables.rows[seq]) {
            let key = (
                ConsumerName::new(&row.subscriber)?,
                row.names.source.clone(),
                row.names.id.clone(),
            );
            let (is_applied, is_repeat) = match state.inbox.admitted.get(&key) {
                Some(Admission::Committed(at)) => (true, tables.is_repeat(row, micros(*at))),
                _ => (false, false),
            };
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
        })
    }
}

#[async_trait]
impl DeliveryStore for MemoryDeliveries {
    async fn subscribers(&self) -> Result<Subscribers> {
        let mut all = Subscribers::default();
        self.lock()?.0.deliveries.topics.keys().for_each(|(name, topic)| all.add(name, topic));
        Ok(all)
    }

    async fn register(&self, subscribers: &Subscribers, keep: Duration) -> Result<()> {
        let (mut state, now) = self.lock()?;
        let stored = &mut state.deliveries.topics;
        for (name, topics) in &subscribers.topics {
            stored.retain(|(other, _), at| {
                other != name || now.duration_since(*at).unsigned_abs() < keep
            });
            stored.extend(topics.iter().map(|topic| ((name.clone(), topic.to_string()), now)));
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
        let claimed = tables.rows.values().filter(|row| row.claim.is_some());
        let claimed = claimed.map(|row| tables.read(row, 0, now));
        Ok(claimed.filter(|row| row.worker.as_ref().is_none_or(|owner| owner == worker)).collect())
    }

    fn batches(&self) -> Option<&dyn BatchStore> {
        Some(self)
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
        check_claims(self, &mut claims.rows).await?;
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
                    && (row.attempts == 0
                        || row.failures.first().is_some_and(|last| last.is_requested));
                let since = if is_postponed { row.run_at } else { row.sent_at };
                group.oldest = group.oldest.max(Some(between(since, now)));
            }
        }
        Ok(groups.into_values().collect())
    }
}

pub(super) fn between(start: Timestamp, end: Timestamp) -> Duration {
    end.duration_since(start).try_into().unwrap_or_default()
}

fn names(Stored { plain, .. }: &Stored, prefix_bytes: usize) -> MessageNames {
    let own = |name: &String| name[prefix_bytes..].to_owned();
    let (source, topic, key) = (own(&plain.source), own(&plain.topic), plain.key.as_ref().map(own));
    MessageNames { id: plain.id.clone(), source, topic, key }
}

impl State {
    fn fan_out(
        &mut self,
        subscribers: &Subscribers,
        messages: &[Original],
        now: Timestamp,
    ) -> BTreeSet<String> {
        let mut takers = BTreeSet::new();
        for Original { seq, names: expected, failures } in messages {
            let Some(row) = self.rows.get(seq).cloned() else { continue };
            let is_other = expected.as_ref().is_some_and(|names| names.id != row.plain.id);
            if is_other || self.deliveries.fanned_out.contains(seq) {
                continue;
            }
            for new in subscribers.deliveries(&names(&row, 0)) {
                takers.insert(new.subscriber.to_owned());
                self.deliveries.append(&row, new, failures.as_deref(), now);
                if new.prefix_bytes > 0 {
                    self.remove(*seq);
                }
            }
        }
        takers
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

impl DeliveryTables {
    pub(super) fn has(&self, source: &str, id: &str) -> bool {
        self.rows.values().any(|row| row.names.id == id && row.names.source == source)
    }

    fn is_repeat(&self, row: &DeliveryRow, admitted_at: Timestamp) -> bool {
        admitted_at < row.sent_at
            || self.outcomes.values().any(|one| {
                (&one.subscriber, &one.names.source, &one.names.id)
                    == (&row.subscriber, &row.names.source, &row.names.id)
                    && one.outcome == EndedDelivery::HANDLED
                    && one.ended_at >= admitted_at
            })
    }

    fn ready(&self) -> impl Iterator<Item = &DeliveryRow> {
        self.ready.iter().map(|seq| &self.rows[seq])
    }

    pub(super) fn line(&self, line: Option<i64>, after: i64) -> impl Iterator<Item = &DeliveryRow> {
        let rest = move |line| self.lines.range((line, after + 1)..=(line, i64::MAX));
        line.into_iter().flat_map(rest).map(|(_, seq)| &self.rows[seq])
    }

    fn behind(&self, row: &DeliveryRow) -> impl Iterator<Item = &DeliveryRow> {
        self.line(row.line, row.seq)
    }

    fn held_by(&self, row: &DeliveryRow, count_max: u32) -> u64 {
        let is_waiting = |row: &&DeliveryRow| row.state == DeliveryState::Waiting;
        let first = self
            .line(row.line, 0)
            .next()
            .filter(|first| first.seq == row.seq && !is_waiting(first));
        first
            .into_iter()
            .flat_map(|first| self.behind(first))
            .filter(is_waiting)
            .take(count_max as usize)
            .count() as u64
    }

    fn read(&self, row: &DeliveryRow, content_bytes: usize, now: Timestamp) -> DeliveryRow {
        let mut row = row.clone();
        let is_live =
            |(at, lease): &(Timestamp, Duration)| now.duration_since(*at).unsigned_abs() < *lease;
        row.worker.take_if(|worker| !self.workers.get(worker).is_some_and(is_live));
        row.headers.truncate(content_bytes);
        row.body.truncate(content_bytes);
        row
    }

    pub(super) fn append(
        &mut self,
        message: &Stored,
        new: NewDelivery<'_>,
        failures: Option<&Release>,
        now: Timestamp,
    ) {
        self.seq_last += 1;
        let (seq, line) = (self.seq_last, new.line);
        let row = DeliveryRow {
            seq,
            line,
            subscriber: new.subscriber.to_owned(),
            queue: new.subscriber.to_owned(),
            sent_at: message.due_since(),
            member: message.member().map(Box::new),
            names: names(message, new.prefix_bytes),
            body_bytes: message.plain.body.len() as u64,
            headers: message.plain.headers.clone().into_bytes(),
            body: message.plain.body.clone(),
            ..DeliveryRow::default()
        };
        self.fanned_out.insert(message.seq);
        self.rows.insert(seq, row);
        self.lines.extend(line.map(|line| (line, seq)));
        if let Some(failures) = failures {
            self.apply(&Update::new(&self.rows[&seq], failures.clone().into()), now);
        }
        self.promote(seq, line, now);
    }

    fn give_up(&mut self, seq: i64, give_up: &GiveUp, now: Timestamp) {
        let DeliveryRow { subscriber, names, body_bytes, headers, body, .. } =
            self.rows[&seq].clone();
        let queue = GiveUp::subscriber_for(&subscriber);
        if self.topics.contains_key(&(subscriber, GiveUp::TOPIC.to_owned())) {
            self.seq_last += 1;
            let (seq, subscriber, give_up) = (self.seq_last, queue.clone(), Some(give_up.clone()));
            let row = DeliveryRow {
                seq,
                subscriber,
                queue,
                give_up,
                sent_at: now,
                names,
                body_bytes,
                headers,
                body,
                ..DeliveryRow::default()
            };
            self.rows.insert(seq, row);
            self.promote(seq, None, now);
        }
    }

    /// Makes the first delivery of the line ready, and this one if it has no line.
    fn promote(&mut self, seq: i64, line: Option<i64>, now: Timestamp) {
        let alone = self.rows.get(&seq).filter(|row| row.line.is_none());
        let free = alone.into_iter().chain(self.line(line, 0).next()).filter(|row| is_free(row));
        for seq in Vec::from_iter(free.map(|row| row.seq)) {
            if self.ready.insert(seq) {
                self.rows.entry(seq).and_modify(|row| row.run_at = row.run_at.max(now));
            }
        }
    }

    fn claim(&mut self, seq: i64, exchange: &Exchange) {
        self.ready.remove(&seq);
        self.rows.entry(seq).and_modify(|row| {
            (row.claim, row.worker) = (Some(exchange.claim), Some(exchange.worker.clone()))
        });
    }

    fn wanted(&self, want: &Want, now: Timestamp) -> Vec<i64> {
        match want {
            Want::Ready { queue, from, rows_max } => {
                let due = self
                    .ready()
                    .filter(|row| row.queue == *queue && (*from..=now).contains(&row.run_at));
                let due: BTreeSet<_> = due.map(|row| (row.run_at, row.seq)).collect();
                due.into_iter().take(*rows_max).map(|(_, seq)| seq).collect()
            }
            Want::Behind { line, seq, claim, rows_max } => {
                let is_claimed = self.rows.get(seq).is_some_and(|row| row.claim == Some(*claim));
                let next = self.line(is_claimed.then_some(*line), *seq).take(*rows_max);
                next.take_while(|row| is_free(row) && row.run_at <= now)
                    .map(|row| row.seq)
                    .collect()
            }
        }
    }

    fn apply(&mut self, Update { seq, claim, change, .. }: &Update, now: Timestamp) -> bool {
        let Some(row) = self.rows.get_mut(seq).filter(|row| row.claim == *claim) else {
            return false;
        };
        row.line.map(|line| self.lines.remove(&(line, *seq)));
        match change {
            Change::Suspect(suspicion) => row.suspicion = *suspicion,
            Change::Delay(delay) => row.run_at = later(now, *delay),
            Change::Complete
            | Change::Duplicate
            | Change::Discard
            | Change::Waive
            | Change::Skip => self.end(*seq, change, now),
            Change::Release(change) => {
                release(row, change, now);
                change.give_up.iter().for_each(|give_up| self.give_up(*seq, give_up, now));
            }
        }
        self.ready.remove(seq);
        self.lines.extend(self.rows.get(seq).and_then(|row| Some((row.line?, *seq))));
        true
    }
}

fn size(row: &DeliveryRow) -> usize {
    row.body.len() + row.headers.len()
}

fn is_free(row: &DeliveryRow) -> bool {
    row.claim.is_none() && row.state != DeliveryState::Quarantined
}

fn release(row: &mut DeliveryRow, change: &Release, now: Timestamp) {
    (row.claim, row.worker) = (None, None);
    row.run_at = later(now, change.wait).max(if change.hastens { now } else { row.run_at });
    if let Some(state) = change.state {
        (row.state, row.reason) = (state, change.reason.clone());
        row.quarantined_at = (state == DeliveryState::Quarantined).then_some(now);
    }
    change.queue.as_ref().inspect(|queue| row.queue.clone_from(queue));
    row.line = change.line.unwrap_or(row.line);
    row.attempts = change.attempts.unwrap_or(row.attempts);
    row.disconnects = change.disconnects.unwrap_or(row.disconnects);
    row.suspicion = change.suspicion.unwrap_or(row.suspicion);
    change.failures.as_ref().inspect(|json| row.failures = FailedAttempt::parse_list(json));
    row.stack = change.stack.clone().or(row.stack.take()).filter(|stack| !stack.is_empty());
    row.error_detail =
        change.error_detail.clone().or(row.error_detail.take()).filter(|text| !text.is_empty());
}
