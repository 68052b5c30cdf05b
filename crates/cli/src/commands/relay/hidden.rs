//! Reports the rows of an external table that the relay passes over.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use sendoff_core::store::Finding;
use sendoff_core::{Error, ErrorKind};
use sendoff_server::Monitor;
use sendoff_stores::HiddenRows;
use tokio::time::Instant;

use super::origin::Origin;
use crate::configuration::Configuration;
use crate::layout::Table;
use crate::stall;

const SEARCH_TIME_MAX: Duration = Duration::from_millis(100);
/// The pause after a search is this many times as long as the search.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(300);
const LOG_EVERY: Duration = Duration::from_secs(3_600);

/// Searches regularly for as long as `work` runs.
pub(super) async fn watch_during<T>(
    configuration: &Configuration,
    from: &Origin,
    monitor: &Monitor,
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        output = work => output,
        never = watch(from, monitor, stall::interval(configuration)) => match never {},
    }
}

async fn watch(from: &Origin, monitor: &Monitor, interval: Duration) -> Infallible {
    let Origin::Table(table) = from else { match std::future::pending::<Infallible>().await {} };
    let (mut log, mut previous) = (Log::default(), None);
    loop {
        let started = Instant::now();
        let found = table.backend.hidden_rows(previous.as_ref(), SEARCH_TIME_MAX).await;
        if let Some(found) = log.report(table, found) {
            monitor.record_hidden(found.count, found.finding());
            previous = Some(found);
        }
        let pause = interval.max(started.elapsed() * PAUSE_FACTOR);
        tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

pub(super) async fn search_once(table: &Table) -> Option<HiddenRows> {
    Log::default().report(table, table.hidden_rows().await)
}

/// When each cause was last logged.
#[derive(Default)]
struct Log(HashMap<String, Instant>);

impl Log {
    fn report(&mut self, table: &Table, found: Result<HiddenRows, Error>) -> Option<HiddenRows> {
        let table = table.layout.table();
        self.0.retain(|_, at| at.elapsed() < LOG_EVERY);
        let found = match found {
            Ok(found) => found,
            Err(error) => {
                // The relay itself reports an outage.
                if error.kind() != ErrorKind::Unreachable && self.any_is_new([String::new()]) {
                    tracing::warn!(
                        event = "hidden_rows_not_checked", kind = error.kind().as_str(), %error,
                        "the search for hidden rows failed"
                    );
                }
                return None;
            }
        };
        let causes =
            found.causes.iter().map(|cause| format!("{}={:?}", cause.column, cause.status));
        if let Some(Finding { found: text, next: advice, .. }) = found.finding()
            && self.any_is_new(causes)
        {
            tracing::warn!(event = "hidden_rows", table, count = found.count, advice, "{text}");
        }
        if self.any_is_new(found.delayed_by.clone()) {
            let columns = found.delayed_by.join(", ");
            tracing::info!(event = "delayed_rows", table, columns, "pending rows are not due yet");
        }
        Some(found)
    }

    fn any_is_new(&mut self, causes: impl IntoIterator<Item = String>) -> bool {
        let known = self.0.len();
        for cause in causes {
            self.0.entry(cause).or_insert_with(Instant::now);
        }
        self.0.len() > known
    }
}
