//! The memory store's admin API: inspection, requeue and discard.

use async_trait::async_trait;

use super::row::{RowIndex, Stored};
use super::state::{ADDRESS, Pair, SCHEMA_VERSION, State};
use super::store::MemoryStore;
use crate::error::{Error, ErrorKind, Result};
use crate::message::{Headers, Message};
use crate::outbox::Transaction;
use crate::store::{
    ActionResult, Activity, Holder, ListedMessage, LiveRelay, MessageAction, MessageDetails,
    MessageFilter, MessagePage, MessageRef, MessageStatus, OutboxAdmin, Place, QuarantinedMessage,
    RepairResult, Schema, SchemaState, Stats, Which,
};
use crate::time::Timestamp;

#[async_trait]
impl OutboxAdmin for MemoryStore {
    async fn migrate(&self) -> Result<Schema> {
        let mut state = self.shared.lock();
        if state.is_newer_and_usable() {
            return Ok(state.schema());
        }
        if state.schema > SCHEMA_VERSION {
            return Err(Error::new(ErrorKind::SchemaTooNew, "migrating the schema")
                .subject(ADDRESS)
                .detail(format!(
                    "the schema is at version {}, this program supports {SCHEMA_VERSION}",
                    state.schema
                )));
        }
        state.schema = SCHEMA_VERSION;
        Ok(state.schema())
    }

    async fn schema(&self) -> Result<Schema> {
        Ok(self.shared.lock().schema())
    }

    async fn send_all(&self, messages: &[Message]) -> Result<()> {
        let mut transaction = self.begin();
        transaction.append(messages).await?;
        transaction.commit().await
    }

    async fn stats(&self) -> Result<Stats> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("counting messages")?;
        Ok(state.stats(now))
    }

    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("finding a message")?;
        let found = state
            .pairs
            .range((id.to_owned(), String::new())..)
            .take_while(|((of, _), _)| of == id)
            .filter(|((_, from), _)| source.is_none_or(|source| source == from))
            .filter_map(|((id, source), pair)| match pair {
                Pair::Claimed(_) => None,
                Pair::Committed { seq: None, sent_at, .. } => Some(gone(id, source, *sent_at)),
                Pair::Committed { seq: Some(seq), .. } => {
                    state.rows.get(seq).map(|row| state.status_of(row, now))
                }
            })
            .collect();
        Ok(found)
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let state = self.shared.lock();
        state.need_schema("reading the quarantine")?;
        let above = after_seq.saturating_add(1);
        let page = state
            .quarantine
            .range(above..)
            .filter_map(|seq| state.quarantined_message(*seq))
            .take(usize::try_from(rows_max).unwrap_or(usize::MAX))
            .collect();
        Ok(page)
    }

    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("listing messages")?;
        let rows = state.rows.range(filter.after.saturating_add(1)..).map(|(_, row)| row);
        let is_selected = |row: &&Stored| {
            (filter.seqs.is_empty() || filter.seqs.contains(&row.seq))
                && filter.only_state().is_none_or(|only| only == state.place_of(row, now))
        };
        Ok(filter.page((1..).zip(rows.filter(is_selected).map(|row| state.listed(row, now)))))
    }

    async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("describing a message")?;
        let Some(row) = state.rows.get(&seq) else { return Ok(None) };
        let mut details = MessageDetails::new(state.listed(row, now));
        let ahead = state.blocker_of(row).and_then(|seq| state.rows.get(&seq));
        details.ahead = ahead.map(|ahead| state.status_of(ahead, now));
        details.set_mark(row.parked.as_deref());
        details.attempts.clone_from(&row.failures);
        details.response.clone_from(&row.last_response);
        details.quarantined_at = row.quarantine.map(|quarantine| quarantine.at);
        details.set_headers(row.plain.headers.as_bytes());
        Ok(Some(details))
    }

    async fn activity(&self) -> Result<Activity> {
        let now = self.shared.now();
        let state = self.shared.lock();
        let live = state.relays.iter().filter(|(_, row)| row.until > now);
        let relays = live.map(|(id, row)| {
            let leased = state.lanes.iter().filter(|lane| lane.until > now);
            let lanes = leased.filter(|lane| lane.owner.as_ref() == Some(id)).count();
            let mut relay = LiveRelay::new(id.clone(), count(lanes));
            relay.version = Some(env!("CARGO_PKG_VERSION").to_owned());
            relay.target.clone_from(&row.target);
            relay
        });
        Ok(Activity::new(state.published, relays.collect()))
    }

    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("reading blocking messages")?;
        Ok(state.holders(usize::try_from(rows_max).unwrap_or(usize::MAX), now))
    }

    async fn try_act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
    ) -> Result<ActionResult> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("changing messages")?;
        Ok(state.act(action, messages, now))
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("requeueing messages")?;
        let mut repaired = RepairResult::default();
        for seq in state.chosen(which) {
            state.requeue(seq, now);
            repaired.messages += 1;
        }
        state.notifications += u64::from(repaired.messages > 0);
        drop(state);
        self.shared.ended.notify_waiters();
        Ok(repaired)
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("discarding messages")?;
        let mut repaired = RepairResult::default();
        let mut keys = Vec::new();
        for seq in state.chosen(which) {
            keys.extend(state.remove(seq).and_then(|row| row.plain.key));
            repaired.messages += 1;
        }
        for key in keys {
            repaired.released += count(state.stuck(&key).count());
            state.promote(&key, now);
        }
        state.notifications += u64::from(repaired.released > 0);
        drop(state);
        self.shared.ended.notify_waiters();
        Ok(repaired)
    }
}

pub(super) fn gone(id: &str, source: &str, sent_at: Timestamp) -> MessageStatus {
    MessageStatus {
        sent_at: Some(sent_at),
        ..MessageStatus::new(id.to_owned(), source.to_owned(), Place::Gone)
    }
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

impl State {
    fn schema(&self) -> Schema {
        Schema {
            version: self.schema,
            needed: SCHEMA_VERSION,
            state: match self.schema {
                SCHEMA_VERSION => SchemaState::Current,
                _ if self.is_newer_and_usable() => SchemaState::Newer,
                version if version > SCHEMA_VERSION => SchemaState::TooNew,
                _ => SchemaState::Missing,
            },
            missing: if self.schema < SCHEMA_VERSION {
                vec!["the outbox".to_owned()]
            } else {
                Vec::new()
            },
            changed: Vec::new(),
        }
    }

    pub(super) fn stats(&self, now: Timestamp) -> Stats {
        let mut stats = Stats {
            published: self.published,
            lanes: count(self.lanes.len()),
            lanes_leased: count(
                self.lanes.iter().filter(|lane| lane.owner.is_some() && lane.until > now).count(),
            ),
            relays: count(self.relays.values().filter(|relay| relay.until > now).count()),
            ..Stats::default()
        };
        let mut oldest: Option<Timestamp> = None;
        for row in self.rows.values() {
            match row.index() {
                RowIndex::Held => stats.held += 1,
                RowIndex::Quarantined => stats.quarantined += 1,
                RowIndex::Parked if self.is_paused(row) => stats.paused += 1,
                RowIndex::Ready | RowIndex::Waiting(_) | RowIndex::Parked => {
                    stats.pending += 1;
                    let postponed = row.parked.is_some();
                    stats.postponed += u64::from(postponed);
                    stats.retrying += u64::from(self.place_of(row, now) == Place::Retrying);
                    let since = row.plain.due_at.unwrap_or(row.created_at);
                    if since <= now {
                        stats.due += 1;
                        let since = since.max(row.created_at);
                        oldest = Some(oldest.map_or(since, |oldest| oldest.min(since)));
                    }
                }
            }
        }
        stats.oldest_due_ms =
            oldest.map(|oldest| u64::try_from(now.duration_since(oldest).as_millis()).unwrap_or(0));
        stats
    }

    fn place_of(&self, row: &Stored, now: Timestamp) -> Place {
        match row.place(now) {
            _ if self.is_paused(row) => Place::Paused,
            // A row that was parked resumes with a retry time, although it may never have failed.
            Place::Retrying if row.attempts == 0 && row.last_error.is_none() => Place::Ready,
            place => place,
        }
    }

    fn listed(&self, row: &Stored, now: Timestamp) -> ListedMessage {
        let reason = row.quarantine.map(|quarantine| quarantine.reason.to_owned());
        let held = row.key().filter(|_| row.blocks()).and_then(|key| self.held.get(key));
        let held = held.map_or(0, |seqs| count(seqs.len()));
        ListedMessage::new(self.status_of(row, now), reason, held)
    }

    pub(super) fn status_of(&self, row: &Stored, now: Timestamp) -> MessageStatus {
        let lane = &self.lanes[usize::from(row.lane.0)];
        MessageStatus {
            id: row.plain.id.clone(),
            source: row.plain.source.clone(),
            place: self.place_of(row, now),
            topic: row.plain.topic.clone(),
            key: row.plain.key.clone(),
            seq: Some(row.seq),
            lane: Some(row.lane.0),
            body_bytes: Some(count(row.plain.body.len())),
            sent_at: Some(row.created_at),
            due_at: row.plain.due_at,
            retry_at: row.retry_at.filter(|_| row.parked.is_none()),
            attempts: row.attempts,
            last_error: row.last_error.clone(),
            owner: lane.owner.clone().filter(|_| lane.until > now),
            held_behind: self
                .blocker_of(row)
                .filter(|_| row.held)
                .and_then(|seq| self.rows.get(&seq))
                .map(|blocker| blocker.plain.id.clone()),
        }
    }

    fn quarantined_message(&self, seq: i64) -> Option<QuarantinedMessage> {
        let row = self.rows.get(&seq)?;
        let quarantine = row.quarantine?;
        let held = row.key().filter(|_| row.holds).and_then(|key| self.held.get(key));
        Some(QuarantinedMessage {
            seq,
            id: row.plain.id.clone(),
            source: row.plain.source.clone(),
            topic: row.plain.topic.clone(),
            key: row.plain.key.clone(),
            headers: Headers::from_json(row.plain.headers.as_bytes()).unwrap_or_default(),
            body_bytes: count(row.plain.body.len()),
            reason: quarantine.reason.to_owned(),
            error: row.last_error.clone().unwrap_or_default(),
            attempts: row.attempts,
            quarantined_at: quarantine.at,
            holds: held.map_or(0, |seqs| count(seqs.len())),
        })
    }

    fn holders(&self, rows_max: usize, now: Timestamp) -> Vec<Holder> {
        let mut most: Vec<(u64, i64)> = self
            .held
            .iter()
            .filter_map(|(key, held)| Some((count(held.len()), *self.blockers.get(key)?.first()?)))
            .collect();
        most.sort_unstable_by_key(|(holds, seq)| (u64::MAX - holds, *seq));
        most.truncate(rows_max);
        let in_line = |row: &&Stored| row.blocks() && matches!(row.index(), RowIndex::Waiting(_));
        let first = self.rows.values().find(in_line).map(|row| row.seq);
        if let Some(first) = first.filter(|first| most.iter().all(|(_, seq)| seq != first)) {
            most.push((0, first));
        }
        let holder = |(holds, seq): &(u64, i64)| {
            let row = self.rows.get(seq)?;
            Some(Holder {
                seq: row.seq,
                id: row.plain.id.clone(),
                source: row.plain.source.clone(),
                topic: row.plain.topic.clone(),
                key: row.plain.key.clone(),
                place: self.place_of(row, now),
                attempts: row.attempts,
                retry_at: row.retry_at.filter(|_| row.parked.is_none()),
                error: row.last_error.clone(),
                holds: *holds,
            })
        };
        most.iter().filter_map(holder).collect()
    }

    fn chosen(&self, which: &Which) -> Vec<i64> {
        let is_chosen = |row: &Stored| match which {
            Which::All => true,
            Which::Reason(reason) => row.quarantine.is_some_and(|q| q.reason == reason.as_str()),
            Which::Id { id, source } => {
                row.plain.id == *id
                    && source.as_ref().is_none_or(|source| *source == row.plain.source)
            }
        };
        self.quarantine
            .iter()
            .copied()
            .filter(|seq| self.rows.get(seq).is_some_and(is_chosen))
            .collect()
    }
}
