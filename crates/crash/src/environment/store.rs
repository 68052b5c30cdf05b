//! The database, with the outbox and the application's tables.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mysql_async::prelude::{FromRow, Queryable};
use rusqlite::Connection;
use sendoff_conformance::servers::{MySql, Postgres, PostgresConfig, mysql_execute};
use sendoff_core::store::OutboxAdmin;
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore, WalInit, WalOptions, WalStore};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use tokio_postgres::NoTls;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::fence_audit;
use crate::failed;
use crate::ledger::Committed;
use crate::order::Order;
use crate::writers::{Database, KEYS, key_name, mysql};

/// The application's tables. `version` counts a key's orders, under a lock on its `key_version`.
const POSTGRES_TABLES: &str = "
    CREATE TABLE handled (pos bigserial PRIMARY KEY, subscriber text, id text);
    CREATE TABLE orders (
        pos bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        id text NOT NULL UNIQUE, key text, version bigint NOT NULL,
        seed bigint NOT NULL, length int NOT NULL,
        UNIQUE (key, version));
    CREATE TABLE key_version (key text PRIMARY KEY, n bigint NOT NULL DEFAULT 0);";
const SQLITE_TABLES: &str = "
    CREATE TABLE handled (pos INTEGER PRIMARY KEY, subscriber text, id text);
    CREATE TABLE orders (
        pos INTEGER PRIMARY KEY AUTOINCREMENT,
        id TEXT NOT NULL UNIQUE, key TEXT, version INTEGER NOT NULL,
        seed INTEGER NOT NULL, length INTEGER NOT NULL);
    CREATE TABLE key_version (key TEXT PRIMARY KEY, n INTEGER NOT NULL DEFAULT 0);";
const MYSQL_TABLES: &str = "
    CREATE TABLE handled (pos BIGINT AUTO_INCREMENT PRIMARY KEY, subscriber text, id text);
    CREATE TABLE orders (
        pos BIGINT AUTO_INCREMENT PRIMARY KEY,
        id CHAR(36) NOT NULL, `key` VARCHAR(64), version BIGINT NOT NULL,
        seed BIGINT NOT NULL, length INT NOT NULL);
    CREATE TABLE key_version (`key` VARCHAR(64) PRIMARY KEY, n BIGINT NOT NULL DEFAULT 0);";
const COMMITTED: &str =
    "SELECT pos, id, o.key, version, seed, length FROM orders o WHERE pos > $1 ORDER BY pos";

/// The database of a run.
pub(super) struct Store {
    kind: Kind,
    admin: Arc<dyn OutboxAdmin>,
    seen: i64,
}

enum Kind {
    Postgres { server: Box<Postgres>, url: String, slot: Option<Box<WalStore>> },
    // `server` is `None` for a cluster, which the test owns.
    MySql { server: Option<Box<MySql>>, url: String },
    Sqlite { path: PathBuf },
}

impl Store {
    pub(super) async fn postgres(emits: bool) -> io::Result<Self> {
        let settings =
            Vec::from_iter(emits.then(|| ("wal_level".to_owned(), "logical".to_owned())));
        let server = Postgres::start_with(PostgresConfig { settings, ..Default::default() })?;
        let url = server.create_database("shop")?;
        let admin = PostgresStore::new(&url, PostgresOptions::default())
            .map_err(|error| failed("opening the store", error))?;
        migrate(&admin).await?;
        server.execute(
            "shop",
            &format!("{POSTGRES_TABLES} {} {}", insert_keys(), fence_audit::IN_POSTGRES),
        )?;
        let slot = if emits { Some(Box::pin(create_slot(&url)).await) } else { None };
        let slot = slot.transpose().map_err(|error| failed("creating the slot", error))?;
        Ok(Self {
            kind: Kind::Postgres { server: Box::new(server), url, slot },
            admin: Arc::new(admin),
            seen: 0,
        })
    }

    pub(super) async fn mysql() -> io::Result<Self> {
        let server = Box::new(MySql::start()?);
        let url = server.create_database("shop")?;
        Self::on_mysql(Some(server), url).await
    }

    pub(super) async fn on_mysql(server: Option<Box<MySql>>, url: String) -> io::Result<Self> {
        let admin = MySqlStore::open(&url, &MySqlOptions::default())
            .map_err(|error| failed("opening the store", error))?;
        migrate(&admin).await?;
        mysql_execute(
            &url,
            &format!("{MYSQL_TABLES} {} {}", insert_keys(), fence_audit::IN_MYSQL),
        )?;
        Ok(Self { kind: Kind::MySql { server, url }, admin: Arc::new(admin), seen: 0 })
    }

    pub(super) async fn sqlite(folder: &Path) -> io::Result<Self> {
        let path = folder.join("shop.db");
        let options = SqliteOptions { create: true, ..SqliteOptions::default() };
        let admin = SqliteStore::open(&path, options)
            .map_err(|error| failed("opening the store", error))?;
        migrate(&admin).await?;
        let operation = "creating the order tables";
        let connection = Connection::open(&path).map_err(|error| failed(operation, error))?;
        connection
            .execute_batch(&format!(
                "BEGIN; {SQLITE_TABLES} {} {} COMMIT",
                insert_keys(),
                fence_audit::IN_SQLITE
            ))
            .map_err(|error| failed(operation, error))?;
        Ok(Self { kind: Kind::Sqlite { path }, admin: Arc::new(admin), seen: 0 })
    }

    pub(super) fn url(&self) -> String {
        match &self.kind {
            Kind::Postgres { url, .. } | Kind::MySql { url, .. } => url.clone(),
            Kind::Sqlite { path } => format!("sqlite:{}", path.display()),
        }
    }

    pub(super) fn database(&self) -> Database {
        match &self.kind {
            Kind::Postgres { url, slot: Some(_), .. } => Database::PostgresWal(url.clone()),
            Kind::Postgres { url, .. } => Database::Postgres(url.clone()),
            Kind::MySql { url, .. } => Database::MySql(url.clone()),
            Kind::Sqlite { path } => Database::Sqlite(path.clone()),
        }
    }

    pub(super) fn admin(&self) -> Arc<dyn OutboxAdmin> {
        self.admin.clone()
    }

    pub(super) async fn has_read_slot(&self, since: Instant) -> bool {
        let Kind::Postgres { slot: Some(slot), .. } = &self.kind else { return true };
        let elapsed = since.elapsed();
        let status = slot.outbox().emit_slot().await.ok().flatten();
        status.is_some_and(|status| Duration::from_millis(status.lag_ms) < elapsed)
    }

    pub(super) async fn committed(&mut self) -> io::Result<Vec<Committed>> {
        let rows = match &self.kind {
            Kind::Postgres { url, .. } => committed_in_postgres(url, self.seen)
                .await
                .map_err(|error| failed("reading the orders", error))?,
            Kind::MySql { url, .. } => committed_in_mysql(url, self.seen)
                .await
                .map_err(|error| failed("reading the orders", error))?,
            Kind::Sqlite { path } => committed_in_sqlite(path, self.seen)
                .map_err(|error| failed("reading the orders", error))?,
        };
        let mut committed = Vec::with_capacity(rows.len());
        for row in rows {
            self.seen = row.pos;
            let id = Uuid::try_parse(&row.id).map_err(|error| failed("reading an id", error))?;
            committed.push(Committed {
                order: Order { id, key: row.key, seed: row.seed, length: row.length },
                version: row.version,
            });
        }
        Ok(committed)
    }

    pub(super) async fn texts(&self, sql: &str) -> io::Result<Vec<String>> {
        let operation = "reading the results";
        match &self.kind {
            Kind::Postgres { url, .. } => {
                let rows = query(url, sql, &[]).await;
                let rows = rows.map_err(|error| failed(operation, error))?;
                Ok(rows.iter().map(|row| row.get(0)).collect())
            }
            Kind::MySql { url, .. } => {
                query_mysql(url, sql).await.map_err(|error| failed(operation, error))
            }
            Kind::Sqlite { path } => {
                let violations = || {
                    let connection = Connection::open(path)?;
                    let mut statement = connection.prepare(sql)?;
                    let rows = statement.query_map([], |row| row.get(0))?;
                    rows.collect::<rusqlite::Result<Vec<String>>>()
                };
                violations().map_err(|error| failed(operation, error))
            }
        }
    }

    pub(super) fn server(&mut self) -> io::Result<&mut Postgres> {
        match &mut self.kind {
            Kind::Postgres { server, .. } => Ok(server),
            Kind::MySql { .. } | Kind::Sqlite { .. } => {
                Err(io::Error::other("the store is not PostgreSQL"))
            }
        }
    }

    pub(super) fn replace(&mut self, new: Postgres) -> io::Result<Postgres> {
        let Kind::Postgres { server, url, .. } = &mut self.kind else {
            return Err(io::Error::other("the store is not PostgreSQL"));
        };
        *url = url.replace(&format!(":{}/", server.port()), &format!(":{}/", new.port()));
        let admin = PostgresStore::new(url, PostgresOptions::default());
        self.admin = Arc::new(admin.map_err(|error| failed("opening the store", error))?);
        Ok(std::mem::replace(server.as_mut(), new))
    }

    pub(super) fn follow(&mut self, primary: &MySql) -> io::Result<()> {
        let url = format!("mysql://root@127.0.0.1:{}/shop", primary.port());
        let admin = MySqlStore::open(&url, &MySqlOptions::default());
        self.admin = Arc::new(admin.map_err(|error| failed("opening the store", error))?);
        self.kind = Kind::MySql { server: None, url };
        Ok(())
    }

    pub(super) fn crash(&mut self, hard: bool, down: Duration) -> io::Result<()> {
        if let Kind::MySql { server: Some(server), .. } = &mut self.kind {
            server.kill()?;
            std::thread::sleep(down);
            return server.restart();
        }
        let server = self.server()?;
        if hard {
            server.kill_hard()?;
        } else {
            server.kill()?;
        }
        std::thread::sleep(down);
        server.restart()
    }
}

async fn create_slot(url: &str) -> sendoff_core::Result<Box<WalStore>> {
    let outbox = PostgresStore::new(url, PostgresOptions::default())?;
    let store = Box::new(WalStore::without_layout(outbox, WalOptions::default())?);
    store.init(WalInit::default()).await?;
    store.verify().await.map(|()| store)
}

fn insert_keys() -> String {
    let rows: Vec<String> = (0..KEYS).map(|key| format!("('{}', 0)", key_name(key))).collect();
    format!("INSERT INTO key_version VALUES {};", rows.join(", "))
}

async fn migrate(admin: &dyn OutboxAdmin) -> io::Result<()> {
    admin.migrate().await.map(drop).map_err(|error| failed("migrating the store", error))
}

struct Row {
    pos: i64,
    id: String,
    key: Option<String>,
    version: i64,
    seed: i64,
    length: i32,
}

async fn query(
    url: &str,
    sql: &str,
    params: &[&(dyn ToSql + Sync)],
) -> Result<Vec<tokio_postgres::Row>, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    let driving = tokio::spawn(connection);
    let rows = client.query(sql, params).await;
    driving.abort();
    rows
}

async fn committed_in_postgres(url: &str, after: i64) -> Result<Vec<Row>, tokio_postgres::Error> {
    let rows = query(url, COMMITTED, &[&after]).await?;
    Ok(rows
        .into_iter()
        .map(|row| Row {
            pos: row.get(0),
            id: row.get(1),
            key: row.get(2),
            version: row.get(3),
            seed: row.get(4),
            length: row.get(5),
        })
        .collect())
}

async fn query_mysql<T: FromRow + Send + 'static>(
    url: &str,
    sql: &str,
) -> mysql_async::Result<Vec<T>> {
    let mut connection = mysql::connect(url).await?;
    let rows = connection.query(sql).await?;
    connection.disconnect().await?;
    Ok(rows)
}

async fn committed_in_mysql(url: &str, after: i64) -> mysql_async::Result<Vec<Row>> {
    let rows = query_mysql(url, &COMMITTED.replace("$1", &after.to_string())).await?;
    let row = |(pos, id, key, version, seed, length)| Row { pos, id, key, version, seed, length };
    Ok(rows.into_iter().map(row).collect())
}

fn committed_in_sqlite(path: &Path, after: i64) -> rusqlite::Result<Vec<Row>> {
    let connection = Connection::open(path)?;
    connection.busy_timeout(Duration::from_secs(20))?;
    let mut statement = connection.prepare(COMMITTED)?;
    let rows = statement.query_map([after], |row| {
        Ok(Row {
            pos: row.get(0)?,
            id: row.get(1)?,
            key: row.get(2)?,
            version: row.get(3)?,
            seed: row.get(4)?,
            length: row.get(5)?,
        })
    })?;
    rows.collect()
}
