//! Periodic cleanup. Each job has its own transaction and waits only briefly for locks.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::time::whole_micros;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::admin::count;
use super::sql;
use super::store::PostgresStore;
use crate::key_expiry::outlasts_inboxes;
use crate::sweep::Sweep;

const OPERATION: &str = "sweeping the outbox";
const LOCK_WAIT: Duration = Duration::from_millis(200);
/// Pages of message keys per sweep. Keys of pending messages are skipped, and must neither make
/// the sweep fall behind nor run without end.
const KEY_PAGES_MAX: u32 = 20;

impl PostgresStore {
    pub(super) async fn sweep_all(&self, rows_max: u32) -> Result<u64> {
        let rows_max = i64::from(rows_max);
        let limit: &[&(dyn ToSql + Sync)] = &[&rows_max];
        let mut sweep = Sweep::default();
        for (job, statement, params) in [
            ("counters", sql::SWEEP_COUNTERS, &[][..]),
            ("relays", sql::SWEEP_RELAYS, &[]),
            ("retained", sql::ROTATE_PARTITIONS, &[]),
            ("resent", sql::SWEEP_RESENT, limit),
        ] {
            sweep.record(job, self.run_job(statement, params).await.map(|_| 0))?;
        }
        self.deliveries.sweep(&mut sweep, rows_max.try_into().unwrap_or(u32::MAX)).await?;
        sweep.record("message_keys", self.sweep_keys(rows_max).await)?;
        let delete = |statement| async move {
            self.run_job(statement, limit)
                .await
                .map(|rows| rows.first().map_or(0, |row| count(row, 0)))
        };
        sweep.record("failures", delete(sql::action::SWEEP_FAILURES).await)?;
        sweep.record("inbox", delete(sql::SWEEP_INBOX).await)?;
        sweep
            .record("barriers", self.deliveries.sweep_barriers(delete(sql::BARRIER_SWEEP)).await)?;
        sweep.record("stalled_barriers", self.barriers.resume_stalled(self).await.map(|()| 0))?;
        sweep.finish()
    }

    pub(super) async fn run_job(
        &self,
        statement: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        let job = async {
            let checkout = self.settles.checkout(OPERATION).await?;
            let query = checkout.query_unprepared(statement, params);
            let rows = checkout.query_within(LOCK_WAIT, query).await;
            let rows = rows.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(rows)
        };
        self.settles.bounded(OPERATION, job).await
    }

    async fn sweep_keys(&self, rows_max: i64) -> Result<u64> {
        let horizon = self.connector.options().horizon;
        let keeps_for_inboxes = outlasts_inboxes(horizon);
        let horizon = i64::try_from(whole_micros(horizon)).unwrap_or(i64::MAX);
        let mut swept = 0;
        for _ in 0..KEY_PAGES_MAX {
            let page = rows_max - swept;
            let rows =
                self.run_job(sql::SWEEP_KEYS, &[&page, &horizon, &keeps_for_inboxes]).await?;
            let (gone, seen): (i64, i64) =
                rows.first().map_or((0, 0), |row| (row.get(0), row.get(1)));
            swept += gone;
            if seen < page || swept >= rows_max {
                break;
            }
        }
        Ok(u64::try_from(swept).unwrap_or(0))
    }
}
