//! The inbox: records in the caller's transaction, and the shared administration.

use sendoff_core::inbox::{ConsumerName, InboxTransaction};
use sendoff_core::{Error, ErrorKind, Result};

use super::connection::retry_conflicts;
use super::executor::{Executor, MySqlAsync};
use super::fields::{execute, query};
use super::sql::inbox as sql;
use super::store::MySqlStore;
use crate::sql::inbox::{InboxSql, InboxTables, Statement, impl_claim_admin, impl_inbox_admin};
use crate::sql::value::{Fields, Value};

/// The limit for a source and for an id, which share one index entry.
const NAME_BYTES_MAX: usize = 1_024;

pub(super) async fn admit<E: Executor>(
    transaction: &mut E,
    consumer: &ConsumerName,
    source: &str,
    id: &str,
) -> Result<bool, E::Error> {
    for (what, bytes) in [("source", source.len()), ("id", id.len())] {
        if bytes > NAME_BYTES_MAX {
            let error = Error::new(ErrorKind::TooLarge, "recording a message in the inbox")
                .detail(format!("its {what} has {bytes} bytes, the limit is {NAME_BYTES_MAX}"));
            return Err(E::wrap(error));
        }
    }
    let values = [consumer.as_str(), source, id].map(Value::text);
    Ok(execute(transaction, sql::ADMIT, values).await? == 1)
}

impl InboxTransaction<MySqlAsync> for mysql_async::Transaction<'_> {
    async fn admit(
        &mut self,
        consumer: &ConsumerName,
        source: &str,
        id: &str,
    ) -> Result<bool, Self::Error> {
        admit(self, consumer, source, id).await
    }
}

#[cfg(feature = "sqlx-0_9-mysql")]
impl InboxTransaction<super::Sqlx09> for sqlx::Transaction<'_, sqlx::MySql> {
    async fn admit(
        &mut self,
        consumer: &ConsumerName,
        source: &str,
        id: &str,
    ) -> Result<bool, Self::Error> {
        admit(self, consumer, source, id).await
    }
}

impl InboxTables for MySqlStore {
    const SQL: InboxSql = sql::INBOX_SQL;

    async fn read_inbox(&self, operation: &'static str, read: Statement) -> Result<Vec<Fields>> {
        query(&mut self.admin.get(operation).await?, &read.sql, read.values).await
    }

    async fn write_inbox(&self, operation: &'static str, writes: Vec<Statement>) -> Result<u64> {
        retry_conflicts(|| async {
            let mut connection = self.admin.get(operation).await?;
            connection.begin().await?;
            let mut affected = 0;
            for write in &writes {
                affected += execute(&mut connection, &write.sql, write.values.clone()).await?;
            }
            connection.commit().await.map(|()| affected)
        })
        .await
    }
}

impl_inbox_admin!(MySqlStore);
impl_claim_admin!(MySqlStore);
