//! Finds and resumes open barriers that nothing would ever complete.

use std::sync::PoisonError;

use sendoff_core::barrier::{BarrierId, InternalTask, TaskKind};
use sendoff_core::{Error, ErrorKind, Result};
use serde::Deserialize;

use super::admin_executor::AdminExecutor;
use super::{Call, Executor, Param, close};
use crate::postgres::store::Watchdog;
use crate::postgres::{PostgresStore, sql};

const OPERATION: &str = "sweeping barriers";

/// The most open barriers checked per sweep. The next sweep continues after them.
const CHECKED_MAX: i32 = 50;
/// The most findings remembered to avoid logging them twice.
const REMEMBERED: usize = 1_000;

#[derive(Debug, Deserialize)]
struct Found {
    no: i64,
    tenant: String,
    id: String,
    incarnation: String,
    epoch: u32,
    finding: Option<String>,
}

impl Watchdog {
    /// Checks the next open barriers. One that cannot be resumed does not hold up the others.
    pub(in crate::postgres) async fn resume_stalled(&self, store: &PostgresStore) -> Result<()> {
        let mut executor = AdminExecutor { store, operation: OPERATION };
        let after = self.0.lock().unwrap_or_else(PoisonError::into_inner).after;
        let rows = store.run_job(sql::BARRIER_FINDINGS, &[&after, &CHECKED_MAX]).await?;
        let found: Vec<Found> =
            serde_json::from_str(rows.first().map_or("[]", |row| row.get(0)))
                .map_err(|error| Error::new(ErrorKind::Corrupt, OPERATION).caused_by(error))?;
        for one in &found {
            // Advance first, in case this call is cancelled while it waits for the barrier.
            self.0.lock().unwrap_or_else(PoisonError::into_inner).after = one.no;
            let Some(finding) = &one.finding else { continue };
            match repair(store, &mut executor, one, finding).await {
                Ok(()) => self.alarm(one, finding),
                Err(error) => crate::sweep::log_failure("stalled_barriers", &error),
            }
        }
        if found.len() < usize::try_from(CHECKED_MAX).unwrap_or(0) {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).after = 0;
        }
        Ok(())
    }

    fn alarm(&self, found: &Found, finding: &str) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.alarmed.len() >= REMEMBERED {
            state.alarmed.clear();
        }
        if state.alarmed.insert((found.no, found.epoch, finding.to_owned())) {
            let Found { tenant, id, epoch, .. } = found;
            tracing::error!(
                barrier = %id, %tenant, epoch, finding,
                "resumed a stalled barrier"
            );
        }
    }
}

async fn repair(
    store: &PostgresStore,
    executor: &mut AdminExecutor<'_>,
    found: &Found,
    finding: &str,
) -> Result<()> {
    let kind = match finding {
        "deadline" | "closing" => TaskKind::Deadline,
        "first_failure" => TaskKind::FirstFailure,
        _ => {
            let params = vec![Param::Long(found.no)];
            let _: String = executor.ask(Call { text: sql::BARRIER_REPAIR, params }).await?;
            return Ok(());
        }
    };
    let id = BarrierId::of_tenant(found.tenant.as_str(), found.id.as_str())?;
    let task = InternalTask {
        tenant: id.tenant().to_owned(),
        barrier: id.id().to_owned(),
        incarnation: found.incarnation.clone(),
        epoch: found.epoch,
        act: kind,
    };
    close::run(store, &task).await.map(drop)
}
