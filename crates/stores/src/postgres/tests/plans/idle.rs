//! The idle poll's cost does not depend on rows that are not due.

use super::{Explained, WAITING, ready, relay, send};
use crate::postgres::sql;

#[tokio::test]
async fn an_idle_poll_does_not_read_delayed_or_held_rows() {
    let (relay, client) = relay().await;
    relay.batch_execute(&format!("PREPARE any_work AS {}", sql::ANY_WORK)).await.unwrap();
    let poll = "any_work(ARRAY(SELECT n::smallint FROM generate_series(0, 63) n), \
                ARRAY(SELECT 0::bigint FROM generate_series(0, 63)), 200000, true)";
    send(&client, 1, 20_000).await;
    // The first plan is made from statistics in which every row is ready.
    let delay = "ANALYZE sendoff.outbox; \
                 UPDATE sendoff.outbox SET due_at = now() + interval '1 day', held = seq % 2 = 0";
    client.batch_execute(delay).await.unwrap();
    for maintenance in ["VACUUM sendoff.outbox", "ANALYZE sendoff.outbox"] {
        client.batch_execute(maintenance).await.unwrap();
        let explained = Explained::of(&relay, poll).await;
        explained.assert_by_index("the idle poll");
        assert!(explained.blocks() < 500, "{}", explained.text);
    }
}

#[tokio::test]
async fn a_poll_searches_no_lane_of_an_empty_outbox() {
    let (relay, client) = relay().await;
    relay.batch_execute(&format!("PREPARE any_work AS {}", sql::ANY_WORK)).await.unwrap();
    send(&client, 1, 1_000).await;
    client.batch_execute("DELETE FROM sendoff.outbox").await.unwrap();

    let poll = "any_work(ARRAY(SELECT n::smallint FROM generate_series(0, 63) n), \
                ARRAY(SELECT 1000::bigint FROM generate_series(0, 63)), 200000, true)";
    for statement in [poll, &ready(1_000, "{}")] {
        let explained = Explained::of(&relay, statement).await;
        assert!(explained.blocks() < 64, "{}", explained.text);
    }
}

#[tokio::test]
async fn under_an_old_snapshot_a_poll_reads_a_dead_row_at_most_once() {
    let (relay, client) = relay().await;
    relay.batch_execute(&format!("PREPARE any_work AS {}", sql::ANY_WORK)).await.unwrap();
    send(&client, 1, 20_000).await;
    let divide =
        "UPDATE sendoff.outbox SET held = seq % 2 = 0, due_at = CASE seq % 2 WHEN 1 THEN now() END";
    client.batch_execute(divide).await.unwrap();

    client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    relay.batch_execute("DELETE FROM sendoff.outbox").await.unwrap();

    let poll = "any_work(ARRAY(SELECT n::smallint FROM generate_series(0, 63) n), \
                ARRAY(SELECT 20000::bigint FROM generate_series(0, 63)), 200000, false)";
    let one_pass = Explained::of(&relay, poll).await.blocks();
    let with_holds = Explained::of(&relay, &poll.replace("false", "true")).await.blocks();
    let fetch = Explained::of(&relay, WAITING).await.blocks();

    assert!(with_holds * 2 > one_pass * 3, "{with_holds} blocks against {one_pass}");
    assert!(fetch * 2 < one_pass * 3, "{fetch} blocks against {one_pass}");
}
