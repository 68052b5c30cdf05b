//! External tables in MySQL.

use sendoff_conformance::servers::fresh_mysql_database;

use super::{Shop, ids};

fn with_layout(settings: &str) -> Shop {
    Shop::new(fresh_mysql_database().unwrap(), &format!("source = 'shop'\n[layout]\n{settings}"))
}

#[test]
fn the_babelqueue_table_is_created_relayed_and_dropped() {
    let shop = with_layout("name = 'babelqueue'");
    assert_eq!((shop.code("doctor"), shop.code("relay --once")), (11, 5));
    shop.json("migrate");
    let envelope = r#"{"job":"urn:babel:orders:created","trace_id":"t","data":{"n":1},"meta":{"id":"7b1f0c52-93de-4a60-8c11-5f2e6d4a9001","queue":"orders","lang":"php","schema_version":1,"created_at":1},"attempts":0}"#;
    shop.sql(&format!(
        "INSERT INTO babelqueue_outbox (queue, body) VALUES ('orders', '{envelope}')"
    ));
    assert_eq!(shop.json("status")["pending"], 1);
    let refused = shop.folder.run(&["migrate", "--down", "--layout", "babelqueue"]);
    assert!(refused.err.contains("would be lost"), "{refused:?}");
    shop.json("relay --once");
    let delivered = shop.delivered();
    assert_eq!(ids(&delivered), ["7b1f0c52-93de-4a60-8c11-5f2e6d4a9001"]);
    assert_eq!(delivered[0]["body"], envelope);
    assert_eq!(shop.sql("SELECT status FROM babelqueue_outbox"), "published");
    shop.json("doctor");
    assert_eq!(shop.json("migrate --down --layout babelqueue")["state"], "removed");
}

#[test]
fn a_debezium_table_is_relayed_in_order_and_emptied() {
    let shop = with_layout("name = 'debezium'\norder = 'no'\ndelete_published = true");
    shop.sql(
        "CREATE TABLE outboxevent (id BINARY(16) PRIMARY KEY, aggregatetype VARCHAR(255), \
             aggregateid VARCHAR(255), type VARCHAR(255), payload JSON, \
             no BIGINT AUTO_INCREMENT UNIQUE);
         INSERT INTO outboxevent (id, aggregatetype, aggregateid, type, payload) \
         VALUES (x'ff', 'Order', 'o-1', 'Placed', '[1]'), (x'01', 'Order', 'o-1', 'Paid', '[2]')",
    );
    shop.json("relay --once");
    let delivered = shop.delivered();
    let expected = ["ff", "01"].map(|start| format!("{start}000000-0000-0000-0000-000000000000"));
    assert_eq!(ids(&delivered), expected);
    assert_eq!(delivered[0]["topic"], "outbox.event.Order");
    assert_eq!((&delivered[0]["key"], &delivered[0]["body"]), (&"o-1".into(), &"[1]".into()));
    assert_eq!(shop.sql("SELECT COUNT(*) FROM outboxevent"), "0");
}

#[test]
fn a_row_of_a_custom_table_is_quarantined_and_requeued() {
    let shop = with_layout(
        "name = 'custom'\ntable = 'order'\norder = 'no'\nid = 'no'\ntopic = 'about'\n\
         body = 'text'\nquarantine_reason = 'why'\ndelete_published = true",
    );
    shop.sql(
        "CREATE TABLE `order` (no INT PRIMARY KEY, about TEXT, text BLOB, why TEXT);
         INSERT INTO `order` VALUES (1, NULL, 'a', NULL), (2, 'mail', 'b', NULL)",
    );
    assert_eq!(shop.code("relay --once"), 3);
    let listed = shop.json("quarantine list").to_string();
    assert!(listed.contains("the column topic has no value"), "{listed}");
    shop.sql("UPDATE `order` SET about = 'mail'");
    shop.json("quarantine requeue 1");
    shop.json("relay --once");
    assert_eq!(ids(&shop.delivered()), ["2", "1"]);
}
