//! Which rows are read, and how they become messages.

use sendoff::external::Mapping;
use sendoff_stores::TableQuery;

use super::{Db, Dialect, drain, events, rows, some};

on_all!(
    a_row_waits_for_its_due_times,
    parts_of_a_message_come_from_expressions,
    an_expression_that_fails_on_one_row_stops_no_other,
    any_legal_name_is_accepted,
    a_binary_id_is_published_as_a_uuid,
    a_preview_changes_nothing,
);

async fn a_row_waits_for_its_due_times(db: Db) {
    let time = db.pick(["timestamptz", "datetime", "datetime"]);
    let mut cases = vec![
        (time, "'2020-01-01 00:00:00'", "'2090-01-01 00:00:00'"),
        ("bigint", "1700000000000", "4000000000"),
        ("bigint", "638000000000000000", "4000000000000"),
    ];
    if db.dialect == Dialect::Sqlite {
        cases.extend([
            (time, "1700000000000", "strftime('%Y-%m-%dT%H:%M:%f-03:00', 'now', '-2 hours')"),
            (time, "datetime('now', '1 hours') || '.5 +0200 CEST'", "julianday('now') + 1"),
        ]);
    }
    for (kind, past, future) in cases {
        let values = [[future, past], [past, "NULL"], [past, future], ["NULL", past]];
        let values = values.map(|pair| pair.join(", "));
        let values = values.each_ref().map(String::as_str);
        db.events(&format!("due {kind}, retry {kind}"), "due, retry", &values).await;
        let outbox = db.open(events(), |rules| rules.due_at = some("due, retry"));
        assert_eq!(drain(&outbox).await.ids(), ["2", "4"], "{past} {future}");
        let stats = outbox.count().await.unwrap();
        assert_eq!((stats.pending, stats.due), (2, 0));
        db.execute(&format!("UPDATE events SET due = {past}")).await;
        assert_eq!(drain(&outbox).await.ids(), ["1"]);
    }
}

/// An expression for a field of the JSON text in `body`. It fails on other text.
fn field(db: &Db, name: &str) -> String {
    let sql = db.pick([
        "(body::jsonb ->> 'NAME')",
        r#"(JSON_UNQUOTE(JSON_EXTRACT(body, "$.NAME")))"#,
        "(body ->> '$.NAME')",
    ]);
    sql.replace("NAME", name)
}

async fn parts_of_a_message_come_from_expressions(db: Db) {
    let body = r#"'{"id":"m-1","to":".placed","key":7,"meta":{"n":1,"tags":["a"]},"data":"é"}'"#;
    db.events("id integer, total integer", "body", &[body]).await;
    let mapping = Mapping {
        id: field(&db, "id"),
        topic: Some(field(&db, "to")),
        key: Some(field(&db, "key")),
        headers: Some(field(&db, "meta")),
        event_type: some("(coalesce(id, total, 5))"),
        body: field(&db, "data"),
        ..events()
    };
    let outbox = db.open(mapping, |_| {});
    let message = drain(&outbox).await.deliveries().remove(0).message;
    assert_eq!((message.id(), message.topic(), message.key()), ("m-1", "orders.placed", Some("7")));
    assert_eq!(message.headers().to_json(), r#"{"eventType":"5","n":"1","tags":"[\"a\"]"}"#);
    assert_eq!(&message.body()[..], "é".as_bytes());
    assert!(rows(&outbox, "no = 1").await.is_empty());
}

async fn an_expression_that_fails_on_one_row_stops_no_other(db: Db) {
    let good = r#"'{"to":".placed"}'"#;
    db.events("why text", "body", &[good, "'s3cret'", good]).await;
    let mapping =
        Mapping { topic: Some(field(&db, "to")), quarantine_reason: some("why"), ..events() };
    let outbox = db.open(mapping, |_| {});
    let preview = outbox.preview(9).await.unwrap().rows;
    assert_eq!(
        preview.iter().map(|row| row.message.is_ok()).collect::<Vec<_>>(),
        [true, false, true]
    );
    assert_eq!(drain(&outbox).await.ids(), ["1", "3"]);
    let quarantined = outbox.table_rows(&TableQuery::Quarantined(9)).await.unwrap();
    assert_eq!((quarantined.len(), quarantined[0].id.as_str()), (1, "2"));
    assert!(!format!("{quarantined:?}").contains("s3cret"));
}

async fn any_legal_name_is_accepted(db: Db) {
    let (table, long) = (r#""a.b ""c"" `d` :e?""#, "é".repeat(db.pick([31, 64, 80])));
    db.execute(&format!(
        r#"CREATE TABLE {table} ("x.y" int PRIMARY KEY, "a, b" integer, "(body)" text, "{long}" text);
           INSERT INTO {table} VALUES (1, 2, 'second', NULL), (2, 1, 'first', NULL)"#
    ))
    .await;
    let mapping = Mapping {
        table: table.to_owned(),
        id: "x.y".to_owned(),
        order: some("a, b"),
        body: "(body)".to_owned(),
        quarantine_reason: Some(long),
        ..events()
    };
    assert_eq!(drain(&db.open(mapping, |_| {})).await.ids(), ["2", "1"]);
}

async fn a_binary_id_is_published_as_a_uuid(db: Db) {
    const UUID: &str = "406c07f3-26f0-4eea-a50c-109940064b8f";
    let kind = db.pick(["bytea", "binary(16)", "blob"]);
    let value = format!("{}{}'", db.pick([r"'\x", "x'", "x'"]), UUID.replace('-', ""));
    // With an index it also identifies the row.
    for index in ["", "UNIQUE"] {
        db.events(&format!("id {kind} {index}"), "id", &[value.as_str()]).await;
        let outbox = db.open(Mapping { id: "id".to_owned(), ..events() }, |_| {});
        assert_eq!(drain(&outbox).await.ids(), [UUID]);
    }
}

async fn a_preview_changes_nothing(db: Db) {
    db.events("sent integer", "sent", &["1", "NULL", "NULL", "NULL"]).await;
    let outbox = db.open(Mapping { published_at: some("sent"), ..events() }, |_| {});
    let preview = outbox.preview(2).await.unwrap();
    let ids: Vec<_> = preview.rows.iter().map(|row| row.message.as_ref().unwrap().id()).collect();
    assert_eq!(ids, ["2", "3"]);
    assert_eq!(preview.on_published, "set sent = the current time (seconds)");
    assert_eq!(rows(&outbox, "sent IS NULL").await, [2, 3, 4]);
}
