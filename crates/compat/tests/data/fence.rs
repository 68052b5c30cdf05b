//! The migration stops the programs of 0.1.x. `rolling/` shows that with the real ones.
//!
//! Each statement here is cut down from one that 0.1.7 runs. It works on that release's data, and must
//! fail after the migration, and still after a repair has repeated all migrations.

use std::time::Duration;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database, mysql_execute};
use sendoff_core::backend::Options;
use sendoff_core::store::SchemaState;
use tokio_postgres::SimpleQueryMessage;

use super::restore;

const RELEASE: &str = "0.1.7";
const AGE: Duration = Duration::from_secs(1);

const OLD_CLAIM: &str = "UPDATE sendoff_outbox_delivery SET claim = 7, worker = '1@a-worker', ready_at = NULL \
                         WHERE id = 'waiting-1'";
const OLD_HEARTBEAT: &str = "INSERT INTO sendoff_outbox_worker (id, seen_at, lease_us, running) VALUES ('1@a-worker', 0, 0, '{}')";

async fn migrate(url: &str) {
    let store = sendoff_stores::store_drivers().open(url, &Options::default()).unwrap();
    assert_eq!(store.admin().migrate().await.unwrap().state, SchemaState::Current);
}

struct Database<F> {
    url: String,
    /// Runs a statement. Returns how many rows it has, or `None` if it fails.
    run: F,
}

impl<F: AsyncFn(&str) -> Option<usize>> Database<F> {
    async fn accepts(&self, statement: &str) -> bool {
        (self.run)(statement).await.is_some()
    }

    async fn finds(&self, rows: &str) -> bool {
        (self.run)(&format!("SELECT 1 FROM {rows}")).await.unwrap() > 0
    }

    async fn check(&self, old_statements: &[&str]) {
        for statement in [OLD_CLAIM, OLD_HEARTBEAT].iter().chain(old_statements) {
            assert!(self.accepts(statement).await, "{statement}");
        }
        assert!(self.finds("sendoff_outbox_delivery WHERE claim = 7").await);

        for round in 0..2 {
            migrate(&self.url).await;
            for statement in old_statements {
                assert!(!self.accepts(statement).await, "round {round}: {statement}");
            }

            // The old handler's check of its claim fails, and the claim lasts as long as its worker's lease.
            assert!(!self.finds("sendoff_outbox_delivery WHERE abs(claim) = 7").await);
            let revoked = "sendoff_outbox_delivery d JOIN sendoff_outbox_worker w ON w.id = d.worker WHERE d.claim = 8";
            assert!(self.finds(revoked).await);
            assert!(!self.finds("sendoff_outbox_worker WHERE id = '1@a-worker'").await);
            assert!(
                self.finds("sendoff_schema_version WHERE version > 12 AND usable_from = version")
                    .await
            );

            let send = format!(
                "INSERT INTO sendoff_outbox (id, source, topic) VALUES ('{round}', 'old', 't')"
            );
            assert!(self.accepts(&send).await);

            // The next migration is a repair.
            assert!(self.accepts("DROP TABLE sendoff_outbox_fanned_out").await);
        }
    }
}

#[tokio::test]
async fn postgres_refuses_the_old_statements() {
    let url = fresh_database().unwrap();
    restore::load_postgres(&url, RELEASE, "worker-postgres.sql", AGE).await;
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);

    let run = async |sql: &str| {
        let answer = client.simple_query(&sql.replace("sendoff_", "sendoff.")).await.ok()?;
        Some(answer.iter().filter(|part| matches!(part, SimpleQueryMessage::Row(_))).count())
    };
    let old_statements = [
        "INSERT INTO sendoff_relay (id, lease_until, version) VALUES ('old', now(), '0.1.7')
             ON CONFLICT (id) DO UPDATE SET lease_until = now()",
        "SELECT sendoff_outbox_has_copies()",
        &OLD_HEARTBEAT.replace("1@a", "2@a"),
        OLD_CLAIM,
    ];
    Database { url, run }.check(&old_statements).await;
}

/// Nothing stops an old relay's fetch, so it must have lost its lanes by the end of the migration.
#[tokio::test]
async fn postgres_waits_until_an_old_lease_has_ended() {
    let url = fresh_database().unwrap();
    restore::load_postgres(&url, RELEASE, "postgres.sql", AGE).await;
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);

    let lease = "INSERT INTO sendoff.relay (id, lease_until, version) VALUES ('old', now() + interval '3 s', '0.1.7')";
    client.batch_execute(lease).await.unwrap();
    migrate(&url).await;

    let live = client.query("SELECT FROM sendoff.relay WHERE lease_until > now()", &[]).await;
    assert!(live.unwrap().is_empty());
}

#[tokio::test]
async fn postgres_does_not_wait_where_that_would_block_the_application_or_fail() {
    let version_17 = include_str!("../../../../schema/postgres/0017.sql");
    let lease = "INSERT INTO sendoff.relay (id, lease_until, version) VALUES ('old', now() + interval '55 s', '0.1.7')";

    for start in [
        "BEGIN; CREATE TABLE orders (n integer)",
        "BEGIN ISOLATION LEVEL REPEATABLE READ",
        "BEGIN; SET statement_timeout = '10 s'",
    ] {
        let url = fresh_database().unwrap();
        restore::load_postgres(&url, RELEASE, "postgres.sql", AGE).await;
        let (client, connection) =
            tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);

        for statements in [lease, start, version_17, "COMMIT"] {
            client.batch_execute(statements).await.unwrap();
        }
        let live = client.query("SELECT FROM sendoff.relay WHERE lease_until > now()", &[]).await;
        assert_eq!(live.unwrap().len(), 1, "{start}");
    }
}

#[tokio::test]
async fn mysql_keeps_the_blockers_of_a_dump_that_is_restored_over_the_new_schema() {
    let url = fresh_mysql_database().unwrap();
    restore::load_mysql(&url, RELEASE, "mysql.sql", AGE);
    let blockers = |table: &str| {
        mysql_execute(&url, &format!("SELECT seq FROM {table} ORDER BY seq")).unwrap()
    };
    let restored = blockers("sendoff_blocker");

    mysql_execute(&url, "CREATE TABLE sendoff_outbox_blocker LIKE sendoff_blocker").unwrap();
    migrate(&url).await;

    assert!(!restored.is_empty());
    assert_eq!(blockers("sendoff_outbox_blocker"), restored);
}

#[tokio::test]
async fn mysql_refuses_the_old_statements() {
    let url = fresh_mysql_database().unwrap();
    restore::load_mysql(&url, RELEASE, "worker-mysql.sql", AGE);

    let run = async |sql: &str| {
        let strict = format!("SET SESSION sql_mode = 'STRICT_ALL_TABLES'; {sql}");
        Some(mysql_execute(&url, &strict).ok()?.lines().count())
    };
    let old_statements = [
        "SELECT EXISTS (SELECT 1 FROM sendoff_blocker)",
        "SELECT lane, epoch, floor FROM sendoff_lane",
        "SELECT kind, name, reason, paused_at FROM sendoff_pause",
        "INSERT INTO sendoff_tally VALUES (1, 1) ON DUPLICATE KEY UPDATE published = published + 1",
        "SELECT published_at FROM sendoff_progress",
        "INSERT INTO sendoff_outbox_worker (id, seen_at, lease_us) VALUES ('', 0, 0) ON DUPLICATE KEY UPDATE seen_at = 1",
        &OLD_HEARTBEAT.replace("1@a", "2@a"),
    ];
    Database { url: url.clone(), run }.check(&old_statements).await;
}

/// Every transaction of an old program checks the schema's version, so no statement needs to fail.
#[tokio::test]
async fn sqlite_revokes_the_old_claims() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.db");
    restore::load_sqlite(&path, RELEASE, "worker-sqlite.sql", AGE);

    let run = async |sql: &str| {
        let connection = rusqlite::Connection::open(&path).unwrap();
        let mut statement = connection.prepare(sql).ok()?;
        let rows: Result<Vec<()>, _> = statement.query_map([], |_| Ok(())).ok()?.collect();
        rows.ok().map(|rows| rows.len())
    };
    Database { url: format!("sqlite:{}", path.display()), run }.check(&[]).await;
}
