//! An engine of the user's own statements.

use std::sync::Arc;

use mysql_async::TxOpts;
use sendoff_core::store::MessageRows;
use sendoff_core::{ErrorKind, Message, Outbox};
use sendoff_stores::Engine;
use sendoff_stores::mysql::{MySqlEngine, MySqlOptions};

use super::{Database, drain};

fn events() -> Engine {
    Engine {
        emit: "INSERT INTO events (source, id, header, body) VALUES (:source, :id, :header, :data)"
            .into(),
        claim_row:
            r#"SELECT seq, id, JSON_VALUE(header, '$."ce-type"[0]') AS topic, body FROM events
            WHERE failed IS NULL ORDER BY seq LIMIT :rows_max FOR UPDATE SKIP LOCKED"#
                .into(),
        mark_published: "DELETE FROM `events` WHERE seq = :seq # it's :done".into(),
        quarantine: r#"UPDATE events SET failed = CONCAT("\":", :reason) WHERE seq = :seq"#.into(),
        count: Some("SELECT COUNT(*) AS pending FROM events WHERE failed IS NULL".into()),
        ..Engine::named("events")
    }
}

fn open(database: &Database, engine: &Engine) -> Arc<MySqlEngine> {
    database.sql(
        "CREATE TABLE IF NOT EXISTS events (seq INT AUTO_INCREMENT PRIMARY KEY, source VARCHAR(99), \
             id VARCHAR(99), header JSON, body BLOB, failed TEXT, UNIQUE (source, id)) CHARSET utf8mb4",
    );
    let rows = MessageRows::of_source("shop");
    Arc::new(MySqlEngine::open(&database.0, &MySqlOptions::default(), engine, rows).unwrap())
}

fn message(id: &str, body: &'static [u8]) -> Message {
    Outbox::new("shop").message("orders").id(id).body(body).build().unwrap()
}

#[tokio::test]
async fn messages_are_emitted_all_or_none_and_relayed_unchanged() {
    let database = Database::new();
    let engine = open(&database, &events());
    engine.verify().await.unwrap();
    let (outbox, mut connection) = (Outbox::new("shop"), database.connect().await);
    let sent = [message(r"it's \", b"\xff\0'"), message("two", "🎪".as_bytes())];
    let mut transaction = engine.on(connection.start_transaction(TxOpts::new()).await.unwrap());
    outbox.send_all(&mut transaction, &sent).await.unwrap();
    let with_duplicate = [message("three", b""), message("two", b"")];
    let error = outbox.send_all(&mut transaction, &with_duplicate).await.unwrap_err();
    assert!(error.to_string().contains("Duplicate"), "{error}");
    transaction.into_inner().commit().await.unwrap();

    let arrived = drain(&engine).await.1.deliveries();
    let parts = |message: &Message| (message.id().to_owned(), message.body().clone());
    let arrived: Vec<_> = arrived.iter().map(|delivery| parts(&delivery.message)).collect();
    assert_eq!(arrived, sent.each_ref().map(parts));
    assert_eq!(database.sql("SELECT COUNT(*) FROM events"), "0");
}

#[cfg(feature = "sqlx-0_9-mysql")]
#[tokio::test]
async fn sqlx_emits_in_its_transaction() {
    use sqlx::Connection;
    let database = Database::new();
    let engine = open(&database, &events());
    let mut connection = sqlx::MySqlConnection::connect(&database.0).await.unwrap();
    for (id, commits) in [("dropped", false), ("kept", true)] {
        let mut transaction = engine.on(connection.begin().await.unwrap());
        Outbox::new("shop").send(&mut transaction, &message(id, b"x")).await.unwrap();
        let transaction = transaction.into_inner();
        if commits { transaction.commit().await } else { transaction.rollback().await }.unwrap();
    }
    assert_eq!(drain(&engine).await.1.ids(), ["kept"]);
}

#[tokio::test]
async fn verify_names_every_faulty_statement() {
    let broken = Engine {
        claim_row: "SELECT seq, id FROM events".into(),
        mark_published: "DELETE FROM nowhere WHERE seq = :seq".into(),
        count: Some("SELEKT 1".into()),
        ..events()
    };
    let error = open(&Database::new(), &broken).verify().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SchemaMissing);
    for part in ["no column topic", "mark_published: ", "nowhere", "count: "] {
        assert!(error.to_string().contains(part), "{part}: {error}");
    }
}
