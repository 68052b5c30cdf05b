//! Operators' actions on deliveries.

use super::view::{HELD_MAX, View, own_seqs};
use crate::error::Result;
use crate::store::delivery::{
    DeliveryFilter, DeliveryRow, DeliveryState, SendOrder, Stage, Transition, Update, Wait,
};
use crate::store::{
    ActionOutcome, ActionRequest, ActionResult, MessageAction, MessageRef, Place, RepairResult,
    Which,
};

/// Small enough that workers hardly notice the wait.
const PAGE: u32 = 200;

/// The change to make, and the outcome if it is made.
fn plan(action: MessageAction, row: &DeliveryRow, place: Place) -> (Option<Update>, ActionOutcome) {
    let transition = match (action, place) {
        (MessageAction::Cancel, _) => return (None, ActionOutcome::NotDelayed),
        (MessageAction::Quarantine, Place::Quarantined) => return (None, ActionOutcome::Unchanged),
        (MessageAction::Retry, Place::Held) => return (None, ActionOutcome::Held),
        (MessageAction::Retry, Place::Paused) => return (None, ActionOutcome::Paused),
        (MessageAction::Retry, Place::Quarantined) => Transition::Requeue,
        // A new time would put it behind the other deliveries that are due.
        (MessageAction::Retry, _) if row.stage() != Stage::Claimed && row.is_due() => {
            return (None, ActionOutcome::Done);
        }
        (MessageAction::Retry, _) => Transition::Hasten,
        _ if row.worker.is_some() => {
            return (
                Some(Transition::Reserve(ActionRequest::HANDOVER_FOR).of(row)),
                ActionOutcome::InFlight,
            );
        }
        (MessageAction::Discard, _) => Transition::Discard,
        (MessageAction::Quarantine, _) => Transition::Withdraw,
    };
    (Some(transition.of(row)), ActionOutcome::Done)
}

async fn apply(
    view: &View<'_>,
    action: MessageAction,
    rows: &[DeliveryRow],
) -> Result<ActionResult> {
    let mut result = ActionResult::default();
    for rows in rows.chunks(PAGE as usize) {
        let plans =
            Vec::from_iter(rows.iter().map(|row| (row, plan(action, row, view.place(row)))));
        let updates = Vec::from_iter(plans.iter().filter_map(|(_, (update, _))| update.clone()));
        let mut found = view.store.update(&updates).await?.into_iter();
        for (row, (change, outcome)) in plans {
            // A worker has claimed or ended the delivery meanwhile, or another session has locked it.
            let is_late = change.is_some() && found.next() != Some(true);
            let outcome = if is_late { ActionOutcome::InFlight } else { outcome };
            if outcome == ActionOutcome::Done && action != MessageAction::Retry {
                result.released += row.behind;
            }
            result.outcomes.push(outcome);
        }
    }
    Ok(result)
}

/// A key's window is stored with its first delivery, so retrying a later one must end that delivery's wait.
async fn end_windows(view: &View<'_>, retried: &[DeliveryRow]) -> Result<()> {
    let first_seqs = retried.iter().filter_map(|row| row.ahead.as_ref()).map(|(seq, ..)| *seq);
    let mut first_rows = view.by_seqs(first_seqs.collect(), 0).await?;

    first_rows.retain(|row| matches!(row.stage(), Stage::Queued(Wait::Window(_))));
    apply(view, MessageAction::Retry, &first_rows).await.map(drop)
}

/// Replaces the outcomes of those messages that are deliveries.
pub(super) async fn act(
    view: &View<'_>,
    action: MessageAction,
    messages: &[MessageRef],
    mut result: ActionResult,
) -> Result<ActionResult> {
    let (mut rows, mut places) =
        (view.by_seqs(own_seqs(messages.iter().map(|one| one.seq)), 0).await?, Vec::new());
    rows.sort_by_key(DeliveryRow::original_seq);
    rows.retain(|row| {
        let own = MessageRef::of(&view.listed(row).status);
        messages
            .iter()
            .position(|one| Some(one) == own.as_ref())
            .map(|place| places.push(place))
            .is_some()
    });
    let own = apply(view, action, &rows).await?;
    if action == MessageAction::Retry {
        end_windows(view, &rows).await?;
    }
    places
        .into_iter()
        .zip(own.outcomes)
        .for_each(|(place, outcome)| result.outcomes[place] = outcome);
    result.released += own.released;
    Ok(result)
}

/// Requeues or discards quarantined deliveries, and adds them to the result.
pub(super) async fn repair(
    view: &View<'_>,
    action: MessageAction,
    which: &Which,
    mut result: RepairResult,
) -> Result<RepairResult> {
    let mut selected = select(view, which).await?;

    while let Some(rows) = selected.next_page(view.store, HELD_MAX).await? {
        let done = apply(view, action, &rows).await?;
        result.messages += done.count(ActionOutcome::Done);
        result.released += done.released;
    }
    Ok(result)
}

async fn select(view: &View<'_>, which: &Which) -> Result<SendOrder> {
    let mut selected = SendOrder::default();
    if let Which::Id { id, source } = which {
        selected.add(&view.find(id, source.as_deref()).await?);
        return Ok(selected);
    }

    let mut page =
        DeliveryFilter { state: Some(DeliveryState::Quarantined), ..DeliveryFilter::first(PAGE) };
    loop {
        let mut rows = view.store.list(&page).await?;
        let Some(last) = rows.last() else { return Ok(selected) };
        page.after = last.seq;

        if let Which::Reason(reason) = which {
            rows.retain(|row| row.reason.as_deref() == Some(reason.as_str()));
        }
        selected.add(&rows);
    }
}
