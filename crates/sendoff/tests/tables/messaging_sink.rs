//! Writing to and migrating the `messaging` layout's table.

use sendoff::ErrorKind;
use sendoff::event::{EventKind, EventRows, OutboxSink, Recorder, Sink};
use sendoff::{Message, Outbox};
use sendoff_stores::Layout;

use crate::tables::fixture::{Database, Table, chain, event};

on_both!(
    a_rollback_leaves_no_row,
    a_duplicate_fails_the_whole_transaction,
    an_invalid_event_is_refused_before_any_sql,
    the_pending_count_excludes_published_rows,
    the_migration_goes_up_and_down_and_loses_no_message,
    verify_fails_unmigrated_and_passes_migrated,
    fields_without_a_column_are_rejected,
);

#[tokio::test]
async fn a_row_is_invisible_before_the_commit_and_visible_after() {
    let db = Database::postgres().await;
    let table = db.messaging().await;
    let Table::Postgres(engine) = &table else { unreachable!() };
    let mut client = db.client().await;
    let mut transaction = engine.on(client.transaction().await.unwrap());
    OutboxSink::new().write(&mut transaction, &[event("1")]).await.unwrap();
    assert_eq!(table.counts().await, (0, 0));
    transaction.into_inner().commit().await.unwrap();
    assert_eq!(table.counts().await, (1, 0));
    let row = db.read(
        "SELECT seq, source, id, header ->> 'ce-type', header -> 'ce-id' FROM messaging_outbox",
    );
    assert_eq!(row.await, r#"1|/shop|1|["orders.placed"]|["1"]"#);
}

async fn a_rollback_leaves_no_row(db: Database) {
    let table = db.messaging().await;
    match &table {
        Table::Postgres(engine) => {
            let mut client = db.client().await;
            let mut transaction = engine.on(client.transaction().await.unwrap());
            OutboxSink::new().write(&mut transaction, &[event("1")]).await.unwrap();
            transaction.into_inner().rollback().await.unwrap();
        }
        Table::Sqlite(engine) => {
            let mut connection = db.connection();
            let transaction = engine.on(connection.transaction().unwrap());
            OutboxSink::new().write_blocking(&transaction, &[event("1")]).unwrap();
            drop(transaction);
        }
    }
    assert_eq!(db.read("SELECT count(*) FROM messaging_outbox").await, "0");
}

async fn a_duplicate_fails_the_whole_transaction(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1"]).await;
    let error = db.emit_together(&table, &[event("2"), event("1")]).await.unwrap_err();
    assert!(error.to_lowercase().contains("unique"), "{error}");
    assert_eq!(db.read("SELECT id FROM messaging_outbox").await, "1");
}

async fn an_invalid_event_is_refused_before_any_sql(db: Database) {
    let table = db.messaging().await;
    // Any SQL would fail.
    db.execute("ALTER TABLE messaging_outbox RENAME TO away").await;
    let mut invalid = event("1");
    invalid.kind = "a..b".to_owned();
    let error = db.emit_together(&table, &[event("0"), invalid]).await.unwrap_err();
    assert!(error.contains("the event is invalid: type"), "{error}");
    assert!(
        db.emit_together(&table, &[event("0")]).await.unwrap_err().contains("messaging_outbox")
    );
}

#[tokio::test]
async fn recorded_rows_exist_if_and_only_if_the_command_committed_in_their_order() {
    let db = Database::postgres().await;
    let table = db.messaging().await;
    let Table::Postgres(engine) = &table else { unreachable!() };
    let recorder = Recorder::new(OutboxSink::new(), "/shop").unwrap();
    let placed = EventKind::<u32>::define("orders.placed").unwrap();
    for fails in [true, false] {
        let mut client = db.client().await;
        let transaction = engine.on(client.transaction().await.unwrap());
        let done = recorder
            .emit(transaction, async |_, events| {
                for order in [1, 2, 3] {
                    placed.raise(events, Some("ada"), &order);
                }
                if fails { Err(std::fmt::Error) } else { Ok(()) }
            })
            .await;
        assert_eq!(done.is_err(), fails);
        let count = db.read("SELECT count(*) FROM messaging_outbox").await;
        assert_eq!(count, if fails { "0" } else { "3" });
    }
    let data =
        db.read("SELECT convert_from(data, 'UTF8') FROM messaging_outbox ORDER BY seq").await;
    assert_eq!(data, "1\n2\n3");
}

async fn the_pending_count_excludes_published_rows(db: Database) {
    let table = db.messaging().await;
    db.emit(&table, &["1", "2", "3"]).await;
    db.execute("UPDATE messaging_outbox SET published_at = CURRENT_TIMESTAMP WHERE id = '2'").await;
    assert_eq!(table.counts().await, (2, 0));
}

async fn the_migration_goes_up_and_down_and_loses_no_message(db: Database) {
    let table = db.messaging().await;
    table.migrate().await.unwrap();
    db.emit(&table, &["1"]).await;
    let error = table.migrate_down().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("has 1 unpublished message,"), "{error}");
    db.execute("UPDATE messaging_outbox SET published_at = CURRENT_TIMESTAMP").await;
    table.migrate_down().await.unwrap();
    table.migrate_down().await.unwrap();
    let error = table.verify().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SchemaMissing, "{error}");
    table.migrate().await.unwrap();
    table.verify().await.unwrap();
}

async fn verify_fails_unmigrated_and_passes_migrated(db: Database) {
    let table = db.layout(&Layout::messaging(), EventRows);
    let error = table.verify().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SchemaMissing);
    for statement in ["emit", "claim_row", "mark_published", "quarantine", "count"] {
        assert!(error.to_string().contains(&format!("{statement}: ")), "{statement}: {error}");
    }
    table.migrate().await.unwrap();
    table.verify().await.unwrap();
}

async fn fields_without_a_column_are_rejected(db: Database) {
    let table = db.messaging().await;
    let due = Message::builder("/shop", "orders.placed")
        .due_at(sendoff::time::Clock::system().now())
        .build()
        .unwrap();
    let outbox = Outbox::new("/shop");
    let error = match &table {
        Table::Postgres(engine) => {
            let mut client = db.client().await;
            let mut transaction = engine.on(client.transaction().await.unwrap());
            chain(&outbox.send(&mut transaction, &due).await.unwrap_err())
        }
        Table::Sqlite(engine) => {
            let mut connection = db.connection();
            let transaction = engine.on(connection.transaction().unwrap());
            chain(&outbox.send_blocking(&transaction, &due).unwrap_err())
        }
    };
    assert!(error.contains("due time"), "{error}");
    assert_eq!(table.counts().await, (0, 0));
}
