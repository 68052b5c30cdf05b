//! The in-memory [`BatchStore`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::MutexGuard;

use super::barrier_tables::{BarrierTables, StoredBarrier};
use super::delivery::MemoryDeliveries;
use super::row::Stored;
use super::shared::later;
use super::state::State;
use crate::barrier::plain::Header;
use crate::barrier::{BarrierId, BarrierState, Continuation, LIVES, MemberName, Reason};
use crate::error::{Error, ErrorKind, Result};
use crate::store::delivery::{
    BatchAction, BatchBarrier, BatchCommand, BatchMember, BatchStore, Cancellation, DeliveryRow,
    DeliveryState, EndedDelivery, Membership, PendingMembers, Unhandled,
};
use crate::time::{Timestamp, between};

/// How long a call waits for a transaction that has locked the barriers.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);

impl MemoryDeliveries {
    async fn tables(&self) -> Result<MutexGuard<'_, BarrierTables>> {
        let tables = tokio::time::timeout(LOCK_TIMEOUT, self.0.barriers.lock()).await;
        tables.map_err(|_| Error::new(ErrorKind::Locked, "reading barriers"))
    }
}

#[async_trait]
impl BatchStore for MemoryDeliveries {
    async fn barriers(
        &self,
        tenant: &str,
        ids: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, BatchBarrier>> {
        // A handler's transaction may keep the lock, and must not fail the worker's claims.
        let Ok(tables) = self.tables().await else { return Ok(BTreeMap::new()) };
        let read = |&id: &&str| {
            let one = tables.last(&BarrierId::of_tenant(tenant, id).ok()?)?;
            let is_cancelled = one.header.state == BarrierState::Cancelled;
            let barrier = BatchBarrier {
                parent: one.header.parent.as_ref().map(|parent| parent.id.clone()),
                cancellation: one.cancellation.or(is_cancelled.then_some(Cancellation::Skip)),
                answered_by: one.answered_by.clone(),
                expires_in: expires_in(one, self.0.now()),
            };
            Some((id.to_owned(), barrier))
        };
        Ok(ids.iter().filter_map(read).collect())
    }

    async fn memberships(&self, members: &[&BatchMember]) -> Result<Vec<Membership>> {
        let Ok(tables) = self.tables().await else {
            return Ok(vec![Membership::Undecided; members.len()]);
        };
        let (state, _) = self.lock()?;
        let listed = |one: &BatchMember| {
            tables.batch(&one.batch)?.members.get(&MemberName::new(&one.id).ok()?)
        };
        let membership = |one: &&BatchMember| match listed(one).map(|row| &row.found.resolved) {
            Some(Some((outcome, ..))) if outcome.is_ok() => Membership::Unlisted,
            Some(_) => Membership::Listed,
            None if is_being_added(&state, one) => Membership::Undecided,
            None => Membership::Unlisted,
        };
        Ok(members.iter().map(membership).collect())
    }

    async fn nests_near(&self, _delivery: i64) -> Result<Vec<BatchCommand>> {
        let (state, _) = self.lock()?;
        let nests =
            state.rows.values().filter(|row| matches!(command(row), Some((BatchAction::Nest, _))));
        Ok(nests
            .filter_map(|row| {
                BatchCommand::parse(BatchAction::Nest, row.plain.key.as_deref(), &row.plain.body)
                    .ok()
            })
            .collect())
    }

    async fn nests_near_message(&self, seq: i64) -> Result<Vec<BatchCommand>> {
        self.nests_near(seq).await
    }

    async fn expires_in(&self, id: &str) -> Result<Option<Duration>> {
        Ok(self.barriers("", &BTreeSet::from([id])).await?.get(id).and_then(|one| one.expires_in))
    }

    async fn pending_members(&self, batch: &str) -> Result<PendingMembers> {
        let (tables, (state, _)) = (self.tables().await?, self.lock()?);
        let deliveries = state.deliveries.rows.values().filter_map(|row| row.member.as_deref());
        let mut delivered =
            BTreeSet::from_iter(deliveries.filter(|one| one.batch == batch).map(|one| &*one.id));
        if has_command(&state, BatchAction::Report, batch) {
            delivered.extend(state.deliveries.outcomes.values().map(|one| &*one.names.id));
        }
        let own = |row: &Stored| {
            Some((row.member().filter(|one| one.batch == batch)?.id, row.plain.topic.clone()))
        };
        let (mut topics, mut pending) =
            (BTreeMap::from_iter(state.rows.values().filter_map(own)), PendingMembers::default());
        for name in tables.batch(batch).into_iter().flat_map(|one| &one.pending) {
            let name = name.as_text().unwrap_or_default();
            pending.total += 1;
            if tables.is_child(name, batch) {
                pending.children.push(name.to_owned());
            } else if delivered.contains(name) {
                pending.delivered += 1;
            } else if let Some(topic) = topics.remove(name) {
                *pending.in_outbox.entry(topic).or_default() += 1;
            }
        }
        Ok(pending)
    }

    async fn unhandled(&self, within: Duration) -> Result<(Timestamp, Vec<Unhandled>)> {
        let ((state, now), mut all) = (self.lock()?, Vec::new());
        let tables = &state.deliveries;
        for row in tables.rows.values().filter(|row| row.attempts < BatchMember::ATTEMPTS_MAX) {
            if row.quarantined_at.is_none() && row.run_at < later(now, within) {
                all.push(Unhandled {
                    id: row.names.id.clone(),
                    topic: row.names.topic.clone(),
                    subscriber: Some(row.subscriber.clone()),
                    command_for: None,
                    member: BatchMember::of(&row.names.source, &row.names.id, &row.headers),
                    since: row.sent_at,
                    is_behind: row.claim.is_none() && !tables.ready.contains(&row.seq),
                    is_set_aside: row.claim.is_none()
                        && (row.run_at > now || row.state == DeliveryState::Parked),
                });
            }
        }
        for row in state.rows.values().filter(|row| row.attempts < BatchMember::ATTEMPTS_MAX) {
            if row.quarantine.is_none()
                && row.due_since() <= now
                && !tables.fanned_out.contains(&row.seq)
            {
                all.push(Unhandled {
                    id: row.plain.id.clone(),
                    topic: row.plain.topic.clone(),
                    command_for: command(row).map(|(_, batch)| batch.to_owned()),
                    member: row.member(),
                    since: row.due_since(),
                    ..Unhandled::default()
                });
            }
        }
        Ok((now, all))
    }

    async fn give_ups(&self, ids: &[String]) -> Result<Vec<(Duration, bool)>> {
        let (state, now) = self.lock()?;
        let rows = state.deliveries.rows.values().filter(|row| {
            row.give_up.is_some() && row.quarantined_at.is_none() && ids.contains(&row.names.id)
        });
        Ok(rows
            .map(|row| (between(row.sent_at, now), row.state != DeliveryState::Waiting))
            .collect())
    }

    async fn shared_deliveries(&self, seqs: &[i64]) -> Result<BTreeSet<i64>> {
        let tables = &self.lock()?.0.deliveries;
        let is_shared = |own: &&DeliveryRow| {
            let handled =
                tables.outcomes.values().filter(|one| one.outcome == EndedDelivery::HANDLED);
            let waiting =
                tables.rows.values().filter(|row| row.seq != own.seq && row.give_up.is_none());
            let mut others = handled
                .map(|one| (&one.names, one.sent_at))
                .chain(waiting.map(|row| (&row.names, row.sent_at)));
            others.any(|other| other == (&own.names, own.sent_at))
        };
        Ok(seqs
            .iter()
            .filter_map(|seq| tables.rows.get(seq))
            .filter(is_shared)
            .map(|row| row.seq)
            .collect())
    }

    async fn succeed(&self, members: &[BatchMember]) -> Result<()> {
        let (mut state, now) = self.lock()?;
        members.iter().for_each(|member| state.report(member, None, now));
        Ok(())
    }

    async fn expiring(&self, within: Duration) -> Result<Vec<(String, bool)>> {
        let (tables, now) = (self.tables().await?, self.0.now());
        let due = tables.barriers.values().filter(|one| {
            one.header.id.tenant().is_empty()
                && expires_in(one, now).is_some_and(|left| left <= within)
        });
        Ok(due
            .take(100)
            .map(|one| (one.header.id.id().to_owned(), one.header.state == BarrierState::Open))
            .collect())
    }

    async fn batches_with_messages(&self) -> Result<Vec<String>> {
        let (state, _) = self.lock()?;
        let commands = state.rows.values().filter_map(command).map(|(_, batch)| batch.to_owned());
        let all = BTreeSet::from_iter(state.members(false).map(|one| one.batch).chain(commands));
        Ok(Vec::from_iter(all))
    }

    async fn renew(&self, ids: &BTreeSet<&str>) -> Result<()> {
        let (mut tables, now) = (self.tables().await?, self.lock()?.1);
        for id in ids {
            if let Some(no) = tables.batch(id).map(|one| one.header.no)
                && let Some(one) = tables.barriers.get_mut(&no)
            {
                one.header.expires_at = later(now, LIVES);
            }
        }
        Ok(())
    }

    async fn continuing_parents(&self, within: Duration) -> Result<Vec<String>> {
        let tables = self.tables().await?;
        let (state, now) = self.lock()?;
        let limit = later(now, within);

        let mut parents = BTreeSet::new();
        for (_, parent) in expiring_children(&tables, limit) {
            if let Some(continuation) = &parent.continuation_id
                && parent.expires_at <= limit
                && state.deliveries.has(Continuation::SOURCE, continuation)
            {
                parents.insert(parent.id.id().to_owned());
            }
        }
        Ok(Vec::from_iter(parents))
    }

    async fn keep_children(&self, within: Duration) -> Result<bool> {
        let mut tables = self.tables().await?;
        let outlived: Vec<_> = expiring_children(&tables, later(self.0.now(), within))
            .filter(|(child, parent)| child.expires_at < parent.expires_at)
            .map(|(child, parent)| (child.no, parent.expires_at))
            .collect();

        for (no, expires_at) in &outlived {
            if let Some(child) = tables.barriers.get_mut(no) {
                child.header.expires_at = *expires_at;
            }
        }
        Ok(!outlived.is_empty())
    }
}

/// Each child that expires by this time, with its parent.
fn expiring_children(
    tables: &BarrierTables,
    limit: Timestamp,
) -> impl Iterator<Item = (&Header, &Header)> {
    let expiring =
        tables.barriers.values().filter(move |barrier| barrier.header.expires_at <= limit);
    expiring.filter_map(|StoredBarrier { header: child, .. }| {
        let parent = tables.batch(&child.parent.as_ref()?.id)?;
        let is_current = tables.batch(child.id.id())?.header.no == child.no;
        let is_listed = parent.members.contains_key(&MemberName::new(child.id.id()).ok()?);
        (is_current && is_listed).then_some((child, &parent.header))
    })
}

fn expires_in(barrier: &StoredBarrier, now: Timestamp) -> Option<Duration> {
    let has_finished = matches!(barrier.header.reason, Some(Reason::All | Reason::Unmet));
    (!has_finished).then(|| between(now, barrier.header.expires_at))
}

fn command(row: &Stored) -> Option<(BatchAction, &str)> {
    let action = BatchAction::of(&row.plain.topic).filter(|_| row.quarantine.is_none())?;
    Some((action, row.plain.key.as_ref()?.strip_prefix(BatchCommand::KEY_PREFIX)?))
}

fn is_being_added(state: &State, member: &BatchMember) -> bool {
    let mut additions =
        state.rows.values().filter(|row| command(row) == Some((BatchAction::Add, &member.batch)));
    additions.any(|row| {
        BatchCommand::parse(BatchAction::Add, row.plain.key.as_deref(), &row.plain.body)
            .is_ok_and(|addition| addition.members.contains(&member.id))
    })
}

fn has_command(state: &State, action: BatchAction, batch: &str) -> bool {
    state.rows.values().filter_map(command).any(|one| one == (action, batch))
}
