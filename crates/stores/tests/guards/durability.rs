//! A call that its caller relies on returns only after the database has flushed it.
//!
//! MySQL has no test here, because only its server's settings decide when a commit is flushed.

use sendoff_conformance::servers::{Postgres, PostgresConfig};

use super::fixture::{Shop, ids, message};
use super::writes::durable_writes;

fn start_postgres(settings: &[(&str, &str)]) -> Postgres {
    let settings = settings.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    Postgres::start_with(PostgresConfig { fsync: false, settings, files: Vec::new() }).unwrap()
}

/// With these settings, a commit that does not wait stays in the server's memory for ten seconds.
#[tokio::test]
async fn a_record_that_was_taken_in_survives_a_crash_of_postgres() {
    let mut server =
        start_postgres(&[("wal_writer_delay", "10s"), ("wal_writer_flush_after", "1GB")]);
    let url = server.create_database("shop").unwrap();
    Shop::create(&url).await.take_in("1").await;

    server.kill_hard().unwrap();
    server.restart().unwrap();

    assert_eq!(ids(&Shop::open(&url).rows().await), "1", "the crash lost an acknowledged record");
}

/// A commit that has been flushed goes on to wait for the standby. There is none, so that wait can be seen.
#[tokio::test]
async fn every_durable_write_waits_for_its_flush_on_postgres() {
    const WAITING: &str = "pg_stat_activity WHERE wait_event = 'SyncRep'";
    let server =
        start_postgres(&[("synchronous_standby_names", "absent"), ("synchronous_commit", "local")]);
    let setup = Shop::create(&server.create_database("shop").unwrap()).await;

    let mut session = setup.session().await;
    session.run("CREATE ROLE careful SUPERUSER LOGIN").await;
    session.run("ALTER ROLE careful SET synchronous_commit = on").await;
    let careful = Shop::open(&setup.address.replace("postgres@", "careful@"));

    let mut unflushed = Vec::new();
    for (name, mut write) in durable_writes(&setup, &careful).await {
        tokio::select! {
            () = &mut write => unflushed.push(format!("{name} did not wait for its flush")),
            () = session.until_any(WAITING) => {
                // Cancelling ends the wait, and the commit succeeds.
                session.run(&format!("SELECT pg_cancel_backend(pid) FROM {WAITING}")).await;
                write.await;
            }
        }
    }
    assert!(unflushed.is_empty(), "{unflushed:#?}");
}

/// A kill cannot show this, because the operating system keeps what was written. So triggers record the level.
#[tokio::test]
async fn every_durable_write_is_synced_on_sqlite() {
    const FULL: u8 = 2;
    let shop = Shop::sqlite().await;
    let writes = durable_writes(&shop, &shop).await;

    let mut session = shop.session().await;
    session.run("CREATE TABLE levels (level INTEGER)").await;
    for table in ["", "_delivery", "_subscriber", "_schedule", "_outcome_retention"] {
        for event in ["INSERT", "UPDATE", "DELETE"] {
            let trigger = format!(
                "CREATE TRIGGER record{table}_{event} AFTER {event} ON sendoff_outbox{table}
                 BEGIN INSERT INTO levels SELECT synchronous FROM pragma_synchronous; END"
            );
            session.run(&trigger).await;
        }
    }

    for (name, write) in writes {
        write.await;

        assert!(session.count("levels").await > 0, "{name} changed nothing");
        let unsynced = session.count(&format!("levels WHERE level < {FULL}")).await;
        assert_eq!(unsynced, 0, "{name} was not synced");
        session.run("DELETE FROM levels").await;
    }
}

/// An idle worker renews its leases all day, and a power failure ends them anyway.
#[tokio::test]
async fn leases_are_not_synced_on_sqlite_but_the_writes_between_them_are() {
    const NORMAL: u8 = 1;
    const FULL: u8 = 2;
    let levels = [("relay", NORMAL), ("outbox_worker", NORMAL), ("outbox_delivery", FULL)];
    let shop = Shop::sqlite().await;

    let mut session = shop.session().await;
    session.run("CREATE TABLE levels (name TEXT, level INTEGER)").await;
    for (table, _) in levels {
        let trigger = format!(
            "CREATE TRIGGER record_{table} AFTER INSERT ON sendoff_{table}
             BEGIN INSERT INTO levels SELECT '{table}', synchronous FROM pragma_synchronous; END"
        );
        session.run(&trigger).await;
    }

    shop.retain(&[message("shop", "1")]).await;

    for (table, level) in levels {
        let writes = format!("levels WHERE name = '{table}'");
        assert!(session.count(&writes).await > 0, "{table} was not written");
        assert_eq!(session.count(&format!("{writes} AND level <> {level}")).await, 0, "{table}");
    }
}
