//! The in-memory [`MemberStore`].

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;

use super::delivery::MemoryDeliveries;
use super::row::{PlainRow, Stored};
use super::shared::later;
use super::state::State;
use crate::error::Result;
use crate::store::delivery::{BatchMember, MemberResult, MemberStore, UndeliveredMember};
use crate::time::{Timestamp, between};

#[async_trait]
impl MemberStore for MemoryDeliveries {
    async fn members(&self, seqs: &[i64]) -> Result<Vec<UndeliveredMember>> {
        let (state, now) = self.lock()?;
        let member = |seq: &i64| {
            let row = state.rows.get(seq).filter(|_| !state.deliveries.fanned_out.contains(seq))?;
            Some(UndeliveredMember {
                seq: *seq,
                member: row.member()?,
                is_delayed: row.plain.due_at > Some(now),
                due_in: between(now, row.plain.due_at.unwrap_or(now)),
                quarantined_for: row.quarantine.map(|quarantine| between(quarantine.at, now)),
                reason: row.quarantine.map_or("", |quarantine| quarantine.reason).to_owned(),
                error: row.last_error.clone(),
            })
        };
        Ok(seqs.iter().filter_map(member).collect())
    }

    async fn quarantined_seqs(&self, after: i64, rows_max: usize) -> Result<Vec<i64>> {
        let (state, _) = self.lock()?;
        let rows =
            state.rows.range(after.saturating_add(1)..).filter(|(_, row)| row.quarantine.is_some());
        Ok(rows.map(|(seq, _)| *seq).take(rows_max).collect())
    }

    async fn fail(&self, members: &[(BatchMember, String)]) -> Result<()> {
        let (mut state, now) = self.lock()?;
        members.iter().for_each(|(member, error)| state.report(member, Some(error), now));
        Ok(())
    }

    async fn keep_result(&self, result: &MemberResult) -> Result<()> {
        let [batch, id, subscriber, result] = result.columns().map(str::to_owned);
        self.lock()?
            .0
            .deliveries
            .results
            .entry((batch, id))
            .or_default()
            .insert(subscriber, result);
        Ok(())
    }

    async fn backlog(&self, within: Duration) -> Result<BTreeMap<String, Timestamp>> {
        let (state, now) = self.lock()?;
        let tables = &state.deliveries;
        let deliveries = tables.rows.values().filter(|row| {
            (row.claim.is_some() || tables.ready.contains(&row.seq))
                && row.member.is_none()
                && row.run_at < later(now, within)
        });
        let messages = state.rows.values().filter(|row| {
            row.quarantine.is_none()
                && row.member().is_none()
                && !tables.fanned_out.contains(&row.seq)
        });
        let mut backlog = BTreeMap::from([(String::new(), now)]);
        for (topic, since, _) in deliveries
            .map(|row| ("", row.sent_at, row.attempts))
            .chain(messages.map(|row| (row.plain.topic.as_str(), row.due_since(), row.attempts)))
            .filter(|(.., attempts)| *attempts < BatchMember::ATTEMPTS_MAX)
        {
            let first = backlog.entry(topic.to_owned()).or_insert(since);
            *first = since.min(*first);
        }
        Ok(backlog)
    }
}

impl State {
    /// The messages and deliveries that have a batch's header.
    pub(super) fn members(&self, with_quarantined: bool) -> impl Iterator<Item = BatchMember> {
        let messages =
            self.rows.values().filter(move |row| with_quarantined || row.quarantine.is_none());
        let deliveries = self
            .deliveries
            .rows
            .values()
            .filter(move |row| with_quarantined || row.quarantined_at.is_none());
        messages
            .filter_map(Stored::member)
            .chain(deliveries.filter_map(|row| row.member.as_deref().cloned()))
    }

    pub(super) fn report(&mut self, member: &BatchMember, error: Option<&str>, now: Timestamp) {
        if let Ok(message) = member.report(error).message() {
            let plain = PlainRow::of(&message);
            let row = Stored::new(self.draw(), self.lane_of(&plain), plain, now);
            self.commit(vec![row]);
        }
    }
}
