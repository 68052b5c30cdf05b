//! A probe that began before a failover does not lead the store back when the frozen former primary answers.

use std::sync::Arc;
use std::time::Duration;

use sendoff_conformance::servers::{MySql, Postgres, Proxy};
use sendoff_core::store::OutboxAdmin;
use tokio::time::sleep;

use super::running::within;
use crate::mysql::{MySqlOptions, MySqlStore};
use crate::postgres::{PostgresOptions, PostgresStore};

const LIMIT: Duration = Duration::from_secs(30);
/// By then a stuck call has caused a probe, which has tried both addresses.
const PROBED_AFTER: Duration = Duration::from_secs(6);

/// Only the new server is migrated, which tells the two apart.
async fn check(
    old_port: u16,
    new_port: u16,
    new_url: &str,
    open: impl Fn(&str) -> Arc<dyn OutboxAdmin>,
) {
    let migrated = open(new_url).migrate().await.unwrap().state;
    let to_old = Proxy::to_port(old_port).await.unwrap();
    let to_new = Proxy::to_port(new_port).await.unwrap();
    let hosts = format!("{},{}", to_old.address(), to_new.address());
    let store = open(&new_url.replace(&format!("127.0.0.1:{new_port}"), &hosts));
    let is_on_new = async || store.schema().await.is_ok_and(|schema| schema.state == migrated);

    to_new.refuse();
    assert_ne!(store.schema().await.unwrap().state, migrated);

    to_old.stall();
    let fail_over = async {
        sleep(PROBED_AFTER).await;
        to_new.resume();
        assert!(within(LIMIT, &is_on_new).await);
    };
    tokio::join!(is_on_new(), fail_over);

    to_old.resume();
    sleep(Duration::from_secs(1)).await;
    assert!(is_on_new().await, "the store went back");
}

#[tokio::test]
async fn a_late_answer_changes_nothing_on_postgres() {
    let old = Postgres::start().unwrap();
    let new = Postgres::start().unwrap();
    let options = || PostgresOptions { connect_timeout: LIMIT, ..PostgresOptions::default() };

    check(old.port(), new.port(), &new.url(), |url| {
        Arc::new(PostgresStore::new(url, options()).unwrap())
    })
    .await;
}

#[tokio::test]
async fn a_late_answer_changes_nothing_on_mysql() {
    let old = MySql::start().unwrap();
    let new = MySql::start().unwrap();
    old.create_database("shop").unwrap();
    let new_url = new.create_database("shop").unwrap();
    let options = MySqlOptions { connect_timeout: LIMIT, ..MySqlOptions::default() };

    check(old.port(), new.port(), &new_url, |url| {
        Arc::new(MySqlStore::open(url, &options).unwrap())
    })
    .await;
}
