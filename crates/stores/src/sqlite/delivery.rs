//! Runs the shared statements on deliveries. The file's write lock keeps them apart.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use rusqlite::Connection;
use sendoff_core::Result;

use super::error::Failure;
use super::value;
use super::worker::{Worker, Written};
use crate::sql::delivery::{Database, Param, Purpose, READING, Statement, WRITING};
use crate::sql::value::{Fields, Value};

#[derive(Debug)]
pub(super) struct Threads {
    pub(super) path: PathBuf,
    pub(super) fetches: Arc<Worker>,
    pub(super) writes: Arc<Worker>,
    pub(super) admin: Arc<Worker>,
}

pub(super) fn values(statement: &Statement) -> Vec<Value> {
    let value = |param: &Param| match param {
        Param::Integer(Some(number)) => Value::Integer(*number),
        Param::Text(Some(text)) => Value::text(text),
        _ => Value::Null,
    };
    statement.params.iter().map(value).collect()
}

/// Binds a shared statement for a transaction of sqlx.
#[cfg(feature = "sqlx-0_9-sqlite")]
pub(super) fn sqlx_query(
    statement: Statement,
) -> sqlx::query::Query<'static, sqlx::Sqlite, sqlx::sqlite::SqliteArguments> {
    let query = sqlx::query(sqlx::AssertSqlSafe(statement.text));

    statement.params.into_iter().fold(query, |query, param| match param {
        Param::Integer(number) => query.bind(number),
        Param::Text(text) => query.bind(text),
        _ => query.bind(None::<i64>),
    })
}

#[async_trait]
impl Database for Threads {
    fn write_turns_file(&self) -> Option<PathBuf> {
        // Workers may reach the database through different links.
        let mut path = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        path.as_mut_os_string().push("-turns");
        Some(path)
    }

    async fn read(&self, purpose: Purpose, queries: Vec<Statement>) -> Result<Vec<Vec<Fields>>> {
        let thread = if purpose == Purpose::Inspect { &self.admin } else { &self.fetches };
        let read = thread.run(READING, move |session| {
            session.read(|tx| {
                queries.iter().map(|one| Ok(value::query(tx, &one.text, values(one))?)).collect()
            })
        });
        read.await
    }

    async fn write(&self, purpose: Purpose, statements: Vec<Statement>) -> Result<Vec<u64>> {
        let execute = move |tx: &Connection| execute_all(tx, &statements);

        if purpose == Purpose::Lease {
            self.writes.renew(WRITING, move |session| session.write(execute)).await
        } else {
            self.writes.write(WRITING, move |tx| execute(tx).map(Written::Applied)).await
        }
    }
}

/// Returns how many rows each statement changed.
fn execute_all(tx: &Connection, statements: &[Statement]) -> Result<Vec<u64>, Failure> {
    let execute =
        |statement: &Statement| Ok(value::execute(tx, &statement.text, values(statement))?);
    statements.iter().map(execute).collect()
}
