//! Tells an application's test when nothing is left to do.

use std::sync::Arc;
use std::time::Duration;

use sendoff::backend::Store;
use sendoff::worker::has_work;

use super::protocol::Outgoing;
use super::{Application, Probe};

const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Answers each `drain` line. The client bounds the wait, and the worker logs an outage.
pub(crate) async fn answer_drains(
    application: Arc<Application>,
    store: Store,
    names: Vec<String>,
    probe: Probe,
) {
    while let Ok(request) = application.drains.acquire().await {
        request.forget();
        if let Err(error) = probe.check().await {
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
