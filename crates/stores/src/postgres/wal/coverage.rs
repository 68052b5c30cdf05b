//! Finds rows of the outbox table that do not reach the slot, or not whole.

use sendoff_core::Result;
use sendoff_core::store::Finding;
use tokio_postgres::{Client, Row, SimpleQueryMessage};

use super::connection::OPERATION;
use super::settings::needs;
use super::source::Source;
use crate::external::table::is_transient;
use crate::postgres::error::from_driver;
use crate::postgres::sql::publication as sql;
use crate::postgres::sql::wal::Change;

const CHECK: &str = "wal-coverage";

impl Source {
    /// Checks partitions, inheritance children and the row filter.
    pub(super) async fn coverage(&self, facts: &Row) -> Result<Vec<Finding>> {
        let (table_id, publication): (i64, _) = (facts.get("table_id"), &self.options.publication);
        let rows = self.catalog.read(OPERATION, sql::FAULTS, &[&table_id, publication]).await?;
        let Some(faults) = rows.first() else { return Ok(Vec::new()) };
        let (fault, mut findings) = (|name: &str| faults.get::<_, Option<&str>>(name), Vec::new());
        if self.is_alone(facts) {
            let found = format!(
                "inserts into the children of {} are skipped",
                facts.get::<_, &str>("name")
            );
            findings
                .extend(faults.get::<_, bool>("has_children").then(|| Finding::ok(CHECK, found)));
        } else if let Some(table) = fault("foreign_table") {
            let found = format!("{table} is a foreign table, so its rows are not in the WAL");
            findings.push(Finding::failure(CHECK, found, "detach it from the outbox table"));
        } else if let Some(table) = fault("unlogged") {
            findings.push(needs(CHECK, format!("{table} is unlogged"), &Change::Logged { table }));
        } else if let Some(table) = fault("unpublished") {
            let found = format!("publication {publication} omits the child table {table}");
            findings.push(needs(CHECK, found, &Change::AddTable { publication, table }));
        } else if faults.get("has_children") {
            findings.push(Finding::warning(
                CHECK,
                "the table has inheritance children",
                "publish a new child in the transaction that creates it, and remove one only after \
                 the relay has read its rows",
            ));
        }
        if let Some(table) = fault("partial_updates").filter(|_| facts.get("filtered")) {
            let found = format!(
                "publication {publication} has a row filter and updates, so a row that an update \
                 brings into the filter would lack its large values"
            );
            findings.push(needs(CHECK, found, &Change::FullIdentity { table }));
        }
        Ok(findings)
    }

    /// Warns of a partition or child that was attached with rows in it.
    pub(super) async fn attached_rows(&self, facts: &Row) -> Result<Option<Finding>> {
        let table_id = facts.get::<_, Option<i64>>("table_id").filter(|_| !self.is_alone(facts));
        let pool = &self.catalog;
        for row in
            pool.read(OPERATION, sql::ATTACHED, &[&table_id, &self.options.publication]).await?
        {
            let table: &str = row.get(0);
            let query = sql::starts_before(table, row.get(1), row.get(2));
            let check = async {
                let checkout = pool.checkout(OPERATION).await?;
                let has_rows = self.returns_rows(checkout.client(), &query).await?;
                checkout.keep();
                Ok(has_rows)
            };
            if pool.bounded(OPERATION, check).await? {
                let found = format!("{table} was attached with rows, which may be unpublished");
                let next = "insert them through the outbox table if they have to be published";
                return Ok(Some(Finding::warning(CHECK, found, next)));
            }
        }
        Ok(None)
    }

    /// Fails the setup if a new slot would leave pending rows behind.
    pub(super) async fn existing_rows(&self, facts: &Row) -> Result<Option<Finding>> {
        let others = self.other_facts(facts).await?;
        let query = self.any_pending(&Vec::from_iter([facts].into_iter().chain(&others)));

        let check = async {
            let checkout = self.catalog.checkout(OPERATION).await?;
            let has_rows = self.returns_rows(checkout.client(), &query).await?;
            checkout.keep();
            Ok(has_rows)
        };
        let found = match self.catalog.bounded(OPERATION, check).await {
            Ok(false) => return Ok(None),
            Ok(true) => "the table has rows, which a new slot would not publish".to_owned(),
            Err(error) if is_transient(&error) => return Err(error),
            // Relaying needs neither the right to read the table nor its status columns.
            Err(error) => {
                format!("the table may have rows, which a new slot would not publish: {error}")
            }
        };

        let next = "pass --snapshot to publish them first, or --skip-existing to leave them";
        Ok(Some(Finding::failure("wal-snapshot", found, next)))
    }

    fn any_pending(&self, tables: &[&Row]) -> String {
        let each = tables.iter().filter_map(|facts| Some(sql::any_row(&self.pending_rows(facts)?)));

        each.collect::<Vec<_>>().join("; ")
    }

    /// Says whether pending rows precede the slot that replaces a lost one. `client` is in its snapshot.
    pub(super) async fn skipped_rows(&self, tables: &[&Row], client: &Client) -> Finding {
        const CHECK: &str = "wal-snapshot";
        let query = self.any_pending(tables);
        let slot = &self.options.slot;
        let rows =
            match self.outbox.admin.bounded(OPERATION, self.returns_rows(client, &query)).await {
                Ok(false) => {
                    return Finding::ok(CHECK, format!("no rows precede the new slot {slot}"));
                }
                Ok(true) => "the rows that are already in the table",
                // Relaying needs no right to read the table.
                Err(_) => "any rows that are already in the table, which could not be read,",
            };
        Finding::warning(
            CHECK,
            format!("slot {slot} is new, so {rows} will not be published"),
            format!(
                "to publish them, run `sendoff wal drop --slot {slot}`, then `sendoff wal init --slot {slot} --snapshot`"
            ),
        )
    }

    async fn returns_rows(&self, client: &Client, query: &str) -> Result<bool> {
        let failed = |error| from_driver(OPERATION, self.outbox.connector.address(), error);
        let messages = client.simple_query(query).await.map_err(failed)?;
        Ok(messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_))))
    }
}
