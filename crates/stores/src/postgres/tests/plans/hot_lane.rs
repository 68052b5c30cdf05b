//! Plans made from statistics in which one lane has every row.

use super::{Explained, GLOBAL, WAITING, ready, ready_small, relay};

#[tokio::test]
async fn the_backlog_of_a_hot_key_is_not_scanned_for_the_empty_lanes() {
    let (relay, client) = relay().await;
    let backlog = "INSERT INTO sendoff.outbox (id, source, topic, key, body) \
                   SELECT n::text, 'test', 't', 'hot', repeat('x', 100)::bytea \
                     FROM generate_series(1, 10000) AS n; ANALYZE sendoff.outbox";
    client.batch_execute(backlog).await.unwrap();
    for call in [&ready(0, "{}"), &ready_small(0, "{}"), GLOBAL, "backlog(100)"] {
        let explained = Explained::of(&relay, call).await;
        assert!(
            explained.blocks() < 2_000,
            "{call}: {} blocks: {}",
            explained.blocks(),
            explained.text
        );
    }
}

#[tokio::test]
async fn the_held_rows_of_a_busy_key_are_not_scanned_for_other_keys() {
    let (relay, client) = relay().await;
    let rows = "INSERT INTO sendoff.outbox (id, source, topic, key, held, retry_at) \
                SELECT n::text, 'test', 't', 'hot', n > 1, CASE WHEN n = 1 THEN now() END \
                  FROM generate_series(1, 50000) AS n; ANALYZE sendoff.outbox; \
                INSERT INTO sendoff.outbox (id, source, topic, key, retry_at) \
                SELECT 'other' || n, 'test', 't', n::text, CASE WHEN n % 4 = 0 THEN now() END \
                  FROM generate_series(1, 400) AS n";
    client.batch_execute(rows).await.unwrap();
    let others = "ARRAY(SELECT generate_series(50001, 50400)::bigint)";
    let calls = [
        &ready(0, "{}"),
        &ready_small(0, "{}"),
        WAITING,
        "quick(50000, '{}', 64, 16384, ARRAY(SELECT n::smallint FROM generate_series(0, 63) n))",
        "release_orphaned_holds('r', -1::smallint, '', 1000)",
        &format!("settle_published({others}, 'r', '{{}}', '{{}}', NULL)"),
    ];
    for call in calls {
        let explained = Explained::of(&relay, call).await;
        assert!(explained.blocks() < 4_000, "{call}: {}: {}", explained.blocks(), explained.text);
    }
}
