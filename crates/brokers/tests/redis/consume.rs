//! Consumer groups: reclaiming, delays, and entries that others wrote, took or deleted.

use std::time::{Duration, Instant};

use futures_util::FutureExt;
use redis::streams::StreamPendingReply;
use sendoff_conformance::servers::Redis;
use sendoff_core::consumer::{Delivery, Subscription};

use super::server::{decoded, query, run, subscribe, take, until};

/// The stream `t` with the entries `1-0` to `count-0`. Nothing becomes idle by itself.
fn filled(count: u8) -> (Redis, String) {
    let server = Redis::start().unwrap();
    (1..=count).for_each(|n| run(&server, &format!("XADD t {n}-0 body x")));
    let url = format!("{}?stream=t&ack_wait=1h", server.url());
    (server, url)
}

fn seen(deliveries: &[Delivery]) -> Vec<(&str, u64)> {
    deliveries
        .iter()
        .map(|delivery| (decoded(delivery).unwrap().id(), delivery.delivered))
        .collect()
}

#[tokio::test]
async fn only_idle_entries_of_other_consumers_are_reclaimed() {
    let (server, url) = filled(4);
    let first = subscribe(&url);
    let held = take(&first, 3).await;
    run(&server, "XCLAIM t g dead 0 2-0 3-0 IDLE 3600000 JUSTID");
    first.keep(&held[1].receipt).await.unwrap();
    assert_eq!(first.outstanding().await.unwrap().messages, 3);
    assert_eq!(seen(&take(&subscribe(&url), 2).await), [("3-0", 2), ("4-0", 1)]);
    assert_eq!(seen(&take(&subscribe(&format!("{url}&group=h")), 1).await), [("1-0", 1)]);
}

#[tokio::test]
async fn an_entry_that_another_process_took_is_a_gap() {
    let (server, url) = filled(4);
    let subscription = subscribe(&url);
    take(&subscription, 1).await;
    subscription.take_gap();
    take(&subscription, 1).await;
    assert!(!subscription.take_gap());
    run(&server, "XREADGROUP GROUP g stale COUNT 1 STREAMS t >");
    assert_eq!(seen(&take(&subscription, 1).await), [("4-0", 1)]);
    assert!(subscription.take_gap());
}

#[tokio::test]
async fn a_delay_may_exceed_ack_wait() {
    let (_server, url) = filled(1);
    let subscription = subscribe(&url.replace("=1h", "=6s"));
    let (first, start) = (take(&subscription, 1).await, Instant::now());
    subscription.give_back(&first[0].receipt, Duration::from_secs(8)).await.unwrap();
    assert_eq!(seen(&take(&subscription, 1).await), [("1-0", 2)]);
    assert!(start.elapsed() > Duration::from_secs(7));
}

#[tokio::test]
async fn a_read_ends_with_the_entry_that_reaches_its_limit_in_bytes() {
    let (server, url) = filled(0);
    for mebibytes in [0, 3, 2, 5, 1, 1] {
        run(&server, &format!("XADD t * body x{}", "x".repeat(mebibytes << 20)));
    }

    // Idle entries are limited like new ones.
    for _ in 0..2 {
        let subscription = subscribe(&url);
        for count in [3, 1, 2] {
            let deliveries = subscription.next(100).await.unwrap();
            assert_eq!(deliveries.len(), count);
        }

        let pending: redis::streams::StreamPendingCountReply = query(&server, "XPENDING t g - + 9");
        for entry in pending.ids {
            run(&server, &format!("XCLAIM t g dead 0 {} IDLE 3600000 JUSTID", entry.id));
        }
    }
}

#[tokio::test]
async fn a_dropped_read_loses_nothing() {
    let (server, url) = filled(2);
    run(&server, "XGROUP CREATE t g 0");
    let subscription = subscribe(&url);
    assert!(subscription.next(2).now_or_never().is_none());
    until(async || query::<StreamPendingReply>(&server, "XPENDING t g").count() == 2).await;
    assert_eq!(seen(&subscription.next(0).await.unwrap()), [("1-0", 1), ("2-0", 1)]);
}

#[tokio::test]
async fn deleted_entries_and_a_deleted_stream_do_not_block_the_group() {
    let (server, url) = filled(3);
    let subscription = subscribe(&url);
    let held = take(&subscription, 3).await;
    run(&server, "XCLAIM t g dead 0 1-0 IDLE 3600000 JUSTID");
    run(&server, "XDEL t 1-0");
    run(&server, "XACK t g 2-0");
    for (delivery, expected) in held.iter().zip([false, false, true]) {
        assert_eq!(subscription.is_there(delivery.position).await.unwrap(), expected);
    }
    until(async || {
        assert!(subscription.next(9).await.unwrap().is_empty());
        subscription.outstanding().await.unwrap().messages == 1
    })
    .await;
    run(&server, "DEL t");
    run(&server, "XADD t 9-0 body x");
    let rewound = subscription.outstanding().await.unwrap();
    assert_eq!((rewound.messages, rewound.up_to, rewound.more), (0, 0, true));
    assert_eq!(seen(&take(&subscription, 1).await), [("9-0", 1)]);
}

#[tokio::test]
async fn entries_of_other_producers_are_decoded_or_kept_with_the_reason() {
    let (server, url) = filled(0);
    for entry in ["1-0 colour red body x", "2-0 colour red", "3-4194304 body y"] {
        run(&server, &format!("XADD t {entry}"));
    }
    let all = take(&subscribe(&url), 3).await;
    let message = decoded(&all[0]).unwrap();
    assert_eq!((message.source(), message.id(), message.topic()), ("redis:t", "1-0", "t"));
    assert_eq!(message.headers().get("colour"), Some("red"));
    assert_eq!(decoded(&all[1]).unwrap().body(), r#"{"colour":"red"}"#);
    assert!(decoded(&all[2]).unwrap_err().0.contains("out of range"));
}

#[tokio::test]
async fn a_server_out_of_memory_can_be_drained() {
    let (server, url) = filled(1);
    for command in ["XGROUP CREATE t g 0", "RPUSH t2 x", "CONFIG SET maxmemory 1"] {
        run(&server, command);
    }
    for url in [url.replace("stream=t", "binding=babelqueue&queue=t2"), url] {
        let subscription = subscribe(&url);
        subscription.acknowledge(&take(&subscription, 1).await[0].receipt).await.unwrap();
        assert_eq!(subscription.outstanding().await.unwrap().messages, 0);
    }
}

#[tokio::test]
async fn the_backlog_has_pending_and_unread_entries() {
    let (_server, url) = filled(4);
    let subscription = subscribe(&url);
    assert_eq!(subscription.backlog().await.unwrap().messages, Some(4));

    subscription.acknowledge(&take(&subscription, 2).await[0].receipt).await.unwrap();
    assert_eq!(subscription.backlog().await.unwrap().messages, Some(3));
}

#[tokio::test]
async fn entries_that_were_trimmed_unread_are_counted_once() {
    let (server, url) = filled(9);
    take(&subscribe(&url), 2).await;

    run(&server, "XTRIM t MINID 6");
    let restarted = subscribe(&url);
    assert_eq!(seen(&take(&restarted, 1).await), [("6-0", 1)]);
    assert_eq!(restarted.backlog().await.unwrap().deleted, 3);

    // This trims only what was read.
    run(&server, "XTRIM t MINID 7");
    take(&restarted, 1).await;
    assert_eq!(restarted.backlog().await.unwrap().deleted, 3);

    run(&server, "XTRIM t MINID 9");
    take(&restarted, 1).await;
    assert_eq!(restarted.backlog().await.unwrap().deleted, 4);
}

#[tokio::test]
async fn trimmed_entries_of_a_dead_reader_are_counted_after_newer_ones_have_arrived() {
    let (server, url) = filled(4);
    take(&subscribe(&url), 3).await;
    let restarted = subscribe(&url);
    assert_eq!(seen(&take(&restarted, 1).await), [("4-0", 1)]);

    // One script, so that no read comes between the two commands.
    let expire_and_trim = "redis.call('XCLAIM','t','g','dead',0,'1-0','2-0','3-0','IDLE',3600000,'JUSTID');\
                           redis.call('XTRIM','t','MINID',3)";
    run(&server, &format!("EVAL {expire_and_trim} 0"));
    assert_eq!(take(&restarted, 1).await[0].receipt.0, "3-0");
    assert_eq!(restarted.backlog().await.unwrap().deleted, 2);
}

#[tokio::test]
async fn an_acl_that_forbids_counting_trimmed_entries_does_not_stop_the_reading() {
    for forbidden in ["xinfo|stream", "xgroup|setid"] {
        let (server, url) = filled(3);
        let subscription = subscribe(&url);
        take(&subscription, 1).await;

        run(&server, "XTRIM t MAXLEN 1");
        run(&server, &format!("ACL SETUSER default -{forbidden}"));
        assert_eq!(seen(&take(&subscription, 1).await), [("3-0", 1)]);
    }
}

#[tokio::test]
async fn a_deleted_pending_entry_is_counted_unless_the_consumer_waits_for_it() {
    let (server, url) = filled(2);
    let subscription = subscribe(&url);
    take(&subscription, 2).await;

    let delete_oldest = async |id: &str, left: u64| {
        run(&server, &format!("XCLAIM t g sendoff 0 {id} IDLE 3600000 JUSTID"));
        run(&server, &format!("XDEL t {id}"));
        until(async || {
            assert!(subscription.next(9).await.unwrap().is_empty());
            subscription.outstanding().await.unwrap().messages == left
        })
        .await;
        subscription.backlog().await.unwrap().deleted
    };

    assert_eq!(delete_oldest("1-0", 1).await, 0);
    subscription.release().await.unwrap();
    assert_eq!(delete_oldest("2-0", 0).await, 1);
}

#[tokio::test]
async fn a_restart_of_the_server_shows_neither_as_lag_nor_as_deleted_entries() {
    let (mut server, url) = filled(5);
    let first = subscribe(&url);
    let mut deliveries = take(&first, 1).await;

    // Only a snapshot keeps the group's count of reads on Redis 7.0.
    run(&server, "BGREWRITEAOF");
    let is_rewritten = |info: String| info.contains("aof_rewrite_in_progress:0");
    until(async || is_rewritten(query(&server, "INFO persistence"))).await;

    deliveries.extend(take(&first, 4).await);
    for delivery in &deliveries {
        first.acknowledge(&delivery.receipt).await.unwrap();
    }
    assert_eq!(first.outstanding().await.unwrap().messages, 0);
    server.restart().unwrap();

    let second = subscribe(&url);
    assert!(second.next(1).await.unwrap().is_empty());
    assert_eq!(second.backlog().await.unwrap().messages, Some(0));

    run(&server, "XADD t MAXLEN 1 6-0 body x");
    take(&second, 1).await;
    assert_eq!(second.backlog().await.unwrap().deleted, 0);
}

#[tokio::test]
async fn a_field_can_give_another_producers_id() {
    let (server, url) = filled(0);
    run(&server, "XADD t 1-0 body x event 7");
    assert_eq!(seen(&take(&subscribe(&format!("{url}&id_header=event")), 1).await), [("7", 1)]);
}

/// A stream still has an entry after its acknowledgement, and a list does not.
#[tokio::test]
async fn only_a_list_keeps_other_topics() {
    let server = Redis::start().unwrap();

    for (parameters, keeps) in [
        ("stream=t", false),
        ("binding=babelqueue&queue=q", true),
        ("binding=babelqueue&queue=q&other_topics=drop", false),
    ] {
        let subscription = subscribe(&format!("{}?{parameters}", server.url()));
        assert_eq!(subscription.keeps_other_topics(), keeps, "{parameters}");
    }
}
