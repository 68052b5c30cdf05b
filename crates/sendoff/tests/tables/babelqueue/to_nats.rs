//! End to end: a table written by PHP and Rust, through Sendoff's relay, to JetStream.

use futures_util::StreamExt;
use sendoff::babelqueue::Envelope;
use sendoff::babelqueue::outbox::{EnvelopeRows, Outbox};
use sendoff::json::Json;
use sendoff::nats::{NatsOptions, NatsPublisher};
use sendoff::relay::{OnceEnd, RowLockRelay};
use sendoff::sqlite::SqliteEnvelopes;
use sendoff_conformance::servers::Nats;
use sendoff_stores::{Layout, TableQuery};

use crate::tables::fixture::{Database, Table};
use crate::tables::running::settings;

/// An envelope from a PHP producer, with its own key order, a big number and an unknown key.
const OF_PHP: &str = r#"{"job":"urn:babel:orders:created","trace_id":"trace-abc-123","data":{"n":123456789012345678901234567890,"name":"Café ☕"},"meta":{"id":"php-1","queue":"orders","lang":"php","schema_version":1,"created_at":1749132727000},"attempts":0,"x_tenant":"t-7"}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn babelqueue_on_sqlite_arrives_in_jetstream_byte_for_byte_with_its_projection() {
    let nats = Nats::start().unwrap();
    let db = Database::sqlite();
    let table = db.layout(&Layout::babelqueue(), EnvelopeRows::default());
    table.migrate().await.unwrap();
    db.execute(&format!(
        "INSERT INTO babelqueue_outbox (queue, body, created_at) VALUES ('orders', '{OF_PHP}', \
             CURRENT_TIMESTAMP)"
    ))
    .await;
    let data = Json::parse(br#"{"item":"a lamp"}"#).unwrap();
    let ours = Envelope::make("urn:babel:orders:created", data, "mail", Some("t-1")).unwrap();
    let mut connection = db.connection();
    connection.execute_batch("BEGIN IMMEDIATE").unwrap();
    Outbox::new(SqliteEnvelopes::new(&mut connection)).write(&ours).await.unwrap();
    connection.execute_batch("COMMIT").unwrap();

    let url = format!("{}/BABEL?create=true", nats.url());
    let publisher = std::sync::Arc::new(NatsPublisher::new(&url, NatsOptions::default()).unwrap());
    for _ in 0..2 {
        let relay = RowLockRelay::builder(table.claims(), publisher.clone()).settings(settings());
        let once = relay.build().unwrap().run_until_drained(std::future::pending()).await.unwrap();
        assert_eq!(once.end, OnceEnd::Drained);
        // Simulate a crash between publish and mark. The stream deduplicates by id.
        db.execute("UPDATE babelqueue_outbox SET status = 'pending'").await;
    }

    let stream = async_nats::jetstream::new(async_nats::connect(nats.url()).await.unwrap());
    let stream = stream.get_stream("BABEL").await.unwrap();
    let consumer = stream
        .create_consumer(async_nats::jetstream::consumer::pull::Config::default())
        .await
        .unwrap();
    let mut arrived = consumer.fetch().max_messages(10).messages().await.unwrap();
    let mut messages = Vec::new();
    while let Some(message) = arrived.next().await {
        messages.push(message.unwrap());
    }
    let subjects: Vec<&str> = messages.iter().map(|message| message.subject.as_str()).collect();
    assert_eq!(subjects, ["BABEL.orders", "BABEL.mail"], "each one time, in the table's order");
    assert_eq!(messages[0].payload, OF_PHP.as_bytes());
    assert_eq!(messages[1].payload, ours.encode());
    let header = |at: usize, name: &str| {
        let headers = messages[at].headers.as_ref().unwrap();
        headers.get(name).map(|value| value.as_str().to_owned()).unwrap_or_default()
    };
    for (name, value) in [
        ("bq-job", "urn:babel:orders:created"),
        ("bq-trace-id", "trace-abc-123"),
        ("bq-message-id", "php-1"),
        ("bq-schema-version", "1"),
        ("bq-source-lang", "php"),
        ("bq-attempts", "0"),
    ] {
        assert_eq!(header(0, name), value, "{name}");
    }
    assert_eq!(header(1, "bq-trace-id"), "t-1");
    assert!(header(0, "Nats-Msg-Id").contains("php-1"));

    let Table::Sqlite(engine) = &table else { unreachable!() };
    let failing =
        sendoff_stores::TableAdmin::table_rows(engine.as_ref(), &TableQuery::Failing(10)).await;
    assert_eq!(failing.unwrap(), []);
}
