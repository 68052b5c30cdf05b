//! Which changes become messages, and in what order.

use sendoff_core::store::{OutboxAdmin, Which};
use sendoff_stores::Mapping;
use sendoff_stores::postgres::WalInit;

use super::{Shop, TABLE, config, connect, insert};

#[tokio::test]
async fn committed_inserts_arrive_in_commit_order_across_savepoints_and_two_phase_commits() {
    let shop = Shop::ready().await;
    let late = connect(&shop.url).await;
    late.batch_execute(&format!("BEGIN; {}", insert("a3"))).await.unwrap();
    shop.sql(&format!("BEGIN; {}; PREPARE TRANSACTION 'yes'", insert("a4"))).await;
    shop.sql(&format!("BEGIN; {}; PREPARE TRANSACTION 'no'", insert("x1"))).await;
    shop.sql(&format!("BEGIN; {}; ROLLBACK", insert("x2"))).await;
    let [one, undone, two] = ["a1", "x3", "a2"].map(insert);
    shop.sql(&format!(
        "BEGIN; {one}; SAVEPOINT s; {undone}; ROLLBACK TO s; {two}; DELETE FROM outboxevent; COMMIT"
    ))
    .await;
    late.batch_execute("COMMIT").await.unwrap();
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1 a2 a3");
    shop.sql("ROLLBACK PREPARED 'no'").await;
    shop.sql("COMMIT PREPARED 'yes'").await;
    assert_eq!(shop.drain().await.stats.unwrap().published, 4);
    assert_eq!(shop.delivered(), "a1 a2 a3 a4");
    assert_eq!(shop.value("count(*) FROM outboxevent").await, "2", "the table is unchanged");
    assert_eq!(shop.value("count(*) FROM sendoff.message_key").await, "0", "nothing was stored");
}

#[tokio::test]
async fn toasted_payloads_partitions_and_changed_columns_are_read() {
    let table = TABLE
        .replace("payload text", "payload blob")
        .replace("aggregateid text", "aggregateid char(4)");
    let schema = format!(
        "CREATE DOMAIN blob AS bytea; ALTER DATABASE postgres SET bytea_output = 'escape';
         {table} PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF outboxevent DEFAULT"
    );
    let shop = Shop::with(config(), &schema).await;
    shop.init(WalInit::default()).await;
    shop.start();
    let large = "INSERT INTO outboxevent SELECT 'a1', 'a', 'order', 'Placed', \
        string_agg(sha256(n::text::bytea), '') FROM generate_series(1, 20000) n RETURNING payload::bytea";
    let body: Vec<u8> = shop.client.query_one(large, &[]).await.unwrap().get(0);
    shop.delivers("a1").await;
    let [two, three] = ["a2", "a3"].map(insert);
    shop.sql(&format!(
        "CREATE TABLE brief PARTITION OF outboxevent FOR VALUES IN ('a2'); {two}; DROP TABLE brief;
         ALTER TABLE outboxevent DROP type, ADD extra int DEFAULT 1, ADD type text DEFAULT 'New'; {three}"
    ))
    .await;
    shop.delivers("a3").await;
    assert_eq!(shop.delivered(), "a1 a2 a3");
    let all = shop.target.deliveries();
    assert!(all[0].message.body() == &body);
    assert_eq!((all[0].message.topic(), all[0].message.key()), ("outbox.event.order", Some("a")));
    assert_eq!(all[2].message.headers().get("eventType"), Some("New"));
}

#[tokio::test]
async fn transactional_logical_messages_are_published_among_the_rows() {
    let mut shop = Shop::ready().await;
    shop.options.prefix = Some("sendoff".to_owned());
    shop.sql(&insert("a1")).await;
    shop.sql(
        r#"BEGIN; SELECT pg_logical_emit_message(true, 'sendoff', '{"topic":"undone"}'); ROLLBACK;
        SELECT pg_logical_emit_message(false, 'sendoff', '{"topic":"immediate"}'),
            pg_logical_emit_message(true, 'other', '{"topic":"foreign"}'),
            pg_logical_emit_message(true, 'sendoff', '{"topic":"t","key":"a","id":7,"headers":{"h":"v"},"body":{"n": 1.0}}'),
            pg_logical_emit_message(true, 'sendoff', '{"topic":"t","key":"a","body":"text"}'),
            pg_logical_emit_message(true, 'sendoff', '{"topic":"t","key":"a"}\012\000\377'::bytea)"#,
    )
    .await;
    shop.drain().await;
    let all: Vec<_> = shop.target.deliveries().into_iter().map(|one| one.message).collect();
    let bodies: Vec<&[u8]> = all.iter().map(|message| &message.body()[..]).collect();
    assert_eq!(bodies, [&b""[..], br#"{"n": 1.0}"#, b"text", b"\0\xff"]);
    assert_eq!((all[1].id(), all[1].headers().get("h")), ("7", Some("v")));
    assert_ne!(all[2].id(), all[3].id());
}

/// Any login can write one.
#[tokio::test]
async fn by_default_a_logical_message_is_quarantined() {
    let shop = Shop::ready().await;
    shop.sql(r#"SELECT pg_logical_emit_message(true, 'sendoff', '{"topic":"t"}')"#).await;
    shop.drain().await;

    assert!(shop.target.ids().is_empty());
    assert_eq!(shop.store().quarantined(0, 10).await.unwrap().len(), 1);
}

#[tokio::test]
async fn an_undecodable_change_is_quarantined_with_its_data_and_holds_only_its_key() {
    let mut shop = Shop::ready().await;
    shop.options.prefix = Some("sendoff".to_owned());
    shop.sql(
        r#"INSERT INTO outboxevent VALUES ('a1', 'a', NULL, NULL, 'kept'), (NULL, repeat('k', 2000), 't', NULL, 'kept');
        SELECT pg_logical_emit_message(true, 'sendoff', 'kept'),
            pg_logical_emit_message(true, 'sendoff', '{"topic":"t","key":"\u0000","boddy":"kept"}'),
            pg_logical_emit_message(true, 'sendoff', '{"topic":"$sendoff.kept"}')"#,
    )
    .await;
    shop.sql(&insert("a2 b1")).await;
    let store = shop.store();
    for _ in 0..2 {
        store.requeue(&Which::All).await.unwrap();
        shop.drain().await;
        assert_eq!(shop.delivered(), "b1");
        let quarantined = store.quarantined(0, 10).await.unwrap();
        assert_eq!(quarantined.len(), 5);
        let error = &quarantined.iter().find(|one| one.id == "a1").unwrap().error;
        assert!(error.starts_with(r#"message "a1": "#), "{error}");
        assert!(error.ends_with("topic has no value"), "{error}");
    }
    assert_eq!(shop.value("count(*) FROM sendoff.outbox WHERE body LIKE '%kept%'").await, "5");
    store.discard(&Which::All).await.unwrap();
    shop.drain().await;
    assert_eq!(shop.delivered(), "a2 b1");
}

#[tokio::test]
async fn a_requeue_delivers_an_undecodable_row_in_order_once_the_layout_is_corrected() {
    let mut shop = Shop::ready().await;
    shop.mapping.headers = Some("type".to_owned());
    shop.sql("INSERT INTO outboxevent VALUES ('a1', 'a', 'order', 'Placed', 'tent')").await;
    shop.sql(&insert("a2 b1")).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "b1");

    shop.mapping = Mapping { id: "payload".to_owned(), ..Mapping::debezium() };
    shop.store().requeue(&Which::All).await.unwrap();
    shop.drain().await;
    let quarantined = shop.store().quarantined(0, 10).await.unwrap();
    assert!(quarantined[0].error.contains("another id"), "{quarantined:?}");

    shop.mapping = Mapping::debezium();
    shop.store().requeue(&Which::All).await.unwrap();
    shop.drain().await;
    assert_eq!(shop.target.ids(), ["b1", "a1", "a2"]);
    let message = &shop.target.deliveries()[1].message;
    assert_eq!((message.topic(), &message.body()[..]), ("outbox.event.order", &b"tent"[..]));
    assert_eq!(shop.value("count(*) FROM sendoff.outbox").await, "0");
}
