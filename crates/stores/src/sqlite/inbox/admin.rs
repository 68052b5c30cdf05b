//! Runs the shared inbox administration on the store's threads.

use sendoff_core::Result;

use crate::sql::inbox::{InboxSql, InboxTables, Statement, impl_claim_admin, impl_inbox_admin};
use crate::sql::value::Fields;
use crate::sqlite::store::SqliteStore;
use crate::sqlite::{sql, value};

impl InboxTables for SqliteStore {
    const SQL: InboxSql = sql::INBOX_SQL;

    async fn read_inbox(&self, operation: &'static str, query: Statement) -> Result<Vec<Fields>> {
        self.admin
            .run(operation, move |session| {
                session.read(|tx| Ok(value::query(tx, &query.sql, query.values)?))
            })
            .await
    }

    async fn write_inbox(&self, operation: &'static str, writes: Vec<Statement>) -> Result<u64> {
        self.writes
            .run(operation, move |session| {
                session.write(|tx| {
                    writes
                        .into_iter()
                        .map(|one| Ok(value::execute(tx, &one.sql, one.values)?))
                        .sum()
                })
            })
            .await
    }
}

impl_inbox_admin!(SqliteStore);
impl_claim_admin!(SqliteStore);
