//! Costs of claims, quick fetches and single rows.

use super::*;

#[tokio::test]
async fn claim_cost_is_independent_of_the_backlog() {
    let (relay, client) = relay().await;
    send(&client, 1, 100).await;
    let few = Explained::of(&relay, "claim(0, 50, 1048576, 'default', '{}', '{}')").await;
    assert_eq!(few.rows(), 51, "fifty and the header");
    send(&client, 101, 100_000).await;
    for after in [0, 50_000] {
        let many = Explained::of(
            &relay,
            &format!("claim({after}, 50, 1048576, 'default', '{{}}', '{{}}')"),
        )
        .await;
        assert_eq!(many.rows(), 51);
        assert!(many.blocks() <= 2 * few.blocks() + 50, "{} and {}", many.blocks(), few.blocks());
    }
}

#[tokio::test]
async fn a_long_held_queue_is_read_and_settled_by_index() {
    let (relay, client) = relay().await;
    let fill = "INSERT INTO sendoff.outbox (id, source, topic, key, held) \
                SELECT n::text, 'test', 't', 'hot', true FROM generate_series(1, 50000) n";
    client.batch_execute(fill).await.unwrap();
    let lane = "ARRAY(SELECT lane FROM sendoff.outbox LIMIT 1)";
    for (statistics, first) in [("SELECT 1", 1), ("ANALYZE sendoff.outbox", 101)] {
        client.batch_execute(statistics).await.unwrap();
        let fetch = format!("held({lane}, '{{hot}}', '{{25000}}', '{{100}}', 1048576)");
        let fetch = Explained::of(&relay, &fetch).await;
        assert_eq!(fetch.rows(), 101, "a hundred and the header");
        assert!(fetch.blocks() < 200, "{}", fetch.text);
        let seqs = format!("ARRAY(SELECT generate_series({first}, {first} + 99)::bigint)");
        let settle = format!("settle_published({seqs}, 'r', '{{}}', '{{}}', NULL)");
        let settle = Explained::of(&relay, &settle).await;
        assert!(settle.blocks() < 1_000, "{}", settle.text);
    }
}

#[tokio::test]
async fn quick_fetch_cost_ignores_waiting_and_held_rows() {
    let (relay, client) = relay().await;
    client.batch_execute("ANALYZE sendoff.outbox").await.unwrap();
    send(&client, 1, 100).await;
    let few = Explained::of(&relay, "quick(0, '{1}', 64, 16384, '{1,2,3}')").await;
    assert_eq!(few.rows(), 64);
    send(&client, 101, 100_000).await;
    client
        .batch_execute(
            "UPDATE sendoff.outbox SET due_at = now() + interval '1 day' WHERE seq % 2 = 0; \
             UPDATE sendoff.outbox SET held = true WHERE seq % 3 = 0 AND due_at IS NULL",
        )
        .await
        .unwrap();
    for after in [0, 50_000] {
        let many =
            Explained::of(&relay, &format!("quick({after}, '{{1}}', 64, 16384, '{{1,2,3}}')"))
                .await;
        many.assert_by_index("a quick fetch");
        assert_eq!(many.rows(), 64);
        assert!(many.blocks() <= 3 * few.blocks() + 200, "{} and {}", many.blocks(), few.blocks());
    }
}

#[tokio::test]
async fn a_body_that_does_not_fit_is_not_read() {
    let (relay, client) = relay().await;
    // Incompressible, so that each body occupies over a hundred blocks.
    client
        .batch_execute(
            "INSERT INTO sendoff.outbox (id, source, topic, key, body) \
             SELECT n::text, 'test', 't', 'k', (SELECT string_agg(sha256((n * 100000 + m)::text::bytea), '') \
                                                  FROM generate_series(1, 32768) m) \
               FROM generate_series(1, 8) n",
        )
        .await
        .unwrap();
    relay.batch_execute("PREPARE size AS SELECT 1").await.unwrap();
    let sizes = Explained::of(&relay, &ready(0, "{}")).await;
    // EXPLAIN sends no rows and so reads no bodies. The queries below force that.
    assert!(sizes.blocks() < 200, "{} blocks: {}", sizes.blocks(), sizes.text);
    let fetched = sql::FETCH_READY
        .replace("$1::smallint[]", "ARRAY(SELECT n::smallint FROM generate_series(0, 63) n)")
        .replace("$2::bigint[]", "ARRAY(SELECT 0::bigint FROM generate_series(0, 63))")
        .replace("$3::bigint[]", "'{}'::bigint[]")
        .replace("$4::bigint", "1001")
        .replace("$5::bigint", "17");
    for (bytes, bodies) in [(1, 1), (2_200_000, 2), (64 << 20, 8)] {
        let fetched = fetched.replace("$6", &format!("{bytes}::bigint"));
        let names = "state, seq, mark, lane, attempts, blocker, key, id, source, topic, headers, body, due_at, since";
        let reading = format!(
            "EXPLAIN (ANALYZE, BUFFERS, TIMING OFF, FORMAT JSON) \
             SELECT sum(length(encode(body, 'hex'))) FROM ({fetched}) AS l ({names})"
        );
        let answer = relay.simple_query(&reading).await.unwrap();
        let text: String = answer
            .iter()
            .filter_map(|message| match message {
                tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0),
                _ => None,
            })
            .collect();
        let plan: Value = serde_json::from_str(&text).unwrap();
        let explained = Explained { plan: plan[0]["Plan"].clone(), text };
        // A 1 MiB body takes about 130 blocks, plus its TOAST index.
        let (least, most) = (bodies * 125, bodies * 700 + 200);
        assert!(
            (least..=most).contains(&explained.blocks()),
            "{bodies}: {} blocks",
            explained.blocks()
        );
    }
}

#[tokio::test]
async fn backlog_count_cost_is_bounded_by_its_limit() {
    let (relay, client) = relay().await;
    client.batch_execute("ANALYZE sendoff.outbox; ANALYZE sendoff.lane").await.unwrap();
    Explained::of(&relay, "backlog(100)").await.assert_by_index("empty");
    // Enough rows of each kind to reveal a statement that scans them all.
    send(&client, 1, 60_000).await;
    client
        .batch_execute(
            "UPDATE sendoff.outbox SET due_at = now() + interval '1 day' WHERE seq % 6 = 1; \
             UPDATE sendoff.outbox SET due_at = now() - interval '1 day' WHERE seq % 6 = 2; \
             UPDATE sendoff.outbox SET held = true WHERE seq % 6 = 3; \
             UPDATE sendoff.outbox SET quarantined_at = now() WHERE seq % 6 = 4; \
             UPDATE sendoff.outbox SET retry_at = now() + interval '1 minute' WHERE seq % 6 = 5",
        )
        .await
        .unwrap();
    client.batch_execute("VACUUM sendoff.outbox").await.unwrap();
    let explained = Explained::of(&relay, "backlog(100)").await;
    explained.assert_by_index("a backlog");
    // 6 x 100 rows, 128 lane heads, and the index path to each.
    assert!(explained.blocks() < 3_000, "{} blocks: {}", explained.blocks(), explained.text);
    let all = Explained::of(&relay, "backlog(1000000)").await;
    assert!(
        all.blocks() > 4 * explained.blocks(),
        "the measure would tell: {} blocks",
        all.blocks()
    );
}

#[tokio::test]
async fn key_release_cost_ignores_held_rows_of_other_keys() {
    let (relay, client) = relay().await;
    client.batch_execute("ANALYZE sendoff.outbox; ANALYZE sendoff.lane").await.unwrap();
    Explained::of(&relay, "release('r', '{1}', '{1}', '{1}', '{k}', 1000)").await;
    client
        .batch_execute(
            "UPDATE sendoff.lane SET owner = 'r', epoch = 1; \
             INSERT INTO sendoff.outbox (id, source, topic, key, body) \
             SELECT n::text, 'test', 't', CASE WHEN n <= 2000 THEN 'a' || n ELSE 'z' END, '' \
               FROM generate_series(1, 100000) n; \
             UPDATE sendoff.outbox SET held = true WHERE key = 'z'",
        )
        .await
        .unwrap();
    let small = "SELECT o.seq, o.lane, o.key FROM sendoff.outbox o WHERE o.key LIKE 'a%' \
                    AND o.lane = (SELECT z.lane FROM sendoff.outbox z WHERE z.key = 'z' LIMIT 1) LIMIT 1";
    let small = client.query_one(small, &[]).await.unwrap();
    let (seq, lane, key): (i64, i16, &str) = (small.get(0), small.get(1), small.get(2));
    // `promote` also checks each lane for held rows.
    for (most, call) in [
        (100, format!("release('r', '{{{seq}}}', '{{{lane}}}', '{{1}}', '{{{key}}}', 1000)")),
        (300, format!("promote('{{{lane}}}', '{{{key}}}')")),
    ] {
        let explained = Explained::of(&relay, &call).await;
        assert!(
            explained.blocks() < most,
            "{call}: {} blocks: {}",
            explained.blocks(),
            explained.text
        );
    }
    let large = format!("release('r', '{{1}}', '{{{lane}}}', '{{1}}', '{{z}}', 1000)");
    let explained = Explained::of(&relay, &large).await;
    assert!(
        explained.blocks() < 2_000,
        "{large}: {} blocks: {}",
        explained.blocks(),
        explained.text
    );
}
