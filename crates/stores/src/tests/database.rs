//! Private servers and plain SQL sessions, alike for the three databases.

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::servers::{MySql, Postgres, PostgresConfig};
use sendoff_core::backend::Store;
use tokio_postgres::{NoTls, SimpleQueryMessage};

use crate::mysql::{MySqlOptions, MySqlStore};
use crate::postgres::{PostgresOptions, PostgresStore};
use crate::sqlite::{SqliteOptions, SqliteStore};

/// Message keys expire at once, so that sweeps have something to delete.
const HORIZON: Duration = Duration::ZERO;

pub(super) enum Server {
    Postgres(Postgres),
    MySql(MySql),
    Sqlite(tempfile::TempDir),
}

impl Server {
    pub(super) fn postgres(settings: &[(&str, &str)]) -> Self {
        let settings = settings.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let config = PostgresConfig { fsync: false, settings, files: Vec::new() };
        Self::Postgres(Postgres::start_with(config).unwrap())
    }

    pub(super) fn mysql(options: &[&str]) -> Self {
        let options = [options, &["--innodb-flush-log-at-trx-commit=0"]].concat();
        Self::MySql(MySql::start_with(&options).unwrap())
    }

    pub(super) async fn migrated_database(&self) -> Database {
        let name = format!("test_{}", fastrand::u64(..));
        let (kind, address) = match self {
            Self::Postgres(server) => (Kind::Postgres, server.create_database(&name).unwrap()),
            Self::MySql(server) => (Kind::MySql, server.create_database(&name).unwrap()),
            Self::Sqlite(folder) => (Kind::Sqlite, folder.path().join(name).display().to_string()),
        };
        let database = Database { kind, address };
        database.store().admin().migrate().await.unwrap();
        database
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Postgres,
    MySql,
    Sqlite,
}

pub(super) struct Database {
    pub(super) kind: Kind,
    /// A URL, or the path of a SQLite file.
    pub(super) address: String,
}

impl Database {
    pub(super) fn store(&self) -> Store {
        match self.kind {
            Kind::Postgres => self.postgres().into_store(),
            Kind::MySql => self.mysql().into_store(),
            Kind::Sqlite => self.sqlite().into_store(),
        }
    }

    pub(super) fn postgres(&self) -> Arc<PostgresStore> {
        let options = PostgresOptions { horizon: HORIZON, ..PostgresOptions::default() };
        Arc::new(PostgresStore::new(&self.address, options).unwrap())
    }

    pub(super) fn mysql(&self) -> Arc<MySqlStore> {
        let options = MySqlOptions { horizon: HORIZON, ..MySqlOptions::default() };
        Arc::new(MySqlStore::open(&self.address, &options).unwrap())
    }

    pub(super) fn sqlite(&self) -> Arc<SqliteStore> {
        let options = SqliteOptions { create: true, horizon: HORIZON, ..SqliteOptions::default() };
        Arc::new(SqliteStore::open(self.address.as_ref(), options).unwrap())
    }

    /// By default the driver would switch to the Unix socket, and so bypass a proxy.
    pub(super) fn mysql_options(&self) -> mysql_async::OptsBuilder {
        let url = self.address.split('?').next().unwrap();
        let options = mysql_async::Opts::from_url(url).unwrap();
        mysql_async::OptsBuilder::from_opts(options).prefer_socket(false)
    }

    pub(super) async fn session(&self) -> Session {
        match self.kind {
            Kind::Postgres => {
                let (client, task) = tokio_postgres::connect(&self.address, NoTls).await.unwrap();
                tokio::spawn(task);
                Session::Postgres(client)
            }
            Kind::MySql => {
                Session::MySql(mysql_async::Conn::new(self.mysql_options()).await.unwrap())
            }
            Kind::Sqlite => Session::Sqlite(rusqlite::Connection::open(&self.address).unwrap()),
        }
    }
}

pub(super) enum Session {
    Postgres(tokio_postgres::Client),
    MySql(mysql_async::Conn),
    Sqlite(rusqlite::Connection),
}

impl Session {
    /// Runs one statement, whose tables are written `sendoff_NAME`. Returns its rows as text.
    ///
    /// No value may be null. On SQLite, the result must be one column of integers.
    pub(super) async fn run(&mut self, sql: &str) -> Vec<Vec<String>> {
        match self {
            Self::Postgres(client) => {
                let replies = client.simple_query(&sql.replace("sendoff_", "sendoff.")).await;
                let rows = replies.expect(sql).into_iter().filter_map(|reply| {
                    let SimpleQueryMessage::Row(row) = reply else { return None };
                    Some((0..row.len()).map(|at| row.get(at).unwrap().to_owned()).collect())
                });
                rows.collect()
            }
            Self::MySql(connection) => {
                let text = |value| {
                    String::from_utf8_lossy(&mysql_async::from_value::<Vec<u8>>(value)).into_owned()
                };
                let rows: Vec<mysql_async::Row> = connection.query(sql).await.expect(sql);
                rows.into_iter().map(|row| row.unwrap().into_iter().map(text).collect()).collect()
            }
            Self::Sqlite(connection) => {
                let mut statement = connection.prepare(sql).expect(sql);
                let rows = statement.query_map([], |row| row.get::<_, i64>(0)).unwrap();
                rows.map(|number| vec![number.expect(sql).to_string()]).collect()
            }
        }
    }

    /// Counts the rows of `from`, which is a table and its conditions.
    pub(super) async fn count(&mut self, from: &str) -> usize {
        self.run(&format!("SELECT count(*) FROM {from}")).await[0][0].parse().unwrap()
    }
}
