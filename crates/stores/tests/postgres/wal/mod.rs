//! A relay that reads logical replication. Each test has its own server.

mod coverage;
mod decoding;
mod emit;
mod failures;
mod once;
mod setup;
mod spilling;
mod waits;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use sendoff_conformance::servers::{Postgres, PostgresConfig};
use sendoff_core::Relay;
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::relay::{Backoff, Once, OnceEnd, RelayCounters, RelaySettings};
use sendoff_core::store::{Finding, Grade, MessageRows};
use sendoff_stores::postgres::{PostgresStore, WalInit, WalOptions, WalStore};
use sendoff_stores::{Layout, Mapping};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::postgres::fixture::{connect, open};

const TIMEOUT: Duration = Duration::from_secs(90);
const TABLE: &str = "CREATE TABLE outboxevent \
    (id text, aggregateid text, aggregatetype text DEFAULT 'order', type text, payload text)";

fn config() -> PostgresConfig {
    let settings = [("wal_level", "logical"), ("max_prepared_transactions", "2")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    PostgresConfig { settings, ..PostgresConfig::default() }
}

fn store_of(outbox: PostgresStore, options: WalOptions) -> Arc<WalStore> {
    mapped_store(outbox, Mapping::debezium(), options)
}

fn mapped_store(outbox: PostgresStore, mapping: Mapping, options: WalOptions) -> Arc<WalStore> {
    let layout = Layout::mapped("debezium", mapping).unwrap();
    Arc::new(WalStore::new(outbox, &layout, MessageRows::of_source("shop"), options).unwrap())
}

fn failures(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.retain(|finding| finding.grade == Grade::Failure);
    findings
}

/// Inserts rows with these ids. A row's key is the first letter of its id.
fn insert(ids: &str) -> String {
    format!("INSERT INTO outboxevent SELECT id, left(id, 1) FROM string_to_table('{ids}', ' ') id")
}

struct Shop {
    server: Postgres,
    client: Client,
    url: String,
    mapping: Mapping,
    options: WalOptions,
    settings: RelaySettings,
    target: MemoryPublisher,
}

impl Shop {
    async fn with(config: PostgresConfig, schema: &str) -> Self {
        let server = Postgres::start_with(config).unwrap();
        let (url, client) = (server.url(), connect(&server.url()).await);
        client.batch_execute(schema).await.unwrap();
        let backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_millis(200) };
        // No lease expires and no publish times out, so tests can insist on no duplicates.
        let settings = RelaySettings {
            lease: TIMEOUT * 2,
            publish_timeout: TIMEOUT,
            backoff,
            ..RelaySettings::default()
        };
        Self {
            server,
            client,
            url,
            mapping: Mapping::debezium(),
            options: WalOptions::default(),
            settings,
            target: MemoryPublisher::new(),
        }
    }

    async fn ready() -> Self {
        let shop = Self::with(config(), TABLE).await;
        shop.init(WalInit::default()).await;
        shop
    }

    fn store(&self) -> Arc<WalStore> {
        mapped_store(open(&self.url), self.mapping.clone(), self.options.clone())
    }

    async fn init(&self, init: WalInit) {
        assert_eq!(failures(self.store().init(init).await.unwrap()), []);
    }

    async fn sql(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap();
    }

    async fn value(&self, select: &str) -> String {
        let sql = format!("SELECT coalesce((SELECT {select})::text, '')");
        self.client.query_one(&sql, &[]).await.unwrap().get(0)
    }

    async fn until(&self, select: &str, expected: &str) {
        let wait = async {
            while self.value(select).await != expected {
                sleep(Duration::from_millis(50)).await;
            }
        };
        if timeout(TIMEOUT, wait).await.is_err() {
            assert_eq!(self.value(select).await, expected, "{select}");
        }
    }

    async fn outbox_has(&self, ids: &str) {
        self.until("string_agg(id, ' ' ORDER BY key, seq) FROM sendoff.outbox", ids).await;
    }

    async fn slot_catches_up(&self) {
        let end = self.value("pg_current_wal_lsn()").await;
        self.until(&format!("confirmed_flush_lsn >= '{end}' FROM pg_replication_slots"), "true")
            .await;
    }

    fn relay(&self, store: Arc<WalStore>) -> Relay {
        Relay::builder(store, Arc::new(self.target.another()))
            .settings(self.settings.clone())
            .build()
            .unwrap()
    }

    fn start(&self) -> JoinHandle<RelayCounters> {
        tokio::spawn(self.relay(self.store()).run(std::future::pending()))
    }

    /// Ends a relay without a last checkpoint, and expires its leases.
    async fn kill(&self, relay: JoinHandle<RelayCounters>) {
        relay.abort();
        relay.await.unwrap_err();
        self.until("count(*) FROM pg_stat_activity WHERE application_name = 'sendoff'", "0").await;
        for table in ["wal_slot", "lane", "relay"] {
            self.sql(&format!("UPDATE sendoff.{table} SET lease_until = now()")).await;
        }
    }

    async fn drain(&self) -> Once {
        let store = self.store();
        let once = self.relay(store.clone()).run_once(store, sleep(TIMEOUT)).await.unwrap();
        assert_ne!(once.end, OnceEnd::GaveUp, "{:?}", self.target.ids());
        once
    }

    async fn delivers(&self, id: &str) {
        let delivered = self.target.until(|all, _| all.iter().any(|one| one.message.id() == id));
        timeout(TIMEOUT, delivered).await.expect(id);
    }

    /// All deliveries, by key.
    fn delivered(&self) -> String {
        let mut ids = self.target.ids();
        ids.sort_by_key(|id| id.chars().next());
        ids.join(" ")
    }

    fn first_delivered(&self) -> String {
        let (all, mut seen) = (self.delivered(), HashSet::new());
        all.split(' ').filter(|id| seen.insert(*id)).collect::<Vec<_>>().join(" ")
    }
}
