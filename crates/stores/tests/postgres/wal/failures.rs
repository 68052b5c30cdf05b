//! Lost slots, altered publications, full disks, half-open connections and failovers.

use std::future::pending;
use std::time::Duration;

use sendoff_conformance::servers::{Outage, Proxy, Standby};
use sendoff_core::PublishError;
use sendoff_core::memory::{Act, On};
use sendoff_core::store::{OutboxAdmin, OutboxStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore, WalInit};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{Shop, TIMEOUT, failures, insert, store_of};
use crate::postgres::fixture::connect;
use crate::postgres::full_disk::REFUSING;

const DROP: &str = "SELECT pg_drop_replication_slot('sendoff')";

#[tokio::test]
async fn every_gap_is_an_error_until_it_is_accepted() {
    let shop = Shop::ready().await;
    let invalidate = "ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf(); \
        SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_switch_wal(); CHECKPOINT; \
        ALTER SYSTEM RESET max_slot_wal_keep_size; SELECT pg_reload_conf()";
    let recreate =
        format!("{DROP}; SELECT pg_create_logical_replication_slot('sendoff', 'pgoutput')");
    let readd = "ALTER PUBLICATION sendoff DROP TABLE outboxevent; ALTER PUBLICATION sendoff ADD TABLE outboxevent";
    let causes = [
        (DROP, "no longer exists"),
        (&recreate, "recreated"),
        (readd, "altered"),
        ("DROP PUBLICATION sendoff; INSERT INTO outboxevent VALUES ('lost')", "dropped"),
        (invalidate, "invalidated"),
    ];
    let mut accept = WalInit::default();
    accept.accept_gap = true;
    for (round, (damage, cause)) in causes.into_iter().enumerate() {
        shop.until("active FROM pg_replication_slots", "false").await;
        for statement in damage.split(';') {
            shop.sql(statement).await;
        }
        let store = shop.store();
        assert_eq!(failures(store.init(WalInit::default()).await.unwrap()).len(), 1, "{cause}");
        let error =
            shop.relay(store.clone()).run_once(store, pending()).await.unwrap_err().to_string();
        assert!(error.contains(cause) && error.contains("may be missing"), "{error}");
        shop.init(accept).await;
        shop.sql(&insert(&format!("a{round}"))).await;
        shop.drain().await;
    }
    assert_eq!(shop.delivered(), "a0 a1 a2 a3 a4");
}

#[tokio::test]
async fn nothing_is_repeated_while_checkpoints_fail() {
    let shop = Shop::ready().await;
    shop.sql(REFUSING).await;
    shop.target.next(1, On::Id("b1".into()), Act::Refuse(PublishError::failed("not yet")));
    let store = shop.store();
    tokio::spawn(shop.relay(store.clone()).run(pending()));
    shop.sql(&insert("a1 b1 b2")).await;
    shop.until("last_value >= 3 FROM refusals", "true").await;
    shop.sql(&insert("a2")).await;
    shop.delivers("a2").await;
    let stall = store.check_progress().await.unwrap().hint.unwrap();
    assert!(stall.to_string().contains("free space"), "{stall}");

    // The sender needs the disk too.
    shop.sql("SELECT pg_terminate_backend(active_pid, 60000) FROM pg_replication_slots").await;
    shop.sql("SELECT setval('refusals', 1)").await;
    shop.until("last_value >= 3 FROM refusals", "true").await;
    shop.sql("CREATE OR REPLACE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'").await;
    shop.sql(&insert("a3")).await;
    shop.slot_catches_up().await;
    shop.outbox_has("").await;
    assert_eq!(shop.delivered(), "a1 a2 a3 b1 b2");
    assert_eq!(store.outbox().stats().await.unwrap().published, 5);
}

/// Sends replication connections through `first` until it has had one, and others to `server`.
async fn route(listener: TcpListener, server: u16, mut first: Option<u16>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut startup = [0; 512];
        let length = client.peek(&mut startup).await.unwrap_or(0);
        let replicates = startup[..length].ends_with(b"replication\0database\0\0");
        let port = first.take_if(|_| replicates).unwrap_or(server);
        let mut upstream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        tokio::spawn(
            async move { tokio::io::copy_bidirectional(&mut client, &mut upstream).await },
        );
    }
}

#[tokio::test]
async fn a_half_open_replication_connection_is_replaced() {
    let shop = Shop::ready().await;
    let proxy = Proxy::to_port(shop.server.port()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url =
        format!("postgres://postgres@{}/postgres?sslmode=disable", listener.local_addr().unwrap());
    tokio::spawn(route(listener, shop.server.port(), Some(proxy.port())));
    let options =
        PostgresOptions { answer_timeout: Duration::from_secs(3), ..PostgresOptions::default() };
    let store = store_of(PostgresStore::new(&url, options).unwrap(), shop.options.clone());
    tokio::spawn(shop.relay(store).run(pending()));
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;
    proxy.stall();
    shop.sql(&insert("a2")).await;
    shop.delivers("a2").await;
    assert_eq!(shop.first_delivered(), "a1 a2");
}

#[tokio::test]
async fn a_standby_relay_takes_the_slot_from_one_that_is_cut_off() {
    let mut shop = Shop::ready().await;
    (shop.settings.lease, shop.settings.publish_timeout) =
        (Duration::from_secs(3), Duration::from_secs(1));
    let proxy = Proxy::to_port(shop.server.port()).await.unwrap();
    // The server's own timeout would free the slot only after the test has given up.
    let options = PostgresOptions { answer_timeout: TIMEOUT, ..PostgresOptions::default() };
    let outbox =
        PostgresStore::new(&format!("postgres://postgres@{}/postgres", proxy.address()), options);
    tokio::spawn(shop.relay(store_of(outbox.unwrap(), shop.options.clone())).run(pending()));
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;
    shop.start();
    proxy.stall();
    // A standby asks at least three times per lease.
    assert_eq!(
        shop.value("lease_until <= clock_timestamp() + '2s' FROM sendoff.wal_slot").await,
        "true"
    );
    shop.sql(&insert("a2")).await;
    shop.delivers("a2").await;
    proxy.resume();
    shop.sql(&insert("a3")).await;
    shop.delivers("a3").await;
    assert_eq!(shop.first_delivered(), "a1 a2 a3");
}

#[test]
fn a_failover_keeps_the_slot_from_version_17_and_is_a_gap_before() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut shop = runtime.block_on(Shop::ready());
    let standby = Standby::start(&shop.server).unwrap();
    let on_standby = |sql: &str| standby.server.execute("postgres", sql).unwrap();
    let has_failover = on_standby("SHOW server_version_num").trim() >= "170000";
    shop.url = standby.url("postgres");
    runtime.block_on(async {
        shop.sql("ALTER SYSTEM SET synchronous_standby_names = 'walreceiver'").await;
        shop.sql("SELECT pg_reload_conf(), pg_create_physical_replication_slot('standby')").await;
        let store = shop.store();
        tokio::spawn(shop.relay(store.clone()).run(pending()));
        shop.sql(&insert("a1")).await;
        shop.delivers("a1").await;
        if has_failover {
            let primary = format!("primary_conninfo = '{}'", shop.server.url());
            for setting in [
                &primary,
                "primary_slot_name = 'standby'",
                "hot_standby_feedback = on",
                "sync_replication_slots = on",
            ] {
                on_standby(&format!("ALTER SYSTEM SET {setting}"));
            }
            on_standby("SELECT pg_reload_conf()");
            let synced = async {
                while on_standby("SELECT synced AND NOT temporary FROM pg_replication_slots").trim()
                    != "t"
                {
                    shop.sql("SELECT pg_log_standby_snapshot(), pg_sleep(0.2)").await;
                }
            };
            timeout(TIMEOUT, synced).await.unwrap();
        }
        shop.sql(&insert("a2")).await;
        standby.take_over(&mut shop.server, Outage::Killed).unwrap();
        on_standby(&insert("a3"));
        if has_failover {
            shop.delivers("a3").await;
            assert_eq!(shop.first_delivered(), "a1 a2 a3");
        } else {
            let gap = timeout(TIMEOUT, store.gap()).await.unwrap().to_string();
            assert!(gap.contains("lost in a failover"), "{gap}");
            assert!(store.check_progress().await.unwrap().fault.unwrap().cause.is_permanent());
        }
    });
}

#[tokio::test]
async fn the_slot_is_taken_over_after_the_clock_is_set_back() {
    let mut shop = Shop::ready().await;
    (shop.settings.lease, shop.settings.publish_timeout) =
        (Duration::from_secs(2), Duration::from_secs(1));
    let dead = shop.start();
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;
    shop.kill(dead).await;
    for table in ["wal_slot", "lane", "relay"] {
        shop.sql(&format!("UPDATE sendoff.{table} SET lease_until = now() + '2h'")).await;
    }
    shop.start();
    shop.sql(&insert("a2")).await;
    shop.delivers("a2").await;
}

#[tokio::test]
async fn a_relay_lets_the_server_shut_down_and_continues_after_its_restart() {
    let mut shop = Shop::ready().await;
    shop.start();
    shop.sql(&insert("a1")).await;
    shop.delivers("a1").await;
    shop.slot_catches_up().await;

    // The relay must keep running while the server stops.
    let data = shop.server.data();
    let mut server = shop.server;
    let stop = tokio::task::spawn_blocking(move || server.stop().map(|()| server));
    shop.server = timeout(TIMEOUT, stop).await.expect("the server has stopped").unwrap().unwrap();
    assert!(!data.join("postmaster.pid").exists(), "the shutdown was not clean");

    shop.server.restart().unwrap();
    shop.client = connect(&shop.url).await;
    shop.sql(&insert("a2")).await;
    shop.delivers("a2").await;
    assert_eq!(shop.delivered(), "a1 a2");
}
