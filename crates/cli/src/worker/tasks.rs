//! Runs the internal tasks that are due and nothing else, for an application's tests.

use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::publisher::PublishClass;
use sendoff_core::store::{
    Content, FetchRequest, LaneCursor, OutboxStore, Outcome, PublishResult, RelayId,
};
use sendoff_core::{Error, Result};

const ROWS_MAX: usize = 100_000;

/// Runs each task once. Those that are postponed or newly sent need another call.
pub(crate) async fn run_tasks(store: &dyn OutboxStore) -> Result<()> {
    let request = FetchRequest {
        lanes: (0..LANES_DEFAULT).map(|lane| LaneCursor { lane: Lane(lane), after: 0 }).collect(),
        ready: true,
        waiting: true,
        rows_max: ROWS_MAX,
        lane_rows_max: ROWS_MAX,
        bytes_max: 256 << 20,
        ..FetchRequest::default()
    };
    let mut rows = store.look(&request).await?.rows;
    // Commands were sent before a deadline that has only now come.
    rows.sort_by_key(|row| (row.waiting, row.seq));
    for row in rows {
        let Content::Message(task) = &row.content else { continue };
        if !task.is_reserved() {
            continue;
        }
        match store.attend(task).await {
            Ok(()) => {}
            Err(error) if matches!(error.class(), PublishClass::Postponed { .. }) => continue,
            Err(error) => return Err(Error::invalid("applying a barrier command", error.detail())),
        }
        let (id, outcome) = (Some(task.id().into()), Outcome::Published { releases: row.blocker });
        let done =
            PublishResult { seq: row.seq, lane: row.lane, epoch: 0, key: row.key, id, outcome };
        store.settle(&RelayId::new(), &[done]).await?;
    }
    Ok(())
}
