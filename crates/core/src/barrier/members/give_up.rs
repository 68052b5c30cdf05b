//! Holds back a report of failures until their give-up handlers have run, so that the continuation sees
//! what those handlers recorded.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::publisher::{PublishClass, PublishError};
use crate::store::delivery::{BatchCommand, BatchStore};

/// How long a report waits for a give-up handler's first attempt, and for its retries.
const WAIT_MAX: Duration = Duration::from_secs(300);
const RETRIES_WAIT_MAX: Duration = Duration::from_secs(30);

/// Postponing a report makes the relay rewrite the batch's later commands, so a short wait comes first.
const POSTPONE_AFTER: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_millis(25);

pub(crate) async fn wait(
    store: &dyn BatchStore,
    report: &BatchCommand,
) -> Result<(), PublishError> {
    if report.is_final() {
        return Ok(());
    }
    let began = Instant::now();
    while began.elapsed() < POSTPONE_AFTER {
        let found = store.give_ups(&report.members).await;
        let found = found.map_err(|error| PublishError::failed(error.to_string()))?;
        if found
            .iter()
            .all(|&(age, was_tried)| age >= if was_tried { RETRIES_WAIT_MAX } else { WAIT_MAX })
        {
            if !found.is_empty() {
                tracing::warn!(
                    event = "give_up_wait_ended",
                    barrier = report.batch,
                    "the batch no longer waits for the give-up handlers of some members"
                );
            }
            return Ok(());
        }
        sleep(CHECK_EVERY).await;
    }
    let detail = format!("the batch {} waits for give-up handlers", report.batch);
    Err(PublishError::new(PublishClass::Postponed { wait: CHECK_EVERY }, detail))
}
