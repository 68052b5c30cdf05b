//! Reads deliveries as messages.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::message::{Headers, split_subscriber};
use crate::store::delivery::prefixed::{self, SEQ_OFFSET};
use crate::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, DeliveryStore, Queue, Queues, Stage, Wait, queue,
};
use crate::store::{
    Holder, ListedMessage, MessageCounts, MessageDetails, MessageFilter, MessagePage,
    MessageStatus, ParkedFor, Place, QuarantinedMessage, SCAN_STEP, WaitsFor,
};

/// How many pages of each state are searched for the deliveries that hold others back.
const HOLDER_PAGES_MAX: usize = 100;

/// The most deliveries that are counted behind one holder.
pub(super) const HELD_MAX: u32 = 10_000;

pub(super) struct View<'a> {
    pub(super) store: &'a dyn DeliveryStore,
    queues: Queues,
}

/// Picks the deliveries from the seqs of a listing, and returns their stored seqs.
pub(super) fn own_seqs(seqs: impl Iterator<Item = i64>) -> Vec<i64> {
    seqs.filter(|seq| *seq > SEQ_OFFSET).map(|seq| seq - SEQ_OFFSET).collect()
}

/// Where the next page starts, if this page of [`SCAN_STEP`] rows is full.
fn next_after(rows: &[DeliveryRow]) -> Option<i64> {
    rows.get(SCAN_STEP as usize - 1).map(|last| last.seq)
}

impl<'a> View<'a> {
    pub(super) async fn new(store: &'a dyn DeliveryStore) -> Result<Self> {
        Ok(Self { store, queues: store.queues().await? })
    }

    pub(super) fn place(&self, row: &DeliveryRow) -> Place {
        match (row.state, &row.ahead) {
            (DeliveryState::Waiting, None | Some((.., DeliveryState::Waiting))) => Place::Ready,
            (DeliveryState::Waiting, _) => Place::Held,
            (DeliveryState::Retrying, _) => Place::Retrying,
            (DeliveryState::Parked, _)
                if Queue::parse(&row.queue).is_paused(&self.queues.pauses) =>
            {
                Place::Paused
            }
            (DeliveryState::Parked, _) => Place::Postponed,
            (DeliveryState::Quarantined, _) => Place::Quarantined,
        }
    }

    pub(super) fn listed(&self, row: &DeliveryRow) -> ListedMessage {
        let (names, subscriber, place) = (&row.names, &row.subscriber, self.place(row));
        let status = MessageStatus {
            topic: prefixed::name(subscriber, &names.topic),
            key: names.key.as_ref().map(|key| prefixed::key(subscriber, key)),
            seq: Some(row.seq + SEQ_OFFSET),
            body_bytes: Some(row.body_bytes),
            sent_at: Some(row.sent_at),
            retry_at: (place == Place::Retrying).then_some(row.run_at),
            attempts: row.attempts,
            last_error: row.failures.first().map(|failure| failure.error.clone()),
            owner: row.worker.clone(),
            held_behind: row.ahead.clone().filter(|_| place == Place::Held).map(|(_, id, _)| id),
            ..MessageStatus::new(names.id.clone(), prefixed::name(subscriber, &names.source), place)
        };
        ListedMessage::new(status, row.reason.clone(), row.behind)
    }

    fn matches(&self, filter: &MessageFilter, row: &DeliveryRow) -> bool {
        let (mut listed, own) = (self.listed(row), &row.names);
        if filter.source.as_ref() == Some(&own.source) {
            listed.status.source.clone_from(&own.source);
        }
        if filter.key == own.key {
            listed.status.key.clone_from(&own.key);
        }
        filter.matches(&listed) || {
            listed.status.topic.clone_from(&own.topic);
            filter.matches(&listed)
        }
    }

    pub(super) async fn by_seqs(
        &self,
        seqs: Vec<i64>,
        content_bytes: u32,
    ) -> Result<Vec<DeliveryRow>> {
        if seqs.is_empty() {
            return Ok(Vec::new());
        }
        let behind_max = ListedMessage::HELD_MAX;
        self.store
            .list(&DeliveryFilter {
                seqs,
                content_bytes,
                behind_max,
                ..DeliveryFilter::first(u32::MAX)
            })
            .await
    }

    pub(super) async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<DeliveryRow>> {
        // PostgreSQL would refuse it, and no message has such an id.
        if id.contains('\0') {
            return Ok(Vec::new());
        }

        let has_source = |row: &DeliveryRow| {
            let own = &row.names.source;
            source.is_none_or(|source| {
                source == own || source == prefixed::name(&row.subscriber, own)
            })
        };
        let mut page = DeliveryFilter {
            id: Some(id.to_owned()),
            behind_max: HELD_MAX,
            ..DeliveryFilter::first(SCAN_STEP)
        };

        let mut found = Vec::new();
        loop {
            let rows = self.store.list(&page).await?;
            let next = next_after(&rows);
            found.extend(rows.into_iter().filter(has_source));

            let Some(after) = next else { return Ok(found) };
            page.after = after;
        }
    }

    /// Passes each match to `take`, until `take` returns `false` or the scan reaches its bound. Returns
    /// the last seq that was scanned, or `None` at the end of the deliveries.
    async fn scan(
        &self,
        filter: &MessageFilter,
        mut take: impl FnMut(&DeliveryRow) -> bool,
    ) -> Result<Option<i64>> {
        let state = match filter.only_state() {
            None => None,
            Some(Place::Ready | Place::Held) => Some(DeliveryState::Waiting),
            Some(Place::Retrying) => Some(DeliveryState::Retrying),
            Some(Place::Paused | Place::Postponed) => Some(DeliveryState::Parked),
            Some(Place::Quarantined) => Some(DeliveryState::Quarantined),
            Some(Place::DueLater | Place::Gone) => return Ok(None),
        };
        let (seqs, after) =
            (own_seqs(filter.seqs.iter().copied()), filter.after.max(SEQ_OFFSET) - SEQ_OFFSET);
        if seqs.is_empty() && !filter.seqs.is_empty() {
            return Ok(None);
        }
        let key = filter.key.clone().filter(|key| split_subscriber(key).is_none());
        let mut filter = filter.clone();
        let subscriber = filter.subscriber.take();
        let (mut page, mut left) = (
            DeliveryFilter { state, seqs, key, subscriber, after, ..DeliveryFilter::default() },
            filter.scan_max,
        );
        page.is_claimed = filter.running == Some(true);
        while left > 0 {
            page.rows_max = (page.rows_max * 4).max(filter.rows_max).clamp(1, SCAN_STEP).min(left);
            let rows = self.store.list(&page).await?;
            for row in &rows {
                page.after = row.seq;
                if self.matches(&filter, row) && !take(row) {
                    return Ok(Some(row.seq));
                }
            }
            if rows.len() < page.rows_max as usize {
                return Ok(None);
            }
            left -= page.rows_max;
        }
        Ok(Some(page.after))
    }

    /// Appends deliveries to `messages`, the last matches of the outbox, until the page is full.
    pub(super) async fn browse(
        &self,
        filter: &MessageFilter,
        mut messages: Vec<ListedMessage>,
    ) -> Result<MessagePage> {
        let (room, mut seqs) =
            ((filter.rows_max as usize).saturating_sub(messages.len()), Vec::new());
        let take = |row: &DeliveryRow| {
            seqs.extend((room > 0).then_some(row.seq));
            seqs.len() < room
        };
        let next =
            self.scan(filter, take).await?.map(|seq| SEQ_OFFSET + if room > 0 { seq } else { 0 });
        let capped = next.is_some() && seqs.len() < room;
        let mut filter = filter.clone();
        filter.subscriber = None;
        let mut tasks = self.store.task_names(&seqs).await?;
        let rows = self.by_seqs(seqs, 0).await?;
        for row in rows.iter().filter(|row| self.matches(&filter, row)) {
            messages.push(ListedMessage { task: tasks.remove(&row.seq), ..self.listed(row) });
        }
        Ok(MessagePage::new(messages, next.map(Into::into), capped))
    }

    pub(super) async fn count(
        &self,
        filter: &MessageFilter,
        mut counts: MessageCounts,
    ) -> Result<MessageCounts> {
        for (state, filter) in filter.by_state() {
            let (mut topics, mut running) = (BTreeMap::new(), BTreeMap::new());
            let add = |row: &DeliveryRow| {
                let topic = prefixed::name(&row.subscriber, &row.names.topic);
                if row.worker.is_some() {
                    *running.entry(topic.clone()).or_default() += 1;
                }
                *topics.entry(topic).or_default() += 1;
                true
            };
            let capped =
                self.scan(&filter, add).await?.is_some() && !counts.capped.contains(&state);
            counts.add(state, topics, capped);
            for group in counts.groups.iter_mut().filter(|group| group.state == state) {
                group.running = running.remove(&group.topic).unwrap_or(0);
            }
        }
        Ok(counts)
    }

    pub(super) async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        let Some(row) = self.by_seqs(vec![seq], MessageDetails::HEADERS_BYTES_MAX).await?.pop()
        else {
            return Ok(None);
        };
        let ahead = self.by_seqs(row.ahead.iter().map(|(seq, ..)| *seq).collect(), 0).await?;
        let pause = queue::pause_for(
            &self.queues.pauses,
            &row.subscriber,
            &row.names.topic,
            row.names.key.as_deref(),
        );
        let mut details = MessageDetails::new(self.listed(&row));
        details.ahead = ahead.first().map(|ahead| self.listed(ahead).status);
        details.parked_for = pause.cloned().map(ParkedFor::Pause);
        details.timer = self.timer(ahead.first().unwrap_or(&row));
        details.hangs_on = row.worker.clone().filter(|_| row.has_timed_out);
        details.set_headers(&row.headers);
        (details.quarantined_at, details.attempts, details.response) =
            (row.quarantined_at, row.failures, row.stack);
        (details.subscriber, details.error_detail) = (Some(row.subscriber), row.error_detail);
        Ok(Some(details))
    }

    /// The window or throttle that keeps the first delivery of a line from starting.
    fn timer(&self, first: &DeliveryRow) -> Option<WaitsFor> {
        let throttles = self
            .queues
            .heads()
            .filter(|head| head.queue.subscriber == first.subscriber && head.throttles());
        let throttled_until = throttles.map(|head| head.due_at).max();

        match (first.stage(), throttled_until) {
            (Stage::Queued(Wait::Handler | Wait::Window(_)), Some(until)) => {
                Some(WaitsFor::Throttle(until))
            }
            (Stage::Queued(Wait::Window(until)), None) if !first.is_due() => {
                Some(WaitsFor::Window(until))
            }
            _ => None,
        }
    }

    pub(super) async fn quarantined(
        &self,
        after: i64,
        rows_max: u32,
    ) -> Result<Vec<QuarantinedMessage>> {
        let filter = DeliveryFilter {
            state: Some(DeliveryState::Quarantined),
            after,
            content_bytes: MessageDetails::HEADERS_BYTES_MAX / 4,
            behind_max: HELD_MAX,
            ..DeliveryFilter::first(rows_max)
        };
        let quarantined = |row: DeliveryRow| {
            let MessageStatus { id, source, topic, key, attempts, last_error, .. } =
                self.listed(&row).status;
            QuarantinedMessage {
                seq: row.seq + SEQ_OFFSET,
                id,
                source,
                topic,
                key,
                attempts,
                headers: Headers::from_json(&row.headers).unwrap_or_default(),
                body_bytes: row.body_bytes,
                reason: row.reason.unwrap_or_default(),
                error: last_error.unwrap_or_default(),
                quarantined_at: row.quarantined_at.unwrap_or_default(),
                holds: row.behind,
            }
        };
        Ok(self.store.list(&filter).await?.into_iter().map(quarantined).collect())
    }

    pub(super) async fn holders(&self) -> Result<Vec<Holder>> {
        let counts = self.store.count(u32::MAX).await?;

        let mut holders = Vec::new();
        for state in [DeliveryState::Retrying, DeliveryState::Parked, DeliveryState::Quarantined] {
            let of_state = counts.iter().filter(|count| count.state == state);
            let held = of_state.map(|count| count.behind).sum();
            holders.extend(self.holders_in(state, held).await?);
        }
        Ok(holders)
    }

    /// Searches one state until its holders account for the `held` deliveries behind them.
    async fn holders_in(&self, state: DeliveryState, mut held: u64) -> Result<Vec<Holder>> {
        let mut page = DeliveryFilter {
            state: Some(state),
            behind_max: HELD_MAX,
            ..DeliveryFilter::first(SCAN_STEP)
        };

        let mut holders = Vec::new();
        for _ in 0..HOLDER_PAGES_MAX {
            if held == 0 {
                break;
            }

            let rows = self.store.list(&page).await?;
            for row in rows.iter().filter(|row| row.behind > 0) {
                held = held.saturating_sub(row.behind);
                holders.push(self.holder(row));
            }

            let Some(after) = next_after(&rows) else { break };
            page.after = after;
        }
        Ok(holders)
    }

    fn holder(&self, row: &DeliveryRow) -> Holder {
        let MessageStatus { id, source, topic, key, place, attempts, retry_at, last_error, .. } =
            self.listed(row).status;
        Holder {
            seq: row.seq + SEQ_OFFSET,
            id,
            source,
            topic,
            key,
            place,
            attempts,
            retry_at,
            error: last_error,
            holds: row.behind,
        }
    }
}
