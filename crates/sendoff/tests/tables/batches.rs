//! Layouts claim and mark in batches.

use std::sync::Arc;

use sendoff::Mapping;
use sendoff::memory::MemoryPublisher;
use sendoff::publisher::RunLimits;
use sendoff::relay::{RelayGate, RowLockRelay, RowLockSettings};

use crate::tables::place::{Place, Table, until};
use crate::tables::running::{Running, run_with, settings};

on_both!(
    by_default_a_batch_is_one_run_and_one_commit,
    a_row_that_cannot_be_quarantined_blocks_the_rest_of_its_batch,
    rows_before_one_that_cannot_be_marked_are_settled,
);

/// Ids that need quoting in an array.
const IDS: [&str; 6] = ["NULL", "a,b", "{c}", "d\"", "e\\", "f g"];

async fn notes(place: &Place) -> Table {
    place.execute("CREATE TABLE notes (no int, id varchar(9), about text, body text)").await;
    let rows = IDS.iter().enumerate().map(|(no, id)| format!("({no}, '{id}', 'a', '')"));
    place
        .execute(&format!("INSERT INTO notes VALUES {}", rows.collect::<Vec<_>>().join(",")))
        .await;
    place.mapped(Mapping {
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

async fn by_default_a_batch_is_one_run_and_one_commit(place: Place) {
    let (table, target) =
        (notes(&place).await, MemoryPublisher::new().with_runs(RunLimits::new(9)));
    let relay = RowLockRelay::builder(table.claims(), Arc::new(target.clone())).build().unwrap();
    let tally = relay.run_until_drained(std::future::pending()).await.unwrap().tally;
    assert_eq!(target.ids(), IDS);
    assert_eq!((target.runs(), tally.settlements, tally.settled), (vec![6], 1, 6));
}

async fn a_row_that_cannot_be_quarantined_blocks_the_rest_of_its_batch(place: Place) {
    let (table, target) = (notes(&place).await, MemoryPublisher::new());
    place.execute("UPDATE notes SET about = NULL WHERE no = 2").await;
    let relay = start(&table, &target);
    until("it is reported", || async { !relay.told("store").is_empty() }).await;
    relay.stop().await;
    assert_eq!(target.ids(), IDS[..2]);
    assert_eq!(table.counts().await, (4, 0));
}

async fn rows_before_one_that_cannot_be_marked_are_settled(place: Place) {
    let table = notes(&place).await;
    place.execute("UPDATE notes SET id = 'twice' WHERE no IN (2, 5)").await;
    let relay = start(&table, &MemoryPublisher::new());
    let is_named = || relay.told("store").iter().any(|told| told.error.contains("row twice"));
    until("only it is in the way", || async { is_named() && table.counts().await.0 == 4 }).await;
    relay.stop().await;
    assert_eq!(place.read("SELECT min(no) FROM notes").await, "2");
}
