//! Serves an application's tests: runs their ticks, and tells them when nothing is left to do.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::worker::{has_work, run_tick};
use sendoff_core::{Error, Result};

use super::Application;
use super::protocol::{self, Content, Outgoing};
use super::schedule::TestTick;

const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Answers each `drain` line. The client bounds the wait, and the worker logs an outage.
pub(crate) async fn answer_drains(application: Arc<Application>, store: Store, names: Vec<String>) {
    loop {
        let tick = application.next_drain().await;
        if let Err(error) = prepare(&application, &store, tick).await {
            application.output.write(&Outgoing::Drained { error: Some(error.to_string()) });
            continue;
        }
        // Work can move between a check's reads, so two in a row must agree.
        let mut idle_at = None;
        loop {
            let before = application.deliveries();
            let is_idle = matches!(has_work(&store, &names).await, Ok(false));
            if is_idle && idle_at == Some(application.deliveries()) {
                break;
            }
            idle_at = is_idle.then_some(before);
            tokio::time::sleep(CHECK_EVERY).await;
        }
        application.output.write(&Outgoing::Drained { error: None });
    }
}

async fn prepare(application: &Application, store: &Store, tick: Option<TestTick>) -> Result<()> {
    let Some(tick) = tick else { return Ok(()) };
    let subscriber = application.start.subscribers.iter().find(|one| one.name == tick.name);
    run_tick(store, &tick.name, tick.of(subscriber.and_then(|one| one.schedule.as_ref()))?).await
}

/// Prints a tick's message, for a client whose tests run handlers without a worker.
pub(crate) fn print_tick(json: &str) -> Result<()> {
    let invalid = |what: String| Error::invalid("printing a tick", what);
    let tick: TestTick = serde_json::from_str(json).map_err(|error| invalid(error.to_string()))?;
    let message = tick.of(tick.schedule.as_ref())?.test_message(&tick.name)?;
    protocol::write(&Outgoing::Tick(Content::of(&message)).line())
        .map_err(|error| invalid(error.to_string()))
}
