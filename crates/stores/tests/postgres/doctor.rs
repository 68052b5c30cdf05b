//! `doctor` against a real server: each test causes a problem and expects its finding.

use std::time::Duration;

use sendoff_conformance::servers::{Postgres, PostgresConfig, Standby};
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{
    Doctor, Finding, Grade, OutboxAdmin, OutboxStore, Outcome, QuarantineReason,
};
use sendoff_stores::postgres::PostgresStore;

use crate::postgres::fixture::{
    Owner, connect, database, eventually, message, migrated, open, retry,
};

async fn examine(store: &PostgresStore) -> Vec<Finding> {
    store.examine(&Limits::default()).await
}

fn named<'a>(findings: &'a [Finding], check: &str) -> &'a Finding {
    let found = findings.iter().find(|finding| finding.check == check);
    found.unwrap_or_else(|| panic!("there is no check {check}: {findings:?}"))
}

/// Asserts a finding's grade and text, and that it has advice unless it is OK.
fn assert_found(findings: &[Finding], check: &str, grade: Grade, words: &str) {
    let finding = named(findings, check);
    assert_eq!(finding.grade, grade, "{finding:?}");
    assert!(finding.found.contains(words), "{finding:?}");
    assert_eq!(finding.next.is_some(), grade != Grade::Ok, "{finding:?}");
}

#[tokio::test]
async fn a_healthy_store_reports_only_its_missing_relay() {
    let (store, _) = migrated().await;
    let findings = examine(&store).await;
    for finding in findings.iter().filter(|finding| {
        // The shared test server may run without fsync.
        !["lanes", "fsync", "old-transactions"].contains(&finding.check)
    }) {
        assert_eq!(finding.grade, Grade::Ok, "{finding:?}");
    }
    assert_found(&findings, "lanes", Grade::Warning, "0 of 64");
    let owner = Owner::of(&store).await;
    assert_found(&examine(&store).await, "lanes", Grade::Ok, "64 of 64");
    drop(owner);
}

#[tokio::test]
async fn a_missing_or_unmigrated_store_reports_only_that() {
    let findings = examine(&open("postgres://nobody@127.0.0.1:1/shop")).await;
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_found(&findings, "reachable", Grade::Failure, "127.0.0.1:1");
    let url = database().await;
    let findings = examine(&open(&url)).await;
    assert_found(&findings, "schema", Grade::Failure, "never migrated");
    assert!(named(&findings, "schema").next.as_deref().unwrap().contains("sendoff migrate"));
    assert_eq!(findings.last().unwrap().check, "schema");
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    client.batch_execute("DROP INDEX sendoff.outbox_ready").await.unwrap();
    assert_found(&examine(&store).await, "schema", Grade::Failure, "sendoff.outbox_ready");
    client
        .batch_execute("INSERT INTO sendoff.schema_version (version, checksum) VALUES (99, '')")
        .await
        .unwrap();
    assert_found(&examine(&store).await, "schema", Grade::Failure, "99");
}

#[tokio::test]
async fn settings_that_weaken_commits_are_named() {
    let server = Postgres::start_with(PostgresConfig {
        fsync: false,
        settings: vec![
            ("full_page_writes".to_owned(), "off".to_owned()),
            ("autovacuum".to_owned(), "off".to_owned()),
            ("synchronous_commit".to_owned(), "off".to_owned()),
        ],
        ..PostgresConfig::default()
    })
    .unwrap();
    let store = open(&server.create_database("shop").unwrap());
    store.migrate().await.unwrap();
    let findings = examine(&store).await;
    assert_found(&findings, "fsync", Grade::Failure, "fsync is off");
    assert_found(&findings, "full-page-writes", Grade::Failure, "full_page_writes is off");
    assert_found(&findings, "synchronous-commit", Grade::Warning, "synchronous_commit is off");
    assert_found(&findings, "autovacuum", Grade::Warning, "autovacuum is off");
}

#[tokio::test]
async fn an_old_transaction_is_named_by_its_pid_and_age() {
    let (store, url) = migrated().await;
    let mut old = connect(&url).await;
    let pid: i32 = old.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    let transaction = old.transaction().await.unwrap();
    transaction.query("SELECT txid_current()", &[]).await.unwrap();
    let limits = Limits { old_transaction: Duration::from_millis(1), ..Limits::default() };
    tokio::time::sleep(Duration::from_millis(5)).await;
    let findings = store.examine(&limits).await;
    assert_found(&findings, "old-transactions", Grade::Warning, &format!("pid {pid} "));
    transaction.rollback().await.unwrap();
    // Other tests on the same server may also have old transactions.
    let findings = store.examine(&limits).await;
    assert!(!named(&findings, "old-transactions").found.contains(&format!("pid {pid} ")));
}

#[tokio::test]
async fn tables_that_are_not_vacuumed_and_full_of_dead_rows_are_named() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    client
        .batch_execute(
            "ALTER TABLE sendoff.message_key SET (autovacuum_enabled = false); \
             INSERT INTO sendoff.message_key (id, source, seq) \
             SELECT n::text, 's', n FROM generate_series(1, 120000) n; \
             DELETE FROM sendoff.message_key",
        )
        .await
        .unwrap();
    drop(client);
    assert_found(&examine(&store).await, "table-vacuum", Grade::Warning, "message_key");
    eventually("the dead rows are counted", || async {
        let findings = examine(&store).await;
        let bloat = named(&findings, "bloat");
        (bloat.grade == Grade::Warning && bloat.found.contains("message_key")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn waiting_and_quarantined_rows_are_counted_with_sample_ids() {
    let (store, _) = migrated().await;
    store.send_all(&[message("bad", "a"), message("a2", "a"), message("slow", "b")]).await.unwrap();
    let limits = Limits { oldest_due: Duration::ZERO, ..Limits::default() };
    let findings = store.examine(&limits).await;
    assert_found(&findings, "lanes", Grade::Failure, "3 messages are due");
    assert_found(&findings, "oldest-due", Grade::Warning, "3 due");
    let owner = Owner::of(&store).await;
    let rows = owner.rows(&store).await;
    let quarantined = Outcome::Quarantined {
        reason: QuarantineReason::Permanent,
        error: "no".to_owned(),
        holds: true,
    };
    let results = [owner.result(&rows[0], quarantined), owner.result(&rows[2], retry("later"))];
    store.settle(&owner.id, &results).await.unwrap();
    let findings = examine(&store).await;
    let bad = crate::postgres::fixture::content(&rows[0]).id().to_owned();
    assert_found(&findings, "quarantined", Grade::Warning, &bad);
    let held = store.stats().await.unwrap().held;
    let grade = if held == 0 { Grade::Ok } else { Grade::Warning };
    assert_eq!(named(&findings, "held").grade, grade);
}

#[tokio::test]
async fn reports_missing_privileges() {
    let (_, url) = migrated().await;
    let client = connect(&url).await;
    let name = url.rsplit_once('/').unwrap().1;
    let role = format!("patient_{name}");
    client.batch_execute(&format!("CREATE ROLE {role} LOGIN")).await.unwrap();
    let (server, _) = url.rsplit_once('/').unwrap();
    let host = server.rsplit_once('@').unwrap().1;
    let limited = open(&format!("postgres://{role}@{host}/{name}"));
    let findings = examine(&limited).await;
    assert_found(&findings, "privileges-to-send", Grade::Warning, "USAGE on the schema sendoff");
    client
        .batch_execute(&format!(
            "GRANT USAGE ON SCHEMA sendoff TO {role}; GRANT INSERT ON sendoff.outbox TO {role}"
        ))
        .await
        .unwrap();
    let findings = examine(&limited).await;
    assert_found(&findings, "privileges-to-send", Grade::Ok, "no privileges are missing");
    assert_found(&findings, "privileges-to-relay", Grade::Warning, "DELETE on sendoff.outbox");
    client
        .batch_execute(&format!(
            "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA sendoff TO {role}; \
             GRANT SELECT ON ALL SEQUENCES IN SCHEMA sendoff TO {role}; \
             GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA sendoff TO {role}; \
             REVOKE EXECUTE ON FUNCTION sendoff.keep_turn() FROM {role}"
        ))
        .await
        .unwrap();
    let findings = examine(&limited).await;
    assert_found(&findings, "privileges-to-relay", Grade::Warning, "EXECUTE on sendoff.keep_turn");
    client
        .batch_execute(&format!("GRANT EXECUTE ON FUNCTION sendoff.keep_turn() TO {role}"))
        .await
        .unwrap();
    assert_found(
        &examine(&limited).await,
        "privileges-to-relay",
        Grade::Ok,
        "no privileges are missing",
    );
    drop(limited);
    client.batch_execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test]
async fn reports_other_relay_versions_and_unpartitioned_retained_rows() {
    let (store, url) = migrated().await;
    let _owner = Owner::of(&store).await;
    let client = connect(&url).await;
    assert_found(&examine(&store).await, "versions", Grade::Ok, "every live worker");
    client
        .batch_execute(
            "UPDATE sendoff.relay SET version = '0.0.1'; \
             INSERT INTO sendoff.relay (id, lease_until) VALUES ('old', now() + interval '1 hour'); \
             INSERT INTO sendoff.kept (published_at, n, seq, created_at, attempts, id, source, topic, \
                                       headers, body) \
             VALUES (now(), 1, 1, now(), 0, 'x', 's', 't', '{}', '')",
        )
        .await
        .unwrap();
    let findings = examine(&store).await;
    assert_found(&findings, "versions", Grade::Warning, "0.0.1");
    assert_found(&findings, "versions", Grade::Warning, "unknown version");
    assert_found(&findings, "kept", Grade::Warning, "has 1 retained message");
}

#[tokio::test]
async fn a_read_only_database_is_a_failure() {
    let (_, url) = migrated().await;
    let client = connect(&url).await;
    client
        .batch_execute(
            "DO $$ BEGIN EXECUTE format( \
                'ALTER DATABASE %I SET default_transaction_read_only = on', current_database()); END $$",
        )
        .await
        .unwrap();
    let findings = examine(&open(&url)).await;
    assert_found(&findings, "reachable", Grade::Failure, "default_transaction_read_only");
}

#[tokio::test]
async fn lists_quarantined_and_blocking_messages_first() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    client
        .batch_execute(
            "INSERT INTO sendoff.outbox (id, source, topic, key) VALUES \
                ('retries', 's', 't', 'a'), ('holds', 's', 't', 'b'), ('held', 's', 't', 'b'), \
                ('broken', 's', 't', NULL); \
             UPDATE sendoff.outbox SET retry_at = now(), holds = true WHERE id IN ('retries', 'holds'); \
             UPDATE sendoff.outbox SET held = true WHERE id = 'held'; \
             UPDATE sendoff.outbox SET quarantined_at = now(), quarantine_reason = 'permanent', \
                    holds = false WHERE id = 'broken'",
        )
        .await
        .unwrap();
    let findings = examine(&store).await;
    let found =
        |check| named(&findings, check).found.split_once("; ").map(|(_, begin)| begin.to_owned());
    assert_eq!(found("quarantined").as_deref(), Some("begin with broken"));
    assert_eq!(found("held").as_deref(), Some("begin with holds"));
}

#[tokio::test]
async fn a_publication_of_future_kept_partitions_is_named() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    for (keeps, tables, warns) in [
        (false, "ALL TABLES", false),
        (true, "ALL TABLES", true),
        (true, "TABLES IN SCHEMA sendoff", true),
        (true, "TABLE sendoff.kept", true),
        (true, "TABLES IN SCHEMA public", false),
        (true, "TABLE sendoff.outbox, sendoff.kept_rest", false),
    ] {
        let sql = format!(
            r#"UPDATE sendoff.retention SET keeps = {keeps};
               DROP PUBLICATION IF EXISTS "Copy"; CREATE PUBLICATION "Copy" FOR {tables}"#
        );
        client.batch_execute(&sql).await.unwrap();
        if warns {
            let findings = examine(&store).await;
            assert_found(&findings, "kept-publication", Grade::Warning, "Copy");
            let next = named(&findings, "kept-publication").next.as_deref().unwrap();
            client.batch_execute(next.split([':', ';']).nth(1).unwrap()).await.unwrap();
        }
        assert!(
            examine(&store).await.iter().all(|one| one.check != "kept-publication"),
            "{tables}"
        );
    }
}

#[test]
fn a_standby_that_holds_an_old_snapshot_is_named() {
    let settings = [("hot_standby_feedback", "on"), ("wal_receiver_status_interval", "1")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let primary = Postgres::start_with(PostgresConfig {
        fsync: false,
        settings,
        ..PostgresConfig::default()
    })
    .unwrap();
    let standby = Standby::start(&primary).unwrap();

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = open(&primary.url());
        store.migrate().await.unwrap();
        let is_named = async |old_transaction| {
            let findings = store.examine(&Limits { old_transaction, ..Limits::default() }).await;
            findings.iter().any(|finding| finding.check == "standby-snapshot")
        };

        let dump = connect(&standby.server.url()).await;
        dump.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
        connect(&primary.url()).await.batch_execute("SELECT sendoff.send('t')").await.unwrap();

        // This age is above the interval of the standby's reports.
        let age = Duration::from_secs(2);
        eventually("the standby is named", || async { is_named(age).await.then_some(()) }).await;
        assert!(!is_named(Duration::from_secs(600)).await);

        dump.batch_execute("COMMIT").await.unwrap();
        eventually("its snapshot has ended", || async { (!is_named(age).await).then_some(()) })
            .await;
    });
}
