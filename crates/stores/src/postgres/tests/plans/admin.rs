//! The reads behind the console and `doctor` stop at their bounds, whatever the statistics say.

use std::collections::HashSet;

use sendoff_conformance::servers::fresh_database;
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, MessageFilter, OutboxAdmin, PauseAdmin, Place};
use serde_json::Value;
use tokio_postgres::Client;

use super::{Explained, connect};
use crate::postgres::{PostgresOptions, PostgresStore, sql};
use crate::sql::browse::Index;

/// Statement, arguments, and the most outbox rows it may read.
fn reads() -> Vec<(&'static str, &'static str, f64)> {
    let reads = [
        (sql::BACKLOG, "(100)", 600.0),
        (sql::STATS_CAPPED, "(100)", 900.0),
        (sql::QUARANTINE_GROUPS, "(100)", 500.0),
        (sql::PAUSE_STATUSES, "(100)", 300.0),
        (sql::EXAMINE_PROBLEM_IDS, "", 2_100.0),
        (sql::browse::DESCRIBE, "('{1,36001,45000}', 100)", 10.0),
        (sql::browse::EXTRAS, "(45000, 100)", 5.0),
        (sql::FIND, "('held-5000', NULL)", 5.0),
        (sql::QUARANTINED, "(0, 50)", 200.0),
    ];
    let whole = [Index::Outbox, Index::Quarantine, Index::Failed, Index::Held, Index::HeldByKey];
    let whole = whole.into_iter().chain([Index::Parked]).map(|index| (index, 10.0));
    let by_lane = [Index::Ready, Index::Timed, Index::Overdue, Index::Future];
    let scans = whole.chain(by_lane.map(|index| (index, 640.0))).map(|(index, most)| {
        (
            sql::browse::scan(index),
            "(0, 'bad7', 0, NULL, 10, NULL, 'absent', '', NULL, false)",
            most,
        )
    });
    reads.into_iter().chain(scans).collect()
}

async fn migrated() -> (PostgresStore, Client) {
    let url = tokio::task::spawn_blocking(fresh_database).await.unwrap().unwrap();
    let store = PostgresStore::new(&url, PostgresOptions::default()).unwrap();
    store.migrate().await.unwrap();
    (store, connect(&url).await)
}

/// 6,000 messages of each kind.
async fn fill(client: &Client) {
    let insert = "ALTER TABLE sendoff.outbox SET (autovacuum_enabled = off); \
        INSERT INTO sendoff.pause (kind, name) VALUES ('topic', 't'); \
        INSERT INTO sendoff.outbox \
            (id, source, topic, key, held, due_at, retry_at, parked, quarantined_at, quarantine_reason, attempts) \
        SELECT kind || '-' || n, 'test', 't', \
               CASE WHEN kind = 'held' THEN 'bad' ELSE kind END || n, kind = 'held', \
               CASE kind WHEN 'later' THEN now() + interval '1 day' WHEN 'due' THEN now() END, \
               CASE WHEN kind = 'retry' THEN now() + interval '1 hour' \
                    WHEN kind IN ('paused', 'postponed') THEN 'infinity' END, \
               CASE kind WHEN 'paused' THEN 'pause:topic:t' WHEN 'postponed' THEN 'target:mail' END, \
               CASE kind WHEN 'bad' THEN now() END, \
               CASE kind WHEN 'bad' THEN 'permanent' END, (kind = 'retry')::integer \
          FROM unnest('{later,paused,postponed,due,ready,retry,bad,held}'::text[]) \
               WITH ORDINALITY AS k (kind, place), generate_series(1, 6000) AS n ORDER BY place, n";
    client.batch_execute(insert).await.unwrap();
}

/// Includes the rows that a filter then dropped.
fn rows_read(plan: &Value) -> f64 {
    let number = |name: &str| plan[name].as_f64().unwrap_or(0.0);
    let is_scan = plan["Relation Name"] == "outbox" && plan["Node Type"] != "ModifyTable";
    let here = (number("Actual Rows") + number("Rows Removed by Filter")) * number("Actual Loops");
    let below: f64 = plan["Plans"].as_array().into_iter().flatten().map(rows_read).sum();
    below + if is_scan { here } else { 0.0 }
}

async fn assert_bounded(client: &Client, settings: &str, statement: &str, most: f64) {
    client.batch_execute(&format!("BEGIN; {settings}")).await.unwrap();
    let explained =
        Explained::explained(client, &format!("EXPLAIN (ANALYZE, FORMAT JSON) {statement}")).await;
    client.batch_execute("ROLLBACK").await.unwrap();
    let rows = rows_read(&explained.plan);
    assert!(rows <= most, "{statement} read {rows} rows: {}", explained.text);
}

#[tokio::test]
async fn admin_reads_stop_at_their_bounds() {
    let (_, client) = migrated().await;
    let check = async || {
        for (at, (_, arguments, most)) in reads().into_iter().enumerate() {
            let execute = format!("EXECUTE read_{at}{arguments}");
            assert_bounded(&client, sql::BY_INDEX, &execute, most).await;
        }
    };
    client.batch_execute("ANALYZE").await.unwrap();
    for (at, (statement, ..)) in reads().into_iter().enumerate() {
        client.batch_execute(&format!("PREPARE read_{at} AS {statement}")).await.unwrap();
    }
    check().await;
    fill(&client).await;
    // First with statistics of an empty table.
    for maintenance in ["", "VACUUM ANALYZE"] {
        client.batch_execute(maintenance).await.unwrap();
        check().await;
    }
    for statement in [sql::REQUEUE, sql::DISCARD] {
        let by_id = statement.replace("$1", "'bad-7'").replace("$2", "NULL").replace("$3", "NULL");
        assert_bounded(&client, "", &by_id, 1.0).await;
    }
}

#[tokio::test]
async fn capped_counts_are_lower_bounds_and_stats_are_exact() {
    let (store, client) = migrated().await;
    fill(&client).await;
    let stats = store.stats().await.unwrap();
    assert_eq!((stats.pending, stats.due), (30_000, 24_000));
    let others = [stats.retrying, stats.postponed, stats.paused, stats.held, stats.quarantined];
    assert_eq!(others, [6_000; 5]);
    assert_eq!(store.stats_up_to(50_000).await.unwrap().paused, 6_000);
    let capped = store.stats_up_to(7).await.unwrap();
    assert_eq!([capped.postponed, capped.paused, capped.held, capped.quarantined], [7; 4]);
    // Too many rows have failed to sort them, so retries are paged by their next attempt.
    let (mut filter, mut retrying) = (MessageFilter::default(), HashSet::<String>::new());
    (filter.state, filter.scan_max) = (Some(Place::Retrying), 30_000);
    for _ in 0..2 {
        let page = store.browse(&filter).await.unwrap();
        retrying.extend(page.messages.into_iter().map(|one| one.status.id));
        filter.continue_after(page.next.unwrap());
    }
    assert_eq!(retrying, (1..=100).map(|n| format!("retry-{n}")).collect::<HashSet<_>>());
    assert_eq!(store.pauses().await.unwrap()[0].parked, 6_000);
    assert_eq!(store.pauses_up_to(7).await.unwrap()[0].parked, 7);
    assert_eq!(store.quarantine_groups(7).await.unwrap()[0].messages, 7);

    let findings = store.examine(&Limits::default()).await;
    for (check, words) in [
        ("quarantined", "at least 5,000 in quarantine; begin with bad-1"),
        ("held", "at least 5,000 held"),
        ("oldest-due", "at least "),
        ("lanes", "and at least "),
    ] {
        let finding = findings.iter().find(|finding| finding.check == check).unwrap();
        assert!(finding.found.contains(words), "{finding:?}");
    }
}
