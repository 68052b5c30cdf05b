//! Stall detection outside a running relay: at startup, in `serve`, and in `status` and `doctor`.

use std::time::Duration;

use sendoff_core::relay::StallDetector;
use sendoff_core::store::{Stall, StallCause};
use sendoff_core::{ErrorKind, Result};
use sendoff_server::Monitor;

use crate::configuration::{Configuration, settings};
use crate::layout::Table;
use crate::log;
use crate::store::Store;

/// How often a slow read is checked for a lock that was taken after it started.
const RECHECK_EVERY: Duration = Duration::from_secs(2);

pub(crate) fn of_store(configuration: &Configuration, store: &Store) -> StallDetector {
    let detector = match (configuration.row_locks(), store.row_locks()) {
        (Ok(Some(_)), Ok(claims)) => StallDetector::for_claims(claims),
        _ => StallDetector::new(store.outbox()),
    };
    detector.interval(interval(configuration))
}

pub(crate) fn of_table(configuration: &Configuration, table: &Table) -> StallDetector {
    StallDetector::for_claims(table.backend.clone()).interval(interval(configuration))
}

pub(crate) fn interval(configuration: &Configuration) -> Duration {
    configuration.options().duration(&settings::RELAY_ALERT_EVERY).unwrap_or(Duration::MAX)
}

/// Logs stalls, and exposes them through `monitor`, for as long as `work` runs.
pub(crate) async fn watch_during<T>(
    detector: StallDetector,
    monitor: Option<&Monitor>,
    work: impl Future<Output = T>,
) -> T {
    let watch = detector.run(|report| {
        log::stall(report);
        if let Some(monitor) = monitor {
            monitor.record(report);
        }
    });
    tokio::select! {
        output = work => output,
        never = watch => match never {},
    }
}

/// Waits for `check_schema`, then refuses a database that hides rows or breaks their order.
pub(crate) async fn check_at_startup(
    detector: StallDetector,
    monitor: Option<&Monitor>,
    check_schema: impl Future<Output = Result<()>>,
) -> Result<()> {
    let schema = watch_during(detector.clone(), monitor, check_schema).await;
    match detector.misconfiguration().await {
        // Row-level security makes the schema look missing.
        Ok(Some(stall)) if schema.is_ok() || stall.cause == StallCause::RowSecurity => {
            Err(stall.to_error(detector.address()))
        }
        // The relay repeats a check that failed.
        _ => schema,
    }
}

/// The outcome of [`read`].
pub(crate) enum Read<T> {
    Done(T, Option<Stall>),
    Blocked(Stall),
}

/// Diagnoses the store and runs `read`, unless a lock would keep it waiting.
pub(crate) async fn read<T>(
    detector: &mut StallDetector,
    read: impl Future<Output = T>,
) -> Result<Read<T>> {
    let stall = match detector.diagnose().await {
        // An abandoned query would keep its connection until the lock is released.
        Ok(Some(stall)) if stall.blocks_reads => return Ok(Read::Blocked(stall)),
        Ok(stall) => stall,
        Err(error) if matches!(error.kind(), ErrorKind::Unreachable | ErrorKind::Conflict) => {
            return Err(error);
        }
        // `read` explains a missing schema or privilege better.
        Err(_) => None,
    };
    Ok(match unless_blocked(detector, read).await {
        Ok(output) => Read::Done(output, stall),
        Err(stall) => Read::Blocked(stall),
    })
}

/// Runs `read`, and gives up if it turns out to wait for a lock.
pub(crate) async fn unless_blocked<T>(
    detector: &mut StallDetector,
    read: impl Future<Output = T>,
) -> Result<T, Stall> {
    let blocked = async {
        loop {
            tokio::time::sleep(RECHECK_EVERY).await;
            if let Ok(Some(stall)) = detector.diagnose().await
                && stall.blocks_reads
            {
                return stall;
            }
        }
    };
    tokio::select! {
        output = read => Ok(output),
        stall = blocked => Err(stall),
    }
}
