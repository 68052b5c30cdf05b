//! Column-mapped layouts, both Debezium's and custom ones, and their diagnostics.

use std::sync::Arc;
use std::time::Duration;

use sendoff::ErrorKind;
use sendoff::event::EventRows;
use sendoff::memory::{Act, MemoryPublisher, On};
use sendoff::relay::{OnceEnd, RelayGate, RowLockRelay, RowLockSettings};
use sendoff::store::{Finding, Grade};
use sendoff_core::publisher::PublishError;
use sendoff_core::store::MessageRows;
use sendoff_stores::{Layout, Mapping, Sharing, StatusWords};

use crate::tables::fixture::{Database, Table, until};
use crate::tables::running::{run, run_with, settings};

on_both!(
    a_debezium_table_is_relayed_by_its_topic_rule_and_its_rows_are_deleted,
    a_table_with_a_status_is_left_as_its_programs_expect,
    an_outage_of_the_target_leaves_a_row_as_it_is,
    a_row_with_invalid_headers_is_quarantined_and_others_are_published,
    a_table_with_a_schema_and_odd_names_is_relayed,
    without_quarantine_an_unpublishable_row_blocks_and_is_reported,
    one_relay_at_a_time_keeps_the_order,
    tables_of_one_database_do_not_wait_for_one_another,
    doctor_reports_what_a_table_lacks,
    doctor_warns_of_missing_guarantees,
    batches_are_bounded_in_bytes,
    a_mapped_table_is_not_created_by_migrate,
);

fn some(name: &str) -> Option<String> {
    Some(name.to_owned())
}

pub(crate) async fn drain(table: &Table, target: &MemoryPublisher, batch: usize) -> OnceEnd {
    let settings = RowLockSettings { batch, ..settings() };
    let relay = RowLockRelay::builder(table.claims(), Arc::new(target.clone())).settings(settings);
    relay.build().unwrap().run_until_drained(std::future::pending()).await.unwrap().end
}

/// The table of Debezium's documentation.
fn debezium(db: &Database) -> &'static str {
    match db.is_postgres() {
        true => {
            "CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, \
             aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload jsonb, at timestamptz)"
        }
        false => {
            "CREATE TABLE outboxevent (id TEXT PRIMARY KEY, aggregatetype TEXT NOT NULL, \
             aggregateid TEXT NOT NULL, type TEXT NOT NULL, payload TEXT, at TEXT)"
        }
    }
}

const ID: [&str; 2] =
    ["406c07f3-26f0-4eea-a50c-109940064b8f", "106c07f3-26f0-4eea-a50c-109940064b8f"];

fn insert(id: &str, second: u32) -> String {
    format!(
        "INSERT INTO outboxevent VALUES ('{id}', 'Order', 'order-{second}', 'OrderCreated', \
         '{{\"n\":{second}}}', '2026-01-01 00:00:0{second}')"
    )
}

async fn a_debezium_table_is_relayed_by_its_topic_rule_and_its_rows_are_deleted(db: Database) {
    db.execute(debezium(&db)).await;
    // The higher id comes first, because rows are sorted by the configured order column.
    db.execute(&insert(ID[0], 1)).await;
    db.execute(&insert(ID[1], 2)).await;
    let mapping = Mapping { order: some("at"), ..Mapping::debezium() };
    let layout = Layout::mapped("debezium", mapping).unwrap();
    let target = MemoryPublisher::new();

    let unconfirmed = db.layout(&layout, MessageRows::of_source("debezium"));
    let relay = run(unconfirmed.claims(), &target);
    until("it refuses", || async { !relay.reports("store").is_empty() }).await;
    relay.stop().await;
    assert!(target.ids().is_empty());

    let table = db.layout(&layout.with_deletes_confirmed(), MessageRows::of_source("debezium"));
    table.verify().await.unwrap();
    assert_eq!(drain(&table, &target, 10).await, OnceEnd::Drained);
    assert_eq!(target.ids(), ID);
    let message = target.deliveries()[0].message.clone();
    assert_eq!((message.topic(), message.key()), ("outbox.event.Order", Some("order-1")));
    assert_eq!(message.headers().get("eventType"), Some("OrderCreated"));
    let body = String::from_utf8(message.body().to_vec()).unwrap();
    assert_eq!(body.replace(' ', ""), r#"{"n":1}"#);
    assert_eq!(db.read("SELECT count(*) FROM outboxevent").await, "0");
}

pub(crate) fn letters() -> Mapping {
    Mapping {
        table: "letters".to_owned(),
        order: some("no"),
        id: "no".to_owned(),
        source: some("sender"),
        topic: some("about"),
        key: some("to_whom"),
        headers: some("extra"),
        body: "text".to_owned(),
        status: some("state"),
        words: StatusWords {
            pending: "NEW".to_owned(),
            published: "SENT".to_owned(),
            failed: "DEAD".to_owned(),
        },
        published_at: some("sent_at"),
        attempts: some("tries"),
        last_error: some("why"),
        failed_at: some("failed_at"),
        ..Mapping::default()
    }
}

pub(crate) fn letters_table(db: &Database, name: &str) -> String {
    let (number, time, json) = match db.is_postgres() {
        true => ("bigint GENERATED ALWAYS AS IDENTITY", "timestamp", "json"),
        false => ("INTEGER PRIMARY KEY AUTOINCREMENT", "TEXT", "TEXT"),
    };
    format!(
        "CREATE TABLE {name} (no {number}, sender text, about text, to_whom text, extra {json}, text text, \
         state varchar(8) NOT NULL DEFAULT 'NEW', sent_at {time}, tries int NOT NULL DEFAULT 0, \
         why varchar(500), failed_at {time})"
    )
}

pub(crate) async fn letter(db: &Database, about: &str) {
    let sql = format!(
        "INSERT INTO letters (sender, about, to_whom, extra, text) \
         VALUES ('post', '{about}', 'ada', '{{\"stamp\":\"blue\"}}', 'Dear Ada')"
    );
    db.execute(&sql).await;
}

async fn a_table_with_a_status_is_left_as_its_programs_expect(db: Database) {
    db.execute(&letters_table(&db, "letters")).await;
    for about in ["good", "slow", "bad"] {
        letter(&db, about).await;
    }
    let table = db.mapped(letters());
    table.verify().await.unwrap();
    let target = MemoryPublisher::new();
    let on = |about: &str| On::Topic(about.to_owned());
    target.next(1, on("slow"), Act::Refuse(PublishError::failed("not now")));
    target.next(1, on("bad"), Act::Refuse(PublishError::permanent("never")));
    assert_eq!(drain(&table, &target, 10).await, OnceEnd::Quarantined);
    let rows = "SELECT no, state, tries, why, CASE WHEN sent_at IS NULL THEN 0 ELSE 1 END, \
                CASE WHEN failed_at IS NULL THEN 0 ELSE 1 END FROM letters ORDER BY no";
    assert_eq!(
        db.read(rows).await,
        "1|SENT|0|-|1|0\n2|SENT|1|not now|1|1\n3|DEAD|1|permanent: never [holds its key]|0|1"
    );
    let message = target.deliveries()[0].message.clone();
    assert_eq!((message.id(), message.source(), message.key()), ("1", "post", Some("ada")));
    assert_eq!((message.topic(), message.headers().get("stamp")), ("good", Some("blue")));
    assert_eq!(&message.body()[..], b"Dear Ada");
}

async fn an_outage_of_the_target_leaves_a_row_as_it_is(db: Database) {
    db.execute(&letters_table(&db, "letters")).await;
    letter(&db, "a tent").await;
    let target = MemoryPublisher::new();
    target.next(4, On::Any, Act::Refuse(PublishError::unreachable("nobody is there")));
    target.next(1, On::Any, Act::Refuse(PublishError::failed("not now")));
    let table = db.mapped(letters());
    let settings = RowLockSettings { attempts_max: Some(2), ..settings() };
    let relay = run_with(table.claims(), Arc::new(target.clone()), settings, None::<RelayGate>);
    until("it has left", || async { table.counts().await == (0, 0) }).await;
    relay.stop().await;
    assert_eq!(db.read("SELECT state, tries, why FROM letters").await, "SENT|1|not now");
}

async fn a_row_with_invalid_headers_is_quarantined_and_others_are_published(db: Database) {
    let create = letters_table(&db, "letters").replace("extra json", "extra text");
    db.execute(&create).await;
    for about in ["first", "broken", "last"] {
        letter(&db, about).await;
    }
    db.execute("UPDATE letters SET extra = 'stamp=blue', to_whom = 'bob' WHERE about = 'broken'")
        .await;
    let table = db.mapped(Mapping { event_type: some("about"), ..letters() });
    let target = MemoryPublisher::new();
    assert_eq!(drain(&table, &target, 10).await, OnceEnd::Quarantined);
    let kinds: Vec<_> = target
        .deliveries()
        .iter()
        .map(|one| one.message.headers().get("eventType").map(str::to_owned))
        .collect();
    assert_eq!(kinds, [some("first"), some("last")]);
    assert_eq!(db.read("SELECT state FROM letters ORDER BY no").await, "SENT\nDEAD\nSENT");
}

async fn a_table_with_a_schema_and_odd_names_is_relayed(db: Database) {
    if !db.is_postgres() {
        db.execute("CREATE TABLE \"Odd Table\" (\"the id\" INTEGER PRIMARY KEY AUTOINCREMENT, \"b:y\" BLOB)")
            .await;
        db.execute("INSERT INTO \"Odd Table\" (\"b:y\") VALUES (x'00ff')").await;
    } else {
        db.execute("CREATE SCHEMA \"Odd\"").await;
        db.execute(
            "CREATE TABLE \"Odd\".\"Odd Table\" (\"the id\" smallint PRIMARY KEY, \"b:y\" bytea)",
        )
        .await;
        db.execute("INSERT INTO \"Odd\".\"Odd Table\" VALUES (1, '\\x00ff')").await;
    }
    let name = if db.is_postgres() { "Odd.Odd Table" } else { "Odd Table" };
    let table = db.mapped(Mapping {
        table: name.to_owned(),
        id: "the id".to_owned(),
        order: some("the id"),
        topic_prefix: "it's:fixed".to_owned(),
        body: "b:y".to_owned(),
        ..Mapping::default()
    });
    let findings = table.examine().await;
    assert!(findings.iter().all(|finding| finding.grade != Grade::Failure), "{findings:?}");
    let target = MemoryPublisher::new();
    drain(&table, &target, 1).await;
    let message = target.deliveries()[0].message.clone();
    assert_eq!((message.id(), message.topic(), message.source()), ("1", "it's:fixed", "custom"));
    assert_eq!(&message.body()[..], b"\x00\xff");
}

async fn without_quarantine_an_unpublishable_row_blocks_and_is_reported(db: Database) {
    db.execute(debezium(&db)).await;
    db.execute(&insert(ID[0], 1)).await;
    db.execute(&insert(ID[1], 2)).await;
    let table = db.mapped(Mapping { order: some("at"), ..Mapping::debezium() });
    let target = MemoryPublisher::new();
    target.always(On::Id(ID[0].to_owned()), Act::Refuse(PublishError::permanent("never")));
    let relay = run(table.claims(), &target);
    until("it is reported", || async { !relay.reports("store").is_empty() }).await;
    let reported = relay.reports("store");
    assert!(
        reported[0].error.contains("permanent: never")
            && reported[0].error.contains("fix or delete"),
        "{reported:?}"
    );
    assert!(!relay.ready.is_ready());
    assert!(target.ids().is_empty(), "what comes behind it waits");
    db.execute(&format!("DELETE FROM outboxevent WHERE id = '{}'", ID[0])).await;
    until("the next one leaves", || async { target.ids() == [ID[1]] }).await;
    relay.stop().await;
}

async fn one_relay_at_a_time_keeps_the_order(db: Database) {
    let table = db.messaging().await;
    let other = db.layout(&Layout::messaging(), EventRows);
    let ids: Vec<String> = (1..=60).map(|id| id.to_string()).collect();
    db.emit(&table, &ids.iter().map(String::as_str).collect::<Vec<_>>()).await;
    // Both relays publish to the same target.
    let target = MemoryPublisher::new();
    target.next(5, On::Id("30".to_owned()), Act::Refuse(PublishError::failed("not now")));
    let relays = [run(table.claims(), &target), run(other.claims(), &target)];
    until("all are published", || async { table.counts().await.0 == 0 }).await;
    for relay in relays {
        assert!(relay.reports("store").is_empty(), "{:?}", relay.reports("store"));
        relay.stop().await;
    }
    assert_eq!(target.ids(), ids);
}

async fn tables_of_one_database_do_not_wait_for_one_another(db: Database) {
    let mut tables = Vec::new();
    for name in ["it's one", "it's two"] {
        db.execute(&format!("CREATE TABLE \"{name}\" (no int PRIMARY KEY, body text)")).await;
        db.execute(&format!("INSERT INTO \"{name}\" VALUES (1, 'Dear Ada')")).await;
        tables.push(db.mapped(Mapping {
            table: name.to_owned(),
            id: "no".to_owned(),
            order: some("no"),
            topic_prefix: "letters".to_owned(),
            body: "body".to_owned(),
            ..Mapping::default()
        }));
    }
    let (stuck, free) = (MemoryPublisher::new(), MemoryPublisher::new());
    stuck.always(On::Any, Act::Hang);
    // The first relay's claim outlasts the test's wait for the second.
    let settings = RowLockSettings { publish_timeout: Duration::from_secs(300), ..settings() };
    let first = run_with(tables[0].claims(), Arc::new(stuck.clone()), settings, None::<RelayGate>);
    until("the first one is being published", || async { stuck.tally().in_flight == 1 }).await;
    let second = run(tables[1].claims(), &free);
    until("the second one leaves", || async { free.ids() == ["1"] }).await;
    stuck.let_go();
    first.stop().await;
    second.stop().await;
}

fn grade(findings: &[Finding], check: &str) -> (Grade, String) {
    let finding = findings.iter().find(|finding| finding.check == check);
    let finding = finding.unwrap_or_else(|| panic!("no {check}: {findings:?}"));
    (finding.grade, finding.found.clone())
}

async fn doctor_reports_what_a_table_lacks(db: Database) {
    let table = db.layout(&Layout::messaging(), EventRows);
    let (found, words) = grade(&table.examine().await, "table");
    assert_eq!((found, words.as_str()), (Grade::Failure, "there is no table messaging_outbox"));
    // The table as an older program created it.
    db
        .execute(match db.is_postgres() {
            true => {
                "CREATE TABLE messaging_outbox (seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, \
                 source text, id text, header jsonb, data bytea, created_at timestamptz, \
                 published_at timestamptz)"
            }
            false => {
                "CREATE TABLE messaging_outbox (seq INTEGER PRIMARY KEY, source text, id text, header text, \
                 data blob, created_at text, published_at text)"
            }
        })
        .await;
    let (found, words) = grade(&table.examine().await, "table");
    assert_eq!(found, Grade::Failure);
    assert_eq!(words, "messaging_outbox has no column quarantined_at, quarantine_reason");
    if db.is_postgres() {
        table.migrate().await.unwrap();
        let findings = table.examine().await;
        assert!(findings.iter().all(|finding| finding.grade == Grade::Ok), "{findings:?}");
    }
}

async fn doctor_warns_of_missing_guarantees(db: Database) {
    db.execute(debezium(&db)).await;
    let table = db.mapped(Mapping::debezium());
    let findings = table.examine().await;
    assert_eq!(grade(&findings, "order").0, Grade::Failure, "{findings:?}");
    assert_eq!(grade(&findings, "quarantine").0, Grade::Warning, "{findings:?}");
    for check in ["table", "statements", "pending"] {
        assert_eq!(grade(&findings, check).0, Grade::Ok, "{findings:?}");
    }
    let ordered = db.mapped(Mapping { order: some("at"), ..Mapping::debezium() });
    assert_eq!(grade(&ordered.examine().await, "index").0, Grade::Warning);
    db.execute("CREATE INDEX ON_AT ON outboxevent (at)").await;
    assert_eq!(grade(&ordered.examine().await, "index").0, Grade::Ok);
    let messaging = db.messaging().await;
    let findings = messaging.examine().await;
    assert!(findings.iter().all(|finding| finding.grade == Grade::Ok), "{findings:?}");
    let shared = Layout::messaging().with_sharing(Sharing::Rows);
    let words = grade(&db.layout(&shared, EventRows).examine().await, "order").1;
    assert!(words.contains("share the rows"), "{words}");
}

async fn batches_are_bounded_in_bytes(db: Database) {
    db.execute(&letters_table(&db, "letters")).await;
    for about in ["a", "b", "c"] {
        letter(&db, about).await;
    }
    let table = db.mapped(letters());
    let relay = sendoff_core::store::RelayId::new();
    let request = |bytes_max| sendoff_core::store::ClaimRequest {
        relay: relay.clone(),
        target: None,
        target_name: String::new(),
        after: 0,
        rows_max: 10,
        bytes_max,
        lasts: std::time::Duration::from_secs(60),
    };
    let claims = table.claims();
    for (bytes_max, rows) in [(1 << 20, 3), (1, 1)] {
        let claimed = claims.claim(&request(bytes_max)).await.unwrap().unwrap();
        assert_eq!(claimed.rows().len(), rows, "of {bytes_max} bytes");
        claimed.give_back().await.unwrap();
    }
}

async fn a_mapped_table_is_not_created_by_migrate(db: Database) {
    let table = db.mapped(Mapping::debezium());
    for done in [table.migrate().await, table.migrate_down().await] {
        assert_eq!(done.unwrap_err().kind(), ErrorKind::Invalid);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn works_through_a_transaction_mode_pooler() {
    use sendoff::postgres::{Pooler, PostgresEngine, PostgresOptions};
    use sendoff_core::store::ClaimStore;
    let db = Database::postgres().await;
    let table = db.messaging().await;
    db.emit(&table, &["1", "2", "3", "4"]).await;
    let Database::Postgres(url) = &db else { unreachable!() };
    let direct = url.clone();
    let pooled = move || sendoff_conformance::servers::pooled(&direct);
    let url = tokio::task::spawn_blocking(pooled).await.unwrap().unwrap();
    let through = || {
        let options = PostgresOptions { pooler: Pooler::Transaction, ..Default::default() };
        PostgresEngine::of_layout(&url, options, &Layout::messaging(), EventRows).unwrap()
    };
    let (one, two) = (Arc::new(through()), Arc::new(through()));
    for engine in [&one, &two, &one] {
        engine.verify().await.unwrap();
    }
    let target = MemoryPublisher::new();
    let relays = [run(one.clone(), &target), run(two, &target)];
    until("all are published", || async { one.count().await.unwrap().pending == 0 }).await;
    for relay in relays {
        assert!(relay.reports("store").is_empty(), "{:?}", relay.reports("store"));
        relay.stop().await;
    }
    assert_eq!(target.ids(), ["1", "2", "3", "4"]);
}
