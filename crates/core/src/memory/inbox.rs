//! The in-memory inbox: admissions, claims and quarantined messages.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use uuid::Uuid;

use super::shared::later;
use super::state::State;
use super::store::MemoryStore;
use super::tables::{Admission, Held, QuarantinedRow, Triple};
use super::transaction::{Memory, MemoryTransaction};
use crate::error::Result;
use crate::inbox::{
    Claim, ClaimAdmin, ConsumerName, DeliveryQuery, FirstInLine, HELD, InboxAdmin,
    InboxTransaction, QuarantineEntry, QuarantinedDelivery, Requeued, WhichDelivery, check_claim,
    check_inbox_retention,
};
use crate::store::{Which, clean_error};
use crate::time::Timestamp;

const ADMITTING: &str = "admitting a message";

impl InboxTransaction<Memory> for MemoryTransaction {
    async fn admit(&mut self, consumer: &ConsumerName, source: &str, id: &str) -> Result<bool> {
        let triple = (consumer.clone(), source.to_owned(), id.to_owned());
        let shared = Arc::clone(&self.shared);
        let waiting = self.waiting(&shared);
        loop {
            let mut ended = std::pin::pin!(shared.ended.notified());
            // Register before reading the entry, so that no notification is missed in between.
            ended.as_mut().enable();
            {
                let mut state = shared.lock();
                state.need_schema(ADMITTING)?;
                match state.inbox.admitted.get(&triple) {
                    Some(Admission::Claimed(by)) if *by != self.token => {
                        let by = *by;
                        state.wait_for(self.token, by)?;
                    }
                    Some(_) => return Ok(false),
                    None => {
                        let claimed = Admission::Claimed(self.token);
                        state.inbox.admitted.insert(triple.clone(), claimed);
                        drop(state);
                        drop(waiting);
                        self.admitted.push(triple);
                        return Ok(true);
                    }
                }
            }
            ended.await;
        }
    }
}

impl State {
    /// Removes a transaction's uncommitted admissions.
    pub(super) fn unadmit(&mut self, triples: &[Triple]) {
        for triple in triples {
            if matches!(self.inbox.admitted.get(triple), Some(Admission::Claimed(_))) {
                self.inbox.admitted.remove(triple);
            }
        }
    }

    pub(super) fn commit_admissions(&mut self, triples: Vec<Triple>, now: Timestamp) {
        for triple in triples {
            self.inbox.admitted.insert(triple, Admission::Committed(now));
        }
    }

    pub(super) fn sweep_inbox(&mut self, rows_max: u32, now: Timestamp) -> u64 {
        let rows_max = usize::try_from(rows_max).unwrap_or(usize::MAX);
        let keep_for = self.inbox.keep_for;
        let over = |at: Timestamp| later(at, keep_for) < now;
        let old =
            |admission: &Admission| matches!(admission, Admission::Committed(at) if over(*at));
        let is_needed = |(consumer, source, id): &Triple| {
            self.deliveries.rows.values().any(|row| {
                (row.subscriber == consumer.as_str() || row.give_up.is_some())
                    && row.names.source == *source
                    && row.names.id == *id
            })
        };
        let mut gone: Vec<(Timestamp, Triple)> = self
            .inbox
            .admitted
            .iter()
            .filter(|(triple, admission)| old(admission) && !is_needed(triple))
            .map(|(triple, admission)| match admission {
                Admission::Committed(at) => (*at, triple.clone()),
                Admission::Claimed(_) => (now, triple.clone()),
            })
            .collect();
        gone.sort();
        gone.truncate(rows_max);
        for (_, triple) in &gone {
            self.inbox.admitted.remove(triple);
        }
        let done = |held: &Held| held.until.is_none_or(|until| until <= now);
        let claims: Vec<_> = self
            .inbox
            .claims
            .iter()
            .filter(|(_, held)| over(held.at) && done(held))
            .map(|(key, _)| key.clone())
            .take(rows_max)
            .collect();
        for key in &claims {
            self.inbox.claims.remove(key);
        }
        u64::try_from(gone.len() + claims.len()).unwrap_or(u64::MAX)
    }
}

impl QuarantinedRow {
    fn shown(&self, n: i64) -> QuarantinedDelivery {
        QuarantinedDelivery {
            n,
            consumer: self.consumer.as_str().to_owned(),
            id: self.message.id().to_owned(),
            source: self.message.source().to_owned(),
            topic: self.message.topic().to_owned(),
            key: self.message.key().map(str::to_owned),
            headers: self.message.headers().clone(),
            body_bytes: u64::try_from(self.message.body().len()).unwrap_or(u64::MAX),
            reason: if self.is_held { HELD } else { self.reason.as_str() }.to_owned(),
            error: Some(self.error.clone()),
            attempts: self.attempts,
            quarantined_at: self.at,
            requeued_at: self.requeued_at,
        }
    }

    fn is_one_of(&self, which: &WhichDelivery) -> bool {
        let consumer = which.consumer.as_ref().is_none_or(|of| *of == self.consumer);
        consumer
            && match &which.which {
                Which::Id { id, source } => {
                    self.message.id() == id
                        && source.as_ref().is_none_or(|of| of == self.message.source())
                }
                Which::Reason(reason) => !self.is_held && self.reason == *reason,
                Which::All => !self.is_held,
            }
    }

    fn is_entry_of(&self, what: &QuarantineEntry) -> bool {
        self.consumer == what.consumer
            && self.message.source() == what.message.source()
            && self.message.id() == what.message.id()
    }
}

impl MemoryStore {
    fn quarantine_delivery(&self, what: &QuarantineEntry, may_replace: bool) -> Result<bool> {
        let at = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("quarantining a message")?;
        let n = match state.inbox.quarantined.iter().find(|(_, entry)| entry.is_entry_of(what)) {
            Some((_, entry)) if !may_replace && entry.message != what.message => return Ok(false),
            Some((n, _)) => *n,
            None => {
                state.inbox.n_last += 1;
                state.inbox.n_last
            }
        };
        let entry = QuarantinedRow {
            consumer: what.consumer.clone(),
            message: what.message.clone(),
            reason: what.reason,
            error: clean_error(&what.error),
            attempts: what.attempts,
            at,
            requeued_at: None,
            line: state.inbox.quarantined.get(&n).and_then(|earlier| earlier.line),
            is_held: false,
        };
        state.inbox.quarantined.insert(n, entry);
        Ok(true)
    }
}

#[async_trait]
impl InboxAdmin for MemoryStore {
    async fn inbox_retention(&self) -> Result<Duration> {
        let state = self.shared.lock();
        state.need_schema("reading the inbox's retention")?;
        Ok(state.inbox.keep_for)
    }

    async fn set_inbox_retention(&self, keep_for: Duration) -> Result<()> {
        check_inbox_retention(keep_for)?;
        let mut state = self.shared.lock();
        state.need_schema("setting the inbox's retention")?;
        state.inbox.keep_for = keep_for;
        Ok(())
    }

    async fn sweep_inbox(&self, rows_max: u32) -> Result<u64> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("sweeping the inbox")?;
        Ok(state.sweep_inbox(rows_max, now))
    }

    async fn set_aside(&self, what: &QuarantineEntry) -> Result<()> {
        self.quarantine_delivery(what, true).map(drop)
    }

    async fn try_set_aside(&self, what: &QuarantineEntry) -> Result<bool> {
        self.quarantine_delivery(what, false)
    }

    async fn quarantined_deliveries(
        &self,
        query: &DeliveryQuery,
    ) -> Result<Vec<QuarantinedDelivery>> {
        let state = self.shared.lock();
        state.need_schema("reading the inbox's quarantine")?;
        let rows_max = usize::try_from(query.rows_max).unwrap_or(usize::MAX);
        Ok(state
            .inbox
            .quarantined
            .iter()
            .filter(|(n, entry)| {
                **n > query.after
                    && query.consumer.as_ref().is_none_or(|of| *of == entry.consumer)
                    && query.id.as_ref().is_none_or(|id| id == entry.message.id())
            })
            .take(rows_max)
            .map(|(n, entry)| entry.shown(*n))
            .collect())
    }

    async fn requeue_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("requeueing deliveries")?;
        let mut requeued = 0;
        for entry in state.inbox.quarantined.values_mut() {
            if entry.requeued_at.is_none() && entry.is_one_of(which) {
                entry.requeued_at = Some(now);
                requeued += 1;
            }
        }
        Ok(requeued)
    }

    async fn discard_deliveries(&self, which: &WhichDelivery) -> Result<u64> {
        let mut state = self.shared.lock();
        state.need_schema("discarding deliveries")?;
        let before = state.inbox.quarantined.len();
        state.inbox.quarantined.retain(|_, entry| !entry.is_one_of(which));
        Ok(u64::try_from(before - state.inbox.quarantined.len()).unwrap_or(u64::MAX))
    }

    async fn requeued_deliveries(
        &self,
        consumer: &ConsumerName,
        after: i64,
        rows_max: u32,
    ) -> Result<Vec<Requeued>> {
        let state = self.shared.lock();
        state.need_schema("reading requeued messages")?;
        let rows_max = usize::try_from(rows_max).unwrap_or(usize::MAX);

        let mut blocked_lines = HashSet::new();
        let mut requeued = Vec::new();
        for (n, entry) in
            state.inbox.quarantined.iter().filter(|(_, one)| one.consumer == *consumer)
        {
            let is_blocked = entry.line.is_some_and(|line| blocked_lines.contains(&line));
            if entry.requeued_at.is_none() || *n <= after {
                blocked_lines.extend(entry.line);
            } else if !is_blocked && requeued.len() < rows_max {
                requeued.push(Requeued { n: *n, message: entry.message.clone() });
            }
        }
        Ok(requeued)
    }

    async fn put_in_line(&self, what: &QuarantineEntry, line: i64, is_held: bool) -> Result<bool> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("holding a quarantined message's key")?;

        let found = state.inbox.quarantined.values_mut().find(|entry| entry.is_entry_of(what));
        let Some(entry) = found else { return Ok(false) };
        entry.line = Some(line);
        if is_held {
            entry.is_held = true;
            entry.requeued_at = Some(now);
        }
        Ok(true)
    }

    async fn first_in_line(
        &self,
        consumer: &ConsumerName,
        lines: RangeInclusive<i64>,
    ) -> Result<Option<FirstInLine>> {
        let state = self.shared.lock();
        state.need_schema("looking for a quarantined message of a key")?;

        let in_lines = state.inbox.quarantined.iter().filter(|(_, entry)| {
            entry.consumer == *consumer && entry.line.is_some_and(|line| lines.contains(&line))
        });
        let first = in_lines.min_by_key(|(_, entry)| entry.line);
        Ok(first.map(|(n, entry)| FirstInLine { n: *n, is_held: entry.is_held }))
    }

    async fn settle_requeued(&self, n: i64) -> Result<()> {
        let mut state = self.shared.lock();
        state.need_schema("settling a requeued message")?;
        if state.inbox.quarantined.get(&n).is_some_and(|entry| entry.requeued_at.is_some()) {
            state.inbox.quarantined.remove(&n);
        }
        Ok(())
    }
}

#[async_trait]
impl ClaimAdmin for MemoryStore {
    async fn claim(
        &self,
        consumer: &ConsumerName,
        id: &str,
        ttl: Duration,
    ) -> Result<Option<Claim>> {
        check_claim(id, ttl)?;
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("claiming")?;
        let key = (consumer.clone(), id.to_owned());
        if state.inbox.claims.get(&key).is_some_and(|held| held.until.is_none_or(|t| t > now)) {
            return Ok(None);
        }
        let claim = Claim::draw(consumer, id);
        let held = Held { token: claim.token(), at: now, until: Some(later(now, ttl)) };
        state.inbox.claims.insert(key, held);
        Ok(Some(claim))
    }

    async fn extend(&self, claim: &Claim, ttl: Duration) -> Result<bool> {
        check_claim(&claim.id, ttl)?;
        let now = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("extending a claim")?;
        let key = (claim.consumer.clone(), claim.id.clone());
        match state.inbox.claims.get_mut(&key) {
            Some(held) if held.token == claim.token() && held.until.is_some() => {
                (held.at, held.until) = (now, Some(later(now, ttl)));
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    async fn release(&self, claim: &Claim) -> Result<bool> {
        let mut state = self.shared.lock();
        state.need_schema("releasing a claim")?;
        let key = (claim.consumer.clone(), claim.id.clone());
        let own = state.inbox.claims.get(&key);
        let own = own.is_some_and(|held| held.token == claim.token() && held.until.is_some());
        if own {
            state.inbox.claims.remove(&key);
        }
        Ok(own)
    }

    async fn remember(&self, consumer: &ConsumerName, id: &str) -> Result<()> {
        check_claim(id, Duration::from_secs(1))?;
        let at = self.shared.now();
        let mut state = self.shared.lock();
        state.need_schema("marking work as done")?;
        let held = Held { token: Uuid::now_v7(), at, until: None };
        state.inbox.claims.insert((consumer.clone(), id.to_owned()), held);
        Ok(())
    }

    async fn seen(&self, consumer: &ConsumerName, id: &str) -> Result<bool> {
        let state = self.shared.lock();
        state.need_schema("checking whether work is done")?;
        let held = state.inbox.claims.get(&(consumer.clone(), id.to_owned()));
        Ok(held.is_some_and(|held| held.until.is_none()))
    }

    async fn forget(&self, consumer: &ConsumerName, id: &str) -> Result<()> {
        let mut state = self.shared.lock();
        state.need_schema("deleting a completion record")?;
        let key = (consumer.clone(), id.to_owned());
        if state.inbox.claims.get(&key).is_some_and(|held| held.until.is_none()) {
            state.inbox.claims.remove(&key);
        }
        Ok(())
    }

    async fn save_checkpoint(
        &self,
        consumer: &ConsumerName,
        id: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<()> {
        let until = later(self.shared.now(), ttl);
        let mut state = self.shared.lock();
        state.need_schema("saving a checkpoint")?;

        let key = (consumer.clone(), id.to_owned());
        state.inbox.checkpoints.insert(key, (value.to_owned(), until));
        Ok(())
    }

    async fn load_checkpoint(&self, consumer: &ConsumerName, id: &str) -> Result<Option<String>> {
        let now = self.shared.now();
        let state = self.shared.lock();
        state.need_schema("loading a checkpoint")?;

        let saved = state.inbox.checkpoints.get(&(consumer.clone(), id.to_owned()));
        Ok(saved.filter(|(_, until)| *until > now).map(|(value, _)| value.clone()))
    }
}
