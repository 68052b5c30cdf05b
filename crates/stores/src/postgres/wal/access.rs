//! Checks that only `doctor` makes: who can publish, and whether a pooler passes replication on.

use sendoff_core::Result;
use sendoff_core::store::Finding;

use super::connection::{Connection, OPERATION};
use super::source::Source;
use crate::postgres::sql;

impl Source {
    pub(super) async fn examine_access(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::from_iter(self.publishers().await?);
        if self.outbox.connector.is_pooled()
            && let Err(error) = Connection::open(&self.outbox.connector).await
        {
            let next = error.what_next().unwrap_or("connect directly to the primary");
            findings.push(Finding::failure("wal-connection", error.to_string(), next));
        }
        Ok(findings)
    }

    /// Logical messages need no privilege on the table, and can name any topic.
    async fn publishers(&self) -> Result<Option<Finding>> {
        const CHECK: &str = "wal-publishers";
        let Some(external) = &self.external else { return self.forgers().await };
        let table = external.layout.table();
        let Some(prefix) = &self.options.prefix else {
            let found = format!("only roles that may insert into {table} can publish");
            return Ok(Some(Finding::ok(CHECK, found)));
        };
        let facts = self.facts().await?;
        let table_id: Option<i64> = facts.get("table_id");
        let rows = self.outbox.read(OPERATION, sql::EXAMINE_PUBLISHERS, &[&table_id]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let is_public: bool = row.get(0);
        let (others, first): (i64, Vec<&str>) = (row.get(1), row.get(2));
        let who = if is_public { "every login" } else { "roles granted pg_logical_emit_message" };
        let mut found = format!(
            "{who} can publish to any topic, by a logical message with the prefix {prefix}"
        );
        if others > 0 {
            let more = if usize::try_from(others) == Ok(first.len()) { "" } else { ", ..." };
            found += &format!("; without INSERT on {table}: {}{more}", first.join(", "));
        }
        Ok(Some(Finding::ok(CHECK, found)))
    }
}
