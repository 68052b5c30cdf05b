//! Layouts claim and mark in batches.

use std::sync::Arc;

use sendoff::PublishError;
use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{Hold, RelayGate, RowLockRelay, RowLockSettings};
use sendoff_core::publisher::RunLimits;
use sendoff_stores::Mapping;

use crate::tables::fixture::{Database, Table, until};
use crate::tables::running::{Running, run_with, settings};

on_both!(
    by_default_a_batch_is_one_run_and_one_commit,
    a_row_that_cannot_be_quarantined_blocks_the_rest_of_its_batch,
    rows_around_one_that_cannot_be_marked_are_settled,
    per_key_order_passes_batches_of_waiting_rows,
    a_stall_names_the_next_row,
);

/// Ids that need quoting in an array.
const IDS: [&str; 6] = ["NULL", "a,b", "{c}", "d\"", "e\\", "f g"];

async fn notes(db: &Database) -> Table {
    db.execute("CREATE TABLE notes (no int, id varchar(9), about text, body text)").await;
    let rows = IDS.iter().enumerate().map(|(no, id)| format!("({no}, '{id}', 'a', '')"));
    db.execute(&format!("INSERT INTO notes VALUES {}", rows.collect::<Vec<_>>().join(","))).await;
    db.mapped(Mapping {
        table: "notes".to_owned(),
        id: "id".to_owned(),
        order: Some("no".to_owned()),
        topic: Some("about".to_owned()),
        body: "body".to_owned(),
        ..Mapping::default()
    })
}

fn start(table: &Table, target: &MemoryPublisher) -> Running {
    let settings = RowLockSettings { batch: 5, ..settings() };
    run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>)
}

async fn by_default_a_batch_is_one_run_and_one_commit(db: Database) {
    let (table, target) = (notes(&db).await, MemoryPublisher::new().with_runs(RunLimits::new(9)));
    let relay = RowLockRelay::builder(table.claims(), Arc::new(target.clone())).build().unwrap();
    let counters = relay.run_until_drained(std::future::pending()).await.unwrap().tally;
    assert_eq!(target.ids(), IDS);
    assert_eq!((target.runs(), counters.settlements, counters.settled), (vec![6], 1, 6));
}

async fn a_row_that_cannot_be_quarantined_blocks_the_rest_of_its_batch(db: Database) {
    let (table, target) = (notes(&db).await, MemoryPublisher::new());
    db.execute("UPDATE notes SET about = NULL WHERE no = 2").await;
    let relay = start(&table, &target);
    until("it is reported", || async { !relay.reports("store").is_empty() }).await;
    relay.stop().await;
    assert_eq!(target.ids(), IDS[..2]);
    assert_eq!(table.counts().await, (4, 0));
}

async fn rows_around_one_that_cannot_be_marked_are_settled(db: Database) {
    let table = notes(&db).await;
    db.execute("UPDATE notes SET id = 'twice' WHERE no IN (2, 5)").await;
    let relay = start(&table, &MemoryPublisher::new());
    let is_named =
        || relay.reports("store").iter().any(|reported| reported.error.contains("row twice"));
    until("only it is left", || async { is_named() && table.counts().await.0 == 2 }).await;
    relay.stop().await;
    assert_eq!(db.read("SELECT no FROM notes ORDER BY no").await, "2\n5");
}

async fn per_key_order_passes_batches_of_waiting_rows(db: Database) {
    db.execute("CREATE TABLE notes (id int, who text, about text, body text)").await;
    // One long key behind a failing row, failing keys, failing keyless rows, then healthy ones.
    let row = |id| match id {
        1 => format!("({id}, 'a\"', 'bad', '')"),
        2..=12 | 40 => format!("({id}, 'a\"', 'good', '')"),
        13..=20 => format!("({id}, 'k{id}', 'bad', '')"),
        21..=30 => format!("({id}, NULL, 'bad', '')"),
        31 => format!("({id}, NULL, 'good', '')"),
        _ => format!("({id}, 'b', 'good', '')"),
    };
    let rows: Vec<_> = (1..=40).map(row).collect();
    db.execute(&format!("INSERT INTO notes VALUES {}", rows.join(","))).await;
    let table = db.mapped(Mapping {
        table: "notes".to_owned(),
        id: "id".to_owned(),
        order: Some("id".to_owned()),
        key: Some("who".to_owned()),
        topic: Some("about".to_owned()),
        body: "body".to_owned(),
        ..Mapping::default()
    });
    let target = MemoryPublisher::new();
    target.always(On::Topic("bad".to_owned()), Act::Refuse(PublishError::failed("no")));
    let relay = RowLockRelay::builder(table.claims(), Arc::new(target.clone()))
        .settings(RowLockSettings { batch: 5, ..settings() })
        .hold(Hold::Key);
    let ids = || target.ids().into_iter().map(|id| id.parse::<u32>().unwrap());
    let checks = async {
        until("the healthy rows arrive", || async { ids().count() >= 9 }).await;
        assert!(ids().all(|id| (31..=39).contains(&id)), "{:?}", target.ids());
        target.clear();
        until("the rest arrive", || async { ids().count() == 40 }).await;
    };
    relay.build().unwrap().run(checks).await;
    assert!(ids().filter(|id| *id <= 12 || *id == 40).is_sorted(), "{:?}", target.ids());
}

async fn a_stall_names_the_next_row(db: Database) {
    let table = notes(&db).await;
    db.execute("DELETE FROM notes WHERE no = 0").await;
    let hint = table.claims().check_progress().await.unwrap().hint.unwrap();
    assert!(hint.detail.contains("row a,b is next"), "{hint:?}");
}
