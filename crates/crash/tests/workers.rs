//! Workers apply each order once and in key order, whatever is killed.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;

use sendoff_conformance::cases::scaled;
use sendoff_crash::environment::{StoreKind, TargetKind};

fn run(store: StoreKind, broker: Option<TargetKind>) {
    let program = Path::new(env!("CARGO_BIN_EXE_sendoff-crash"));
    assert!(sendoff_crash::workers::run(store, broker, scaled(5, 60), program).unwrap() > 20);
}

#[test]
fn on_postgres() {
    run(StoreKind::Postgres, None);
}

#[test]
fn on_mysql() {
    run(StoreKind::Mysql, None);
}

#[test]
fn on_sqlite() {
    run(StoreKind::Sqlite, None);
}

#[test]
fn fed_by_kafka_on_postgres() {
    run(StoreKind::Postgres, Some(TargetKind::Kafka));
}

#[test]
fn fed_by_nats_on_mysql() {
    run(StoreKind::Mysql, Some(TargetKind::Nats));
}

#[test]
fn fed_by_redis_on_sqlite() {
    run(StoreKind::Sqlite, Some(TargetKind::Redis));
}
