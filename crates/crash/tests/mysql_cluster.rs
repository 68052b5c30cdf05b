//! Failovers of MySQL Group Replication under load, with two relays that are never restarted.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::{Duration, Instant};

use sendoff_conformance::servers::{MySql, MySqlGroup};
use sendoff_core::store::OutboxAdmin;
use sendoff_crash::environment::{Environment, TargetKind};
use sendoff_crash::ledger::{Explained, Ledger};
use sendoff_crash::writers::Writers;
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};

use crate::failover::start_relays;

fn wait_until(server: &MySql, condition: &str) {
    let started = Instant::now();
    while server.execute("shop", &format!("SELECT {condition}")).unwrap().trim() != "1" {
        assert!(started.elapsed() < Duration::from_secs(60), "never true: {condition}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits until `count` orders placed from now on have been published and settled.
fn wait_for_deliveries(server: &MySql, count: u32) {
    let last = server.execute("shop", "SELECT COALESCE(MAX(pos), 0) FROM orders").unwrap();
    let settled = "CAST(id AS BINARY) NOT IN (SELECT id FROM sendoff_outbox)";
    wait_until(
        server,
        &format!("COUNT(*) >= {count} FROM orders WHERE pos > {last} AND {settled}"),
    );
}

#[test]
fn nothing_is_lost_or_reordered_when_the_primary_is_demoted_and_the_next_one_killed() {
    let mut group = MySqlGroup::start().unwrap();
    let url = group.members[0].create_database("shop").unwrap();
    let mut env =
        Environment::on_mysql(&url, TargetKind::Nats, Duration::from_millis(100)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut relays = start_relays(&env, &group.url("shop"), folder.path());
    let mut writers = Writers::start(&env.database(), 4, 50, 300.0, 0).unwrap();
    let mut primary = 0;
    for (seed, is_killed) in [(1, false), (2, true)] {
        wait_for_deliveries(&group.members[primary], 300);
        if is_killed {
            group.members[primary].kill().unwrap();
            writers.stop().unwrap();
        } else {
            writers.stop().unwrap();
            let next = group.members[1].execute("mysql", "SELECT @@server_uuid").unwrap();
            let switch = format!("SELECT group_replication_set_as_primary('{}')", next.trim());
            group.members[primary].execute("mysql", &switch).unwrap();
        }
        let failed = Instant::now();
        primary = group.primary().unwrap();
        let (elected, server) = (Instant::now(), &group.members[primary]);
        env.follow_mysql(server).unwrap();
        writers = Writers::start(&env.database(), 4, 50, 300.0, seed).unwrap();
        wait_for_deliveries(server, 20);
        let (election, resumed) = (elected - failed, elected.elapsed());
        println!(
            "killed: {is_killed}; elected in {election:?}, delivery resumed after {resumed:?}"
        );
        assert!(resumed < Duration::from_secs(15), "the documented limit");
    }
    let server = &group.members[primary];
    wait_for_deliveries(server, 300);
    writers.stop().unwrap();
    wait_until(server, "COUNT(*) = 0 FROM sendoff_outbox");
    relays.check_alive().unwrap();
    relays.stop_all().unwrap();

    let mut ledger = Ledger::default();
    ledger.record(env.committed().unwrap(), &env.arrived().unwrap(), &Explained::default());
    let found = ledger.findings();
    println!("{} committed, {} arrived", found.committed, found.arrived);
    let faults = [found.lost, found.out_of_order, found.never_committed, found.altered];
    assert_eq!(faults, [0; 4], "{found:?}");
    assert_eq!(env.fence_violations().unwrap(), Vec::<String>::new());

    server.execute("mysql", "SELECT group_replication_switch_to_multi_primary_mode()").unwrap();
    let members =
        async { MySqlStore::open(&group.url("shop"), &MySqlOptions::default())?.schema().await };
    let error = env.block_on(members).unwrap_err();
    assert!(error.to_string().contains("multi-primary Group Replication"), "{error}");
}
