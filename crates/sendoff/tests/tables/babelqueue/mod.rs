//! BabelQueue's outbox table on real databases. The numbered tests match those of its SDKs. The
//! tests at the end run Sendoff's relay on that table.

mod store;
#[cfg(feature = "nats")]
mod to_nats;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use sendoff::ErrorKind;
use sendoff::babelqueue::Envelope;
use sendoff::babelqueue::outbox::{
    EnvelopeRows, Outbox, OutboxRecord, OutboxRelay, OutboxRelayCounters, OutboxStore,
    OutboxTransport, RelayOptions, Sleeper, TransportError,
};
use sendoff::json::Json;
use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::postgres::PostgresEnvelopes;
use sendoff::relay::RowLockRelay;
use sendoff::sqlite::SqliteEnvelopes;
use sendoff_core::publisher::PublishError;
use sendoff_stores::Layout;

use crate::tables::fixture::{Database, Table};
use crate::tables::running::settings;
use store::Store;

on_both!(
    a01_write_stores_the_encoded_bytes_and_captures_the_queue,
    a02_the_queue_falls_back_to_default,
    a03_flush_publishes_and_marks,
    a04_the_published_bytes_are_the_stored_ones,
    a05_a_failing_row_stays_and_later_rows_are_published,
    a06_drain_retries_across_passes,
    a07_drain_stops_when_only_failing_rows_remain,
    a08_the_backoff_grows_by_steps_up_to_its_cap,
    a09_fetch_gives_the_oldest_first_and_keeps_to_its_limit,
    a10_drain_goes_through_all_batches,
    a11_an_empty_outbox_is_zero,
    a12_only_a_failed_row_records_the_brokers_error,
    unknown_ids_and_no_ids_change_nothing,
    a_row_is_there_if_and_only_if_the_callers_transaction_committed,
    sendoffs_relay_publishes_the_table_and_leaves_it_as_its_programs_expect,
    the_table_goes_up_and_down,
);

/// A transport that fails as scripted and records the messages it accepts.
#[derive(Clone, Default)]
struct Broker {
    taken: Arc<Mutex<Vec<(String, Bytes)>>>,
    refusals: Arc<Mutex<VecDeque<bool>>>,
    refuses: Option<Bytes>,
}

impl Broker {
    fn bodies(&self) -> Vec<Vec<u8>> {
        self.taken.lock().unwrap().iter().map(|(_, body)| body.to_vec()).collect()
    }
}

impl OutboxTransport for Broker {
    async fn publish(&mut self, queue: &str, body: &Bytes) -> Result<(), TransportError> {
        let refused = self.refusals.lock().unwrap().pop_front().unwrap_or(false);
        if refused || self.refuses.as_ref() == Some(body) {
            return Err("broker refused".into());
        }
        self.taken.lock().unwrap().push((queue.to_owned(), body.clone()));
        Ok(())
    }
}

/// Records the requested sleeps.
#[derive(Clone, Default)]
struct Sleeps(Arc<Mutex<Vec<Duration>>>);

impl Sleeps {
    fn ms(&self) -> Vec<u128> {
        self.0.lock().unwrap().iter().map(Duration::as_millis).collect()
    }
}

impl Sleeper for Sleeps {
    async fn sleep(&mut self, wait: Duration) {
        self.0.lock().unwrap().push(wait);
    }
}

fn envelope(number: i64) -> Envelope {
    let data = Json::parse(format!(r#"{{"n":{number}}}"#).as_bytes()).unwrap();
    Envelope::make("urn:babel:orders:created", data, "orders", None).unwrap()
}

fn table(db: &Database) -> Table {
    db.layout(&Layout::babelqueue(), EnvelopeRows::default())
}

/// Creates the table and writes `count` envelopes.
async fn filled(db: &Database, count: i64) -> (Store, Vec<Envelope>) {
    table(db).migrate().await.unwrap();
    let mut store = match db.is_postgres() {
        true => Store::Postgres(db.client().await),
        false => Store::Sqlite(db.connection()),
    };
    let envelopes: Vec<_> = (1..=count).map(envelope).collect();
    for envelope in &envelopes {
        Outbox::new(&mut store).write(envelope).await.unwrap();
    }
    (store, envelopes)
}

/// id, status, attempts and the last error of each row.
async fn rows(db: &Database) -> String {
    db.read("SELECT id, status, attempts, last_error FROM babelqueue_outbox ORDER BY id").await
}

fn counters(published: usize, failed: usize) -> OutboxRelayCounters {
    OutboxRelayCounters { published, failed }
}

async fn a01_write_stores_the_encoded_bytes_and_captures_the_queue(db: Database) {
    let (mut store, _) = filled(&db, 0).await;
    let one = envelope(1);
    let id = Outbox::new(&mut store).write(&one).await.unwrap();
    let records = store.fetch_unpublished(10).await.unwrap();
    assert_eq!(records.len(), 1);
    assert_eq!((&records[0].id, &records[0].body[..]), (&id, &one.encode()[..]));
    assert_eq!((records[0].queue.as_str(), records[0].attempts), ("orders", 0));
    assert_eq!((id.as_str(), id == one.id()), ("1", false));
}

async fn a02_the_queue_falls_back_to_default(db: Database) {
    let (mut store, _) = filled(&db, 0).await;
    for queue in ["", "  "] {
        let body = format!(r#"{{"job":"urn:a","meta":{{"queue":"{queue}"}}}}"#);
        let blank = Envelope::decode(body.as_bytes()).unwrap();
        Outbox::new(&mut store).write(&blank).await.unwrap();
    }
    let records = store.fetch_unpublished(10).await.unwrap();
    assert_eq!(records.len(), 2);
    assert!(records.iter().all(|record| record.queue == "default"), "{records:?}");
}

async fn a03_flush_publishes_and_marks(db: Database) {
    let (store, _) = filled(&db, 1).await;
    let mut relay = OutboxRelay::new(Broker::default(), store);
    let done = relay.flush().await.unwrap();
    assert_eq!((done, done.attempted()), (counters(1, 0), 1));
    assert_eq!(rows(&db).await, "1|published|0|-");
    let times = "SELECT published_at IS NOT NULL AND failed_at IS NULL FROM babelqueue_outbox";
    assert!(["t", "1"].contains(&db.read(times).await.as_str()));
}

async fn a04_the_published_bytes_are_the_stored_ones(db: Database) {
    let (mut store, envelopes) = filled(&db, 1).await;
    // Bytes are preserved even if Sendoff would have encoded them differently.
    let odd = r#" { "urn": "é\u00e9", "n": 1.00 , "n": 2 } "#;
    store.save(odd.as_bytes(), "odd").await.unwrap();
    let broker = Broker::default();
    OutboxRelay::new(broker.clone(), store).flush().await.unwrap();
    assert_eq!(broker.bodies(), [envelopes[0].encode(), odd.as_bytes().to_vec()]);
    let read = Envelope::decode(&broker.bodies()[0]).unwrap();
    assert_eq!(read.trace_id(), envelopes[0].trace_id());
}

async fn a05_a_failing_row_stays_and_later_rows_are_published(db: Database) {
    let (store, envelopes) = filled(&db, 3).await;
    let broker = Broker { refuses: Some(envelopes[0].encode().into()), ..Broker::default() };
    let mut relay = OutboxRelay::new(broker.clone(), store).with_sleeper(Sleeps::default());
    assert_eq!(relay.flush().await.unwrap(), counters(2, 1));
    assert_eq!(rows(&db).await, "1|pending|1|broker refused\n2|published|0|-\n3|published|0|-");
    assert_eq!(broker.bodies(), [envelopes[1].encode(), envelopes[2].encode()]);
}

async fn a06_drain_retries_across_passes(db: Database) {
    let (store, _) = filled(&db, 2).await;
    let broker = Broker::default();
    broker.refusals.lock().unwrap().push_back(true);
    let mut relay = OutboxRelay::new(broker, store).with_sleeper(Sleeps::default());
    assert_eq!(relay.drain(0).await.unwrap(), counters(2, 1));
    assert_eq!(rows(&db).await, "1|published|1|broker refused\n2|published|0|-");
}

async fn a07_drain_stops_when_only_failing_rows_remain(db: Database) {
    let (store, envelopes) = filled(&db, 1).await;
    let broker = Broker { refuses: Some(envelopes[0].encode().into()), ..Broker::default() };
    let sleeps = Sleeps::default();
    let mut relay = OutboxRelay::new(broker, store).with_sleeper(sleeps.clone());
    assert_eq!(relay.drain(0).await.unwrap(), counters(0, 1));
    assert_eq!(sleeps.ms(), [50]);
}

async fn a08_the_backoff_grows_by_steps_up_to_its_cap(db: Database) {
    for (step, cap, expected) in
        [(100, 250, vec![100, 200, 250, 250]), (10, 35, vec![10, 20, 30, 35, 35])]
    {
        let (store, _) = filled(&db, 0).await;
        db.execute("DELETE FROM babelqueue_outbox").await;
        let (mut store, one) = (store, envelope(1));
        Outbox::new(&mut store).write(&one).await.unwrap();
        let broker = Broker { refuses: Some(one.encode().into()), ..Broker::default() };
        let sleeps = Sleeps::default();
        let options = RelayOptions {
            backoff_step: Duration::from_millis(step),
            backoff_cap: Duration::from_millis(cap),
            ..RelayOptions::default()
        };
        let relay = OutboxRelay::with_options(broker, store, options);
        let mut relay = relay.with_sleeper(sleeps.clone());
        for _ in &expected {
            relay.flush().await.unwrap();
        }
        let attempts = db.read("SELECT attempts FROM babelqueue_outbox").await;
        assert_eq!(attempts, expected.len().to_string());
        assert_eq!(sleeps.ms(), expected);
    }
}

async fn a09_fetch_gives_the_oldest_first_and_keeps_to_its_limit(db: Database) {
    let (mut store, envelopes) = filled(&db, 3).await;
    let records = store.fetch_unpublished(2).await.unwrap();
    let ids: Vec<_> = records.iter().map(|record| record.id.as_str()).collect();
    assert_eq!(ids, ["1", "2"]);
    assert_eq!(records[1].body, envelopes[1].encode());
    assert!(store.fetch_unpublished(0).await.unwrap().is_empty());
}

async fn a10_drain_goes_through_all_batches(db: Database) {
    let (store, envelopes) = filled(&db, 5).await;
    let broker = Broker::default();
    let options = RelayOptions { batch: 2, ..RelayOptions::default() };
    let mut relay = OutboxRelay::with_options(broker.clone(), store, options);
    assert_eq!(relay.drain(0).await.unwrap(), counters(5, 0));
    assert_eq!(broker.bodies(), envelopes.iter().map(Envelope::encode).collect::<Vec<_>>());
}

async fn a11_an_empty_outbox_is_zero(db: Database) {
    let (store, _) = filled(&db, 0).await;
    let mut relay = OutboxRelay::new(Broker::default(), store);
    assert_eq!(relay.flush().await.unwrap(), counters(0, 0));
    assert_eq!(relay.drain(0).await.unwrap().attempted(), 0);
}

async fn a12_only_a_failed_row_records_the_brokers_error(db: Database) {
    let (store, envelopes) = filled(&db, 3).await;
    let broker = Broker { refuses: Some(envelopes[1].encode().into()), ..Broker::default() };
    let mut relay = OutboxRelay::new(broker, store).with_sleeper(Sleeps::default());
    relay.flush().await.unwrap();
    assert_eq!(rows(&db).await, "1|published|0|-\n2|pending|1|broker refused\n3|published|0|-");
}

async fn unknown_ids_and_no_ids_change_nothing(db: Database) {
    let (mut store, _) = filled(&db, 1).await;
    store.mark_published(&[]).await.unwrap();
    store.mark_published(&["9".to_owned(), "ob-1".to_owned()]).await.unwrap();
    store.mark_failed("9", "x").await.unwrap();
    store.mark_failed("ob-1", "x").await.unwrap();
    assert_eq!(rows(&db).await, "1|pending|0|-");
    // The error text is truncated to fit the column.
    store.mark_failed("1", &"é".repeat(600)).await.unwrap();
    let length = db.read("SELECT length(last_error) FROM babelqueue_outbox").await;
    assert_eq!(length, "500");
}

async fn a_row_is_there_if_and_only_if_the_callers_transaction_committed(db: Database) {
    let (store, _) = filled(&db, 0).await;
    for commits in [false, true] {
        match &store {
            Store::Postgres(_) => {
                let mut client = db.client().await;
                let transaction = client.transaction().await.unwrap();
                let mut outbox = Outbox::new(PostgresEnvelopes::new(&transaction));
                outbox.write(&envelope(1)).await.unwrap();
                if commits {
                    transaction.commit().await.unwrap();
                }
            }
            Store::Sqlite(_) => {
                let mut connection = db.connection();
                connection.execute_batch("BEGIN IMMEDIATE").unwrap();
                let mut outbox = Outbox::new(SqliteEnvelopes::new(&mut connection));
                outbox.write(&envelope(1)).await.unwrap();
                connection.execute_batch(if commits { "COMMIT" } else { "ROLLBACK" }).unwrap();
            }
        }
        let count = db.read("SELECT count(*) FROM babelqueue_outbox").await;
        assert_eq!(count, if commits { "1" } else { "0" });
    }
}

#[tokio::test]
async fn two_relays_on_transactions_do_not_publish_the_same_row() {
    let db = Database::postgres().await;
    filled(&db, 3).await;
    let (mut one, mut two) = (db.client().await, db.client().await);
    let (one, two) = (one.transaction().await.unwrap(), two.transaction().await.unwrap());
    let first = PostgresEnvelopes::new(&one).fetch_unpublished(2).await.unwrap();
    let second = PostgresEnvelopes::new(&two).fetch_unpublished(2).await.unwrap();
    let ids = |records: &[OutboxRecord]| records.iter().map(|r| r.id.clone()).collect::<Vec<_>>();
    assert_eq!((ids(&first), ids(&second)), (vec!["1".into(), "2".into()], vec!["3".into()]));
}

async fn sendoffs_relay_publishes_the_table_and_leaves_it_as_its_programs_expect(db: Database) {
    let (mut store, envelopes) = filled(&db, 3).await;
    // A body that is not an envelope is published unchanged.
    store.save(b"no envelope", " ").await.unwrap();
    let target = MemoryPublisher::new();
    let id = |at: usize| On::Id(envelopes[at].id().to_owned());
    target.next(1, id(1), Act::Refuse(PublishError::failed("not now")));
    target.next(1, id(2), Act::Refuse(PublishError::permanent("too odd")));
    let relay = RowLockRelay::builder(table(&db).claims(), Arc::new(target.clone()))
        .settings(settings())
        .build()
        .unwrap();
    relay.run_until_drained(std::future::pending()).await.unwrap();
    assert_eq!(
        rows(&db).await,
        "1|published|0|-\n2|published|1|not now\n3|parked|1|permanent: too odd\n4|published|0|-"
    );
    let times = "SELECT count(published_at), count(failed_at) FROM babelqueue_outbox";
    assert_eq!(db.read(times).await, "3|2");
    let [one, two, odd] = &target.deliveries()[..] else { panic!("{:?}", target.ids()) };
    assert_eq!((one.message.id(), two.message.id()), (envelopes[0].id(), envelopes[1].id()));
    assert_eq!((one.message.topic(), one.message.source()), ("orders", "babelqueue"));
    assert_eq!(one.message.headers().get("bq-job"), Some("urn:babel:orders:created"));
    assert_eq!(one.message.body(), &envelopes[0].encode());
    assert_eq!((odd.message.id(), odd.message.topic()), ("row-4", "default"));
    assert_eq!(&odd.message.body()[..], b"no envelope");
}

async fn the_table_goes_up_and_down(db: Database) {
    let (_, _) = filled(&db, 1).await;
    let table = table(&db);
    assert_eq!(table.migrate_down().await.unwrap_err().kind(), ErrorKind::Invalid);
    db.execute("UPDATE babelqueue_outbox SET status = 'published', published_at = created_at")
        .await;
    table.migrate_down().await.unwrap();
    assert_eq!(table.verify().await.unwrap_err().kind(), ErrorKind::SchemaMissing);
}
