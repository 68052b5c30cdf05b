//! Upgrading from schema 5, that of release 0.1.0, while its senders keep running.

use std::cell::Cell;
use std::path::Path;

use sendoff_conformance::cases::scaled;
use sendoff_core::ErrorKind;
use sendoff_core::store::{
    ActionOutcome, FetchRequest, MessageAction, MessageRef, OutboxAdmin, OutboxStore,
    PublishFailure, SchemaState,
};
use tokio_postgres::Client;

use crate::postgres::fixture::{TIMEOUT, connect, database, message, open};

async fn released_schema() -> (String, Client) {
    let url = database().await;
    let client = connect(&url).await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    let files = read("../compat/fixtures/0.1.0/migrations.sha256");
    for version in 1..=5_i32 {
        let prefix = format!("postgres/migrations/{version:04}");
        let paths = files.split_whitespace().filter(|word| word.starts_with(&prefix));
        let text: String = paths.map(|path| read(&format!("src/{path}"))).collect();
        client.batch_execute(&text).await.unwrap();
        let record = "INSERT INTO sendoff.schema_version (version, checksum) VALUES ($1, md5($2))";
        client.execute(record, &[&version, &text]).await.unwrap();
    }
    (url, client)
}

async fn number(client: &Client, query: &str) -> i64 {
    client.query_one(query, &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn the_upgrade_gives_way_to_senders_and_rewrites_no_backlog() {
    let (url, client) = released_schema().await;
    let backlog = i64::try_from(scaled(20_000_usize, 1_000_000)).unwrap();
    let fill = "INSERT INTO sendoff.outbox (id, source, topic) \
                SELECT n, 'backlog', 't' FROM generate_series(1, $1::bigint) AS n";
    client.execute(fill, &[&backlog]).await.unwrap();
    let file = "SELECT pg_relation_filenode('sendoff.outbox')::bigint";
    let file_before = number(&client, file).await;
    // The migration has to wait for this transaction, and the other senders queue behind it.
    client.batch_execute("BEGIN; SELECT sendoff.send('t')").await.unwrap();

    let (store, migrated) = (open(&url), Cell::new(false));
    let write = async |text: &str| {
        let writer = connect(&url).await;
        let prepared = writer.prepare(text).await.unwrap();
        let (mut sent, mut afterwards) = (0, 0);
        while afterwards < 10 {
            writer.execute(&prepared, &[&sent.to_string()]).await.unwrap();
            sent += 1_i64;
            afterwards += u8::from(migrated.get());
        }
        sent
    };
    let migrate = async {
        let writers = "SELECT count(*) FROM sendoff.message_key WHERE id = '0'";
        while number(&client, writers).await < 2 {}
        let commit_once_others_have_sent = async {
            let waits = "SELECT count(*) FROM pg_locks JOIN pg_database d ON d.oid = database \
                          WHERE datname = current_database() AND mode = 'AccessExclusiveLock' AND NOT granted";
            while number(&client, waits).await == 0 {}
            let last = "SELECT max(seq) FROM sendoff.outbox";
            let before = number(&client, last).await;
            while number(&client, last).await < before + 10 {}
            client.batch_execute("COMMIT").await.unwrap();
        };
        let (schema, ()) = tokio::join!(store.migrate(), commit_once_others_have_sent);
        assert_eq!(schema.unwrap().state, SchemaState::Current);
        migrated.set(true);
    };
    let insert = write("INSERT INTO sendoff.outbox (id, source, topic) VALUES ($1, 'insert', 't')");
    let call = write("SELECT sendoff.send('t', id => $1)");
    let all = Box::pin(async { tokio::join!(insert, call, migrate) });
    let (inserted, called, ()) = tokio::time::timeout(TIMEOUT, all).await.unwrap();

    assert_eq!(number(&client, file).await, file_before);
    for table in ["outbox", "message_key"] {
        let rows = number(&client, &format!("SELECT count(*) FROM sendoff.{table}")).await;
        assert_eq!(rows, backlog + 1 + inserted + called, "{table}");
    }
}

#[tokio::test]
async fn claims_that_always_overlap_do_not_starve_the_upgrade() {
    let (url, _) = released_schema().await;
    let relay = async |delay: f32| {
        let client = connect(&url).await;
        client.batch_execute(&format!("SELECT pg_sleep({delay})")).await.unwrap();
        let claim = "SELECT pg_advisory_xact_lock_shared(7236834120711234150); \
                     SELECT FROM sendoff.outbox FOR UPDATE; SELECT pg_sleep(2)";
        for _ in 0..15 {
            client.batch_execute(claim).await.unwrap();
        }
    };
    let migrate = async {
        connect(&url).await.batch_execute("SELECT pg_sleep(1.5)").await.unwrap();
        open(&url).migrate().await.unwrap()
    };
    tokio::select! {
        () = Box::pin(relay(0.0)) => panic!("starved"),
        () = Box::pin(relay(0.7)) => panic!("starved"),
        () = Box::pin(relay(1.4)) => panic!("starved"),
        schema = Box::pin(migrate) => assert_eq!(schema.state, SchemaState::Current),
    }
}

#[tokio::test]
async fn the_new_functions_inherit_the_grants_of_send() {
    let (url, client) = released_schema().await;
    let role = format!("\"Writer {}\"", url.rsplit_once('/').unwrap().1);
    let grants = format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA sendoff TO {role}; \
         GRANT INSERT (id, source, topic, key, headers, body, due_at) ON sendoff.outbox TO {role}; \
         REVOKE ALL ON FUNCTION sendoff.send FROM PUBLIC; \
         GRANT EXECUTE ON FUNCTION sendoff.send TO {role} WITH GRANT OPTION"
    );
    client.batch_execute(&grants).await.unwrap();
    open(&url).migrate().await.unwrap();
    let distinct = "SELECT count(DISTINCT coalesce(proacl::text, '')) FROM pg_proc \
                    WHERE pronamespace = 'sendoff'::regnamespace AND proname LIKE 'send%'";
    assert_eq!(number(&client, distinct).await, 1);
    let send = format!("SET ROLE {role}; SELECT sendoff.send_json('t'), sendoff.send_text('t')");
    client.batch_execute(&send).await.unwrap();
}

#[tokio::test]
async fn before_the_upgrade_senders_work_and_relays_ask_for_it() {
    let (url, mut client) = released_schema().await;
    let mut transaction = client.transaction().await.unwrap();
    sendoff_core::Outbox::new("test").send(&mut transaction, &message("1", "k")).await.unwrap();
    transaction.commit().await.unwrap();
    let error = open(&url).look(&FetchRequest::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SchemaMissing);
}

#[tokio::test]
async fn a_damaged_schema_is_repaired_by_the_upgrade() {
    let (url, client) = released_schema().await;
    client.batch_execute("DROP TABLE sendoff.tally; DROP FUNCTION sendoff.send").await.unwrap();
    assert_eq!(open(&url).migrate().await.unwrap().state, SchemaState::Current);
}

#[tokio::test]
async fn existing_roles_get_the_inbox_and_barrier_functions_that_match_their_grants() {
    let (url, client) = released_schema().await;
    let role = format!("service_{}", url.rsplit_once('/').unwrap().1);
    let grants = format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA sendoff TO {role}; \
         GRANT SELECT, INSERT ON sendoff.inbox TO {role}; \
         GRANT EXECUTE ON FUNCTION sendoff.barrier_seal, sendoff.barrier_page, \
            sendoff.barrier_ack(text, text, boolean, text, jsonb, text, text) TO {role}; \
         SELECT sendoff.barrier_create('b', ARRAY['7'])"
    );
    client.batch_execute(&grants).await.unwrap();
    open(&url).migrate().await.unwrap();
    // Released grants name these without arguments, which fails once a function is overloaded.
    let released = "GRANT EXECUTE ON FUNCTION sendoff.send, sendoff.send_json, sendoff.send_text, \
                    sendoff.barrier_status, sendoff.barrier_state, sendoff.barrier_grow, \
                    sendoff.barrier_seal, sendoff.barrier_cancel TO CURRENT_USER";
    client.batch_execute(released).await.unwrap();
    let calls = format!(
        "SET ROLE {role}; \
         SELECT sendoff.inbox_admit('c', 's', 'i'), sendoff.barrier_change('b', 'seal'), \
                sendoff.barrier_check(sendoff.barrier_ack('b', 7)), sendoff.barrier_results('b')"
    );
    client.batch_execute(&calls).await.unwrap();
    for denied in ["barrier_change('b', 'cancel')", "barrier_create('c', '{a}')"] {
        let error = client.batch_execute(&format!("SELECT sendoff.{denied}")).await.unwrap_err();
        assert_eq!(error.code().unwrap().code(), "42501", "{denied}");
    }
}

#[tokio::test]
async fn only_existing_roles_that_create_barriers_can_give_them_headers() {
    let (url, client) = released_schema().await;
    let name = url.rsplit_once('/').unwrap().1;
    let [creator, other] = ["creator", "other"].map(|of| format!("{of}_{name}"));
    let grants = format!(
        "CREATE ROLE {creator}; CREATE ROLE {other}; \
         GRANT USAGE ON SCHEMA sendoff TO {creator}, {other}; \
         GRANT EXECUTE ON FUNCTION sendoff.barrier_create(text, text[], text, jsonb, interval, text, \
            bigint, text, boolean, boolean, boolean, text) TO {creator}"
    );
    client.batch_execute(&grants).await.unwrap();
    open(&url).migrate().await.unwrap();

    let create = r#"SELECT count(*) FROM sendoff.barrier_create_with_headers('b', '{m}', '{"a": "b"}') AS answer
                     WHERE NOT answer ? 'refused'"#;
    client.batch_execute(&format!("SET ROLE {creator}")).await.unwrap();
    assert_eq!(number(&client, create).await, 1);

    client.batch_execute(&format!("SET ROLE {other}")).await.unwrap();
    let error = client.batch_execute(create).await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "42501");
}

#[tokio::test]
async fn existing_roles_can_cancel_record_failures_and_act() {
    let (url, client) = released_schema().await;
    let name = url.rsplit_once('/').unwrap().1;
    let [writer, relay, operator] =
        ["writer", "relay", "operator"].map(|of| format!("{of}_{name}"));
    let grants = format!(
        "CREATE ROLE {writer}; CREATE ROLE {relay}; CREATE ROLE {operator}; \
         GRANT USAGE ON SCHEMA sendoff TO {writer}, {relay}, {operator}; \
         GRANT INSERT (id, source, topic, due_at) ON sendoff.outbox TO {writer}; \
         GRANT SELECT ON ALL TABLES IN SCHEMA sendoff TO {relay}, {operator}; \
         GRANT DELETE, UPDATE (held, holds, parked, attempts, retry_at, quarantined_at, quarantine_reason) \
            ON sendoff.outbox TO {relay}, {operator}; \
         GRANT INSERT ON sendoff.tally TO {relay}; GRANT INSERT ON sendoff.pause TO {operator}; \
         SELECT sendoff.send('t', id => id, due_at => now() + interval '1 day') FROM unnest('{{1,2}}'::text[]) id"
    );
    client.batch_execute(&grants).await.unwrap();
    open(&url).migrate().await.unwrap();
    let as_role = |role: &str| open(&format!("{url}?options=-c%20role%3D{role}"));

    client.batch_execute(&format!("SET ROLE {writer}")).await.unwrap();
    assert_eq!(number(&client, "SELECT sendoff.cancel('1')::integer::bigint").await, 1);
    let failure = PublishFailure::new(2, 1, &sendoff_core::PublishError::failed("500"));
    as_role(&relay).record_failures(&[failure]).await.unwrap();
    let messages = [MessageRef::new(2, "sql", "2")];
    let result = as_role(&operator).try_act(MessageAction::Discard, &messages).await.unwrap();
    assert_eq!(result.outcomes, [ActionOutcome::Done]);

    client.batch_execute("RESET ROLE; UPDATE sendoff.failure SET check_at = now()").await.unwrap();
    assert_eq!(open(&url).sweep(10).await.unwrap(), 1);
    assert_eq!(number(&client, "SELECT count(*) FROM sendoff.failure").await, 0);
}
