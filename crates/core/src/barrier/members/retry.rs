//! Runs a batch's failed members again.

use std::collections::BTreeSet;

use serde::Serialize;

use super::claims::{cancellations, check_membership};
use super::removal::{Removal, release};
use crate::barrier::{
    Answer, BarrierAdmin, BarrierId, BarrierState, Change, InternalTask, Page, Refusal,
    RefusalCode, TaskKind, Which,
};
use crate::error::Result;
use crate::store::delivery::{
    BatchCommand, BatchStore, DeliveryFilter, DeliveryState, DeliveryStore, Membership, SendOrder,
    Transition,
};
use crate::store::{ActionOutcome, MessageAction, MessageRef, OutboxAdmin};

/// Small enough that workers hardly notice the wait.
const PAGE: u32 = 200;

/// What a retry has changed, in the batch and its descendants.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Retried {
    /// The failed and missing members.
    pub reopened: u64,
    /// Their quarantined messages and deliveries.
    pub requeued: u64,
}

/// Reopens an ended batch, and requeues its quarantined members. An interrupted call can be repeated.
pub async fn retry(
    barriers: &dyn BarrierAdmin,
    outbox: &dyn OutboxAdmin,
    store: &dyn DeliveryStore,
    id: &BarrierId,
) -> Result<Answer<Retried>> {
    let Some(batches) = store.batches().filter(|_| id.tenant().is_empty()) else {
        return Err(crate::Error::invalid(
            "retrying a batch",
            "only a barrier without a tenant can be a batch",
        ));
    };
    // This comes first, so that a role without the right to read messages changes nothing.
    let (all, queues) = (store.subscribers().await?, store.queues().await?);
    let Some(status) = barriers.barrier_status(id).await? else {
        return Ok(Err(Refusal::not_found(id)));
    };
    if !cancellations(batches, &BTreeSet::from([id.id()])).await?.is_empty() {
        return Ok(Err(Refusal::new(RefusalCode::Cancelled, "its members would be skipped")));
    }
    let tree = match status.complete || status.epoch > 1 {
        true => unsuccessful_descendants(barriers, batches, id).await?,
        false => vec![id.clone()],
    };
    let (mut retried, mut family) = (Retried::default(), BTreeSet::new());
    // Children come first, because a child that is reopened reports its old outcome to an open parent.
    for next in tree.iter().rev() {
        match reopen(barriers, next).await? {
            Ok(members) => retried.reopened += members,
            Err(refusal) if next == id => return Ok(Err(refusal)),
            Err(_) => continue,
        }
        family.insert(next.id().to_owned());
    }
    for child in tree[1..].iter().rev() {
        report_to_parent(barriers, child).await?;
    }
    retried.requeued = requeue_deliveries(store, batches, &family).await?
        + requeue_messages(outbox, store, batches, &family).await?;
    // The reopened members would wait for a removed subscriber again.
    let mut removed = BTreeSet::from_iter(queues.heads().map(|head| head.queue.owner().to_owned()));
    removed.retain(|name| !all.topics.contains_key(name));
    for name in removed {
        release(store, &name, Removal::Fail).await?;
    }
    Ok(Ok(retried))
}

async fn reopen(barriers: &dyn BarrierAdmin, id: &BarrierId) -> Result<Answer<u64>> {
    let Some(status) = barriers.barrier_status(id).await? else {
        return Ok(Err(Refusal::not_found(id)));
    };
    if status.state == BarrierState::Open && status.epoch > 1 {
        return Ok(Ok(0));
    }
    Ok(barriers
        .change_barrier(id, &Change::Reopen(Vec::new()))
        .await?
        .map(|changed| changed.members))
}

/// A child that ended after its parent has reported too late. For an open child, this does nothing.
async fn report_to_parent(barriers: &dyn BarrierAdmin, child: &BarrierId) -> Result<()> {
    let Some(status) = barriers.barrier_status(child).await? else { return Ok(()) };
    let (barrier, incarnation, epoch) = (status.id, status.incarnation, status.epoch);
    let task =
        InternalTask { tenant: String::new(), barrier, incarnation, epoch, act: TaskKind::Ascend };
    barriers.run_errand(&task).await.map(drop)
}

/// Returns the batch, and then each descendant after its parent. A child that has succeeded is left out.
async fn unsuccessful_descendants(
    barriers: &dyn BarrierAdmin,
    batches: &dyn BatchStore,
    root: &BarrierId,
) -> Result<Vec<BarrierId>> {
    let (mut tree, mut open) = (Vec::new(), vec![root.clone()]);
    while let Some(id) = open.pop() {
        for which in [Which::Failed, Which::Missing, Which::Pending] {
            let mut page = Page { id: id.clone(), which, after: None, limit: 1_000, only: None };
            while let Some(outcomes) = barriers.barrier_outcomes(&page).await? {
                let names = outcomes.members.iter().filter_map(|one| one.member.as_text());
                // Each barrier has one parent, so only the root can close a cycle.
                let names = names
                    .filter(|name| *name != root.id() && BarrierId::new(*name).is_ok())
                    .collect();
                let mut found = batches.barriers("", &names).await?;
                found.retain(|_, one| one.parent.as_deref() == Some(id.id()));
                open.extend(found.into_keys().flat_map(BarrierId::new));
                page.after = outcomes.next_after;
                if page.after.is_none() {
                    break;
                }
            }
        }
        tree.push(id);
    }
    Ok(tree)
}

async fn requeue_deliveries(
    store: &dyn DeliveryStore,
    batches: &dyn BatchStore,
    family: &BTreeSet<String>,
) -> Result<u64> {
    let mut page =
        DeliveryFilter { state: Some(DeliveryState::Quarantined), ..DeliveryFilter::first(PAGE) };
    let mut members = SendOrder::default();
    loop {
        let mut rows = store.list(&page).await?;
        let Some(last) = rows.last() else { break };
        page.after = last.seq;
        check_membership(batches, &mut rows).await?;
        rows.retain(|row| row.member.as_ref().is_some_and(|one| family.contains(&one.batch)));
        members.add(&rows);
    }

    let mut requeued = 0;
    while let Some(rows) = members.next_page(store, 0).await? {
        let updates = Vec::from_iter(rows.iter().map(|row| Transition::Requeue.of(row)));
        requeued += store.update(&updates).await?.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(requeued)
}

async fn requeue_messages(
    outbox: &dyn OutboxAdmin,
    store: &dyn DeliveryStore,
    batches: &dyn BatchStore,
    family: &BTreeSet<String>,
) -> Result<u64> {
    let (mut after, mut requeued) = (0, 0);
    loop {
        let seqs = store.quarantined_seqs(after, BatchCommand::MEMBERS_MAX).await?;
        let Some(last) = seqs.last() else { return Ok(requeued) };
        after = *last;
        let mut found = store.members(&seqs).await?;
        found.retain(|one| family.contains(&one.member.batch));
        let members = Vec::from_iter(found.iter().map(|one| &one.member));
        let mut memberships = batches.memberships(&members).await?.into_iter();
        found.retain(|_| memberships.next() == Some(Membership::Listed));
        let messages = Vec::from_iter(
            found.iter().map(|one| MessageRef::new(one.seq, &one.member.source, &one.member.id)),
        );
        if !messages.is_empty() {
            requeued +=
                outbox.try_act(MessageAction::Retry, &messages).await?.count(ActionOutcome::Done);
        }
    }
}
