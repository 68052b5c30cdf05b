//! Collects the input for stall detection on an external table.

use sendoff_core::Result;
use sendoff_core::store::ProgressCheck;

use super::wire::{query, read_all};
use super::{PostgresEngine, sql};
use crate::external::layout::quoted;
use crate::external::named_sql::NamedSql;
use crate::external::stall::{CHECKING, record_progress};
use crate::postgres::stall::Inspection;

impl PostgresEngine {
    pub(super) async fn inspect(&self) -> Result<ProgressCheck> {
        let statements = [self.table.progress_sql("")?, self.table.progress_sql(sql::LOCKER)?];
        let inspect = async {
            let mut inspection = Inspection::begin(&self.checks).await?;
            let read = self.read_progress(&mut inspection, statements).await;
            inspection.finish(read).await
        };
        self.checks.bounded(CHECKING, inspect).await.map_err(|error| self.table.explain(error))
    }

    async fn read_progress(
        &self,
        inspection: &mut Inspection<'_>,
        [plain, with_locker]: [Option<NamedSql>; 2],
    ) -> Result<(), tokio_postgres::Error> {
        let checkout = &mut inspection.checkout;
        let mut statement = plain;
        if let Some(layout) = &self.table.layout {
            inspection.tables = vec![quoted(layout.table())];
            if !checkout.query_unprepared(sql::HAS_XMAX, &[&inspection.tables[0]]).await?.is_empty()
            {
                statement = with_locker;
            }
        } else {
            // Preparing the user's claim locks its table, which reveals the name.
            checkout.client().prepare(&self.table.statements.claim.text).await?;
            checkout.forget_types().await?;
            let rows = checkout.query_unprepared(sql::CLAIMED_TABLES, &[]).await?;
            inspection.tables = rows.iter().map(|row| row.get(0)).collect();
        }
        // A mark that a policy blocks already fails, because it changes no row.
        inspection.check_access(&["r", "w"]).await?;
        let Some(statement) = statement else { return Ok(()) };
        let rows = query(inspection.checkout.client(), &statement, &Vec::new()).await?;
        let row = rows.first().map(read_all).transpose()?;
        record_progress(&mut inspection.check, row.as_ref());
        inspection.lockers.extend(row.and_then(|row| row.text("locker").ok()?));
        Ok(())
    }
}
