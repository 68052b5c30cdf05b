//! How tables record that a row was published.

use sendoff::external::{Mapping, TimeFormat};

use super::{Db, Dialect, drain, events, rows, some, with_status};

on_all!(
    a_flag_number_or_enum_marks_rows,
    flags_and_times_mark_rows_together,
    the_publish_time_is_written_in_the_columns_format,
    a_local_time_is_written_in_the_given_zone,
    conditions_and_assignments_describe_any_state,
    a_mark_that_the_column_cannot_hold_is_refused,
);

async fn a_flag_number_or_enum_marks_rows(db: Db) {
    if db.dialect == Dialect::Postgres {
        db.execute("CREATE TYPE stage AS ENUM ('NEW', 'SENT')").await;
    }
    let by_default = ["pending", "published", "failed"];
    for (kind, words, [pending, published]) in [
        ("boolean", by_default, ["false", "true"]),
        ("boolean", ["true", "false", "failed"], ["true", "false"]),
        ("boolean", ["null", "true", ""], ["NULL", "true"]),
        (db.pick(["boolean", "bit(1)", "integer"]), ["0", "1", "2"], ["false", "true"]),
        ("smallint", ["false", "true", ""], ["0", "1"]),
        (
            db.pick(["stage", "enum('NEW','SENT')", "text"]),
            ["NEW", "SENT", "X"],
            ["'NEW'", "'SENT'"],
        ),
    ] {
        db.events(&format!("state {kind}"), "state", &[published, pending, pending]).await;
        let outbox = db.open(with_status(words), |_| {});
        assert_eq!(drain(&outbox).await.ids(), ["2", "3"], "{kind} {words:?}");
        assert_eq!(rows(&outbox, &format!("state = {published}")).await, [1, 2, 3], "{kind}");
    }
}

async fn flags_and_times_mark_rows_together(db: Db) {
    let columns = "state boolean NOT NULL DEFAULT false, sent timestamp NULL, \
                   dead boolean NOT NULL DEFAULT false, why varchar(99) NOT NULL DEFAULT '', topic text";
    db.events(columns, "topic", &["'a'", "NULL"]).await;
    let mapping = Mapping {
        topic: some("topic"),
        published_at: some("sent"),
        quarantined_at: some("dead"),
        quarantine_reason: some("why"),
        ..with_status(["false", "true", ""])
    };
    let outbox = db.open(mapping, |_| {});
    assert_eq!(drain(&outbox).await.ids(), ["1"]);
    assert_eq!(rows(&outbox, "state AND sent IS NOT NULL AND NOT dead").await, [1]);
    assert_eq!(rows(&outbox, "dead AND why <> '' AND NOT state").await, [2]);
    assert_eq!(outbox.table_requeue(None).await.unwrap(), 1);
    assert_eq!(rows(&outbox, "NOT dead AND why = ''").await, [1, 2]);
}

async fn the_publish_time_is_written_in_the_columns_format(db: Db) {
    use TimeFormat::{Iso, Julian, Microseconds, Milliseconds, Seconds, Ticks};
    let mut cases = vec![
        ("integer NOT NULL DEFAULT 0", "bigint", "NULL", None, Seconds),
        ("bigint", "bigint", "1700000000", None, Seconds),
        ("bigint", "bigint", "1700000000000000", None, Microseconds),
        ("bigint", "bigint", "1700000000", Some(Ticks), Ticks),
        ("double precision", "bigint", "NULL", Some(Julian), Julian),
        ("varchar(40)", "bigint", "NULL", Some(Iso), Iso),
    ];
    if db.dialect == Dialect::Sqlite {
        // Prisma's two formats, and Django's.
        cases.push(("datetime", "datetime", "1700000000000", None, Milliseconds));
        cases.push(("datetime", "datetime", "'2023-11-14T22:13:20.000+00:00'", None, Iso));
        cases.push(("datetime", "datetime", "'2023-11-14 22:13:20.000001'", None, TimeFormat::Sql));
    }
    for (kind, created, value, configured, expected) in cases {
        db.events(&format!("sent {kind}, created_at {created}"), "created_at", &[]).await;
        let mapping = Mapping { published_at: some("sent"), ..events() };
        let outbox = db.open(mapping, |rules| rules.time_format = configured);
        // The table is still empty when the relay first looks at it.
        outbox.check_table().await.unwrap();
        db.execute(&format!("INSERT INTO events (no, created_at) VALUES (1, {value})")).await;
        assert_eq!(drain(&outbox).await.ids(), ["1"], "{kind}");
        let sql = format!("SELECT {} AS sent FROM events", db.pick(["sent::text", "sent", "sent"]));
        let sent = outbox.select(&sql).await.unwrap()[0].some_text("sent").unwrap();
        assert_eq!(TimeFormat::of_value(&sent), Some(expected), "{kind} {value}: {sent}");
    }
}

async fn a_local_time_is_written_in_the_given_zone(db: Db) {
    db.events(db.pick(["sent timestamp", "sent datetime", "sent text"]), "sent", &["NULL"]).await;
    let mapping = Mapping { published_at: some("sent"), ..events() };
    let outbox = db.open(mapping, |rules| rules.time_zone = some("+05:00"));
    drain(&outbox).await;
    let hours = db.pick([
        "extract(epoch FROM sent - (now() AT TIME ZONE 'UTC')) / 3600",
        "TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), sent) / 3600",
        "(julianday(sent) - julianday('now')) * 24",
    ]);
    assert_eq!(rows(&outbox, &format!("round({hours}) = 5")).await, [1]);
}

async fn conditions_and_assignments_describe_any_state(db: Db) {
    let values = ["0, 'a', 'x'", "1, 'a', 'x'", "0, 'b', 'x'", "0, 'a', NULL", "9, 'b', 'x'"];
    db.events("state integer, queue text, topic text, why text", "state, queue, topic", &values)
        .await;
    let outbox = db.open(Mapping { topic: some("topic"), ..events() }, |rules| {
        rules.filter = some("queue = 'a' -- the other queue is a worker's");
        rules.pending = some("state = 0 OR state = 1");
        rules.quarantined = some("state = 9");
        rules.on_published = some("state = state + 2 -- keeps the old state");
        rules.on_quarantined = some("state = 9, why = :error");
        rules.on_requeued = some("state = 0");
    });
    assert_eq!(drain(&outbox).await.ids(), ["1", "2"]);
    assert_eq!(rows(&outbox, "state = no + 1").await, [1, 2]);
    assert_eq!(rows(&outbox, "why LIKE 'undecodable%'").await, [4]);
    assert_eq!(outbox.table_requeue(None).await.unwrap(), 1);
    assert_eq!(rows(&outbox, "state = 0").await, [3, 4]);
}

async fn a_mark_that_the_column_cannot_hold_is_refused(db: Db) {
    db.events("state boolean, sent timestamp NOT NULL", "state", &[]).await;
    for (mapping, why) in [
        (with_status(["new", "sent", ""]), "`sent` in status_words is not"),
        (Mapping { published_at: some("sent"), ..events() }, "sent is NOT NULL"),
    ] {
        let error = db.open(mapping, |_| {}).check_table().await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}
