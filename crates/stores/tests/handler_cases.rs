//! Runs `clients/handler-cases.json` on the consumer steps of every driver, alone or in a worker.
#![cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "sqlx-0_9-mysql",
    feature = "sqlx-0_9-postgres",
    feature = "sqlx-0_9-sqlite"
))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{fresh_database, fresh_mysql_database, mysql_execute};
use sendoff_core::backend::{Options, Store};
use sendoff_core::barrier::{Barriers, Change, Outcome};
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, Step, StepError};
use sendoff_core::inbox::{ConsumerName, QuarantineEntry, WhichDelivery};
use sendoff_core::store::delivery::HistoryOf;
use sendoff_core::store::{OutboxAdmin, QuarantineReason, Which};
use sendoff_core::worker::{HandlingState, Isolation, Subscriber, message_details};
use sendoff_core::{Message, Worker};
use sendoff_stores::mysql::{self, MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{self, PostgresOptions, PostgresStore, SchemaName};
use sendoff_stores::sqlite::{self, SqliteOptions, SqliteStore};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Executor};

const TABLE: &str = "CREATE TABLE work (name varchar(20) NOT NULL)";
const ROWS: &str = "SELECT name FROM work ORDER BY name";

/// An application's own error type.
#[derive(Debug)]
struct Wrapper(HandlerError);

impl std::fmt::Display for Wrapper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("billing failed")
    }
}

impl std::error::Error for Wrapper {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.0.cause())
    }
}

/// Runs SQL on another connection to the message's database. Returns `None` if it fails.
fn elsewhere(message: &Message, sql: &str) -> Option<String> {
    let url = message.headers().get("url").unwrap();
    if message.topic() == "mysql" {
        return mysql_execute(url, sql).ok();
    }
    let output = Command::new("psql").args([url, "-XAtc", sql]).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

fn end_sessions(message: &Message) {
    let statements = match message.topic() {
        "mysql" => {
            "SELECT concat('KILL ', id) FROM information_schema.processlist WHERE db = database() AND id <> connection_id()"
        }
        _ => {
            "SELECT format('SELECT pg_terminate_backend(%s, 60000)', pid) FROM pg_stat_activity
              WHERE datname = current_database() AND pid <> pg_backend_pid()"
        }
    };
    for statement in elsewhere(message, statements).unwrap().lines() {
        elsewhere(message, statement);
    }
}

/// A plain read that fails unless the condition holds, because its subquery then has two rows.
fn expect(condition: &str) -> (String, bool) {
    (format!("SELECT (SELECT 1 UNION SELECT 2 FROM (SELECT 1) one WHERE NOT ({condition}))"), false)
}

/// The steps of this delivery. A worker's retry has the same message as its first attempt.
fn steps(message: &Message) -> Vec<String> {
    static BEGUN: std::sync::Mutex<Vec<String>> = std::sync::Mutex::new(Vec::new());
    let steps = String::from_utf8_lossy(message.body());
    // After a late acknowledgement, the handler runs again within the same attempt.
    if message.source() == "worker" && !steps.contains("acknowledge late") {
        let mut begun = BEGUN.lock().unwrap();
        if begun.iter().any(|id| id == message.id()) {
            return vec!["write retry".to_owned()];
        }
        begun.push(message.id().to_owned());
    }
    serde_json::from_str(
        &steps.replace(r#""expect serializable""#, r#""read", "expect serializable""#),
    )
    .unwrap()
}

/// A step's statement, and whether the handler ignores its error.
fn statement(step: &str, message: &Message) -> Result<(String, bool), HandlerError> {
    if let Some(name) = step.strip_prefix("write ") {
        // This row may follow the transaction's end, when the store's connections have no search path.
        let table =
            if (name, message.topic()) == ("b", "postgres") { "public.work" } else { "work" };
        return Ok((format!("INSERT INTO {table} VALUES ('{name}')"), false));
    }
    let sql = match (step, message.topic()) {
        ("throw", _) => return Err(HandlerError::retry("not now")),
        ("throw connection error", _) => {
            return Err(std::io::Error::from(std::io::ErrorKind::ConnectionReset).into());
        }
        ("reject", _) => return Err(HandlerError::permanent("never")),
        ("reject, wrapped", _) => return Err(Wrapper(HandlerError::permanent("never")).into()),
        ("postpone, wrapped", _) => {
            return Err(Wrapper(HandlerError::retry_after(Duration::from_millis(50))).into());
        }
        ("see a later commit", _) => {
            elsewhere(message, "INSERT INTO work VALUES ('other')").unwrap();
            return Ok(expect("EXISTS (SELECT 1 FROM work WHERE name = 'other')"));
        }
        ("read", _) => "SELECT * FROM company",
        ("expect serializable", "postgres") => {
            return Ok(expect("current_setting('transaction_isolation') = 'serializable'"));
        }
        // Only at this level does a plain read lock its rows.
        ("expect serializable", "mysql") => {
            let is_locked = elsewhere(message, "SELECT * FROM company FOR UPDATE NOWAIT").is_none();
            return Ok(expect(&is_locked.to_string()));
        }
        ("lose every connection", _) => {
            end_sessions(message);
            "SELECT 1"
        }
        ("real begin", _) => "BEGIN",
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
    ($tx:ident, $message:ident, |$sql:ident| $execute:expr) => {
        run_steps!(
            $message,
            |$sql| $execute,
            Barriers::new().ack($tx, "ended", "a", Outcome::ok()).await
        )
    };
    ($message:ident, |$sql:ident| $execute:expr, $ack:expr) => {{
        for step in steps($message) {
            if step == "acknowledge late" {
                $ack?;
                continue;
            }
            let ($sql, ignores_error) = statement(&step, $message)?;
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
        "reject" | "worker" | "serializable" => true,
        "context" | "deferred commits" | "commit callbacks" | "timeout" | "batches"
        | "outer transaction" => false,
        other => panic!("unknown need {other}"),
    }
}

/// What the first delivery and its retry report, and the rows at the end.
///
/// Every Rust driver accepts statements after a rollback.
fn outcomes(case: &Value) -> (&str, &str, &Value) {
    if let Some(rows) = case.get("alone") {
        return ("rejected", "rejected", rows);
    }
    (case["first"].as_str().unwrap(), case["retry"].as_str().unwrap_or("applied"), &case["rows"])
}

/// After an early commit, a worker runs the handler again only when an operator has requeued the message.
async fn check_requeue_in_worker(
    store: &Store,
    driver: &Arc<dyn Step>,
    database: &str,
    query: &impl AsyncFn(&'static str) -> Vec<String>,
) {
    let steps = r#"["write a", "real commit", "throw"]"#;
    let message = Message::builder("worker", database).body(steps).build().unwrap();
    let id = message.id().to_owned();
    store.admin().send_all(&[message]).await.unwrap();

    let reaches = async |state: HandlingState| {
        loop {
            let details = message_details(store, "worker", &id, false).await.unwrap();
            if details.is_some_and(|details| details.message.state == state) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let check = async {
        reaches(HandlingState::Quarantined).await;
        assert_eq!(query(ROWS).await, ["a"]);

        store.admin().requeue(&Which::All).await.unwrap();
        reaches(HandlingState::Handled).await;
        assert_eq!(query(ROWS).await, ["a", "retry"]);
        drop(stop);
    };

    let billing = Subscriber::new("billing", [">"], Arc::clone(driver)).unwrap();
    let worker = Worker::builder(store).unwrap().subscribe(billing).build().unwrap();
    let running = worker.run(async move { stopped.await.unwrap_or_default() });
    let both = async { tokio::join!(running, check) };
    tokio::time::timeout(Duration::from_secs(120), both).await.unwrap();
    query("DELETE FROM work").await;
}

/// The same holds for a message that a consumer has quarantined.
async fn check_requeue_in_inbox(store: &Store, driver: &Arc<dyn Step>, database: &str) {
    let consumer = ConsumerName::new("shipping").unwrap();
    let message = |steps: &'static str| {
        Message::builder("shop", database).id("early").body(steps).build().unwrap()
    };
    let failing = message(r#"["real commit", "throw"]"#);
    driver.handle(&consumer, &failing).await.unwrap_err();
    let refusal = driver.handle(&consumer, &message("[]")).await;
    assert!(matches!(refusal, Err(StepError::Handler(error)) if error.is_permanent()));

    let inbox = store.inbox().unwrap();
    let entry = QuarantineEntry {
        consumer: consumer.clone(),
        message: failing,
        reason: QuarantineReason::Permanent,
        error: String::new(),
        attempts: 2,
    };
    inbox.set_aside(&entry).await.unwrap();
    let all = WhichDelivery { consumer: None, which: Which::All };
    assert_eq!(inbox.requeue_deliveries(&all).await.unwrap(), 1);

    assert_eq!(driver.handle(&consumer, &message("[]")).await.unwrap(), Handled::First);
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

/// Runs a worker until the message is applied, and returns what its first attempt reported.
async fn in_worker(store: &Store, billing: Subscriber, message: Message) -> &'static str {
    let id = message.id().to_owned();
    store.admin().send_all(&[message]).await.unwrap();
    let deliveries = store.deliveries().unwrap();
    let mut ended = None;
    let until_ended = async {
        while ended.is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            ended =
                deliveries.history(HistoryOf::Id(&id), i64::MAX, 1).await.unwrap_or_default().pop();
        }
    };
    let worker = Worker::builder(store).unwrap().subscribe(billing).build().unwrap();
    tokio::time::timeout(Duration::from_secs(120), worker.run(until_ended)).await.unwrap();
    match ended.unwrap().last_error {
        None => "applied",
        Some(error) if error.starts_with("the handler asked for a retry") => "postponed",
        Some(_) => "failed",
    }
}

async fn with_cancelled_barrier(url: &str) -> Store {
    let store = sendoff_stores::store_drivers().open(url, &Options::default()).unwrap();
    let (admin, barriers) = (store.barriers().unwrap(), Barriers::new());
    let plan = barriers.plan("ended").unwrap().members(["a"]).build().unwrap();
    admin.create_barrier(&plan).await.unwrap().unwrap();
    admin.change_barrier(&barriers.id("ended").unwrap(), &Change::Cancel).await.unwrap().unwrap();
    store
}

async fn run_cases(
    url: &str,
    drivers: &[Arc<dyn Step>],
    query: impl AsyncFn(&'static str) -> Vec<String>,
) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/handler-cases.json");
    let table: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let consumer = ConsumerName::new("billing").unwrap();
    let (database, store) = (url.split(':').next().unwrap(), with_cancelled_barrier(url).await);
    query(TABLE).await;
    query("CREATE TABLE company AS SELECT 1 AS id").await;
    check_claims(database, drivers, &query).await;
    for (index, driver) in drivers.iter().enumerate() {
        for case in table["cases"].as_array().unwrap() {
            if !case["needs"].as_array().unwrap().iter().all(|need| holds(need, database)) {
                continue;
            }
            let id = format!("driver {index} {}", case["name"]);
            let needs = |need: &str| case["needs"].as_array().unwrap().contains(&need.into());
            if needs("worker") || needs("serializable") {
                let mut billing = Subscriber::new("billing", [">"], Arc::clone(driver)).unwrap();
                if needs("serializable") {
                    billing = billing.isolation(Isolation::Serializable);
                }
                let message = Message::builder("worker", database).header("url", url);
                let message = message.body(case["steps"].to_string()).build().unwrap();
                assert_eq!(in_worker(&store, billing, message).await, case["first"], "{id}");
                assert_eq!(Value::from(query(ROWS).await), case["rows"], "{id}");
                query("DELETE FROM work").await;
                continue;
            }
            let (expected, retry, rows) = outcomes(case);
            let deliver = async |steps: &str| {
                let message = Message::builder("shop", database)
                    .header("url", url)
                    .id(&id)
                    .body(steps.to_owned());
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
            assert_eq!(first, expected, "{id}");
            if first == "failed" {
                assert_eq!(deliver(r#"["write retry"]"#).await, retry, "{id}");
            }
            if first != "rejected" && retry != "rejected" {
                assert_eq!(deliver(r#"["write again"]"#).await, "skipped", "{id}");
            }
            assert_eq!(Value::from(query(ROWS).await), *rows, "{id}");
            query("DELETE FROM work").await;
        }
    }

    if database != "postgres" {
        check_requeue_in_worker(&store, &drivers[0], database, &query).await;
        check_requeue_in_inbox(&store, &drivers[0], database).await;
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
            Box::pin(async move { run_steps!(tx, message, |sql| tx.batch_execute(&sql).await) })
        }),
        postgres::step::steps_by_deadpool(deadpool, SchemaName::default(), |tx, message| {
            Box::pin(async move { run_steps!(tx, message, |sql| tx.batch_execute(&sql).await) })
        }),
        postgres::step::steps_by_sqlx(connect().await, SchemaName::default(), |tx, message| {
            Box::pin(
                async move { run_steps!(tx, message, |sql| tx.execute(AssertSqlSafe(sql)).await) },
            )
        }),
    ];
    let pool = connect().await;
    let query = async |sql| sqlx::query_scalar(sql).fetch_all(&pool).await.unwrap();
    query("CREATE TABLE deferred (n int UNIQUE INITIALLY DEFERRED)").await;
    run_cases(&url, &drivers, query).await;
}

#[tokio::test]
async fn on_mysql() {
    let url = fresh_mysql_database().unwrap();
    MySqlStore::open(&url, &MySqlOptions::default()).unwrap().migrate().await.unwrap();
    let connect = async || sqlx::MySqlPool::connect(&url).await.unwrap();
    let drivers = [
        mysql::steps_by_mysql_async(mysql_async::Pool::new(url.as_str()), |tx, message| {
            Box::pin(async move { run_steps!(tx, message, |sql| tx.query_drop(sql).await) })
        }),
        mysql::steps_by_sqlx(connect().await, |tx, message| {
            Box::pin(
                async move { run_steps!(tx, message, |sql| tx.execute(AssertSqlSafe(sql)).await) },
            )
        }),
    ];
    let pool = connect().await;
    let query = async |sql| sqlx::query_scalar(sql).fetch_all(&pool).await.unwrap();
    run_cases(&url, &drivers, query).await;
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
            run_steps!(
                message,
                |sql| tx.execute_batch(&sql),
                Barriers::new().ack_blocking(tx, "ended", "a", Outcome::ok())
            )
        }),
        sqlite::steps_by_sqlx(connect().await, |tx, message| {
            Box::pin(
                async move { run_steps!(tx, message, |sql| tx.execute(AssertSqlSafe(sql)).await) },
            )
        }),
    ];
    let pool = connect().await;
    let query = async |sql| sqlx::query_scalar(sql).fetch_all(&pool).await.unwrap();
    run_cases(&format!("sqlite:{}", path.display()), &drivers, query).await;
}
