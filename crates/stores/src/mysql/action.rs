//! Applies operators' actions, and reads what they ask of relays.

use std::collections::{BTreeSet, HashSet};

use sendoff_core::Result;
use sendoff_core::lane::Lane;
use sendoff_core::store::{
    ActionPlan, ActionRequest, ActionResult, ActionRow, FetchResult, MessageAction, MessageRef,
};

use super::connection::{Connection, last};
use super::executor::Row;
use super::lease::LOCKED_IDLE_MAX;
use super::store::MySqlStore;
use super::{holds, sql};

pub(super) async fn try_act(
    store: &MySqlStore,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionResult> {
    let mut connection = store.admin.get("changing messages").await?;
    // Afterwards a lane with an owner counts as leased, even if that has just expired.
    super::lease::fence_expired(&mut connection).await?;
    connection.batch(sql::action::delete_expired()).await?;
    let plan = plan(&mut connection, action, messages).await?;
    let mut statements = sql::action::apply(&plan);
    statements.push(sql::holds::blockers_among(plan.removed().into_iter()));
    let [blockers] = last(connection.each(statements).await?);
    let mut released = 0;
    if !blockers.rows.is_empty() {
        connection.batch(sql::holds::unblock(blockers.integers().into_iter())).await?;
        let hashes: BTreeSet<i64> =
            blockers.rows.iter().filter_map(|b| b.maybe_integer(1)).collect();
        let hashes = Vec::from_iter(hashes);
        released = holds::count_unblocked(&mut connection, &hashes).await?;
        holds::promote(&mut connection, &hashes).await?;
    }
    connection.commit().await?;
    Ok(ActionResult::new(plan.outcomes, released))
}

/// Begins the transaction. It locks only the rows that will change, because a claim would skip a
/// locked row and take its successors.
async fn plan(
    connection: &mut Connection,
    action: MessageAction,
    messages: &[MessageRef],
) -> Result<ActionPlan> {
    let read = sql::action::rows(&messages.iter().map(|one| one.seq).collect::<Vec<_>>());
    let open = format!("{}; {read}", sql::action::LOCK_LANES);
    let [rows] = last(connection.begin_with(LOCKED_IDLE_MAX, None, &open).await?);
    let unlocked = ActionPlan::new(action, messages, &decode(&rows.rows)?);
    let changed = unlocked.changed();
    if changed.is_empty() {
        return Ok(unlocked);
    }
    let [locked, rows] = last(connection.each(vec![sql::action::lock_free(&changed), read]).await?);
    let ours: HashSet<i64> = locked.integers().into_iter().collect();
    let mut rows = decode(&rows.rows)?;
    rows.iter_mut().for_each(|row| row.is_locked = !ours.contains(&row.message.seq));
    Ok(ActionPlan::new(action, messages, &rows))
}

fn decode(rows: &[Row]) -> Result<Vec<ActionRow>> {
    let decode = |columns: &Row| {
        let message = MessageRef::new(columns.integer(0), columns.text(1), columns.text(2));
        let mut row = ActionRow::new(message, columns.text(3).parse()?);
        (row.is_internal, row.is_leased) = (columns.bool(4), columns.bool(5));
        Ok(row)
    };
    rows.iter().map(decode).collect()
}

pub(super) async fn requests(store: &MySqlStore) -> Result<Vec<ActionRequest>> {
    let mut connection = store.writes.get("reading operators' requests").await?;
    let decode = |row: &Row| {
        let (key, expires_at) = (row.maybe_text(2).map(Into::into), row.maybe_time(3)?);
        let mut request = ActionRequest::new(row.integer(0), Lane(row.number(1)), key, expires_at);
        (request.mark, request.is_pending) = (row.maybe_text(4).map(Into::into), row.bool(5));
        Some(request)
    };
    Ok(connection.rows(sql::action::requests()).await?.iter().filter_map(decode).collect())
}

/// Leaves out the fetched rows that a sender's open transaction has cancelled.
pub(super) async fn withhold_cancelled(store: &MySqlStore, result: &mut FetchResult) -> Result<()> {
    let mut seqs = result.newly_due();
    if !seqs.is_empty() {
        let mut connection = store.fetches.get("reading the outbox").await?;
        let [free] = last(connection.batch(sql::action::lock_free(&seqs)).await?);
        let free: HashSet<i64> = free.integers().into_iter().collect();
        seqs.retain(|seq| !free.contains(seq));
        result.withhold(&seqs);
    }
    Ok(())
}
