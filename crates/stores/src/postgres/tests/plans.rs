//! Query plan tests. A statement's cost must not depend on statistics, the backlog, earlier
//! publishes or another session's old snapshot. Cost is measured in blocks and rows, not time.

use std::time::Duration;

use sendoff_conformance::servers::fresh_database;
use sendoff_core::store::OutboxAdmin;
use serde_json::Value;
use tokio_postgres::{Client, NoTls};

use crate::postgres::{PostgresOptions, PostgresStore, sql};

mod admin;
mod costs;
mod hot_lane;
mod idle;
mod roots;

async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Returns two connections to a migrated database: one with the relay's settings and prepared
/// statements, and a plain one.
async fn relay() -> (Client, Client) {
    let url = tokio::task::spawn_blocking(fresh_database).await.unwrap().unwrap();
    PostgresStore::new(&url, PostgresOptions::default()).unwrap().migrate().await.unwrap();
    let (relay, client) = (connect(&url).await, connect(&url).await);
    relay
        .batch_execute(&sql::session(&sql::relay_settings(Duration::from_secs(600))))
        .await
        .unwrap();
    for (name, text) in [
        ("quick", sql::FETCH_QUICK),
        ("ready", sql::FETCH_READY),
        ("ready_small", sql::FETCH_READY_SMALL),
        ("waiting", sql::FETCH_WAITING),
        ("held", sql::FETCH_HELD),
        ("global", sql::FETCH_GLOBAL),
        ("settle_published", sql::SETTLE_PUBLISHED),
        ("settle_published_retaining", sql::SETTLE_PUBLISHED_RETAINING),
        ("settle", sql::SETTLE),
        ("settle_retaining", sql::SETTLE_RETAINING),
        ("hold", sql::HOLD),
        ("hold_followers", sql::HOLD_FOLLOWERS),
        ("release", sql::RELEASE),
        ("promote", sql::PROMOTE),
        ("release_orphaned_holds", sql::RELEASE_ORPHANED_HOLDS),
        ("resume_parked", sql::RESUME_PARKED),
        ("backlog", sql::BACKLOG),
        ("claim", sql::CLAIM),
        ("claim_mark", sql::CLAIM_MARK),
    ] {
        relay.batch_execute(&format!("PREPARE {name} AS {text}")).await.unwrap();
    }
    (relay, client)
}

/// Sends rows with these ids, over 10,000 keys.
async fn send(client: &Client, from: i64, to: i64) {
    client
        .batch_execute(&format!(
            "INSERT INTO sendoff.outbox (id, source, topic, key, body) \
             SELECT n::text, 'test', 't', 'k' || n % 10000, repeat('x', 100)::bytea \
               FROM generate_series({from}, {to}) AS n"
        ))
        .await
        .unwrap();
}

/// Returns a fetch of every lane, starting at `after`.
fn ready(after: i64, known: &str) -> String {
    format!(
        "ready(ARRAY(SELECT n::smallint FROM generate_series(0, 63) n), \
               ARRAY(SELECT {after}::bigint FROM generate_series(0, 63)), '{known}', 1001, 17, 1048576)"
    )
}

/// Like `ready`, with an even share of the bytes for each row.
fn ready_small(after: i64, known: &str) -> String {
    ready(after, known).replace("ready(", "ready_small(").replace("1048576", "1048")
}

const WAITING: &str =
    "waiting(ARRAY(SELECT n::smallint FROM generate_series(0, 63) n), '{}', 1000, 256, 1048576)";

const GLOBAL: &str = "global(ARRAY(SELECT n::smallint FROM generate_series(0, 63) n), \
     ARRAY(SELECT 0::bigint FROM generate_series(0, 63)), '{}', 1000, 1048576, 32)";

/// The executed plan of a prepared statement.
struct Explained {
    plan: Value,
    text: String,
}

impl Explained {
    async fn of(relay: &Client, call: &str) -> Self {
        // EXECUTE does not accept subqueries, so evaluate the arrays first.
        let mut call = call.to_owned();
        while let Some(at) = call.find("ARRAY(") {
            let mut depth = 0;
            let end = call[at + 5..]
                .find(|c| {
                    depth += i32::from(c == '(') - i32::from(c == ')');
                    depth == 0
                })
                .unwrap()
                + at
                + 6;
            let value: String = relay
                .query_one(&format!("SELECT quote_literal(({})::text)", &call[at..end]), &[])
                .await
                .unwrap()
                .get(0);
            call.replace_range(at..end, &value);
        }
        relay.batch_execute("BEGIN").await.unwrap();
        let explain = format!("EXPLAIN (ANALYZE, BUFFERS, TIMING OFF, FORMAT JSON) EXECUTE {call}");
        let explained = Self::explained(relay, &explain).await;
        relay.batch_execute("ROLLBACK").await.unwrap();
        explained
    }

    async fn explained(relay: &Client, explain: &str) -> Self {
        let answer = relay.simple_query(explain).await.unwrap();
        let text: String = answer
            .iter()
            .filter_map(|message| match message {
                tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0),
                _ => None,
            })
            .collect();
        let plan: Value = serde_json::from_str(&text).unwrap();
        Self { plan: plan[0]["Plan"].clone(), text: outline(&plan[0]["Plan"], 0) }
    }

    /// Returns the blocks read from cache or disk.
    fn blocks(&self) -> i64 {
        ["Shared Hit Blocks", "Shared Read Blocks"]
            .iter()
            .map(|name| self.plan[name].as_i64().unwrap())
            .sum()
    }

    fn rows(&self) -> i64 {
        // PostgreSQL 18 reports fractional row counts.
        let rows = self.plan["Actual Rows"].as_f64().unwrap();
        format!("{rows:.0}").parse().unwrap()
    }

    /// Asserts that the outbox is read only by plain index scans.
    fn assert_by_index(&self, what: &str) {
        for node in ["Seq Scan", "Bitmap Heap Scan", "Gather"] {
            let on_outbox = scans(&self.plan, node);
            assert!(on_outbox == 0, "{what}: {node} in {}", self.text);
        }
    }
}

/// Formats a plan with one line per node.
fn outline(plan: &Value, depth: usize) -> String {
    let word = |name: &str| plan[name].as_str().unwrap_or_default().to_owned();
    let mut text = format!(
        "\n{:depth$}{} {} {} rows {} x {} blocks {}",
        "",
        word("Node Type"),
        word("Index Name"),
        word("Index Cond"),
        plan["Actual Rows"],
        plan["Actual Loops"],
        plan["Shared Hit Blocks"]
    );
    for below in plan["Plans"].as_array().into_iter().flatten() {
        text.push_str(&outline(below, depth + 2));
    }
    text
}

/// Counts the nodes of this kind that scanned the outbox, ignoring those that never ran.
fn scans(plan: &Value, node: &str) -> usize {
    let on_outbox = plan["Relation Name"] == "outbox" || node == "Gather";
    let here = plan["Node Type"] == node && on_outbox && plan["Actual Loops"] != 0;
    let below = plan["Plans"].as_array().into_iter().flatten();
    usize::from(here) + below.map(|plan| scans(plan, node)).sum::<usize>()
}

#[tokio::test]
async fn fetch_cost_ignores_dead_rows_held_by_an_old_snapshot() {
    let (relay, client) = relay().await;
    send(&client, 1, 100).await;
    let fresh = Explained::of(&relay, &ready(0, "{}")).await;
    assert_eq!(fresh.rows(), 101, "a hundred and the header");
    send(&client, 101, 200_000).await;
    // Simulates a report that runs for hours.
    let url_client = &client;
    let old = relay_of(url_client).await;
    old.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM sendoff.outbox")
        .await
        .unwrap();
    client.batch_execute("DELETE FROM sendoff.outbox").await.unwrap();
    client.batch_execute("VACUUM sendoff.outbox").await.unwrap();
    let last: i64 = client
        .query_one("SELECT last_value FROM sendoff.outbox_seq_seq", &[])
        .await
        .unwrap()
        .get(0);
    send(&client, 200_001, 200_100).await;
    let beside = Explained::of(&relay, &ready(last, "{}")).await;
    assert_eq!(beside.rows(), 101);
    assert!(
        beside.blocks() <= 2 * fresh.blocks() + 100,
        "{} blocks, {} without the snapshot: {}",
        beside.blocks(),
        fresh.blocks(),
        beside.text
    );
    // Control: a fetch from 0 does scan the dead rows.
    let from_0 = Explained::of(&relay, &ready(0, "{}")).await;
    assert!(from_0.blocks() > 10 * beside.blocks(), "{} blocks", from_0.blocks());
    old.batch_execute("ROLLBACK").await.unwrap();
}

/// Opens another connection to the same database.
async fn relay_of(client: &Client) -> Client {
    let name: String =
        client.query_one("SELECT current_database()::text", &[]).await.unwrap().get(0);
    let server =
        tokio::task::spawn_blocking(sendoff_conformance::servers::postgres).await.unwrap().unwrap();
    let (server, _) = server.rsplit_once('/').unwrap();
    connect(&format!("{server}/{name}")).await
}

#[tokio::test]
async fn plans_from_an_empty_outbox_suit_a_backlog() {
    let (relay, client) = relay().await;
    client
        .batch_execute("ALTER TABLE sendoff.outbox SET (autovacuum_enabled = off)")
        .await
        .unwrap();
    client.batch_execute("ANALYZE sendoff.outbox; ANALYZE sendoff.lane").await.unwrap();
    // The plans are made and cached now.
    let seqs = "ARRAY(SELECT n::bigint FROM generate_series(1, 1000) n)";
    let nothing = "'{}', '{}', '{}'";
    let calls = [
        ready(0, "{}"),
        ready_small(0, "{}"),
        WAITING.to_owned(),
        GLOBAL.to_owned(),
        format!("settle_published({seqs}, 'r', '{{1}}', '{{1}}', '{{1,2,3}}')"),
        format!(
            "settle({seqs}, 'r', '{{1}}', '{{1}}', {nothing}, '{{}}', {nothing}, '{{}}', '{{}}', NULL)"
        ),
        format!("hold('r', {nothing})"),
        format!("hold_followers('r', {nothing}, 1000)"),
        format!("release('r', {nothing}, '{{}}', 1000)"),
        "promote('{1}', '{k1}')".to_owned(),
        "release_orphaned_holds('r', -1::smallint, '', 1000)".to_owned(),
        "resume_parked('r', '{}', '{}', 1000)".to_owned(),
        "claim(0, 1000, 1048576, 'default', '{}', '{}')".to_owned(),
        format!("claim_mark({seqs}, 'r', 't', {nothing}, {nothing})"),
    ];
    for call in &calls {
        Explained::of(&relay, call).await.assert_by_index("empty");
    }
    send(&client, 1, 100_000).await;
    client
        .batch_execute(
            "UPDATE sendoff.outbox SET due_at = now() + interval '1 day' WHERE seq % 2 = 0; \
             UPDATE sendoff.outbox SET held = true WHERE seq % 3 = 0 AND due_at IS NULL",
        )
        .await
        .unwrap();
    for call in &calls {
        let explained = Explained::of(&relay, call).await;
        explained.assert_by_index("a backlog");
        // A thousand primary key lookups read a few thousand blocks. Visiting every row would read
        // tens of thousands.
        assert!(
            explained.blocks() < 14_000,
            "{call}: {} blocks: {}",
            explained.blocks(),
            explained.text
        );
    }
    for fetch in [ready(0, "{}"), ready_small(0, "{}")] {
        let fetch = Explained::of(&relay, &fetch).await;
        assert!(fetch.rows() <= 1_002, "{}", fetch.rows());
        assert!(fetch.blocks() < 10_000, "{} blocks: {}", fetch.blocks(), fetch.text);
    }
}

#[tokio::test]
async fn retained_rows_do_not_slow_fetches_or_settlements() {
    let (relay, client) = relay().await;
    let seqs = "ARRAY(SELECT n::bigint FROM generate_series(1, 1000) n)";
    let settle = format!("settle_published({seqs}, 'r', '{{1}}', '{{1}}', '{{1,2,3}}')");
    send(&client, 1, 1_000).await;
    let (fetch, settled) = (ready(0, "{}"), Explained::of(&relay, &settle).await);
    let fetched = Explained::of(&relay, &fetch).await;
    client
        .batch_execute(
            "INSERT INTO sendoff.kept (published_at, n, seq, created_at, attempts, id, source, topic, \
                                       headers, body) \
             SELECT now(), n, n, now(), 0, 'k' || n, 's', 't', '{}', 'x' \
               FROM generate_series(1, 100000) n",
        )
        .await
        .unwrap();
    let fetch_beside = Explained::of(&relay, &fetch).await;
    assert_eq!(fetch_beside.blocks(), fetched.blocks(), "{}", fetch_beside.text);
    let settled_beside = Explained::of(&relay, &settle).await;
    assert!(
        settled_beside.blocks() <= settled.blocks() + 16,
        "{} blocks, {} before: {}",
        settled_beside.blocks(),
        settled.blocks(),
        settled_beside.text
    );
    let touched = reads(&settled_beside.plan, "retention");
    assert!(touched <= 2, "the retention setting is read at most twice: {}", settled_beside.text);
    assert_eq!(reads(&settled_beside.plan, "kept") + reads(&settled_beside.plan, "resent"), 0);
    client.batch_execute("UPDATE sendoff.retention SET keeps = true").await.unwrap();
    let retaining = settle.replace("settle_published(", "settle_published_retaining(");
    let retaining = Explained::of(&relay, &retaining).await;
    retaining.assert_by_index("retaining");
    assert!(retaining.blocks() < 20_000, "{} blocks: {}", retaining.blocks(), retaining.text);
}

/// Counts the rows read from this table by all plan nodes.
fn reads(plan: &Value, table: &str) -> i64 {
    let here = if plan["Relation Name"] == table && plan["Node Type"] != "ModifyTable" {
        let rows = plan["Actual Rows"].as_f64().unwrap_or(0.0);
        let loops = plan["Actual Loops"].as_f64().unwrap_or(0.0);
        format!("{:.0}", rows * loops).parse().unwrap()
    } else {
        0
    };
    let below = plan["Plans"].as_array().into_iter().flatten();
    here + below.map(|plan| reads(plan, table)).sum::<i64>()
}

#[tokio::test]
async fn parked_rows_do_not_slow_fetches_or_resuming() {
    let (relay, client) = relay().await;
    send(&client, 1, 60_000).await;
    client
        .batch_execute(
            "UPDATE sendoff.lane SET owner = 'r', lease_until = now() + interval '1 hour'; \
             INSERT INTO sendoff.pause (kind, name) VALUES ('topic', 't'); \
             UPDATE sendoff.outbox SET retry_at = 'infinity', \
                parked = CASE WHEN seq % 2 = 0 THEN 'pause:topic:t' ELSE 'target:mail' END",
        )
        .await
        .unwrap();
    client.batch_execute("VACUUM sendoff.outbox").await.unwrap();
    let full = "resume_parked('r', '{target:mail}', '{0}', 1000)";
    for (call, most) in [(ready(0, "{}"), 500), (WAITING.to_owned(), 500), (full.to_owned(), 300)] {
        let explained = Explained::of(&relay, &call).await;
        explained.assert_by_index("parked rows");
        assert!(
            explained.blocks() < most,
            "{call}: {} blocks: {}",
            explained.blocks(),
            explained.text
        );
    }
    let resumed = Explained::of(&relay, "resume_parked('r', '{target:mail}', '{100}', 1000)").await;
    resumed.assert_by_index("a hundred come back");
    assert!(resumed.blocks() < 10_000, "{} blocks: {}", resumed.blocks(), resumed.text);
}

#[tokio::test]
async fn fetch_cost_is_independent_of_the_backlog() {
    let (relay, client) = relay().await;
    send(&client, 1, 2_000).await;
    let fetches = [ready(0, "{}"), ready_small(0, "{}")];
    let mut few = Vec::new();
    for fetch in &fetches {
        few.push(Explained::of(&relay, fetch).await);
    }
    send(&client, 2_001, 100_000).await;
    for (fetch, few) in fetches.iter().zip(few) {
        let many = Explained::of(&relay, fetch).await;
        assert!(many.blocks() <= 2 * few.blocks() + 200, "{} and {}", many.blocks(), few.blocks());
    }
}

#[tokio::test]
async fn global_fetch_cost_ignores_non_blocking_failed_rows() {
    let (relay, client) = relay().await;
    send(&client, 1, 2_000).await;
    let few = Explained::of(&relay, GLOBAL).await;
    client
        .batch_execute(
            "INSERT INTO sendoff.outbox (id, source, topic, key, retry_at, holds) \
             SELECT 'f' || n, 'test', 't', 'k' || n, now() + interval '1 day', false \
               FROM generate_series(1, 100000) AS n",
        )
        .await
        .unwrap();
    send(&client, 2_001, 100_000).await;
    for fetch in [GLOBAL.to_owned(), ready(0, "{}")] {
        let many = Explained::of(&relay, &fetch).await;
        many.assert_by_index(&fetch);
        assert!(
            many.blocks() <= 2 * few.blocks() + 200,
            "{} blocks, {} before: {}",
            many.blocks(),
            few.blocks(),
            many.text
        );
    }
}
