//! What makes the reader wait: commits, standbys, a busy sender and an administrator's defaults.

use std::future::pending;
use std::time::Duration;

use sendoff_conformance::servers::PostgresConfig;
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, Finding, OutboxStore, Stall};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore, SchemaName, WalInit};
use tokio::time::{sleep, timeout};

use super::{Shop, TABLE, TIMEOUT, config, connect, failures, insert, open, store_of};

const SENDER: &str = "active_pid FROM pg_replication_slots WHERE slot_name = 'sendoff'";

impl Shop {
    /// Waits for a stall that mentions `cause`, as `status` and `doctor` find it without a relay.
    async fn stalls(&self, cause: &str) -> Stall {
        let store = open(&self.url);
        let find = async {
            loop {
                // Saves waiting for the lag to grow.
                self.sql("UPDATE sendoff.wal_slot SET complete_at = now() - interval '1 min'")
                    .await;
                match store.check_progress().await.unwrap().fault {
                    Some(stall) if stall.detail.contains(cause) => return stall,
                    _ => sleep(Duration::from_millis(100)).await,
                }
            }
        };
        timeout(TIMEOUT, find).await.expect(cause)
    }

    async fn finding(&self, check: &str) -> Finding {
        let findings = self.store().examine(&Limits::default()).await;
        findings.into_iter().find(|finding| finding.check == check).expect(check)
    }

    async fn set(&self, name: &str, value: &str) {
        self.sql(&format!("ALTER SYSTEM SET {name} = '{value}'")).await;
        self.sql("SELECT pg_reload_conf()").await;
        self.until(&format!("current_setting('{name}')"), value).await;
    }

    async fn has_setting(&self, name: &str) -> bool {
        self.value(&format!("count(*) FROM pg_settings WHERE name = '{name}'")).await == "1"
    }
}

#[tokio::test]
async fn a_message_waits_until_its_transaction_is_visible() {
    let mut config = config();
    for (name, value) in [("synchronous_standby_names", "absent"), ("synchronous_commit", "local")]
    {
        config.settings.push((name.to_owned(), value.to_owned()));
    }
    let shop = Shop::with(config, TABLE).await;
    shop.init(WalInit::default()).await;
    shop.sql(&insert("a1")).await;
    let writer = connect(&shop.url).await;
    let commit = format!("SET synchronous_commit = on; {}", insert("a2"));
    let commit = tokio::spawn(async move { writer.batch_execute(&commit).await });
    let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    shop.until(&format!("count(*) {waiting}"), "1").await;
    shop.sql(&insert("a3")).await;

    shop.start();
    shop.delivers("a1").await;
    shop.stalls("synchronous standby").await;
    assert_eq!(shop.delivered(), "a1");
    shop.sql(&format!("SELECT pg_cancel_backend(pid) {waiting}")).await;
    commit.await.unwrap().unwrap();
    shop.delivers("a3").await;
    assert_eq!(shop.delivered(), "a1 a2 a3");
}

/// A catalog lock silences the sender like a table rewrite, but for as long as the test needs.
#[tokio::test]
async fn a_silent_sender_that_is_busy_keeps_its_session() {
    let schema = format!(
        "CREATE TYPE mood AS ENUM ('seen', 'new'); {TABLE}; \
         ALTER TABLE outboxevent ADD mood mood DEFAULT 'seen'"
    );
    let shop = Shop::with(config(), &schema).await;
    shop.init(WalInit::default()).await;
    let answer_timeout = Duration::from_secs(3);
    let options = PostgresOptions { answer_timeout, ..PostgresOptions::default() };
    let store = store_of(PostgresStore::new(&shop.url, options).unwrap(), shop.options.clone());
    tokio::spawn(shop.relay(store).run(pending()));
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;

    // Caches the label in this session, which the sender still has to look up.
    shop.sql("SELECT 'new'::mood").await;
    let locker = connect(&shop.url).await;
    locker.batch_execute("BEGIN; LOCK pg_catalog.pg_enum").await.unwrap();
    shop.sql("INSERT INTO outboxevent (id, mood) VALUES ('a2', 'new')").await;
    let sender = shop.value(SENDER).await;
    let (stall, ()) = tokio::join!(shop.stalls("holds a lock"), sleep(answer_timeout * 5 / 2));
    assert!(stall.blocker.unwrap().pid.is_some());
    locker.batch_execute("COMMIT").await.unwrap();
    shop.delivers("a2").await;
    assert_eq!(shop.value(SENDER).await, sender);
}

#[tokio::test]
async fn another_reader_and_from_version_17_an_absent_standby_are_named() {
    let shop = Shop::ready().await;
    shop.start();
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;
    if shop.has_setting("synchronized_standby_slots").await {
        shop.sql("SELECT pg_create_physical_replication_slot('replica_1', true)").await;
        shop.set("synchronized_standby_slots", "replica_1").await;
        shop.stalls("slot replica_1 in synchronized_standby_slots").await;
        assert!(shop.finding("wal-wait").await.found.contains("replica_1"));
        shop.set("synchronized_standby_slots", "").await;
        shop.sql(&insert("a2")).await;
        shop.delivers("a2").await;
    }
    // A second outbox has adopted the slot.
    let schema = SchemaName::new("second").unwrap();
    let options = PostgresOptions { schema, ..PostgresOptions::default() };
    let second = store_of(PostgresStore::new(&shop.url, options).unwrap(), shop.options.clone());
    assert_eq!(failures(second.init(WalInit::default()).await.unwrap()), []);
    tokio::spawn(shop.relay(second.clone()).run(pending()));
    shop.until("owner IS NOT NULL FROM second.wal_slot", "true").await;
    shop.sql("UPDATE second.wal_slot SET complete_at = now() - interval '1 min'").await;
    let stall = second.outbox().check_progress().await.unwrap().fault.unwrap();
    assert!(stall.detail.contains("read by another program"), "{stall}");
}

#[tokio::test]
async fn timeouts_and_isolation_set_for_the_database_stop_nothing() {
    let shop = Shop::with(config(), TABLE).await;
    let open_transaction = connect(&shop.url).await;
    for name in [
        "statement_timeout",
        "lock_timeout",
        "idle_session_timeout",
        "idle_in_transaction_session_timeout",
        "transaction_timeout",
        "wal_sender_timeout",
    ] {
        if shop.has_setting(name).await {
            shop.sql(&format!("ALTER DATABASE postgres SET {name} = '1s'")).await;
        }
    }
    shop.sql("ALTER ROLE postgres SET default_transaction_isolation = serializable").await;
    shop.sql("ALTER ROLE postgres SET default_transaction_deferrable = on").await;
    // Creating the slot has to wait for this.
    open_transaction.batch_execute(&format!("BEGIN; {}", insert("a1"))).await.unwrap();
    let commit = async {
        shop.until("count(*) FROM pg_replication_slots", "1").await;
        open_transaction.batch_execute("SELECT pg_sleep(1.5); COMMIT").await.unwrap();
    };
    let mut init = WalInit::default();
    init.snapshot = true;
    tokio::join!(shop.init(init), commit);

    shop.start();
    shop.sql(&insert("a2")).await;
    shop.delivers("a2").await;
    let sender = shop.value(SENDER).await;
    shop.sql(&format!("SELECT pg_sleep(1.5); {}", insert("a3"))).await;
    shop.delivers("a3").await;
    assert_eq!((shop.delivered(), shop.value(SENDER).await), ("a1 a2 a3".to_owned(), sender));
}

#[tokio::test]
async fn advice_fits_the_managed_service() {
    let mut shop =
        Shop::with(PostgresConfig::default(), &format!("{TABLE}; CREATE ROLE app LOGIN")).await;
    shop.url = shop.url.replace("postgres@", "app@");
    for (role, setting, grant) in [
        ("supabase_admin", "wal_level to logical in the Supabase", "ALTER ROLE app REPLICATION"),
        ("azure_pg_admin", "wal_level to logical in the Azure", "ALTER ROLE app REPLICATION"),
        ("cloudsqlsuperuser", "cloudsql.logical_decoding to on", "ALTER ROLE app REPLICATION"),
        ("rds_replication", "rds.logical_replication to 1", "GRANT rds_replication TO app"),
        ("neon_superuser", "Logical Replication to on", "Neon's console"),
    ] {
        shop.sql(&format!("CREATE ROLE {role}")).await;
        assert!(shop.finding("wal-settings").await.next.unwrap().contains(setting), "{role}");
        assert!(shop.finding("wal-role").await.next.unwrap().contains(grant), "{role}");
    }
}

#[tokio::test]
async fn an_invalidation_names_its_setting() {
    let shop = Shop::ready().await;
    let mut setting = ("max_slot_wal_keep_size", "0");
    if shop.has_setting("idle_replication_slot_timeout").await {
        setting = ("idle_replication_slot_timeout", "1s");
    }
    shop.set(setting.0, setting.1).await;
    assert!(shop.finding("wal-settings").await.next.unwrap().contains(setting.0));
    let invalidate = async {
        while shop.value("wal_status FROM pg_replication_slots").await != "lost" {
            shop.sql("SELECT pg_switch_wal(), pg_sleep(0.3); CHECKPOINT").await;
        }
    };
    timeout(TIMEOUT, invalidate).await.unwrap();
    assert!(shop.finding("wal-slot").await.found.contains(setting.0));
}

#[tokio::test]
async fn only_a_drained_slot_is_parked_and_a_relay_continues_from_it() {
    let shop = Shop::ready().await;
    shop.sql(&insert("a1")).await;
    let refusal = shop.store().park().await.unwrap_err().to_string();
    assert!(refusal.contains("unpublished"), "{refusal}");
    shop.drain().await;
    shop.until("active FROM pg_replication_slots", "false").await;
    let before = shop.value("pg_current_wal_lsn()").await;
    shop.store().park().await.unwrap();
    let moved = format!("confirmed_flush_lsn > '{before}' FROM pg_replication_slots");
    assert_eq!(shop.value(&moved).await, "true");
    shop.sql(&insert("a2")).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1 a2");
}

#[tokio::test]
async fn a_lock_on_another_published_table_stops_nothing() {
    let shop = Shop::with(config(), TABLE).await;
    shop.sql("CREATE TABLE other (n int); CREATE PUBLICATION sendoff FOR ALL TABLES").await;
    shop.init(WalInit::default()).await;
    let maintenance = connect(&shop.url).await;
    maintenance.batch_execute("BEGIN; LOCK TABLE other").await.unwrap();
    shop.start();
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;
}
