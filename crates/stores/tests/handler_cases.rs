//! Runs `clients/handler-cases.json` on the consumer steps of every driver.
#![cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "sqlx-0_9-mysql",
    feature = "sqlx-0_9-postgres",
    feature = "sqlx-0_9-sqlite"
))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{fresh_database, fresh_mysql_database};
use sendoff_core::Message;
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, Step, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::OutboxAdmin;
use sendoff_stores::mysql::{self, MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{self, PostgresOptions, PostgresStore, SchemaName};
use sendoff_stores::sqlite::{self, SqliteOptions, SqliteStore};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Executor};

const TABLE: &str = "CREATE TABLE work (name varchar(20) NOT NULL)";
const ROWS: &str = "SELECT name FROM work ORDER BY name";

/// A step's statement, and whether the handler ignores its error.
fn statement(step: &str, database: &str) -> Result<(String, bool), HandlerError> {
    if let Some(name) = step.strip_prefix("write ") {
        return Ok((format!("INSERT INTO work VALUES ('{name}')"), false));
    }
    let sql = match (step, database) {
        ("throw", _) => return Err(HandlerError::retry("not now")),
        ("throw connection error", _) => {
            return Err(std::io::Error::from(std::io::ErrorKind::ConnectionReset).into());
        }
        ("reject", _) => return Err(HandlerError::permanent("never")),
        ("real commit", _) => "COMMIT",
        ("rollback" | "real rollback", _) => "ROLLBACK",
        ("swallow error", _) => "INSERT INTO work VALUES (NULL)",
        ("break deferred constraint", _) => "INSERT INTO deferred VALUES (1), (1)",
        ("lose connection", "postgres") => "SELECT pg_terminate_backend(pg_backend_pid())",
        ("lose connection", "mysql") => "KILL CONNECTION_ID()",
        ("take 6 s", _) => {
            std::thread::sleep(Duration::from_secs(scaled(0, 6)));
            "SELECT 1"
        }
        _ => panic!("unknown step {step}"),
    };
    Ok((sql.to_owned(), true))
}

/// A handler's body. The message's topic names the database, and its body lists the steps.
macro_rules! run_steps {
    ($message:ident, |$sql:ident| $execute:expr) => {{
        for step in serde_json::from_slice::<Vec<String>>($message.body())? {
            let ($sql, ignores_error) = statement(&step, $message.topic())?;
            let result = $execute;
            if !ignores_error {
                result?;
            }
        }
        Ok(())
    }};
}

fn holds(need: &Value, database: &str) -> bool {
    match need.as_str().unwrap() {
        "postgres" => database == "postgres",
        "not postgres" => database != "postgres",
        "server" => database != "sqlite",
        "reject" => true,
        "deferred commits" | "commit callbacks" | "timeout" | "batches" | "outer transaction" => {
            false
        }
        other => panic!("unknown need {other}"),
    }
}

/// A worker's transaction commits only while its delivery has the claim.
async fn check_claims(
    database: &str,
    drivers: &[Arc<dyn Step>],
    query: &impl AsyncFn(&'static str) -> Vec<String>,
) {
    let table =
        if database == "postgres" { "sendoff.outbox_delivery" } else { "sendoff_outbox_delivery" };
    let columns = "claim, run_at, message_seq, sent_at, size, subscriber, queue, id, source, topic, headers, body";
    query(
        format!(
            "INSERT INTO {table} ({columns}) VALUES (7, 0, 0, 0, 0, '', '', '', '', '', '', '')"
        )
        .leak(),
    )
    .await;
    let consumer = ConsumerName::new("billing").unwrap();
    for driver in drivers {
        let message = Message::builder("shop", database).body(r#"["write a"]"#).build().unwrap();
        for (seq, token, rows) in [(1, 8, 0), (2, 7, 0), (1, 7, 1)] {
            let handled =
                driver.handle_claimed(&consumer, &message, &DeliveryClaim::new(seq, token)).await;
            assert_eq!(
                (handled.is_ok(), query(ROWS).await.len()),
                (rows == 1, rows),
                "{driver:?}: {handled:?}"
            );
        }
        query("DELETE FROM work").await;
    }
}

async fn run_cases(
    database: &str,
    drivers: &[Arc<dyn Step>],
    query: impl AsyncFn(&'static str) -> Vec<String>,
) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/handler-cases.json");
    let table: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let consumer = ConsumerName::new("billing").unwrap();
    query(TABLE).await;
    check_claims(database, drivers, &query).await;
    for (index, driver) in drivers.iter().enumerate() {
        for case in table["cases"].as_array().unwrap() {
            if !case["needs"].as_array().unwrap().iter().all(|need| holds(need, database)) {
                continue;
            }
            let id = format!("driver {index} {}", case["name"]);
            // The one exception. Refusing a COMMIT statement needs a held cursor, which the store
            // avoids for poolers' sake. A Rust handler cannot call `commit`.
            let is_exception = id.contains("has its commit refused");
            let (retry, rows) = match is_exception {
                true => ("skipped", &Value::from(["a"])),
                false => ("applied", &case["rows"]),
            };
            let deliver = async |steps: &str| {
                let message = Message::builder("shop", database).id(&id).body(steps.to_owned());
                match driver.handle(&consumer, &message.build().unwrap()).await {
                    Ok(Handled::First) => "applied",
                    Ok(Handled::Repeat) => "skipped",
                    Err(StepError::Handler(error)) if error.is_permanent() => "rejected",
                    // An outage uses no attempts, so a handler's own fault must not pass for one.
                    Err(StepError::Store(_)) if !steps.contains("lose connection") => "outage",
                    Err(_) => "failed",
                }
            };
            let first = deliver(&case["steps"].to_string()).await;
            assert_eq!(first, case["first"], "{id}");
            if first == "failed" {
                assert_eq!(deliver(r#"["write retry"]"#).await, retry, "{id}");
            }
            if first != "rejected" {
                assert_eq!(deliver(r#"["write again"]"#).await, "skipped", "{id}");
            }
            assert_eq!(Value::from(query(ROWS).await), *rows, "{id}");
            query("DELETE FROM work").await;
        }
    }
}

#[tokio::test]
async fn on_postgres() {
    let url = fresh_database().unwrap();
    let store = PostgresStore::new(&url, PostgresOptions::default()).unwrap();
    store.migrate().await.unwrap();
    let connect = async || sqlx::PgPool::connect(&url).await.unwrap();
    let manager = deadpool_postgres::Manager::new(url.parse().unwrap(), tokio_postgres::NoTls);
    let deadpool = deadpool_postgres::Pool::builder(manager).build().unwrap();
    let drivers = [
        store.steps(1, |tx, message| {
            Box::pin(async move { run_steps!(message, |sql| tx.batch_execute(&sql).await) })
        }),
        postgres::step::steps_by_deadpool(deadpool, SchemaName::default(), |tx, message| {
            Box::pin(async move { run_steps!(message, |sql| tx.batch_execute(&sql).await) })
        }),
        postgres::step::steps_by_sqlx(connect().await, SchemaName::default(), |tx, message| {
            Box::pin(async move { run_steps!(message, |sql| tx.execute(AssertSqlSafe(sql)).await) })
        }),
    ];
    let pool = connect().await;
    let query = async |sql| sqlx::query_scalar(sql).fetch_all(&pool).await.unwrap();
    query("CREATE TABLE deferred (n int UNIQUE INITIALLY DEFERRED)").await;
    run_cases("postgres", &drivers, query).await;
}

#[tokio::test]
async fn on_mysql() {
    let url = fresh_mysql_database().unwrap();
    MySqlStore::open(&url, &MySqlOptions::default()).unwrap().migrate().await.unwrap();
    let connect = async || sqlx::MySqlPool::connect(&url).await.unwrap();
    let drivers = [
        mysql::steps_by_mysql_async(mysql_async::Pool::new(url.as_str()), |tx, message| {
            Box::pin(async move { run_steps!(message, |sql| tx.query_drop(sql).await) })
        }),
        mysql::steps_by_sqlx(connect().await, |tx, message| {
            Box::pin(async move { run_steps!(message, |sql| tx.execute(AssertSqlSafe(sql)).await) })
        }),
    ];
    let pool = connect().await;
    let query = async |sql| sqlx::query_scalar(sql).fetch_all(&pool).await.unwrap();
    run_cases("mysql", &drivers, query).await;
}

#[tokio::test]
async fn on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("shop.db");
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    SqliteStore::open(&path, options).unwrap().migrate().await.unwrap();
    let connect = async || sqlx::SqlitePool::connect(path.to_str().unwrap()).await.unwrap();
    let drivers = [
        sqlite::steps_by_rusqlite(&path, |tx, message| {
            run_steps!(message, |sql| tx.execute_batch(&sql))
        }),
        sqlite::steps_by_sqlx(connect().await, |tx, message| {
            Box::pin(async move { run_steps!(message, |sql| tx.execute(AssertSqlSafe(sql)).await) })
        }),
    ];
    let pool = connect().await;
    let query = async |sql| sqlx::query_scalar(sql).fetch_all(&pool).await.unwrap();
    run_cases("sqlite", &drivers, query).await;
}
