//! `sendoff.emit`, and a relay without a layout.

use std::sync::Arc;

use sendoff_core::ErrorKind;
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, Grade, OutboxAdmin};
use sendoff_stores::postgres::{Role, Roles, WalDrop, WalInit, WalStore};
use tokio::time::sleep;

use super::{Shop, TABLE, TIMEOUT, config, failures};
use crate::postgres::fixture::{connect, open};
use crate::postgres::senders::emit_by_every_driver;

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

#[tokio::test]
async fn committed_messages_arrive_as_send_json_sends_them() {
    let shop = Shop::with(config(), "").await;
    assert_eq!(shop.init_emit(WalInit::default()).await, "");
    let arguments = [
        "",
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
           SELECT sendoff.emit('t', 'other', headers => '{"nested": {}}', id => 'invalid'); COMMIT"#,
    )
    .await;
    let by_drivers = emit_by_every_driver(&shop.url).await;
    assert_eq!(shop.value("count(*) FROM sendoff.outbox").await, "3");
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
    assert_eq!(in_order.join(" "), format!("first bytes {}", by_drivers.join(" ")));
    let quarantined = "string_agg(id || ' ' || quarantine_reason, ', ') FROM sendoff.outbox";
    assert_eq!(shop.value(quarantined).await, "invalid undecodable");

    for arguments in [
        "NULL",
        "''",
        "repeat('é', 128)",
        "'t', key => repeat('k', 1025)",
        "'t', body => NULL",
        "'t', headers => NULL",
        "'t', headers => '[]'",
        "'t', source => ''",
        "'t', id => NULL",
        "'t', id => repeat('i', 256)",
    ] {
        let expected = shop.refusal(&format!("send_json({arguments})")).await;
        assert_eq!(shop.refusal(&format!("emit({arguments})")).await, expected, "{arguments}");
    }
    assert_eq!(shop.refusal("emit('t', due_at => now())").await, "22023");
}

#[tokio::test]
async fn only_the_emitter_role_publishes() {
    let shop = Shop::with(config(), "CREATE ROLE reports LOGIN").await;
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

    // A drop waits for an open transaction, and then finds its message.
    let (sender, store) = (connect(&shop.url).await, shop.emit_store());
    sender.batch_execute("BEGIN; SELECT sendoff.emit('t', id => 'open')").await.unwrap();
    let error = store.drop_slot(WalDrop::IfDrained).await.unwrap_err();
    assert!(error.to_string().contains("transactions that emit"), "{error}");
    sender.batch_execute("COMMIT").await.unwrap();
    assert_eq!(store.drop_slot(WalDrop::IfDrained).await.unwrap_err().kind(), ErrorKind::Invalid);
    shop.drain_emitted().await;
    assert_eq!(shop.delivered(), "open");
    shop.until("bool_or(active) FROM pg_replication_slots", "false").await;
    assert!(store.drop_slot(WalDrop::IfDrained).await.unwrap());
    assert_eq!(shop.refusal("emit('t')").await, NO_SLOT);
}
