//! Collects the input for stall detection on an external table.

use sendoff_core::Result;
use sendoff_core::store::ProgressCheck;

use super::wire::{query, read_all};
use super::{PostgresEngine, sql};
use crate::external::named_sql::NamedSql;
use crate::external::names::quoted;
use crate::external::plan;
use crate::external::stall::{CHECKING, record_progress};
use crate::postgres::stall::Inspection;

impl PostgresEngine {
    pub(super) async fn inspect(&self) -> Result<ProgressCheck> {
        let table = &self.table;
        if let (None, Some(terms)) = (plan::known(table), &table.unbound.terms) {
            // Reading the catalog would wait for a lock on the table.
            let probe = Some(table.parse(CHECKING, &terms.any(terms.syntax.no))?);
            let check = self.inspect_with([probe.clone(), probe]).await?;
            if check.fault.as_ref().is_some_and(|fault| fault.blocks_reads) {
                return Ok(check);
            }
        }
        let plan = plan::current(self).await?;
        let statements = [table.progress_sql(&plan, "")?, table.progress_sql(&plan, sql::LOCKER)?];
        Ok(table.with_own_faults(&plan, self.inspect_with(statements).await?))
    }

    async fn inspect_with(&self, statements: [Option<NamedSql>; 2]) -> Result<ProgressCheck> {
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
