//! The in-memory deliveries, in their lines.

use std::collections::BTreeSet;
use std::time::Duration;

use super::row::Stored;
use super::shared::later;
use super::tables::DeliveryTables;
use crate::store::FailedAttempt;
use crate::store::delivery::{
    Change, DeliveryRow, DeliveryState, EndedDelivery, Exchange, GiveUp, MessageNames, NewDelivery,
    Release, Subscribers, Update, Want,
};
use crate::time::Timestamp;

impl DeliveryTables {
    pub(super) fn registry(&self) -> Subscribers {
        let mut all = Subscribers::default();
        for ((name, topic), registration) in &self.topics {
            all.add_since(name, topic, registration.added_at);
        }
        all
    }

    pub(super) fn has(&self, source: &str, id: &str) -> bool {
        self.rows.values().any(|row| row.names.id == id && row.names.source == source)
    }

    pub(super) fn is_repeat(&self, row: &DeliveryRow, admitted_at: Timestamp) -> bool {
        let has_had_turn = row.queue != row.subscriber;
        let margin = if has_had_turn { DeliveryRow::CLOCK_ERROR } else { Duration::ZERO };

        later(admitted_at, margin) < row.sent_at
            || self.outcomes.values().any(|one| {
                (&one.subscriber, &one.names.source, &one.names.id)
                    == (&row.subscriber, &row.names.source, &row.names.id)
                    && one.outcome == EndedDelivery::HANDLED
                    && one.ended_at >= admitted_at
            })
    }

    pub(super) fn ready(&self) -> impl Iterator<Item = &DeliveryRow> {
        self.ready.iter().map(|seq| &self.rows[seq])
    }

    pub(super) fn line(
        &self,
        line: Option<i64>,
        after: i64,
    ) -> impl DoubleEndedIterator<Item = &DeliveryRow> {
        let rest = move |line| self.lines.range((line, after + 1)..=(line, i64::MAX));
        line.into_iter().flat_map(rest).map(|(_, seq)| &self.rows[seq])
    }

    pub(super) fn behind(&self, row: &DeliveryRow) -> impl Iterator<Item = &DeliveryRow> {
        self.line(row.line, row.seq)
    }

    pub(super) fn held_by(&self, row: &DeliveryRow, count_max: u32) -> u64 {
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

    pub(super) fn read(
        &self,
        row: &DeliveryRow,
        content_bytes: usize,
        now: Timestamp,
    ) -> DeliveryRow {
        let mut row = row.clone();
        let is_live =
            |(at, lease): &(Timestamp, Duration)| now.duration_since(*at).unsigned_abs() < *lease;
        row.worker.take_if(|worker| !self.workers.get(worker).is_some_and(is_live));
        row.age = now.duration_since(row.waiting_since()).try_into().ok();
        row.is_aborted =
            row.give_up.is_none() && self.aborted_at(&row.names, row.sent_at).is_some();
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
        let seq = self.seq_last;
        let line = new.line;

        let predates_subscriber =
            message.plain.due_at.is_none() && message.due_since() < new.subscribed_at;
        let is_belated = predates_subscriber || message.quarantine.is_some();
        let last = self.line(line, 0).next_back();
        let follows_newer = last.is_some_and(|last| {
            last.message_seq > message.seq && last.sent_at >= message.due_since()
        });

        let row = DeliveryRow {
            seq,
            line,
            is_belated,
            is_overtaken: is_belated && follows_newer,
            message_seq: message.seq,
            is_rerun: message.retry_at.is_some(),
            subscriber: new.subscriber.to_owned(),
            queue: new.subscriber.to_owned(),
            sent_at: message.due_since(),
            created_at: message.delayed_since(),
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

    /// Gives a delivery the next seq, and appends it to its line.
    pub(super) fn push(&mut self, row: DeliveryRow, now: Timestamp) {
        self.seq_last += 1;
        let (seq, line) = (self.seq_last, row.line);
        self.rows.insert(seq, DeliveryRow { seq, ..row });
        self.lines.extend(line.map(|line| (line, seq)));
        self.promote(seq, line, now);
    }

    fn give_up(&mut self, seq: i64, give_up: &GiveUp, now: Timestamp) {
        let DeliveryRow {
            subscriber, names, sent_at, created_at, body_bytes, headers, body, ..
        } = self.rows[&seq].clone();
        let queue = GiveUp::subscriber_for(&subscriber);
        let has_handler = self.topics.contains_key(&(subscriber, GiveUp::TOPIC.to_owned()));
        if has_handler && self.aborted_at(&names, sent_at).is_none() {
            self.seq_last += 1;
            let (seq, subscriber, give_up) = (self.seq_last, queue.clone(), Some(give_up.clone()));
            let row = DeliveryRow {
                seq,
                subscriber,
                queue,
                give_up,
                sent_at: now,
                created_at: created_at.or(Some(sent_at)),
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
    pub(super) fn promote(&mut self, seq: i64, line: Option<i64>, now: Timestamp) {
        let alone = self.rows.get(&seq).filter(|row| row.line.is_none());
        let free = alone.into_iter().chain(self.line(line, 0).next()).filter(|row| is_free(row));
        for seq in Vec::from_iter(free.map(|row| row.seq)) {
            if self.ready.insert(seq) {
                self.rows.entry(seq).and_modify(|row| row.run_at = row.run_at.max(now));
            }
        }
    }

    pub(super) fn claim(&mut self, seq: i64, exchange: &Exchange, now: Timestamp) {
        self.ready.remove(&seq);
        self.rows.entry(seq).and_modify(|row| {
            row.claim = Some(exchange.claim);
            row.worker = Some(exchange.worker.clone());
            row.claimed_at = Some(now);
        });
    }

    pub(super) fn wanted(&self, want: &Want, now: Timestamp) -> Vec<i64> {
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

    /// Marks a delivery as overtaken if it would rejoin this line behind a newer one.
    fn compare_with_last(&mut self, seq: i64, line: i64) {
        let Some(last) = self.line(Some(line), 0).next_back() else { return };
        let newest_seq = if last.is_overtaken { i64::MAX } else { last.original_seq() };

        self.rows.entry(seq).and_modify(|row| row.is_overtaken |= newest_seq > row.original_seq());
    }

    fn overtake(&mut self, line: i64, newer_seq: i64) {
        let quarantined = self.line(Some(line), 0).filter(|row| {
            row.state == DeliveryState::Quarantined && row.original_seq() < newer_seq
        });

        for seq in Vec::from_iter(quarantined.map(|row| row.seq)) {
            self.lines.remove(&(line, seq));
            self.rows.entry(seq).and_modify(|row| {
                row.line = None;
                row.is_overtaken = true;
            });
        }
    }

    pub(super) fn apply(&mut self, update: &Update, now: Timestamp) -> bool {
        let Update { seq, change, .. } = update;
        if let Some((line, newer_seq)) = update.overtakes {
            self.overtake(line, newer_seq);
        }
        if let Some(line) = change.rejoins() {
            self.compare_with_last(*seq, line);
        }

        let Some(row) = self.rows.get_mut(seq).filter(|row| is_as_expected(row, update)) else {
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
            | Change::Supersede
            | Change::Skip => self.end(update, now),
            Change::Rejoin(_) => {}
            Change::Release(change) => {
                release(row, change, now);
                change.give_up.iter().for_each(|give_up| self.give_up(*seq, give_up, now));
            }
        }

        if let Some(line) = change.rejoins()
            && let Some(row) = self.rows.remove(seq)
        {
            let first_seq = Some(row.original_seq());
            self.push(
                DeliveryRow {
                    line: Some(line),
                    first_seq,
                    claim: None,
                    worker: None,
                    has_timed_out: false,
                    ..row
                },
                now,
            );
        }
        if let Some((schedule, result)) = update.tick_result.as_deref() {
            self.record_tick(schedule, result, now);
        }

        self.ready.remove(seq);
        self.lines.extend(self.rows.get(seq).and_then(|row| Some((row.line?, *seq))));
        true
    }
}

fn is_as_expected(row: &DeliveryRow, update: &Update) -> bool {
    row.claim == update.claim
        && update.state.is_none_or(|state| state == row.state)
        && !(update.unless_overtaken && row.is_overtaken)
}

pub(super) fn size(row: &DeliveryRow) -> usize {
    row.body.len() + row.headers.len()
}

pub(super) fn is_free(row: &DeliveryRow) -> bool {
    row.claim.is_none() && row.state != DeliveryState::Quarantined
}

pub(super) fn release(row: &mut DeliveryRow, change: &Release, now: Timestamp) {
    if row.claim.is_some() && change.failures.is_some() {
        row.started_at = row.claimed_at;
    }
    row.has_timed_out = change.keeps_claim;
    if !change.keeps_claim {
        (row.claim, row.worker) = (None, None);
    }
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
    row.is_overtaken |= change.marks_overtaken;
    row.inherited = change.inherited.unwrap_or(row.inherited);
    change.failures.as_ref().inspect(|json| row.failures = FailedAttempt::parse_list(json));
    row.stack = change.stack.clone().or(row.stack.take()).filter(|stack| !stack.is_empty());
    row.error_detail =
        change.error_detail.clone().or(row.error_detail.take()).filter(|text| !text.is_empty());
}

pub(super) fn names(Stored { plain, .. }: &Stored, prefix_bytes: usize) -> MessageNames {
    let own = |name: &String| name[prefix_bytes..].to_owned();
    let (source, topic, key) = (own(&plain.source), own(&plain.topic), plain.key.as_ref().map(own));
    MessageNames { id: plain.id.clone(), source, topic, key }
}
