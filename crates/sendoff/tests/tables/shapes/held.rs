//! A quarantined row holds back the later rows of its key.

use std::sync::Arc;

use sendoff::external::Mapping;
use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{Hold, OnceEnd, RowLockRelay, RowLockSettings};
use sendoff_core::publisher::PublishError;
use sendoff_stores::TableId;

use super::{Db, drain, events, rows, some, with_status};
use crate::tables::fixture::TIMEOUT;
use crate::tables::running::settings;

on_all!(
    a_key_waits_until_its_quarantined_row_is_requeued,
    a_rejected_row_holds_its_key_in_both_orders_until_it_is_discarded,
    a_row_that_something_else_set_aside_holds_nothing,
    an_expression_for_the_key_may_fail_while_another_key_is_held,
);

const COLUMNS: &str =
    "owner varchar(9), topic text, why varchar(50), state varchar(9) DEFAULT 'new'";

fn keyed(mapping: Mapping) -> Mapping {
    Mapping { key: some("owner"), topic: some("topic"), ..mapping }
}

async fn a_key_waits_until_its_quarantined_row_is_requeued(db: Db) {
    let by_reason = Mapping { quarantine_reason: some("why"), ..events() };

    for mapping in [by_reason, with_status(["new", "sent", "dead"])] {
        let values = ["'a', NULL", "'a', 't'", "'A', 't'", "NULL, NULL", "NULL, 't'"];
        db.events(COLUMNS, "owner, topic", &values).await;
        let outbox = db.open(keyed(mapping.clone()), |_| {});
        assert_eq!(drain(&outbox).await.ids(), ["3", "5"]);

        // Another relay knows only what the table records.
        db.execute("INSERT INTO events (no, owner, topic) VALUES (6, 'a', 't'), (7, '', 't')")
            .await;
        let outbox = db.open(keyed(mapping), |_| {});
        assert_eq!(drain(&outbox).await.ids(), ["7"]);
        let stats = outbox.count().await.unwrap();
        assert_eq!((stats.due, stats.held, stats.quarantined), (0, 2, 2));
        assert_eq!(outbox.check_progress().await.unwrap().has_due, Some(false));

        db.execute("UPDATE events SET topic = 't'").await;
        let first = TableId { id: "1".to_owned(), source: None };
        assert_eq!(outbox.table_requeue(Some(&first)).await.unwrap(), 1);
        assert_eq!(drain(&outbox).await.ids(), ["1", "2", "6"]);
    }
}

async fn a_rejected_row_holds_its_key_in_both_orders_until_it_is_discarded(db: Db) {
    for hold in [Hold::All, Hold::Key] {
        db.events(COLUMNS, "owner, topic", &["'a', 't'", "'b', 't'", "'a', 't'", "'b', 't'"]).await;
        let mapping = Mapping { last_error: some("why"), ..with_status(["new", "sent", "dead"]) };
        let outbox = db.open(keyed(mapping), |_| {});

        let target = MemoryPublisher::new();
        let too_long_for_its_column = PublishError::permanent("no ".repeat(40));
        target.always(On::Id("1".to_owned()), Act::Refuse(too_long_for_its_column));
        let relay = RowLockRelay::builder(outbox.clone(), Arc::new(target.clone()))
            .settings(RowLockSettings { batch: 10, ..settings() })
            .hold(hold);
        let once = relay.build().unwrap().run_until_drained(tokio::time::sleep(TIMEOUT)).await;
        assert_eq!(once.unwrap().end, OnceEnd::Quarantined);
        assert_eq!(target.ids(), ["2", "4"]);
        assert_eq!(rows(&outbox, "why LIKE 'permanent: no%[holds its key]'").await, [1]);

        assert_eq!(outbox.table_discard(None).await.unwrap(), 1);
        assert_eq!(drain(&outbox).await.ids(), ["3"]);
    }
}

async fn a_row_that_something_else_set_aside_holds_nothing(db: Db) {
    db.events(COLUMNS, "owner, topic, why", &["'a', 't', 'permanent: no'", "'a', 't', NULL"]).await;
    let outbox = db.open(keyed(Mapping { quarantine_reason: some("why"), ..events() }), |_| {});

    assert_eq!(drain(&outbox).await.ids(), ["2"]);
}

async fn an_expression_for_the_key_may_fail_while_another_key_is_held(db: Db) {
    let values = [r#"'"a"', NULL"#, r#"'"a"', 't'"#, "'not JSON', 't'", r#"'"b"', 't'"#];
    db.events(COLUMNS, "body, topic", &values).await;
    let key = db.pick(["(body::jsonb #>> '{}')", "(JSON_VALUE(body, '$'))", "(body ->> '$')"]);
    let mapping = Mapping { key: some(key), quarantine_reason: some("why"), ..keyed(events()) };

    let published = drain(&db.open(mapping, |_| {})).await.ids();
    assert!(
        published.contains(&"4".to_owned()) && !published.contains(&"2".to_owned()),
        "{published:?}"
    );
}
