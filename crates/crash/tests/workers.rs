//! Workers apply each order once and in key order, whatever is killed.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;

use sendoff_conformance::cases::scaled;
use sendoff_crash::environment::StoreKind;

fn run(store: StoreKind) {
    let program = Path::new(env!("CARGO_BIN_EXE_sendoff-crash"));
    assert!(sendoff_crash::workers::run(store, scaled(5, 60), program).unwrap() > 20);
}

#[test]
fn on_postgres() {
    run(StoreKind::Postgres);
}

#[test]
fn on_mysql() {
    run(StoreKind::Mysql);
}

#[test]
fn on_sqlite() {
    run(StoreKind::Sqlite);
}
