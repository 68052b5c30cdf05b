//! External tables that reject the relay's status updates.

use std::sync::Arc;

use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{RelayGate, RowLockSettings};
use sendoff_core::publisher::PublishError;

use crate::tables::fixture::{Database, until};
use crate::tables::layouts::{drain, letter, letters, letters_table};
use crate::tables::running::{run, run_with, settings};

on_both!(
    published_rows_are_marked_even_if_marking_a_failure_fails,
    a_blocking_row_is_reported_by_its_id,
);

async fn published_rows_are_marked_even_if_marking_a_failure_fails(db: Database) {
    let create = letters_table(&db, "letters");
    let create = create.replace("DEFAULT 'NEW'", "DEFAULT 'NEW' CHECK (state <> 'DEAD')");
    db.execute(&create).await;
    for about in ["first", "broken", "last", "held"] {
        letter(&db, about).await;
    }
    db.execute("UPDATE letters SET to_whom = 'bob' WHERE about = 'last'").await;

    let target = MemoryPublisher::new();
    let on = On::Topic("broken".to_owned());
    target.always(on, Act::Refuse(PublishError::permanent("never")));
    let table = db.mapped(letters());
    let settings = RowLockSettings { batch: 10, ..settings() };
    let relay = run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>);
    until("all that can go has left", || async { target.ids() == ["1", "3"] }).await;
    until("it is reported", || async { !relay.reports("store").is_empty() }).await;
    relay.stop().await;
    assert_eq!(db.read("SELECT state FROM letters ORDER BY no").await, "SENT\nNEW\nSENT\nNEW");
    assert_eq!(target.ids(), ["1", "3"], "nothing leaves twice");
}

async fn a_blocking_row_is_reported_by_its_id(db: Database) {
    db.execute("CREATE TABLE notes (id varchar(20) PRIMARY KEY, about text, body text)").await;
    db.execute("INSERT INTO notes VALUES ('ord-417', NULL, 'x')").await;
    let table = db.mapped(sendoff_stores::Mapping {
        table: "notes".to_owned(),
        id: "id".to_owned(),
        order: Some("id".to_owned()),
        topic: Some("about".to_owned()),
        body: "body".to_owned(),
        ..sendoff_stores::Mapping::default()
    });
    let relay = run(table.claims(), &MemoryPublisher::new());
    until("it is reported", || async { !relay.reports("store").is_empty() }).await;
    let reported = relay.reports("store").remove(0).error;
    assert!(reported.contains("row ord-417 can never be published"), "{reported}");
    relay.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_is_truncated_to_fit_its_column() {
    let db = Database::postgres().await;
    let create = letters_table(&db, "letters").replace("why varchar(500)", "why varchar(10)");
    db.execute(&create).await;
    letter(&db, "bad").await;
    let target = MemoryPublisher::new();
    target.always(On::Any, Act::Refuse(PublishError::permanent("never, and for a long reason")));
    drain(&db.mapped(letters()), &target, 10).await;
    assert_eq!(db.read("SELECT state, why FROM letters").await, "DEAD|permanent:");
}
