//! What an operator sees at one moment.

use std::collections::BTreeMap;

use sendoff_core::barrier::{BarrierId, MemberName, MemberOutcome, Outcome, Page, Status, Which};
use sendoff_core::message::split_subscriber;
use sendoff_core::store::delivery::{DeliveryFilter, DeliveryRow, DeliveryState, SubscriberStatus};
use sendoff_core::store::{MessageStatus, Place, WaitsFor};

use crate::ledger::{Job, Moment};
use crate::world::World;

/// More than a scenario has of anything.
pub(crate) const ROWS_MAX: u32 = 10_000;

#[derive(Debug)]
pub(crate) struct View {
    /// When the last read ended. Only in virtual time do all reads see the same moment.
    pub(crate) at: Moment,
    pub(crate) rows: Vec<Row>,
    pub(crate) subscribers: Vec<SubscriberStatus>,
    pub(crate) batches: Vec<BatchView>,
    /// What one of the rows is said to wait for.
    pub(crate) why: Option<(Row, WaitsFor)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) job: Job,
    pub(crate) source: String,
    pub(crate) topic: String,
    pub(crate) key: Option<String>,
    pub(crate) state: DeliveryState,
    pub(crate) is_claimed: bool,
    pub(crate) attempts: u32,
    pub(crate) suspicion: u32,
    pub(crate) reason: Option<String>,
}

#[derive(Debug)]
pub(crate) struct BatchView {
    pub(crate) status: Status,
    /// Read only when the status has changed, and in the recovery.
    pub(crate) members: Vec<MemberOutcome>,
    pub(crate) late: BTreeMap<MemberName, Outcome>,
}

impl From<DeliveryRow> for Row {
    fn from(row: DeliveryRow) -> Self {
        Self {
            job: Job { id: row.names.id, subscriber: row.subscriber },
            source: row.names.source,
            topic: row.names.topic,
            key: row.names.key,
            state: row.state,
            is_claimed: row.claim.is_some(),
            attempts: row.attempts,
            suspicion: row.suspicion,
            reason: row.reason,
        }
    }
}

impl Row {
    pub(crate) fn is_quarantined(&self) -> bool {
        self.state == DeliveryState::Quarantined
    }
}

/// Adds a view to the ledger, and returns its rows.
pub(crate) async fn take(world: &World) -> Vec<Row> {
    let deliveries = world.store.deliveries().unwrap();
    let listed = deliveries.list(&DeliveryFilter::first(ROWS_MAX)).await.unwrap();
    let rows = Vec::from_iter(listed.into_iter().map(Row::from));

    let subscribers = SubscriberStatus::read(&*deliveries, ROWS_MAX).await.unwrap();
    let batches = batches(world).await;
    let why = why(world, &rows).await;

    let mut ledger = world.ledger();
    for row in rows.iter().filter(|row| row.is_quarantined()) {
        if ledger.views.last().is_none_or(|last| !last.rows.contains(row)) {
            ledger.note(format!("{} shows as quarantined: {:?}", row.job, row.reason));
        }
    }

    let at = ledger.now();
    ledger.views.push(View { at, rows: rows.clone(), subscribers, batches, why });
    rows
}

/// Finds a subscriber's delivery, or else the message in the outbox.
pub(crate) async fn find(
    world: &World,
    subscriber: Option<&str>,
    id: &str,
) -> Option<MessageStatus> {
    let found = world.store.admin().find(id, None).await.unwrap();
    found.into_iter().find(|status| {
        let owner = split_subscriber(&status.source).map(|(name, _)| name);
        status.place != Place::Gone && owner == subscriber
    })
}

async fn why(world: &World, rows: &[Row]) -> Option<(Row, WaitsFor)> {
    let row = fastrand::choice(rows)?;
    let status = find(world, Some(&row.job.subscriber), &row.job.id).await?;
    let details = world.store.admin().details(status.seq?).await.unwrap()?;

    let pauses = world.store.pauses().unwrap().pauses_up_to(1).await.unwrap();
    Some((row.clone(), details.waits_for(&pauses, None)))
}

async fn batches(world: &World) -> Vec<BatchView> {
    let barriers = world.store.barriers().unwrap();
    let mut views = Vec::new();

    for status in barriers.barriers("", None, ROWS_MAX).await.unwrap() {
        let is_known = |view: &View| view.batches.iter().any(|batch| batch.status == status);
        let has_changed = !world.ledger().views.last().is_some_and(is_known);
        if has_changed {
            let Status { id, state, epoch, total, resolved, failed, .. } = &status;
            world.ledger().note(format!(
                "batch {id} shows as {state:?} in epoch {epoch}: {resolved} of {total} resolved, {failed} failed"
            ));
        }

        let id = BarrierId::new(&status.id).unwrap();
        let mut members = Vec::new();
        if has_changed || *world.is_healed.get() {
            for which in [Which::Pending, Which::Missing, Which::Resolved] {
                let page = Page { id: id.clone(), which, after: None, limit: ROWS_MAX, only: None };
                members.extend(barriers.barrier_outcomes(&page).await.unwrap().unwrap().members);
            }
        }

        let names = Vec::from_iter(members.iter().map(|listed| listed.member.clone()));
        let late = barriers.barrier_late_outcomes(&id, &names).await.unwrap();
        views.push(BatchView { status, members, late });
    }
    views
}
