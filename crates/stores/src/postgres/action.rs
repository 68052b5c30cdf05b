//! Applies operators' actions, and reads what they ask of relays.

use std::collections::HashSet;

use sendoff_core::Result;
use sendoff_core::store::{
    ActionPlan, ActionRequest, ActionResult, ActionRow, FetchResult, MessageAction, MessageRef,
};
use tokio_postgres::types::ToSql;

use super::pool::{Checkout, Pool};
use super::sql::{self, action as statements};
use super::wire::fields;
use crate::sql::action as decode;
use crate::sql::time::micros;

const OPERATION: &str = "changing messages";

pub(super) async fn try_act(
    pool: &Pool,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionResult> {
    let act = async {
        let mut checkout = pool.checkout(OPERATION).await?;
        let setup = statements::setup(checkout.schema());
        checkout.command(&format!("{}; {setup}", checkout.begin())).await?;
        let plan = plan(&mut checkout, action, messages).await?;
        let released = apply(&mut checkout, &plan).await?;
        checkout.command(sql::COMMIT).await?;
        checkout.keep();
        Ok(ActionResult::new(plan.outcomes, released))
    };
    pool.bounded(OPERATION, act).await
}

/// Locks only the rows that will change, because a claim would skip a locked row and take its
/// successors.
async fn plan(
    checkout: &mut Checkout<'_>,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionPlan> {
    let seqs: Vec<i64> = messages.iter().map(|message| message.seq).collect();
    checkout.query_in_transaction(statements::LOCK_LANES, &[&seqs]).await?;
    let unlocked = ActionPlan::new(action, messages, &read(checkout, &seqs).await?);
    let changed = unlocked.changed();
    if changed.is_empty() {
        return Ok(unlocked);
    }
    let locked = checkout.query_in_transaction(statements::LOCK_ROWS, &[&changed]).await?;
    let ours: HashSet<i64> = locked.iter().map(|row| row.get(0)).collect();
    let mut rows = read(checkout, &seqs).await?;
    rows.iter_mut().for_each(|row| row.is_locked = !ours.contains(&row.message.seq));
    Ok(ActionPlan::new(action, messages, &rows))
}

async fn read(checkout: &mut Checkout<'_>, seqs: &[i64]) -> Result<Vec<ActionRow>> {
    let rows = checkout.query_in_transaction(statements::ROWS, &[&seqs]).await?;
    rows.iter().map(fields).map(decode::row).collect()
}

/// Returns the number of held rows that go on.
async fn apply(checkout: &mut Checkout<'_>, plan: &ActionPlan) -> Result<u64> {
    let lasts = [ActionRequest::HANDOVER_FOR, ActionRequest::NOTICE_FOR].map(micros);
    let requests: [&(dyn ToSql + Sync); 4] = [&plan.handovers, &plan.notices, &lasts[0], &lasts[1]];
    checkout.query_in_transaction(statements::REQUEST, &requests).await?;
    if plan.changed().is_empty() {
        return Ok(0);
    }
    let writes: [&(dyn ToSql + Sync); 4] =
        [&plan.requeue, &plan.hasten, &plan.quarantine, &plan.delete];
    let removed = checkout.query_in_transaction(statements::APPLY, &writes).await?;
    if removed.is_empty() {
        return Ok(0);
    }
    let (lanes, keys): (Vec<i16>, Vec<String>) =
        removed.iter().map(|row| (row.get::<_, i16>(0), row.get::<_, String>(1))).unzip();
    let stuck = checkout.query_in_transaction(sql::COUNT_STUCK, &[&lanes, &keys]).await?;
    checkout.query_in_transaction(sql::PROMOTE, &[&lanes, &keys]).await?;
    Ok(stuck.first().map_or(0, |row| row.get::<_, i64>(0).unsigned_abs()))
}

pub(super) async fn requests(pool: &Pool) -> Result<Vec<ActionRequest>> {
    let limit = i64::from(ActionRequest::READ_MAX);
    let rows = pool.read("reading operators' requests", statements::REQUESTS, &[&limit]).await?;
    rows.iter().map(fields).map(decode::request).collect()
}

/// Leaves out the fetched rows that a sender's open transaction has cancelled.
pub(super) async fn withhold_cancelled(pool: &Pool, result: &mut FetchResult) -> Result<()> {
    let seqs = result.newly_due();
    if !seqs.is_empty() {
        let rows = pool.read(super::fetch::OPERATION, statements::CANCELLED, &[&seqs]).await?;
        result.withhold(&rows.iter().map(|row| row.get(0)).collect::<Vec<i64>>());
    }
    Ok(())
}
