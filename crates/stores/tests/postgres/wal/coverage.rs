//! Rows that could miss the slot, or be passed over in it, when the table or publication changes.

use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, OutboxAdmin};
use sendoff_stores::postgres::WalInit;

use super::{Shop, TABLE, config, failures, insert};

const ALL_TABLES: &str = "CREATE PUBLICATION sendoff FOR ALL TABLES WITH (publish = 'insert')";

async fn shop(schema: &str) -> Shop {
    let shop = Shop::with(config(), schema).await;
    shop.init(WalInit::default()).await;
    shop
}

impl Shop {
    /// Commits each statement separately. `+a1 b1` inserts rows.
    async fn steps(&self, steps: &str) {
        for step in steps.split(';').map(str::trim) {
            self.sql(&step.strip_prefix('+').map_or(step.to_owned(), insert)).await;
        }
    }

    async fn accept_gap(&self) {
        let error = self.store().verify().await.unwrap_err().to_string();
        assert!(error.contains("may be missing"), "{error}");
        self.until("active FROM pg_replication_slots", "false").await;
        let mut init = WalInit::default();
        init.accept_gap = true;
        self.init(init).await;
    }

    /// Expects a failure with this text, and returns its advice.
    async fn refuses(&self, text: &str) -> String {
        assert!(self.store().verify().await.is_err(), "{text}");
        let all = failures(self.store().examine(&Limits::default()).await);
        let failure = all.iter().find(|one| one.found.contains(text));
        failure.unwrap_or_else(|| panic!("{text}: {all:?}")).next.clone().unwrap()
    }

    async fn fix(&self, text: &str) {
        self.sql(self.refuses(text).await.split_once(": ").unwrap().1).await;
    }
}

#[tokio::test]
async fn accepting_a_gap_keeps_the_backlog_of_a_recreated_publication_or_table() {
    let shop = shop(TABLE).await;
    shop.steps(&format!("+a1; DROP PUBLICATION sendoff; +x1; +x2; +x3; {ALL_TABLES}; +a2")).await;
    shop.accept_gap().await;
    shop.steps("+a3").await;
    shop.drain().await;
    assert_eq!(shop.first_delivered(), "a1 a2 a3");

    let replace = format!("DROP TABLE outboxevent; {TABLE}");
    shop.steps(&format!("+a4; {replace}; +a5; {replace}; +a6")).await;
    shop.accept_gap().await;
    shop.steps("+a7").await;
    shop.drain().await;
    assert_eq!(shop.first_delivered(), "a1 a2 a3 a4 a5 a6 a7");
}

#[tokio::test]
async fn rows_from_before_and_after_a_column_rename_are_delivered_whole() {
    let shop = shop(TABLE).await;
    let rename = |from, to| format!("ALTER TABLE outboxevent RENAME {from} TO {to}");
    shop.steps(&rename("aggregateid", "other")).await;
    shop.steps("+a1").await;
    shop.refuses("aggregateid").await;
    shop.steps(&format!("{}; +a2", rename("other", "aggregateid"))).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1 a2");

    let relay = shop.start();
    shop.steps("+a3").await;
    shop.delivers("a3").await;
    shop.steps(&format!("{}; +a4", rename("aggregateid", "other"))).await;
    shop.until("active FROM pg_replication_slots", "false").await;
    shop.steps(&rename("other", "aggregateid")).await;
    shop.delivers("a4").await;
    relay.abort();
    assert!(shop.target.deliveries().iter().all(|one| one.message.key() == Some("a")));
}

#[tokio::test]
async fn inheritance_children_are_read_or_are_a_gap() {
    let child = |name| format!("CREATE TABLE {name} () INHERITS (outboxevent)");
    let shop = shop(&format!("{TABLE}; {}", child("one"))).await;
    shop.sql(&format!("{}; ALTER PUBLICATION sendoff ADD TABLE two", child("two"))).await;
    shop.steps(
        "INSERT INTO one VALUES ('a1', 'a'); INSERT INTO two VALUES ('a2', 'a'); DROP TABLE one",
    )
    .await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1 a2");

    shop.steps(&child("three")).await;
    shop.fix("omits the child table three").await;
    shop.accept_gap().await;
    shop.steps(&format!("{}; ALTER PUBLICATION sendoff ADD TABLE four", child("four"))).await;
    shop.accept_gap().await;
}

#[tokio::test]
async fn partitions_whose_rows_miss_the_slot_are_reported() {
    let shop = shop(&format!("{TABLE} PARTITION BY LIST (id)")).await;
    let of = |id| format!("PARTITION OF outboxevent FOR VALUES IN ('{id}')");
    shop.steps(&format!("CREATE UNLOGGED TABLE one {}", of("a1"))).await;
    shop.fix("one is unlogged").await;
    shop.accept_gap().await;

    shop.steps("CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w").await;
    shop.steps(&format!("CREATE FOREIGN TABLE two {} SERVER s", of("a2"))).await;
    shop.refuses("two is a foreign table").await;
    shop.steps("DROP FOREIGN TABLE two").await;
    shop.accept_gap().await;

    shop.steps("ALTER PUBLICATION sendoff SET (publish_via_partition_root = false)").await;
    shop.fix("partitions separately").await;
    shop.accept_gap().await;

    shop.steps(
        "+a1; ALTER TABLE outboxevent DETACH PARTITION one;
         CREATE TABLE three (LIKE one); INSERT INTO three VALUES ('x');
         ALTER TABLE outboxevent ATTACH PARTITION three DEFAULT",
    )
    .await;
    let findings = shop.store().examine(&Limits::default()).await;
    assert!(findings.iter().any(|one| one.found.starts_with("three was attached with rows")));
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1");
}

#[tokio::test]
async fn a_table_that_leaves_its_publication_is_a_gap_even_after_it_returns() {
    let shop = shop(&format!("{TABLE}; CREATE SCHEMA away")).await;
    let list = |columns| format!("ALTER PUBLICATION sendoff SET TABLE outboxevent {columns}");
    let publish = |what| format!("ALTER PUBLICATION sendoff SET (publish = '{what}')");
    let alter = |table, how| format!("ALTER TABLE {table} {how}");
    let cases = [
        (alter("outboxevent", "RENAME TO t"), "not exist", alter("t", "RENAME TO outboxevent")),
        (
            alter("outboxevent", "SET SCHEMA away"),
            "not exist",
            alter("away.outboxevent", "SET SCHEMA public"),
        ),
        (list("(id)"), "not published", list("")),
        (publish("truncate"), "omits inserts", publish("insert")),
    ];
    for (round, (change, failure, undo)) in cases.into_iter().enumerate() {
        shop.steps(&format!("+a{round}; {change}")).await;
        shop.refuses(failure).await;
        shop.steps(&undo).await;
        shop.accept_gap().await;
    }
    shop.drain().await;
    assert_eq!(shop.delivered(), "a0 a1 a2 a3");
}

#[tokio::test]
async fn a_row_that_an_update_brings_into_a_row_filter_is_never_sent_without_its_body() {
    let table = format!("{TABLE}; ALTER TABLE outboxevent ADD PRIMARY KEY (id)");
    let filter = "CREATE PUBLICATION sendoff FOR TABLE outboxevent WHERE (id LIKE 'a%')";
    let shop = Shop::with(config(), &format!("{table}; {filter}")).await;
    shop.fix("row filter and updates").await;
    shop.init(WalInit::default()).await;
    let enter = |id| {
        format!(
            "INSERT INTO outboxevent (id, payload) SELECT 'x', string_agg(md5(n::text), '') \
             FROM generate_series(1, 500) n; UPDATE outboxevent SET id = '{id}' WHERE id = 'x'"
        )
    };
    let identity = |kind| format!("ALTER TABLE outboxevent REPLICA IDENTITY {kind}");
    shop.steps(&[enter("a1"), identity("DEFAULT"), enter("a2"), identity("FULL")].join(";")).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "a1");
    assert_eq!(shop.target.deliveries()[0].message.body().len(), 16_000);
    assert_eq!(shop.store().quarantined(0, 10).await.unwrap()[0].id, "a2");
}

#[tokio::test]
async fn a_new_slot_is_refused_until_the_rows_before_it_are_copied_or_skipped() {
    let shop = Shop::with(config(), TABLE).await;
    shop.steps("+a1").await;

    let refused = failures(shop.store().init(WalInit::default()).await.unwrap());
    assert_eq!(Vec::from_iter(refused.iter().map(|one| one.check)), ["wal-snapshot"]);
    assert_eq!(shop.value("count(*) FROM pg_replication_slots").await, "0");
    assert_eq!(shop.value("to_regnamespace('sendoff')").await, "");

    let mut skip = WalInit::default();
    skip.skip_existing = true;
    shop.init(skip).await;
    shop.steps("+a2").await;
    shop.init(WalInit::default()).await;
    shop.drain().await;
    assert_eq!(shop.delivered(), "a2");
}

#[tokio::test]
async fn tables_that_share_a_source_must_not_number_their_own_rows() {
    let north = TABLE.replace("outboxevent", "north").replace("(id text", "(id serial");
    let mut shop =
        Shop::with(config(), &format!("{north}; {}", north.replace("north", "south"))).await;
    shop.options.tables = vec!["public.(north|south)".to_owned()];

    let refused = failures(shop.store().init(WalInit::default()).await.unwrap());
    assert_eq!(Vec::from_iter(refused.iter().map(|one| one.check)), ["source"]);

    shop.sql("ALTER TABLE south ALTER id SET DEFAULT nextval('north_id_seq')").await;
    shop.init(WalInit::default()).await;
}
