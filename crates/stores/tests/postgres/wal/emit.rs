//! `sendoff.emit`, and a relay without a layout.

use std::sync::Arc;

use sendoff_core::ErrorKind;
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, Finding, Grade, OutboxAdmin};
use sendoff_stores::postgres::{Role, Roles, WalDrop, WalInit, WalStore};
use tokio::time::sleep;
use tokio_postgres::error::SqlState;

use super::{Shop, TABLE, TIMEOUT, config, failures};
use crate::postgres::fixture::{connect, open};

/// `object_not_in_prerequisite_state`
const NO_SLOT: &str = "55000";

impl Shop {
    fn emit_store(&self) -> Arc<WalStore> {
        Arc::new(WalStore::without_layout(open(&self.url), self.options.clone()).unwrap())
    }

    /// Returns the failures, one per line.
    async fn init_emit(&self, init: WalInit) -> String {
        let failures = failures(self.emit_store().init(init).await.unwrap());
        failures.into_iter().map(|failure| failure.found).collect::<Vec<_>>().join("\n")
    }

    async fn drain_emitted(&self) {
        let store = self.emit_store();
        self.relay(store.clone()).run_once(store, sleep(TIMEOUT)).await.unwrap();
    }

    async fn refusal(&self, call: &str) -> String {
        let error =
            self.client.batch_execute(&format!("SELECT sendoff.{call}")).await.expect_err(call);
        error.code().unwrap().code().to_owned()
    }
}

#[cfg(all(
    feature = "deadpool-postgres-0_14",
    feature = "diesel-async-0_9",
    feature = "sea-orm-2",
    feature = "sqlx-0_9-postgres"
))]
#[tokio::test]
async fn every_driver_emits_in_order() {
    let shop = Shop::with(config(), "").await;
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    shop.client.batch_execute("SELECT sendoff.emit('t', 'k', id => 'first')").await.unwrap();
    let sent = crate::postgres::senders::emit_by_every_driver(&shop.url).await;
    assert_eq!(shop.value("count(*) FROM sendoff.outbox").await, "0");
    shop.drain_emitted().await;
    let delivered = shop.target.deliveries();
    let ids: Vec<_> = delivered.iter().map(|one| one.message.id()).collect();
    assert_eq!(ids.join(" "), format!("first {}", sent.join(" ")));
}

#[tokio::test]
async fn committed_messages_arrive_as_send_json_sends_them() {
    let shop = Shop::with(config(), "").await;
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    let arguments = [
        "",
        ", key => NULL, body => NULL, headers => NULL, source => NULL, due_at => NULL",
        ", key => repeat('k', 1024), source => repeat('s', 255)",
        r#", body => '"a\nb é"', source => 'a "shop"', key => E'\\\n'"#,
        r#", body => 'null', headers => '{"Content-Type": "text/x", "n": 1, "none": null}'"#,
    ];
    for (number, arguments) in arguments.iter().enumerate() {
        for function in ["emit", "send_json"] {
            shop.sql(&format!(
                "SELECT sendoff.{function}('t', id => '{function}{number}'{arguments})"
            ))
            .await;
        }
    }
    shop.sql(
        r#"BEGIN; SELECT sendoff.emit('t', 'k', id => 'rolled back'); ROLLBACK;
           BEGIN; SELECT sendoff.emit('t', 'k', id => 'first');
           SAVEPOINT s; SELECT sendoff.emit('t', 'k', id => 'undone'); ROLLBACK TO s;
           SELECT sendoff.emit_bytes('t', 'k', '\x0a00ff', id => 'bytes');
           SELECT sendoff.emit('u', 'x', '1', '{"nested": {}}', 'shop', 'emitted');
           SELECT sendoff.send_json('u', 'y', '1', '{"nested": {}}', 'shop', 'sent');
           SELECT sendoff.emit('$sendoff.barrier', id => 'reserved'); COMMIT"#,
    )
    .await;
    assert_eq!(shop.value("count(*) FROM sendoff.outbox").await, "6");
    shop.drain_emitted().await;

    let delivered: Vec<_> = shop.target.deliveries().into_iter().map(|one| one.message).collect();
    let find = |id: &str| delivered.iter().find(|message| message.id() == id).expect(id);
    for number in 0..arguments.len() {
        let [emitted, sent] = ["emit", "send_json"].map(|function| {
            let message = find(&format!("{function}{number}"));
            (message.topic(), message.source(), message.key(), message.headers(), message.body())
        });
        assert_eq!(emitted, sent);
    }
    assert_eq!(find("bytes").body().as_ref(), b"\n\0\xff");
    let in_order = delivered.iter().filter(|message| message.key() == Some("k"));
    let in_order: Vec<_> = in_order.map(|message| message.id()).collect();
    assert_eq!(in_order, ["first", "bytes"]);
    let quarantined = "string_agg(concat_ws(' ', id, source, topic), ', ' ORDER BY id) \
        FROM sendoff.outbox WHERE quarantine_reason = 'undecodable'";
    let expected = "emitted shop u, reserved sql undecodable, sent shop u";
    assert_eq!(shop.value(quarantined).await, expected);

    for arguments in [
        "NULL",
        "''",
        "repeat('é', 128)",
        "'t', key => repeat('k', 1025)",
        "'t', headers => '[]'",
        "'t', source => ''",
        "'t', id => repeat('i', 256)",
    ] {
        let expected = shop.refusal(&format!("send_json({arguments})")).await;
        assert_eq!(shop.refusal(&format!("emit({arguments})")).await, expected, "{arguments}");
    }
    assert_eq!(shop.refusal("emit('t', due_at => now())").await, "22023");
}

/// Puts a failing twin ahead of each built-in function, operator and type that a send might use.
const SHADOWS: &str = r"CREATE SCHEMA shadow;
DO $do$ DECLARE one record; code text; BEGIN
    SELECT string_agg(prosrc, ' ') INTO code FROM pg_proc
     WHERE pronamespace = 'sendoff'::regnamespace AND proname ~ '^(send|emit|record_keys|check_message)';
    FOR one IN SELECT p.proname, p.prorettype::regtype AS result, oidvectortypes(p.proargtypes) AS arguments,
                      o.oprname, o.oprleft::regtype, o.oprright::regtype
                 FROM pg_proc p LEFT JOIN pg_operator o ON o.oprcode = p.oid AND o.oprleft <> 0
                WHERE p.pronamespace = 'pg_catalog'::regnamespace
                  AND (strpos(code, p.proname || '(') > 0 OR strpos(code, o.oprname) > 0)
    LOOP BEGIN
        EXECUTE format('CREATE OR REPLACE FUNCTION shadow.%I(%s) RETURNS %s LANGUAGE plpgsql AS %L',
                       one.proname, one.arguments, one.result, 'BEGIN RAISE ''shadowed''; END');
        CONTINUE WHEN one.oprname IS NULL;
        EXECUTE format('CREATE OPERATOR shadow.%s (FUNCTION = shadow.%I, LEFTARG = %s, RIGHTARG = %s)',
                       one.oprname, one.proname, one.oprleft, one.oprright);
    EXCEPTION WHEN feature_not_supported THEN END; END LOOP;
    FOR one IN SELECT typname FROM pg_type WHERE strpos(code, typname) > 0 UNION SELECT 'sent' LOOP
        EXECUTE format('CREATE TABLE shadow.%I ()', one.typname);
    END LOOP;
END $do$;
SET search_path = shadow, pg_catalog";

#[tokio::test]
async fn no_send_or_emit_trusts_the_search_path() {
    let shop = Shop::with(config(), "").await;
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    // A row that was once locked takes emit through its check for an old snapshot.
    shop.sql("SELECT FROM sendoff.emit_slot FOR UPDATE").await;
    shop.sql(SHADOWS).await;
    assert_eq!(shop.refusal("send('a' || 'b')").await, "P0001");
    for name in ["send", "send_text", "send_json", "emit", "emit_bytes"] {
        for rest in ["", ", NULL, NULL, NULL, NULL, NULL", r#", 'k', '1', '{"a": "b"}'"#] {
            shop.sql(&format!("SELECT sendoff.{name}('t'{rest})")).await;
        }
        assert_eq!(shop.refusal(&format!("{name}('', 'k')")).await, "23514");
    }
    shop.drain_emitted().await;
    assert_eq!(shop.target.deliveries().len(), 15);
}

#[tokio::test]
async fn roles_can_emit_and_relay_only_as_granted() {
    let roles = "CREATE ROLE reports LOGIN; CREATE ROLE owner; CREATE ROLE relay";
    let shop = Shop::with(config(), roles).await;
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    let store = shop.emit_store();
    store.outbox().grant(&Roles::none().with(Role::Emitter, "shop").unwrap()).await.unwrap();
    shop.sql(
        r#"SET ROLE reports;
           SELECT pg_logical_emit_message(true, prefix, '{"topic": "t", "id": "forged"}')
             FROM unnest('{sendoff, sendoff.emit, emit-sendoff-, ""}'::text[]) prefix;
           SET ROLE shop; SELECT sendoff.emit('t', id => 'granted')"#,
    )
    .await;
    assert_eq!(shop.refusal("send('t')").await, "42501");
    assert_eq!(shop.refusal("emit(prefix) FROM sendoff.emit_slot").await, "42501");
    shop.sql("RESET ROLE").await;
    shop.drain_emitted().await;
    assert_eq!(shop.delivered(), "granted");

    let publishers = async || {
        let findings = store.examine(&Limits::default()).await;
        findings.into_iter().find(|finding| finding.check == "wal-publishers").unwrap()
    };
    assert_eq!(publishers().await.grade, Grade::Ok);
    shop.sql("GRANT pg_read_all_data TO reports").await;
    let finding = publishers().await;
    assert!(finding.grade == Grade::Warning && finding.found.ends_with("reports"), "{finding:?}");

    // The advice is SQL that works, and keeps emit working for an owner who is no superuser.
    let follow = async |finding: Finding| {
        shop.sql(finding.next.unwrap().split_once("superuser: ").unwrap().1).await;
    };
    shop.sql(
        "ALTER FUNCTION sendoff.emit_bytes OWNER TO owner; GRANT USAGE ON SCHEMA sendoff TO owner;
         GRANT ALL ON sendoff.emit_slot TO owner",
    )
    .await;
    follow(publishers().await).await;
    assert_eq!(publishers().await.grade, Grade::Ok);
    shop.sql(
        "SELECT sendoff.emit('t'); REVOKE ALL ON ALL FUNCTIONS IN SCHEMA pg_catalog FROM owner",
    )
    .await;
    assert_eq!(shop.refusal("emit('t')").await, "42501");
    let mut denied = failures(store.examine(&Limits::default()).await);
    assert!(store.outbox().examine(&Limits::default()).await.contains(&denied[0]));
    follow(denied.remove(0)).await;
    shop.sql("SELECT sendoff.emit('t')").await;

    // Granting the roles again keeps a WAL relay's further privileges, and gives them to no other.
    let roles = Roles::none().with(Role::Operator, "relay").unwrap();
    let with_relay = roles.clone().with(Role::Relay, "relay").unwrap();
    let privileges = "count(*) FROM (VALUES ('outbox', 'INSERT'), ('wal_slot', 'UPDATE'), \
        ('emit_slot', 'INSERT')) v (t, p) WHERE has_table_privilege('relay', 'sendoff.' || t, p)";
    store.outbox().grant(&with_relay).await.unwrap();
    assert_eq!(shop.value(privileges).await, "0");
    shop.sql(
        "GRANT INSERT ON sendoff.outbox TO relay;
         GRANT INSERT, UPDATE, DELETE ON sendoff.wal_slot, sendoff.emit_slot TO relay",
    )
    .await;
    for (roles, expected) in [(with_relay, "3"), (roles, "0")] {
        store.outbox().grant(&roles).await.unwrap();
        assert_eq!(shop.value(privileges).await, expected);
    }
}

#[tokio::test]
async fn emit_fails_unless_a_slot_receives_the_message() {
    let mut shop = Shop::with(config(), TABLE).await;
    open(&shop.url).migrate().await.unwrap();
    assert_eq!(shop.refusal("emit('t')").await, NO_SLOT);

    // Forgetting the layout must not skip a table's rows.
    shop.init(WalInit::default()).await;
    assert_eq!(shop.refusal("emit('t')").await, NO_SLOT);
    let mut accept = WalInit::default();
    accept.snapshot = true;
    assert_eq!(shop.emit_store().init(accept).await.unwrap_err().kind(), ErrorKind::Invalid);
    accept.accept_gap = true;
    shop.sql("ALTER PUBLICATION sendoff SET (publish = 'insert, update')").await;
    assert!(shop.init_emit(accept).await.contains("set up for another table"));
    shop.store().drop_slot(WalDrop::KeepSlot).await.unwrap();
    assert!(shop.init_emit(accept).await.contains("its rows would be skipped"));

    shop.options.slot = "emitted".to_owned();
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    shop.options.slot = "second".to_owned();
    assert!(shop.init_emit(WalInit::default()).await.contains("slot emitted already receives"));
    shop.options.slot = "emitted".to_owned();

    shop.sql("SELECT pg_drop_replication_slot('emitted')").await;
    assert_eq!(shop.refusal("emit('t')").await, NO_SLOT);
    assert_eq!(shop.init_emit(accept).await, "");

    // A drop names an open transaction, and later finds its message.
    let (sender, store) = (connect(&shop.url).await, shop.emit_store());
    let pid: i32 = sender.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    for (sql, holder) in [
        ("BEGIN; SELECT sendoff.emit('t', id => 'open')", format!("pid {pid}")),
        ("PREPARE TRANSACTION 'order-7'", "prepared transaction 'order-7'".to_owned()),
    ] {
        sender.batch_execute(sql).await.unwrap();
        let error = store.drop_slot(WalDrop::IfDrained).await.unwrap_err();
        assert!(
            error.kind() == ErrorKind::Locked && error.to_string().contains(&holder),
            "{error}"
        );
    }
    sender.batch_execute("COMMIT PREPARED 'order-7'").await.unwrap();
    assert_eq!(store.drop_slot(WalDrop::IfDrained).await.unwrap_err().kind(), ErrorKind::Invalid);
    shop.drain_emitted().await;
    assert_eq!(shop.delivered(), "open");
    shop.until("bool_or(active) FROM pg_replication_slots", "false").await;

    // An old snapshot still shows the dropped slot's prefix, which the next slot ignores.
    sender.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    assert!(store.drop_slot(WalDrop::IfDrained).await.unwrap());
    assert_eq!(shop.refusal("emit('t')").await, NO_SLOT);
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    let error = sender.batch_execute("SELECT sendoff.emit('t', id => 'stale')").await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
    let retry = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT sendoff.emit('t', id => 'retried')";
    sender.batch_execute(&format!("ROLLBACK; {retry}; COMMIT")).await.unwrap();
    assert_eq!(shop.value("xmax FROM sendoff.emit_slot").await, "0", "the row was locked");
    shop.drain_emitted().await;
    assert_eq!(shop.delivered(), "open retried");

    shop.sql("CREATE DATABASE other").await;
    shop.url = format!("{}/other", shop.url.rsplit_once('/').unwrap().0);
    let found = shop.init_emit(WalInit::default()).await;
    assert!(found.starts_with("slot emitted belongs to database postgres"), "{found}");
    assert_eq!(found.lines().count(), 1, "{found}");
}
