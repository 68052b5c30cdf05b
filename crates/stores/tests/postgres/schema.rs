//! Creating and repairing the schema, and rejecting incompatible ones.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::ErrorKind;
use sendoff_core::error::Retry;
use sendoff_core::store::{OutboxAdmin, SchemaState};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};

use crate::postgres::fixture::{Owner, TIMEOUT, connect, database, message, migrated, open};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eight_migrations_at_once_make_one_schema() {
    let url = database().await;
    let migrations: Vec<_> = (0..8)
        .map(|_| {
            let store = Arc::new(open(&url));
            tokio::spawn(async move { store.migrate().await })
        })
        .collect();
    for migration in migrations {
        let schema = migration.await.unwrap().unwrap();
        assert_eq!(schema.state, SchemaState::Current, "{schema:?}");
    }
    let client = connect(&url).await;
    let applied: i64 =
        client.query_one("SELECT count(*) FROM sendoff.schema_version", &[]).await.unwrap().get(0);
    assert_eq!(applied, 17);
}

#[tokio::test]
async fn missing_objects_are_reported_and_repaired_by_a_migration() {
    let (store, url) = migrated().await;
    store.send_all(&[message("1", "k")]).await.unwrap();
    let client = connect(&url).await;
    for (damage, named) in [
        ("DROP INDEX sendoff.outbox_ready", "sendoff.outbox_ready"),
        ("DROP TABLE sendoff.tally", "sendoff.tally"),
        (
            "DROP FUNCTION sendoff.send(text, text, bytea, jsonb, text, text, timestamptz)",
            "sendoff.send()",
        ),
        (
            "ALTER TABLE sendoff.outbox DISABLE TRIGGER outbox_record_keys",
            "the trigger outbox_record_keys",
        ),
        (
            "ALTER SEQUENCE sendoff.outbox_seq_seq CACHE 20",
            "CACHE 1 on the sequence sendoff.outbox_seq_seq",
        ),
    ] {
        client.batch_execute(damage).await.unwrap();
        let schema = store.schema().await.unwrap();
        assert_eq!(schema.state, SchemaState::Missing, "{damage}");
        assert_eq!(schema.missing, [named], "{damage}");
        assert_eq!(store.migrate().await.unwrap().state, SchemaState::Current, "{damage}");
    }
    let duplicate = store.send_all(&[message("1", "k")]).await.unwrap_err();
    assert_eq!(duplicate.kind(), ErrorKind::Duplicate, "nothing was lost");
    assert_eq!(Owner::of(&store).await.rows(&store).await.len(), 1);
}

#[tokio::test]
async fn a_schema_from_an_edited_migration_is_refused_untouched() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    client
        .batch_execute(
            "UPDATE sendoff.schema_version SET checksum = md5('another text') \
              WHERE version = 1; \
             DROP INDEX sendoff.outbox_held",
        )
        .await
        .unwrap();
    let schema = store.schema().await.unwrap();
    assert_eq!((schema.state, &schema.changed), (SchemaState::Changed, &vec![1]));
    let error = store.migrate().await.unwrap_err();
    assert_eq!((error.kind(), error.retry()), (ErrorKind::SchemaChanged, Retry::Never), "{error}");
    let text = error.to_string();
    assert!(text.contains("migration 1") && text.contains("nothing was changed"), "{text}");
    assert_eq!(store.schema().await.unwrap(), schema, "it is still as it was");
}

#[tokio::test]
async fn a_database_that_is_not_utf8_is_refused_by_every_call() {
    let url = database().await;
    let client = connect(&url).await;
    let (server, name) = url.rsplit_once('/').unwrap();
    for encoding in ["SQL_ASCII", "LATIN1"] {
        let odd = format!("{name}_{}", encoding.to_lowercase());
        client
            .batch_execute(&format!(
                "CREATE DATABASE {odd} ENCODING '{encoding}' \
                 LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0"
            ))
            .await
            .unwrap();
        let odd_url = format!("{server}/{odd}");
        let store = open(&odd_url);
        for error in [
            store.migrate().await.unwrap_err(),
            store.schema().await.unwrap_err(),
            store.send_all(&[message("1", "k")]).await.unwrap_err(),
        ] {
            assert_eq!(
                (error.kind(), error.retry()),
                (ErrorKind::Invalid, Retry::Never),
                "{error}"
            );
            let text = error.to_string();
            assert!(text.contains(&format!("encoding {encoding}")), "{text}");
            assert!(text.contains("ENCODING 'UTF8'") && text.contains(&odd), "{text}");
        }
        let there: bool = connect(&odd_url)
            .await
            .query_one("SELECT to_regnamespace('sendoff') IS NOT NULL", &[])
            .await
            .unwrap()
            .get(0);
        assert!(!there, "nothing was made");
        // The database is not dropped, as in all tests: a drop waits for a server-wide checkpoint,
        // and meanwhile holds back every other test's horizon.
    }
}

#[tokio::test]
async fn failed_rows_still_block_after_an_upgrade_from_version_2() {
    let (store, url) = migrated().await;
    store.send_all(&[message("1", "k"), message("2", "k")]).await.unwrap();
    let client = connect(&url).await;
    client
        .batch_execute(
            "ALTER TABLE sendoff.outbox DROP COLUMN holds; \
             UPDATE sendoff.outbox SET retry_at = now() + interval '1 hour' WHERE id = '1'; \
             UPDATE sendoff.outbox SET held = true WHERE id = '2'; \
             DELETE FROM sendoff.schema_version WHERE version > 2",
        )
        .await
        .unwrap();
    let schema = store.schema().await.unwrap();
    assert_eq!((schema.version, schema.needed, schema.state), (2, 17, SchemaState::Missing));
    let schema = store.migrate().await.unwrap();
    assert_eq!((schema.version, schema.state), (17, SchemaState::Current));
    store.send_all(&[message("3", "k")]).await.unwrap();
    let rows = Owner::of(&store).await.rows(&store).await;
    assert!(matches!(rows[0].content, sendoff_core::store::Content::Blocked), "{rows:?}");
    let found = store.find("2", None).await.unwrap();
    assert_eq!(found[0].held_behind.as_deref(), Some("1"));
}

#[tokio::test]
async fn a_migration_works_where_somebody_else_made_the_schema() {
    let url = database().await;
    let client = connect(&url).await;
    let name = url.rsplit_once('/').unwrap().1;
    let role = format!("owner_{name}");
    client
        .batch_execute(&format!(
            "CREATE ROLE {role} LOGIN; CREATE SCHEMA sendoff AUTHORIZATION {role}; \
             REVOKE ALL ON DATABASE {name} FROM {role}"
        ))
        .await
        .unwrap();
    let (server, _) = url.rsplit_once('/').unwrap();
    let host = server.rsplit_once('@').unwrap().1;
    let store = open(&format!("postgres://{role}@{host}/{name}"));
    assert_eq!(store.migrate().await.unwrap().state, SchemaState::Current);
    store.send_all(&[message("1", "k")]).await.unwrap();
    assert_eq!(Owner::of(&store).await.rows(&store).await.len(), 1);
    drop(store);
    client.batch_execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test]
async fn a_waiting_migration_does_not_block_senders() {
    let (store, url) = migrated().await;
    let (old, sender) = (connect(&url).await, connect(&url).await);
    old.batch_execute("DROP FUNCTION sendoff.resend").await.unwrap();
    old.batch_execute("BEGIN; SELECT sendoff.send('t')").await.unwrap();
    let migrating = tokio::spawn(async move { store.migrate().await });
    let mut slowest = Duration::ZERO;
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let begun = std::time::Instant::now();
        sender.batch_execute("SELECT sendoff.send('t')").await.unwrap();
        slowest = slowest.max(begun.elapsed());
    }
    assert!(slowest < TIMEOUT, "{slowest:?}");
    assert!(!migrating.is_finished(), "it waits for the old transaction");
    old.batch_execute("COMMIT").await.unwrap();
    migrating.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_migration_that_never_gets_its_lock_names_the_cause() {
    let (_store, url) = migrated().await;
    let backup = connect(&url).await;
    backup.batch_execute("DROP FUNCTION sendoff.resend").await.unwrap();
    backup.batch_execute("BEGIN; LOCK sendoff.outbox IN ACCESS SHARE MODE").await.unwrap();

    let options = PostgresOptions { desk_timeout: Duration::from_secs(8), ..Default::default() };
    let error = PostgresStore::new(&url, options).unwrap().migrate().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("a backup or a long transaction"), "{error}");
}

#[tokio::test]
async fn no_function_depends_on_standard_conforming_strings() {
    let (_store, url) = migrated().await;
    let client = connect(&url).await;
    client.batch_execute("SET standard_conforming_strings = off").await.unwrap();
    let create = "SELECT sendoff.barrier_create($1, ARRAY['a']) ->> 'refused'";
    for (id, refused) in [("x1f", None), ("a\u{85}", Some("invalid"))] {
        let row = client.query_one(create, &[&id]).await.unwrap();
        assert_eq!(row.get::<_, Option<&str>>(0), refused);
    }
    let exposed = r"SELECT string_agg(proname, ', ') FROM pg_proc WHERE pronamespace = 'sendoff'::regnamespace
        AND strpos(regexp_replace(prosrc, $$\mE'[^']*'$$, '', 'g'), $$\$$) > 0
        AND ('standard_conforming_strings=on' = ANY (proconfig)) IS NOT TRUE";
    assert_eq!(client.query_one(exposed, &[]).await.unwrap().get::<_, Option<&str>>(0), None);
}
