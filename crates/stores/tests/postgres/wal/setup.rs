//! Creating, adopting and dropping slots.

use sendoff_conformance::servers::{Authority, PostgresConfig};
use sendoff_stores::postgres::{WalDrop, WalInit};

use super::{Shop, TABLE, config, connect, failures, insert};

#[tokio::test]
async fn the_printed_statements_prepare_a_stock_server_with_tls_and_channel_binding() {
    let certified = Authority::new().unwrap().certify(&["localhost"]).unwrap();
    let hosts =
        "local all all trust\nhost all postgres all trust\nhostssl all app all scram-sha-256\n";
    let files = [
        ("server.crt", certified.certificate.as_str()),
        ("server.key", &certified.key),
        ("pg_hba.conf", hosts),
    ];
    let config = PostgresConfig {
        settings: vec![("ssl".to_owned(), "on".to_owned())],
        files: files.map(|(name, text)| (name.to_owned(), text.to_owned())).into(),
        ..PostgresConfig::default()
    };
    let mut shop =
        Shop::with(config, &format!("{TABLE}; CREATE ROLE app LOGIN PASSWORD 'p'")).await;
    // `allow` logs in twice: the server rejects plaintext.
    let port = shop.server.port();
    shop.url =
        format!("postgres://app:p@127.0.0.1:{port}/postgres?sslmode=allow&channel_binding=require");
    // The role may not read the table.
    let mut init = WalInit::default();
    init.skip_existing = true;
    for expected in [&["wal-settings", "wal-role", "wal-publication"][..], &["wal-privileges"]] {
        let failures = failures(shop.store().init(init).await.unwrap());
        assert_eq!(failures.iter().map(|one| one.check).collect::<Vec<_>>(), expected);
        for failure in failures {
            let next = failure.next.unwrap();
            // Only a superuser is offered `ALTER SYSTEM`.
            match next.split_once(" in postgresql.conf") {
                Some((set, _)) => shop.sql(&format!("ALTER SYSTEM {set}")).await,
                None => shop.sql(next.split_once(": ").unwrap().1).await,
            }
        }
        shop.server.stop().unwrap();
        shop.server.restart().unwrap();
        shop.client = connect(&shop.server.url()).await;
    }
    shop.init(init).await;
    shop.sql(&insert("a1")).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1");
}

#[tokio::test]
async fn a_snapshot_under_live_writes_has_no_gap_and_no_overlap() {
    let shop = Shop::with(config(), TABLE).await;
    shop.sql(&insert("a0")).await;
    let mut init = WalInit::default();
    init.snapshot = true;
    let mut ids = vec!["a0".to_owned()];
    let write = async {
        let mut is_done = false;
        while !is_done {
            is_done =
                shop.value("count(confirmed_flush_lsn) FROM pg_replication_slots").await == "1";
            let id = format!("a{}", ids.len());
            shop.sql(&format!("{}; SELECT pg_sleep(0.005)", insert(&id))).await;
            ids.push(id);
        }
    };
    tokio::join!(shop.init(init), write);
    shop.init(init).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), ids.join(" "));
}

#[tokio::test]
async fn another_programs_slot_and_publication_are_taken_over_and_handed_back() {
    let schema = format!(
        "{TABLE}; ALTER TABLE outboxevent ADD PRIMARY KEY (id); CREATE TABLE other (LIKE outboxevent);
         CREATE PUBLICATION dbz_publication FOR ALL TABLES"
    );
    let mut shop = Shop::with(config(), &schema).await;
    (shop.options.slot, shop.options.publication) = ("debezium".into(), "dbz_publication".into());
    shop.sql("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')").await;
    let theirs = "string_agg(substring(encode(data, 'escape') FROM 'x[0-9]'), ' ') \
        FROM pg_logical_slot_get_binary_changes('debezium', NULL, NULL, 'proto_version', '1', \
        'publication_names', 'dbz_publication') WHERE get_byte(data, 0) = ascii('I') AND data LIKE '%order%'";
    shop.init(WalInit::default()).await;
    shop.sql(&insert("x1")).await;
    assert_eq!(shop.value(theirs).await, "x1");
    shop.sql(&insert("x2")).await;
    shop.sql(
        "INSERT INTO other TABLE outboxevent; UPDATE outboxevent SET type = 't';
         DELETE FROM outboxevent; TRUNCATE outboxevent",
    )
    .await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "x2");
    shop.until("active FROM pg_replication_slots", "false").await;
    assert!(shop.store().drop_slot(WalDrop::KeepSlot).await.unwrap());
    shop.sql(&insert("x3")).await;
    assert_eq!(shop.value(theirs).await, "x3");

    shop.init(WalInit::default()).await;
    shop.sql(&insert("x4")).await;
    let refusal = shop.store().drop_slot(WalDrop::IfDrained).await.unwrap_err().to_string();
    assert!(refusal.contains("unpublished"), "{refusal}");
    assert!(shop.store().drop_slot(WalDrop::Force).await.unwrap());
    assert_eq!(shop.value("count(*) FROM pg_replication_slots").await, "0");
    assert_eq!(shop.value("pubname FROM pg_publication").await, "dbz_publication");
}
