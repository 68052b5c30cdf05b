//! Requeues and discards quarantined messages, one page per transaction.

use sendoff_core::Result;
use sendoff_core::store::{MessageRef, RepairResult, Which};

use super::connection::{last, retry_conflicts};
use super::executor::Row;
use super::lease::LOCKED_IDLE_MAX;
use super::store::MySqlStore;
use super::{holds, sql, trigger};

const PAGE_ROWS: u32 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Requeue,
    Discard,
}

impl Action {
    fn operation(self) -> &'static str {
        match self {
            Self::Requeue => "requeueing messages",
            Self::Discard => "discarding messages",
        }
    }
}

pub(super) async fn apply(
    store: &MySqlStore,
    which: &Which,
    action: Action,
) -> Result<RepairResult> {
    let (mut total, mut after) = (RepairResult::default(), 0);
    let keys = trigger::keys(&mut store.admin.get(action.operation()).await?).await?;
    loop {
        let select = sql::admin::quarantined(keys, which, after, PAGE_ROWS);
        let rows = store.admin.get(action.operation()).await?.rows(select).await?;
        let Some(last) = rows.last() else { return Ok(total) };
        after = last.integer(0);
        let page = retry_conflicts(|| page(store, &rows, action)).await?;
        total.messages += page.messages;
        total.released += page.released;
    }
}

pub(super) async fn requeue_listed(store: &MySqlStore, messages: &[MessageRef]) -> Result<()> {
    if messages.is_empty() {
        return Ok(());
    }

    let seqs = Vec::from_iter(messages.iter().map(|message| message.seq));
    let select = sql::admin::quarantined_among(&seqs);
    let rows = store.admin.get(Action::Requeue.operation()).await?.rows(select).await?;

    if !rows.is_empty() {
        retry_conflicts(|| page(store, &rows, Action::Requeue)).await?;
    }
    Ok(())
}

async fn page(store: &MySqlStore, rows: &[Row], action: Action) -> Result<RepairResult> {
    let seqs: Vec<i64> = rows.iter().map(|row| row.integer(0)).collect();
    // The lane locks keep a relay from holding rows behind a message that is being discarded.
    let open = format!(
        "{}; {}; {}",
        sql::lease::lock_lanes(rows.iter().map(|row| row.integer(1))),
        match action {
            Action::Requeue => sql::admin::requeue(&seqs),
            Action::Discard => sql::admin::discard(&seqs),
        },
        sql::holds::blockers_among(seqs.iter().copied())
    );
    let mut connection = store.admin.get(action.operation()).await?;
    let [changed, blockers] = last(connection.begin_with(LOCKED_IDLE_MAX, None, &open).await?);
    let gone: Vec<&Row> = blockers.rows.iter().filter(|row| !row.bool(2)).collect();
    let mut hashes: Vec<i64> = gone.iter().filter_map(|row| row.maybe_integer(1)).collect();
    hashes.sort_unstable();
    hashes.dedup();
    connection.batch(sql::holds::unblock(gone.iter().map(|row| row.integer(0)))).await?;
    let released = holds::count_unblocked(&mut connection, &hashes).await?;
    holds::promote(&mut connection, &hashes).await?;
    connection.commit().await?;
    Ok(RepairResult { messages: changed.affected, released })
}
