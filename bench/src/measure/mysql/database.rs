//! A private MariaDB or MySQL with Sendoff's tables and a plain outbox table.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use sendoff_conformance::servers::MySql;
use sendoff_core::store::OutboxAdmin;
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};

use crate::failure::{During, Result};
use crate::workload::{BODY_BYTES, SOURCE, TOPIC};

pub(super) const OUTBOX: &str = "sendoff_outbox";
pub(super) const PLAIN: &str = "batch_outbox";

/// Room for the backlog and its log. Each server ignores the other's `loose` option. Commits are
/// durable.
const OPTIONS: [&str; 4] = [
    "--innodb-buffer-pool-size=2G",
    "--innodb-log-buffer-size=64M",
    "--loose-innodb-log-file-size=2G",
    "--loose-innodb-redo-log-capacity=2G",
];

/// `bench_key` has about 10,000 keys that take turns over the 64 lanes.
const TABLES: &str = "
    CREATE TABLE batch_outbox (
        seq BIGINT AUTO_INCREMENT PRIMARY KEY,
        id VARBINARY(255) NOT NULL, source VARBINARY(255) NOT NULL, topic VARBINARY(255) NOT NULL,
        `key` VARBINARY(1024), headers LONGBLOB, body LONGBLOB NOT NULL,
        created_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6));
    CREATE TABLE bench_key (n BIGINT PRIMARY KEY, name VARBINARY(64) NOT NULL);
    INSERT INTO bench_key
    WITH RECURSIVE i (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM i WHERE n < 199),
        names AS (SELECT CONCAT('customer-', a.n * 200 + b.n) AS name FROM i a, i b),
        turns AS (SELECT name, CRC32(name) % 64 AS lane,
                         ROW_NUMBER() OVER (PARTITION BY CRC32(name) % 64) AS turn FROM names)
    SELECT (turn - 1) * 64 + lane, name FROM turns WHERE turn <= 157";

pub(super) struct Database {
    pub(super) url: String,
    pub(super) version: String,
    admin: Conn,
    keys: u64,
    sent: u64,
    _server: MySql,
}

impl Database {
    pub(super) async fn start() -> Result<Self> {
        let server = MySql::start_with(&OPTIONS).during("starting a private MySQL")?;
        let url = server.create_database("bench").during("creating a database")?;
        let mut admin = connect(&url).await?;
        // MySQL offers TLS by default, and the loop that the relay is compared with uses none.
        let url = format!("{url}?ssl-mode=disabled");
        let version = admin.query_first("SELECT VERSION()").await.during("reading the version")?;
        let version = version.unwrap_or_default();
        let mut database = Self { url, version, admin, keys: 0, sent: 0, _server: server };
        database.store()?.migrate().await.during("migrating")?;
        database.execute(TABLES).await?;
        database.keys = database.number("SELECT COUNT(*) FROM bench_key").await?;
        Ok(database)
    }

    pub(super) fn store(&self) -> Result<MySqlStore> {
        MySqlStore::open(&self.url, &MySqlOptions::default()).during("opening the store")
    }

    pub(super) async fn execute(&mut self, sql: &str) -> Result<()> {
        self.admin.query_drop(sql).await.during("running SQL")
    }

    pub(super) async fn number(&mut self, sql: &str) -> Result<u64> {
        Ok(self.admin.query_first(sql).await.during("reading a number")?.unwrap_or(0))
    }

    pub(super) async fn empty(&mut self) -> Result<()> {
        let sql = format!("TRUNCATE {OUTBOX}; TRUNCATE sendoff_message_key; TRUNCATE {PLAIN}");
        self.execute(&sql).await
    }

    /// Appends rows that are spread evenly over the keys and lanes. Ids ascend, like UUIDv7.
    pub(super) async fn fill(&mut self, table: &str, rows: u64) -> Result<()> {
        let end = self.sent + rows;
        while self.sent < end {
            let (first, count) = (self.sent, self.keys.min(end - self.sent));
            let sql = format!(
                "INSERT INTO {table} (id, source, topic, `key`, body) \
                 SELECT LPAD({first} + n, 36, '0'), '{SOURCE}', '{TOPIC}', name, \
                        REPEAT('x', {BODY_BYTES}) \
                   FROM bench_key WHERE n < {count} ORDER BY n"
            );
            self.execute(&sql).await?;
            self.sent += count;
        }
        Ok(())
    }
}

/// Connects over TCP, like the store.
pub(super) async fn connect(url: &str) -> Result<Conn> {
    let url = url.split('?').next().unwrap_or(url);
    let options = OptsBuilder::from_opts(Opts::from_url(url).during("reading the URL")?);
    Conn::new(options.prefer_socket(false)).await.during("connecting to MySQL")
}
