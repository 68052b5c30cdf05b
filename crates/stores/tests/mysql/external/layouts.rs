//! Column types, marks and the admin API of layouts.

use sendoff_core::ErrorKind;
use sendoff_core::relay::OnceEnd;
use sendoff_core::store::{
    ClaimRequest, ClaimResult, ClaimStore, Doctor, Excluded, Grade, MessageRows,
};
use sendoff_stores::mysql::{MySqlEngine, MySqlOptions};
use sendoff_stores::{
    ExternalTable, Layout, Mapping, Rules, Sharing, TableAdmin, TableId, TableQuery,
};

use super::{Database, drain, ids, letters, mark, request};

#[tokio::test]
async fn a_latin1_table_is_published_in_order_as_utf8_and_marked() {
    let database = Database::new();
    database.insert(&["ü"; 700]);
    let mapping = Mapping { topic_prefix: r"App\'s\".to_owned(), ..letters() };
    let engine = database.open(mapping, Sharing::Alone);
    let findings = engine.examine(&Default::default()).await;
    for check in ["table", "index", "statements", "server"] {
        let finding = findings.iter().find(|finding| finding.check == check);
        assert_eq!(finding.map(|finding| finding.grade), Some(Grade::Ok), "{check}: {findings:?}");
    }
    let (end, target) = drain(&engine).await;
    assert_eq!(end, OnceEnd::Drained);
    assert_eq!(target.ids(), (1..=700).map(|no| no.to_string()).collect::<Vec<_>>());
    let message = target.deliveries().remove(0).message;
    assert_eq!((message.topic(), message.key()), (r"App\'s\t", Some("ü")));
    assert_eq!(&message.body()[..], "é".as_bytes());
    assert_eq!(database.sql("SELECT COUNT(sent) FROM letters WHERE state = 'published'"), "700");
}

#[tokio::test]
async fn debezium_ids_of_every_usual_type_are_published_as_text() {
    const UUID: &str = "406c07f3-26f0-4eea-a50c-109940064b8f";
    let database = Database::new();
    let (text, binary) = (format!("'{UUID}'"), format!("x'{}'", UUID.replace('-', "")));
    let mut cases = vec![
        ("CHAR(36)", text.as_str(), UUID),
        ("BINARY(16)", &binary, UUID),
        ("VARBINARY(40)", "'sixteen-letters!'", "sixteen-letters!"),
        ("BIGINT", "1234567890123456", "1234567890123456"),
        ("BIGINT UNSIGNED", "18446744073709551615", "18446744073709551615"),
    ];
    if database.sql("SELECT VERSION()").contains("MariaDB") {
        cases.push(("UUID", &text, UUID));
    }
    for (kind, value, id) in cases {
        database.sql(&format!(
            "DROP TABLE IF EXISTS outboxevent;
             CREATE TABLE outboxevent (id {kind} PRIMARY KEY, aggregatetype VARCHAR(255), \
                 aggregateid {kind}, type VARCHAR(255), payload JSON);
             INSERT INTO outboxevent VALUES ({value}, 'Order', {value}, 'Placed', '{{\"n\": \"🎪\"}}')"
        ));
        let engine = database.open(Mapping::debezium(), Sharing::Alone);
        engine.verify().await.unwrap();
        let claim = engine.claim(&request(9)).await.unwrap().unwrap();
        let name = claim.row_name(claim.rows()[0].seq).unwrap();
        claim.give_back().await.unwrap();
        let mut excluded = Excluded::default();
        excluded.rows.insert(name);
        assert!(engine.claim_except(&request(9), &excluded).await.unwrap().is_none(), "{kind}");

        let message = drain(&engine).await.1.deliveries().remove(0).message;
        assert_eq!((message.id(), message.key()), (id, Some(id)), "{kind}");
        assert_eq!(message.topic(), "outbox.event.Order");
        assert_eq!(message.headers().get("eventType"), Some("Placed"));
        assert_eq!(&message.body()[..], r#"{"n": "🎪"}"#.as_bytes());
        assert_eq!(database.sql("SELECT COUNT(*) FROM outboxevent"), "0", "{kind}");
    }
}

#[tokio::test]
async fn a_waiting_key_does_not_hold_keys_that_differ_in_case_or_padding() {
    let database = Database::new();
    database.insert(&["ada", "ada", "ADA", "ada "]);
    let engine = database.open(letters(), Sharing::Alone);
    let mut excluded = Excluded::default();
    excluded.rows.insert("1".to_owned());
    excluded.keys.insert("ada".to_owned());
    let claim = engine.claim_except(&request(9), &excluded).await.unwrap().unwrap();
    assert_eq!(ids(&*claim), ["3", "4"]);
}

#[tokio::test]
async fn large_json_rows_are_claimed_within_the_byte_limit_even_without_an_index() {
    let database = Database::new();
    database.sql(
        "CREATE TABLE outboxevent (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, \
             type TEXT, payload JSON, at INT);
         SET @body = JSON_ARRAY(REPEAT('x', 3000000));
         INSERT INTO outboxevent VALUES (1, 'a', 'k', 't', @body, 3), (2, 'a', 'k', 't', @body, 2), \
             (3, 'a', 'k', 't', @body, 1)",
    );
    let mapping = Mapping { order: Some("at".to_owned()), ..Mapping::debezium() };
    for sharing in [Sharing::Alone, Sharing::Rows] {
        let engine = database.open(mapping.clone(), sharing);
        for (bytes_max, expected) in [(1, &["3"][..]), (7_000_000, &["3", "2"])] {
            let request = ClaimRequest { bytes_max, ..request(9) };
            let claim = engine.claim(&request).await.unwrap().unwrap();
            assert_eq!(ids(&*claim), expected);
            claim.give_back().await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_undecodable_row_is_quarantined_and_can_be_requeued_or_discarded() {
    let database = Database::new();
    database.insert(&["a", "b", "c"]);
    database.sql("UPDATE letters SET about = NULL WHERE no < 3");
    let engine = database.open(letters(), Sharing::Alone);
    let (end, target) = drain(&engine).await;
    assert_eq!((end, target.ids()), (OnceEnd::Quarantined, vec!["3".to_owned()]));
    let rows = engine.table_rows(&TableQuery::Quarantined(9)).await.unwrap();
    assert_eq!((rows.len(), rows[0].id.as_str(), rows[0].attempts), (2, "1", Some(1)));
    assert_eq!(rows[0].error.as_deref(), Some("undecodable: the col"), "cut to the column");

    let one = |id: &str| TableId { id: id.to_owned(), source: None };
    assert_eq!(engine.table_discard(Some(&one("1 OR 1"))).await.unwrap(), 0);
    assert_eq!(engine.table_discard(Some(&one("1"))).await.unwrap(), 1);
    database.sql("UPDATE letters SET about = 't'");
    assert_eq!(engine.table_requeue(None).await.unwrap(), 1);
    assert!(engine.check_progress().await.unwrap().position.is_some_and(|row| row == "2"));
    assert_eq!(drain(&engine).await.1.ids(), ["2"]);
}

#[tokio::test]
async fn a_failure_that_the_table_rejects_does_not_undo_other_marks() {
    let database = Database::new();
    database.insert(&["a", "b", "c"]);
    database.sql("ALTER TABLE letters ADD CHECK (error IS NULL OR `key` <> 'b')");
    let engine = database.open(letters(), Sharing::Alone);
    let failed = |seq| mark(seq, ClaimResult::Failed { error: "no".to_owned(), counts: true });
    let claim = engine.claim(&request(9)).await.unwrap().unwrap();
    let marked =
        claim.mark(&[mark(1, ClaimResult::Published), failed(2), failed(3)]).await.unwrap();
    assert!(marked.refused.is_some());
    let rows = database.sql("SELECT state, error FROM letters ORDER BY no");
    assert_eq!(rows, "published\tNULL\npending\tNULL\npending\tno");
}

#[tokio::test]
async fn a_mark_that_changes_several_rows_is_rolled_back() {
    let database = Database::new();
    database.insert(&["a"]);
    database.sql("ALTER TABLE letters ADD INDEX (`key`)");
    let engine = database.open(Mapping { id: "key".to_owned(), ..letters() }, Sharing::Alone);
    let claim = engine.claim(&request(1)).await.unwrap().unwrap();
    database.insert(&["A"]);
    let marks = super::published(&*claim);
    let error = claim.mark(&marks).await.unwrap_err();
    assert!(error.to_string().contains("changed 2 rows"), "{error}");
    assert_eq!(engine.count().await.unwrap().pending, 2);
}

#[tokio::test]
async fn the_babelqueue_table_is_created_and_dropped_only_when_nothing_is_pending() {
    let database = Database::new();
    let open = |layout: &Layout| {
        let rows = MessageRows::of_source("shop");
        MySqlEngine::of_layout(&database.0, &MySqlOptions::default(), layout, rows)
    };
    assert_eq!(open(&Layout::messaging()).unwrap_err().kind(), ErrorKind::Invalid);
    let engine = open(&Layout::babelqueue()).unwrap();
    assert_eq!(engine.verify().await.unwrap_err().kind(), ErrorKind::SchemaMissing);
    engine.migrate().await.unwrap();
    database.sql("INSERT INTO babelqueue_outbox (queue, body) VALUES ('q', '{}')");
    engine.migrate().await.unwrap();
    let error = engine.migrate_down().await.unwrap_err();
    assert!(error.to_string().contains("has 1 unpublished message,"), "{error}");
    database.sql("UPDATE babelqueue_outbox SET status = 'published', published_at = NOW()");
    for _ in 0..2 {
        engine.migrate_down().await.unwrap();
    }
    assert_eq!(database.sql("SHOW TABLES"), "letters");
}

#[tokio::test]
async fn times_are_in_the_zone_of_the_tables_other_users() {
    let server = sendoff_conformance::servers::MySql::start_with(&["--default-time-zone=-08:00"]);
    let server = server.unwrap();
    let database = Database(server.create_database("shop").unwrap());
    let (layout, rows) = (Layout::babelqueue(), MessageRows::of_source("shop"));
    let engine = MySqlEngine::of_layout(&database.0, &Default::default(), &layout, rows).unwrap();
    engine.migrate().await.unwrap();
    database.sql(
        "INSERT INTO babelqueue_outbox (queue, body, created_at) \
         VALUES ('q', '{}', NOW() - INTERVAL 1 HOUR)",
    );
    let age_ms = engine.count().await.unwrap().oldest_due_ms.unwrap();
    assert_eq!(age_ms / 3_600_000, 1, "{age_ms}");

    // Nothing says whether an application writes its due times in that zone or in UTC.
    database.sql("CREATE TABLE jobs (id INT PRIMARY KEY, body TEXT, due DATETIME)");
    let mapping = Mapping {
        table: "jobs".to_owned(),
        id: "id".to_owned(),
        topic_prefix: "jobs".to_owned(),
        body: "body".to_owned(),
        ..Mapping::default()
    };
    let mut rules = Rules::default();
    rules.due_at = Some("due".to_owned());
    let layout = Layout::mapped_with("custom", mapping, rules).unwrap().with_deletes_confirmed();
    let rows = MessageRows::of_source("shop");
    let engine = MySqlEngine::of_layout(&database.0, &Default::default(), &layout, rows).unwrap();

    let error = engine.check_relaying().await.unwrap_err();
    assert!(error.to_string().contains("due has no time zone"), "{error}");
}

#[tokio::test]
async fn a_word_is_not_taken_for_zero_in_a_numeric_status() {
    let database = Database::new();
    database.sql("ALTER TABLE letters MODIFY state TINYINT NOT NULL DEFAULT 0");
    database.insert(&["a", "b"]);
    let error = database.open(letters(), Sharing::Alone).verify().await.unwrap_err();
    assert!(error.to_string().contains("`pending` in status_words is not a number"), "{error}");

    let mut mapping = letters();
    (mapping.words.pending, mapping.words.published) = ("0".to_owned(), "1".to_owned());
    let engine = database.open(mapping, Sharing::Alone);
    let stats = engine.count().await.unwrap();
    assert_eq!((stats.pending, stats.quarantined), (2, 0));
    // MySQL refuses the statement, and MariaDB finds no row.
    assert_eq!(engine.table_discard(None).await.unwrap_or(0), 0);
    let findings = engine.examine(&Default::default()).await;
    assert!(findings.iter().any(|one| one.found.contains("`failed`")), "{findings:?}");
    assert_eq!(drain(&engine).await.1.ids(), ["1", "2"]);
}
