//! The search for rows that are neither pending, published nor quarantined.

use std::time::Duration;

use sendoff::external::Mapping;
use sendoff_stores::HiddenRows;

use super::{Db, Outbox, drain, events, rows, some, with_status};

on_all!(
    each_status_and_column_that_hides_a_row_is_named,
    several_words_can_be_pending,
    a_large_table_is_searched_in_bounded_steps,
    an_index_on_the_status_spares_the_published_rows,
);

const WORDS: [&str; 3] = ["new", "sent", "dead"];

async fn search(outbox: &Outbox, previous: Option<&HiddenRows>) -> HiddenRows {
    outbox.hidden_rows(previous, Duration::ZERO).await.unwrap()
}

/// Each cause as its status or else its column.
async fn causes(outbox: &Outbox) -> Vec<String> {
    let found = search(outbox, None).await;
    assert!(found.is_complete, "{found:?}");
    let mut all: Vec<_> =
        found.causes.into_iter().map(|it| it.status.unwrap_or(it.column)).collect();
    all.sort();
    all
}

/// Makes `events` a table of 32,768 published rows.
async fn fill(db: &Db, status: &str) {
    db.events(&format!("state {status}"), "state", &["'sent'"]).await;
    let double = |n| format!("INSERT INTO events SELECT no + {}, body, state FROM events", 1 << n);
    db.execute(&(0..15).map(double).collect::<Vec<_>>().join("; ")).await;
}

async fn each_status_and_column_that_hides_a_row_is_named(db: Db) {
    let values = [
        "'new', NULL, NULL, 0",
        "'sent', 1700000000, NULL, 0",
        "'dead', NULL, 'why', 0",
        "'busy', NULL, NULL, 0",
        "NULL, NULL, NULL, 0",
        "'new', 1700000000, NULL, 0",
        "'new', NULL, 'why', 0",
        "'new', NULL, NULL, 9",
    ];
    let columns = "state varchar(9), sent integer, reason text, tries integer";
    db.events(columns, "state, sent, reason, tries", &values).await;
    let mapping = Mapping {
        published_at: some("sent"),
        quarantine_reason: some("reason"),
        ..with_status(WORDS)
    };
    assert_eq!(causes(&db.open(mapping, |_| {})).await, ["NULL", "busy", "reason", "sent"]);
    let narrowed = db.open(with_status(WORDS), |rules| {
        (rules.pending, rules.filter) = (some("state = 'new' AND tries < 5"), some("no <> 4"));
    });
    assert_eq!(causes(&narrowed).await, ["NULL", "tries"]);
    let timed = Mapping { published_at: some("sent"), ..events() };
    assert_eq!(causes(&db.open(timed.clone(), |_| {})).await, [""; 0]);
    for (mapping, pending) in [(timed, "sent IS NULL AND tries < 5"), (events(), "tries < 5")] {
        assert_eq!(
            causes(&db.open(mapping, |rules| rules.pending = some(pending))).await,
            ["tries"]
        );
    }
}

async fn several_words_can_be_pending(db: Db) {
    db.events("state integer", "state", &["0", "1", "2", "3"]).await;
    let outbox = db.open(with_status(["0 | 1", "2", ""]), |_| {});
    assert_eq!(drain(&outbox).await.ids(), ["1", "2"]);
    assert_eq!(rows(&outbox, "state = 2").await, [1, 2, 3]);
    assert_eq!(causes(&outbox).await, ["3"]);
}

async fn a_large_table_is_searched_in_bounded_steps(db: Db) {
    fill(&db, "varchar(9)").await;
    db.execute("UPDATE events SET state = 'busy' WHERE no = 1").await;
    let outbox = db.open(with_status(WORDS), |_| {});
    let whole = outbox.hidden_rows(None, Duration::MAX).await.unwrap();
    assert_eq!((whole.count, whole.rows_read, whole.is_complete), (1, 32_768, true));
    let mut found = None;
    for (change, count) in [
        (None, 0),
        (None, 0),
        (None, 0),
        (None, 1),
        (None, 1),
        (Some("UPDATE events SET state = 'sent' WHERE no = 1"), 0),
        (None, 0),
        (Some("INSERT INTO events VALUES (40000, 'b', 'busy')"), 1),
    ] {
        if let Some(change) = change {
            db.execute(change).await;
        }
        let next = search(&outbox, found.as_ref()).await;
        assert!(next.count == count && next.rows_read <= 20_000 && !next.is_complete, "{next:?}");
        found = Some(next);
    }
}

async fn an_index_on_the_status_spares_the_published_rows(db: Db) {
    fill(&db, db.pick(["text", "ENUM('new', 'sent', 'busy', 'stuck', 'dead')", "text"])).await;
    db.execute(
        "CREATE INDEX by_state ON events (state, no); UPDATE events SET state = 'busy' WHERE no = 1; \
         UPDATE events SET state = 'stuck' WHERE no = 2; UPDATE events SET state = NULL WHERE no = 3",
    )
    .await;
    let found = search(&db.open(with_status(WORDS), |_| {}), None).await;
    assert_eq!((found.count, found.rows_read, found.is_complete), (3, 3, true));
}
