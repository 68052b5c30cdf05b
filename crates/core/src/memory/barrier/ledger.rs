//! Data access for the single-writer barrier algorithm, backed by maps.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::barrier::plain::{
    BarrierCounts, EXCLUDED, Found, GroupCounts, Header, Headers, Members, Resolution,
};
use crate::barrier::{BarrierId, Json, Member, MemberName, Outcome, Page, Which};
use crate::error::{Error, Result};
use crate::memory::barrier_tables::{Row, Session, StoredBarrier};
use crate::memory::state::Pair;
use crate::memory::transaction::MemoryTransaction;
use crate::message::{self, Message, TopicPattern};
use crate::outbox::Transaction;
use crate::store::delivery::{BatchCommand, Cancellation};
use crate::time::Timestamp;

/// A transaction during a barrier operation.
pub(super) struct Ledger<'a> {
    pub(super) transaction: &'a mut MemoryTransaction,
    pub(super) session: Session,
}

impl Ledger<'_> {
    fn barrier(&self, no: i64) -> Option<&StoredBarrier> {
        self.session.tables().barriers.get(&no)
    }

    /// Updates members and their counts. Returns whether each member changed.
    fn change(
        &mut self,
        no: i64,
        names: &[MemberName],
        mut change: impl FnMut(usize, &Row) -> Option<Row>,
    ) -> Vec<bool> {
        let Some(mut counts) = self.barrier(no).map(|barrier| barrier.counts.clone()) else {
            return vec![false; names.len()];
        };
        let mut changed = Vec::with_capacity(names.len());
        for (index, name) in names.iter().enumerate() {
            let before = self.barrier(no).and_then(|barrier| barrier.members.get(name));
            let Some((before, after)) =
                before.and_then(|row| Some((row.clone(), change(index, row)?)))
            else {
                changed.push(false);
                continue;
            };
            let group = counts.groups.entry(after.group.clone()).or_default();
            let out = count(group, &before.found);
            *out = out.saturating_sub(1);
            *count(group, &after.found) += 1;
            if let Some((_, at, _)) = &after.found.resolved {
                counts.last_ack_at = counts.last_ack_at.max(Some(*at));
            }
            self.session.set_member(no, name, Some(after));
            changed.push(true);
        }
        self.session.set_counts(no, counts);
        changed
    }
}

fn count<'a>(group: &'a mut GroupCounts, found: &Found) -> &'a mut u64 {
    match &found.resolved {
        Some((outcome, _, _)) if outcome.is_ok() => &mut group.ok,
        Some(_) => &mut group.failed,
        None if found.missing => &mut group.missing,
        None => &mut group.pending,
    }
}

fn all(changed: &[bool]) -> u64 {
    changed.iter().filter(|changed| **changed).count() as u64
}

impl Headers for Ledger<'_> {
    type Error = Error;

    async fn now(&mut self) -> Result<Timestamp> {
        Ok(self.transaction.shared.now())
    }

    async fn header(&mut self, id: &BarrierId) -> Result<Option<Header>> {
        Ok(self.session.tables().last(id).map(|barrier| barrier.header.clone()))
    }

    async fn insert(&mut self, header: &Header, state: Option<&Json>) -> Result<i64> {
        Ok(self.session.insert(header, state))
    }

    async fn update(&mut self, header: &Header) -> Result<()> {
        self.session.update(header);
        Ok(())
    }

    async fn state_value(&mut self, no: i64) -> Result<Option<Json>> {
        Ok(self.barrier(no).and_then(|barrier| barrier.state.clone()))
    }

    async fn send(&mut self, message: &Message) -> Result<()> {
        self.transaction.append(std::slice::from_ref(message)).await
    }

    async fn stands(&mut self, source: &str, id: &str) -> Result<bool> {
        let state = self.transaction.shared.lock();
        let pair = state.pairs.get(&(id.to_owned(), source.to_owned()));
        Ok(state.deliveries.has(source, id)
            || match pair {
                Some(Pair::Claimed(by)) => *by == self.transaction.token,
                Some(Pair::Committed { seq, .. }) => seq.is_some(),
                None => false,
            })
    }

    fn unexpected(error: Error) -> Error {
        error
    }
}

impl Members for Ledger<'_> {
    async fn tallies(&mut self, no: i64) -> Result<BarrierCounts> {
        Ok(self.barrier(no).map(|barrier| barrier.counts.clone()).unwrap_or_default())
    }

    async fn add(&mut self, no: i64, members: &[Member]) -> Result<u64> {
        let mut counts = self.tallies(no).await?;
        let mut added = 0;
        for member in members {
            if self.barrier(no).is_none_or(|barrier| barrier.members.contains_key(&member.name)) {
                continue;
            }
            counts.groups.entry(member.group.clone()).or_default().pending += 1;
            let row = Row {
                group: member.group.clone(),
                final_outcome: None,
                last_failure: None,
                found: Found { resolved: None, missing: false },
            };
            self.session.set_member(no, &member.name, Some(row));
            added += 1;
        }
        self.session.set_counts(no, counts);
        Ok(added)
    }

    async fn find(&mut self, no: i64, names: &[MemberName]) -> Result<Vec<Option<Found>>> {
        let found = |name| self.barrier(no)?.members.get(name).map(|row| row.found.clone());
        Ok(names.iter().map(found).collect())
    }

    async fn resolve(
        &mut self,
        no: i64,
        resolutions: &[Resolution<'_>],
        at: Timestamp,
        channel: &str,
    ) -> Result<Vec<bool>> {
        let names: Vec<MemberName> =
            resolutions.iter().map(|resolution| resolution.member.clone()).collect();
        Ok(self.change(no, &names, |index, row| {
            let is_pending = row.found.resolved.is_none() && !row.found.missing;
            is_pending.then(|| {
                let outcome = Outcome::decode(resolutions[index].encoded);
                let resolved = Some((outcome, at, channel.to_owned()));
                Row { found: Found { resolved, missing: false }, ..row.clone() }
            })
        }))
    }

    async fn give_up(&mut self, no: i64) -> Result<u64> {
        let pending: Option<Vec<_>> =
            self.barrier(no).map(|barrier| barrier.pending.iter().cloned().collect());
        let given_up = self.change(no, &pending.unwrap_or_default(), |_, row| {
            Some(Row { found: Found { resolved: None, missing: true }, ..row.clone() })
        });
        Ok(all(&given_up))
    }

    async fn reopen(&mut self, no: i64, names: Option<&[MemberName]>) -> Result<u64> {
        let names = match names {
            Some(names) => names.to_vec(),
            None => self
                .barrier(no)
                .map(|barrier| barrier.members.keys().cloned().collect())
                .unwrap_or_default(),
        };
        let reopened = self.change(no, &names, |_, row| {
            let failed = row.found.resolved.as_ref().is_some_and(|(outcome, ..)| !outcome.is_ok());
            (failed || row.found.missing)
                .then(|| Row { found: Found { resolved: None, missing: false }, ..row.clone() })
        });
        Ok(all(&reopened))
    }

    async fn any_pending(&mut self, no: i64) -> Result<bool> {
        Ok(self.barrier(no).is_some_and(|barrier| !barrier.pending.is_empty()))
    }

    async fn any_failed(&mut self, no: i64) -> Result<bool> {
        let rows = self.barrier(no).into_iter().flat_map(|barrier| barrier.members.values());
        let mut resolved = rows.filter_map(|row| row.found.resolved.as_ref());
        Ok(resolved.any(|(outcome, _, channel)| !outcome.is_ok() && channel != EXCLUDED))
    }

    async fn names(
        &mut self,
        no: i64,
        pending: bool,
        after: Option<&MemberName>,
        limit: u32,
    ) -> Result<Vec<MemberName>> {
        let Some(barrier) = self.barrier(no) else { return Ok(Vec::new()) };
        let from = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        Ok(if pending {
            barrier.pending.range::<MemberName, _>(from).take(limit).cloned().collect()
        } else {
            barrier
                .members
                .range::<MemberName, _>(from)
                .take(limit)
                .map(|(name, _)| name.clone())
                .collect()
        })
    }

    async fn set_continuation_headers(
        &mut self,
        no: i64,
        headers: &message::Headers,
    ) -> Result<()> {
        self.session.set_continuation_headers(no, headers);
        Ok(())
    }

    async fn continuation_headers(&mut self, no: i64) -> Result<message::Headers> {
        Ok(self.barrier(no).map(|barrier| barrier.continuation_headers.clone()).unwrap_or_default())
    }

    async fn set_answered_by(&mut self, no: i64, topics: &[TopicPattern]) -> Result<()> {
        self.session.set_answered_by(no, topics);
        Ok(())
    }

    async fn is_batch(&mut self, header: &Header) -> Result<bool> {
        let (id, state) = (header.id.id(), self.transaction.shared.lock());
        let messages = BTreeSet::from_iter(
            state.members(true).filter(|one| one.batch == id).map(|one| one.id),
        );
        let mut members = self.barrier(header.no).into_iter().flat_map(|barrier| &barrier.members);
        Ok(members.any(|(name, row)| {
            row.final_outcome.is_some()
                || row
                    .found
                    .resolved
                    .as_ref()
                    .is_some_and(|(.., channel)| channel == BatchCommand::CHANNEL)
                || name.as_text().is_some_and(|name| {
                    messages.contains(name) || self.session.tables().is_child(name, id)
                })
        }))
    }

    async fn cancellation(&mut self, no: i64) -> Result<Option<Cancellation>> {
        Ok(self.barrier(no).and_then(|barrier| barrier.cancellation))
    }

    async fn set_cancellation(&mut self, no: i64, how: Cancellation) -> Result<()> {
        self.session.set_cancellation(no, how);
        Ok(())
    }

    async fn set_final(&mut self, no: i64, names: &[MemberName], outcome: &str) -> Result<()> {
        self.change(no, names, |_, row| {
            row.final_outcome
                .is_none()
                .then(|| Row { final_outcome: Some(outcome.to_owned()), ..row.clone() })
        });
        Ok(())
    }

    async fn set_last_failure(
        &mut self,
        no: i64,
        names: &[MemberName],
        outcome: &str,
    ) -> Result<()> {
        self.change(no, names, |_, row| {
            Some(Row { last_failure: Some(outcome.to_owned()), ..row.clone() })
        });
        Ok(())
    }

    async fn repairable(&mut self, no: i64, names: &[MemberName]) -> Result<Vec<MemberName>> {
        let Some(barrier) = self.barrier(no) else { return Ok(Vec::new()) };
        let is_repairable = |row: &Row| {
            let Some((outcome, _, channel)) = &row.found.resolved else { return false };
            !outcome.is_ok() && channel == BatchCommand::CHANNEL && row.final_outcome.is_none()
        };
        Ok(names
            .iter()
            .filter(|name| barrier.members.get(*name).is_some_and(is_repairable))
            .cloned()
            .collect())
    }

    async fn pending_final(
        &mut self,
        no: i64,
        after: Option<&MemberName>,
    ) -> Result<Vec<(MemberName, String)>> {
        let names = self.names(no, true, after, u32::MAX).await?.into_iter();
        let outcome =
            |name: &MemberName| self.barrier(no)?.members.get(name)?.final_outcome.clone();
        Ok(names.filter_map(|name| outcome(&name).map(|outcome| (name, outcome))).collect())
    }

    async fn resolved_since(&mut self, no: i64, after: Timestamp) -> Result<u64> {
        let Some(barrier) = self.barrier(no) else { return Ok(0) };
        let since = |row: &&Row| row.found.resolved.as_ref().is_some_and(|(_, at, _)| *at > after);
        Ok(barrier.members.values().filter(since).collect::<Vec<_>>().len() as u64)
    }
}

/// Returns a page of the selected members, sorted by name.
pub(super) fn page(barrier: &StoredBarrier, page: &Page, limit: usize) -> Vec<(MemberName, Found)> {
    if let Some(name) = &page.only {
        let row = barrier.members.get(name);
        return row.map(|row| (name.clone(), row.found.clone())).into_iter().collect();
    }
    let from = (page.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    if page.which == Which::Pending {
        let names = barrier.pending.range::<MemberName, _>(from).take(limit);
        let found = Found { resolved: None, missing: false };
        return names.map(|name| (name.clone(), found.clone())).collect();
    }
    let is_meant = |found: &Found| match page.which {
        Which::Resolved => found.resolved.is_some(),
        Which::Failed => found.resolved.as_ref().is_some_and(|(outcome, ..)| !outcome.is_ok()),
        Which::Missing => found.missing,
        Which::Pending => false,
    };
    barrier
        .members
        .range::<MemberName, _>(from)
        .filter(|(_, row)| is_meant(&row.found))
        .take(limit)
        .map(|(name, row)| (name.clone(), row.found.clone()))
        .collect()
}
