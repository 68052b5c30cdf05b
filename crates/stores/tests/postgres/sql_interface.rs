//! The inbox and barrier functions as applications in other languages call them.

use sendoff_core::barrier::{BarrierAdmin, EvidenceKind};
use sendoff_core::store::OutboxStore;
use sendoff_core::{Message, publisher::PublishClass};
use serde_json::{Value, json};
use tokio_postgres::Client;
use tokio_postgres::error::DbError;

use crate::postgres::barrier_harness::{id, name, setup};
use crate::postgres::fixture::{TIMEOUT, connect, eventually};

async fn ask(client: &Client, call: &str) -> Value {
    let row = client.query_one(&format!("SELECT to_jsonb(({call}))::text"), &[]).await.unwrap();
    serde_json::from_str(row.get::<_, Option<&str>>(0).unwrap_or("null")).unwrap()
}

async fn raised(client: &Client, call: &str) -> DbError {
    let error = client.batch_execute(&format!("SELECT {call}")).await.unwrap_err();
    error.as_db_error().unwrap().clone()
}

#[tokio::test]
async fn a_concurrent_admission_waits_and_succeeds_only_after_a_rollback() {
    let (_store, url, first) = setup().await;
    let (second, observer) = (connect(&url).await, connect(&url).await);
    for (end, expected) in [("COMMIT", false), ("ROLLBACK", true)] {
        let admit = format!("sendoff.inbox_admit('billing', 'shop', '{end}')");
        first.batch_execute("BEGIN").await.unwrap();
        assert_eq!(ask(&first, &admit).await, true);
        let waiting = "SELECT count(*) FROM pg_stat_activity \
                        WHERE datname = current_database() AND wait_event_type = 'Lock'";
        let finish = async {
            eventually("the second waits", || async {
                (ask(&observer, waiting).await == 1).then_some(())
            })
            .await;
            first.batch_execute(end).await.unwrap();
        };
        assert_eq!(tokio::join!(ask(&second, &admit), finish).0, expected, "{end}");
    }
}

#[tokio::test]
async fn an_invalid_admission_names_its_argument() {
    let (_store, _url, client) = setup().await;
    for (arguments, argument) in [
        ("'', 's', 'i'", "consumer"),
        ("'c', NULL, 'i'", "source"),
        ("'c', 's', NULL", "id"),
        ("'c', 's', ''", "id"),
        ("'c', 's', 'i'::bytea", "id"),
    ] {
        let error = raised(&client, &format!("sendoff.inbox_admit({arguments})")).await;
        assert_eq!(error.code().code(), "22023", "{arguments}");
        assert!(error.message().contains(&format!(": {argument} must")), "{error}");
    }
    assert_eq!(ask(&client, "sendoff.inbox_admit('c', 's', 17)").await, true);
    assert_eq!(ask(&client, "sendoff.inbox_admit('c', 's', '17')").await, false);
}

#[tokio::test]
async fn admissions_delete_expired_rows_without_waiting_or_failing() {
    let (_store, url, first) = setup().await;
    let second = connect(&url).await;
    let fill = "INSERT INTO sendoff.inbox SELECT 'c', 'old', n, now() - n * interval '25 hours' \
                  FROM generate_series(1, 36) AS n";
    first.batch_execute(fill).await.unwrap();
    first.batch_execute("BEGIN; SELECT sendoff.inbox_admit('c', 's', 1)").await.unwrap();
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT sendoff.inbox_admit('c', 's', 2)";
    tokio::time::timeout(TIMEOUT, second.batch_execute(begin)).await.unwrap().unwrap();
    // The second snapshot still has the rows that this deletes.
    first.batch_execute("COMMIT").await.unwrap();
    second.batch_execute("SELECT sendoff.inbox_admit('c', 's', 3); COMMIT").await.unwrap();
    first
        .batch_execute("SELECT sendoff.inbox_admit('c', 's', n) FROM generate_series(4, 5) n")
        .await
        .unwrap();
    assert_eq!(ask(&first, "SELECT count(*) FROM sendoff.inbox WHERE source = 'old'").await, 6);
}

#[tokio::test]
async fn members_are_accepted_in_every_form_that_drivers_bind() {
    let (_store, _url, client) = setup().await;
    client.prepare("SELECT sendoff.barrier_create($1, $2, continue_with => $3)").await.unwrap();
    ask(&client, "sendoff.barrier_create('b', ARRAY['1', '2'])").await;
    for members in [
        "'{1,2}'",
        r#"' ["1", 2]'"#,
        "'{1,2}'::varchar",
        "'{1,2}'::varchar[]",
        "'{1,2}'::bytea[]",
        "'{1,2}'::smallint[]",
        "'{1,2}', sealed => NULL, counting => NULL, tenant => NULL",
    ] {
        let created = ask(&client, &format!("sendoff.barrier_create('b', {members})")).await;
        assert_eq!(
            (&created["existing"], &created["differs"]),
            (&json!(true), &json!(false)),
            "{members}"
        );
    }
    for members in ["'a'", "'['", "'[[1]]'", "'[null]'", "NULL"] {
        let refusal = ask(&client, &format!("sendoff.barrier_create('c', {members})")).await;
        assert!(refusal["detail"].as_str().unwrap().contains("members"), "{members}: {refusal}");
    }
    ask(&client, "sendoff.barrier_ack('b', 1::smallint)").await;
    assert_eq!(ask(&client, "sendoff.barrier_ack('b', '2'::varchar)").await["complete"], true);
    ask(&client, "sendoff.barrier_create('u', ARRAY[md5('')::uuid])").await;
    let ack = "sendoff.barrier_ack_run('u', sendoff.barrier_status('u') ->> 'run', md5('')::uuid)";
    assert_eq!(ask(&client, ack).await["complete"], true);
}

#[tokio::test]
async fn a_barrier_is_grown_sealed_and_read() {
    let (_store, _url, client) = setup().await;
    let create =
        r#"sendoff.barrier_create('b', ARRAY['a'], 'done', '{"ref": 17}', sealed => false)"#;
    ask(&client, create).await;
    for (members, added) in
        [("'{a,b}'", 1), ("ARRAY[7]", 1), (r"ARRAY['\xff'::bytea]", 1), ("'{}'", 0)]
    {
        let grown = ask(&client, &format!("sendoff.barrier_change('b', 'grow', {members})")).await;
        assert_eq!(grown, json!({ "id": "b", "members": added, "complete": false, "epoch": 1 }));
    }
    ask(&client, "sendoff.barrier_ack('b', 'a', result => '[1]')").await;
    ask(&client, "sendoff.barrier_ack('b', 'b', false, 'no')").await;
    let results = |arguments| {
        format!(
            "SELECT json_agg(json_build_array(member, status, error, result)) \
               FROM sendoff.barrier_results({arguments})"
        )
    };
    let all = json!([
        ["7", "pending", null, null],
        ["a", "ok", null, [1]],
        ["b", "failed", "no", null],
        [null, "pending", null, null],
    ]);
    assert_eq!(ask(&client, &results("'b'")).await, all);
    assert_eq!(ask(&client, &results("'b', after => 'a', max_rows => 1")).await, json!([all[2]]));
    assert_eq!(
        raised(&client, "sendoff.barrier_results('b', tenant => 't')").await.code().code(),
        "P0002"
    );

    ask(&client, "sendoff.barrier_ack('b', 7)").await;
    assert_eq!(ask(&client, r"sendoff.barrier_ack('b', '\xff'::bytea)").await["complete"], false);
    assert_eq!(ask(&client, "sendoff.barrier_change('b', 'seal')").await["complete"], true);
    assert_eq!(ask(&client, "SELECT count(*) FROM sendoff.outbox WHERE topic = 'done'").await, 1);
    let status = ask(&client, "sendoff.barrier_status('b')").await;
    assert_eq!(
        (&status["state_value"], &status["continue_with"]),
        (&json!({ "ref": 17 }), &json!("done"))
    );
}

#[tokio::test]
async fn a_refused_change_has_a_code_that_can_be_raised() {
    let (_store, _url, client) = setup().await;
    ask(
        &client,
        "sendoff.barrier_create('b', ARRAY['a']), sendoff.barrier_create('c', ARRAY['a'])",
    )
    .await;
    let cancel = "sendoff.barrier_check(sendoff.barrier_change('c', 'cancel'))";
    assert_eq!(ask(&client, cancel).await["id"], "c");
    for (arguments, code) in [
        ("'b', 'grow', '{b}'", "conflict"),
        ("'b', 'grow', '{b,b}'", "duplicate_name"),
        ("'b', 'grow', '{NULL}'", "invalid"),
        ("'b', 'grow'", "invalid"),
        ("'b', 'seal', '{b}'", "invalid"),
        ("'b', NULL", "invalid"),
        ("'b', 'cancel', tenant => 't'", "not_found"),
        ("'c', 'seal'", "cancelled"),
    ] {
        let call = format!("sendoff.barrier_check(sendoff.barrier_change({arguments}))");
        let error = raised(&client, &call).await;
        assert_eq!(error.code().code(), "SB000", "{arguments}");
        assert!(error.message().starts_with(&format!("{code}: ")), "{arguments}: {error}");
    }
}

#[tokio::test]
async fn unknown_and_late_acknowledgements_are_explained_and_recorded() {
    let (store, _url, client) = setup().await;
    ask(&client, "sendoff.barrier_create('b', ARRAY['a.xml', 'B 1'], at_least => 1)").await;
    let flood = "SELECT sendoff.barrier_ack('b', n) FROM generate_series(1, 110) AS n";
    client.batch_execute(flood).await.unwrap();
    for (given, near) in
        [("other", Value::Null), ("b%201", json!(["B 1"])), ("A.XML", json!(["a.xml"]))]
    {
        assert_eq!(
            ask(&client, &format!("sendoff.barrier_ack('b', '{given}')")).await["near"],
            near
        );
    }
    ask(&client, "sendoff.barrier_ack('b', 'a.xml')").await;
    assert_eq!(ask(&client, "sendoff.barrier_ack('b', 'B 1')").await["refused"], "conflict");
    let evidence = store.barrier_why(&id("b")).await.unwrap().unwrap().evidence;
    assert_eq!(evidence.len(), 100);
    assert_eq!((&evidence[98].member, &evidence[98].near), (&name("A.XML"), &vec![name("a.xml")]));
    assert_eq!(evidence[99].kind, EvidenceKind::Late);
}

/// Otherwise the writer role could act on barriers.
#[tokio::test]
async fn barrier_commands_in_the_outbox_are_refused() {
    let (store, _url, client) = setup().await;
    ask(&client, "sendoff.barrier_create('b', ARRAY['a'])").await;
    let command = Message::builder("shop", "$sendoff.barrier.cancel").reserved().key("barrier:b");
    let error = store.attend(&command.build().unwrap()).await.unwrap_err();
    assert_eq!(error.class(), PublishClass::Permanent);
    assert_eq!(ask(&client, "sendoff.barrier_status('b')").await["state"], "open");
}
