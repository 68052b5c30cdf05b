//! Manages pauses and resumes parked rows.

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::{
    Pause, PauseAdmin, PauseScope, PauseStatus, ResumeRequest, ResumeResult,
};
use tokio_postgres::types::ToSql;

use super::pool::Pool;
use super::sql;
use super::store::PostgresStore;
use super::wire::fields;
use crate::sql::admin as decode;

pub(super) const RESUMING_PARKED: &str = "resuming parked messages";

pub(super) async fn resume_parked(pool: &Pool, request: &ResumeRequest) -> Result<ResumeResult> {
    let mut checkout = pool.checkout(RESUMING_PARKED).await?;
    let marks: Vec<&str> = request.targets.iter().map(|target| target.mark.as_str()).collect();
    let number = |rows: usize| i64::try_from(rows).unwrap_or(i64::MAX);
    let limits: Vec<i64> = request.targets.iter().map(|target| number(target.rows_max)).collect();
    let (relay, rows_max) = (request.relay.as_str(), number(request.rows_max));
    let params: [&(dyn ToSql + Sync); 4] = [&relay, &marks, &limits, &rows_max];
    let pauses = checkout.query(sql::RESUME_PARKED, &params).await?;
    let recalled: i64 = pauses.first().map_or(0, |row| row.get(4));
    checkout.keep();
    Ok(ResumeResult {
        pauses: pauses.iter().filter_map(|row| decode::pause(&mut fields(row))).collect(),
        recalled: u64::try_from(recalled).unwrap_or(0),
    })
}

#[async_trait]
impl PauseAdmin for PostgresStore {
    async fn pause(&self, scope: &PauseScope, reason: &str) -> Result<bool> {
        let reason = Pause::clean_reason(reason);
        let params: [&(dyn ToSql + Sync); 3] = [&scope.kind(), &scope.name(), &reason];
        let rows = self.read("pausing messages", sql::PAUSE, &params).await?;
        Ok(rows.first().is_some_and(|row| row.get(0)))
    }

    async fn resume(&self, scope: Option<&PauseScope>) -> Result<u64> {
        const OPERATION: &str = "resuming messages";
        let resumed = async {
            let mut checkout = self.admin.checkout(OPERATION).await?;
            let statement = checkout.statement(sql::RESUME).await?;
            let (kind, name) = (scope.map(PauseScope::kind), scope.map(PauseScope::name));
            let params: [&(dyn ToSql + Sync); 2] = [&kind, &name];
            let ended = checkout.autocommit(statement.execute(checkout.client(), &params)).await;
            let ended = ended.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(ended)
        };
        self.admin.bounded(OPERATION, resumed).await
    }

    async fn pauses(&self) -> Result<Vec<PauseStatus>> {
        count_parked(self, None).await
    }

    async fn pauses_up_to(&self, count_max: u32) -> Result<Vec<PauseStatus>> {
        count_parked(self, Some(count_max.into())).await
    }
}

async fn count_parked(store: &PostgresStore, limit: Option<i64>) -> Result<Vec<PauseStatus>> {
    let rows = store.read_by_index("reading the pauses", sql::PAUSE_STATUSES, &[&limit]).await?;
    decode::pause_statuses(rows.iter().map(fields))
}
