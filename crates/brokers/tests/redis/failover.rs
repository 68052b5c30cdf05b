//! Host lists, replicas and Sentinel.

use sendoff_brokers::redis::RedisPublisher;
use sendoff_conformance::servers::{Proxy, Redis};
use sendoff_core::Publisher;
use sendoff_core::consumer::Subscription;
use sendoff_core::publisher::PublishClass::{Lost, Unreachable};

use super::server::{
    bodies, decoded, expect_outage, message, publisher, query, run, subscribe, take, until,
};

pub(super) async fn replica_of(primary: &Redis) -> Redis {
    let replica = Redis::start_with(&[&format!("replicaof 127.0.0.1 {}", primary.port())]).unwrap();
    until(async || query::<String>(&replica, "INFO replication").contains("link_status:up")).await;
    replica
}

/// Publishes as a relay does, and asserts that no failure uses an attempt.
pub(super) async fn deliver(publisher: &RedisPublisher, id: &str) {
    until(async || {
        let result = publisher.publish(&message("t", id)).await;
        result.inspect_err(|e| assert!(matches!(e.class(), Lost | Unreachable), "{e}")).is_ok()
    })
    .await;
}

async fn refusing(server: &Redis) -> Proxy {
    let proxy = Proxy::to_port(server.port()).await.unwrap();
    proxy.refuse();
    proxy
}

#[tokio::test]
async fn a_host_list_follows_the_primary() {
    let old = Redis::start().unwrap();
    let (new, down) = (replica_of(&old).await, refusing(&old).await);
    let url = format!("{},{},127.0.0.1:{}", new.url(), down.address(), old.port());
    let publisher = publisher(&url);
    publisher.publish(&message("t", 1)).await.unwrap();
    until(async || bodies(&new, "t") == ["1"]).await;
    run(&new, "REPLICAOF NO ONE");
    run(&old, &format!("REPLICAOF 127.0.0.1 {}", new.port()));
    expect_outage(&publisher, "READONLY").await;
    deliver(&publisher, "2").await;
    assert_eq!(bodies(&new, "t"), ["1", "2"]);
}

#[tokio::test]
async fn without_its_replica_nothing_is_confirmed_or_repeated() {
    let primary = Redis::start().unwrap();
    let replica = replica_of(&primary).await;
    let publisher = publisher(&format!("{}?wait_replicas=1", primary.url()));
    deliver(&publisher, "1").await;
    assert_eq!(bodies(&replica, "t")[0], "1");
    drop(replica);
    assert_eq!(publisher.publish(&message("t", 2)).await.unwrap_err().class(), Lost);
    expect_outage(&publisher, "0 of 1 replica confirmed").await;
    assert_eq!(bodies(&primary, "t").last().unwrap(), "2");
}

fn monitor(primary: &Redis) -> String {
    format!("sentinel monitor main 127.0.0.1 {} 1", primary.port())
}

#[tokio::test]
async fn a_sentinel_failover_loses_no_confirmed_message() {
    let mut primary = Redis::start().unwrap();
    let _replicas = tokio::join!(replica_of(&primary), replica_of(&primary));
    let sentinel = Redis::start_sentinel(&[&monitor(&primary)]).unwrap();
    let down = refusing(&sentinel).await;
    let hosts = format!("{},127.0.0.1:{}", down.address(), sentinel.port());
    let url = format!("redis://{hosts}?sentinel=main&wait_replicas=1&stream=t&ack_wait=1s");
    let (publisher, subscription) = (publisher(&url), subscribe(&url));
    deliver(&publisher, "unacknowledged").await;
    take(&subscription, 1).await;
    until(async || query::<String>(&sentinel, "INFO sentinel").contains("slaves=2")).await;
    deliver(&publisher, "unread").await;
    primary.kill().unwrap();
    run(&sentinel, "SENTINEL SET main down-after-milliseconds 2000 failover-timeout 10000");
    deliver(&publisher, "after").await;
    let mut missing = vec!["unacknowledged", "unread", "after"];
    until(async || {
        for delivery in subscription.next(10).await.unwrap_or_default() {
            missing.retain(|id| *id != decoded(&delivery).unwrap().id());
        }
        missing.is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_replaced_primary_is_left_while_it_still_accepts_writes() {
    let (old, new) = (Redis::start().unwrap(), Redis::start().unwrap());
    let sentinel = Redis::start_sentinel(&[&monitor(&old)]).unwrap();
    let publisher = publisher(&format!("{}?sentinel=main", sentinel.url()));
    deliver(&publisher, "1").await;
    run(&sentinel, "SENTINEL REMOVE main");
    run(&sentinel, &monitor(&new));
    until(async || {
        deliver(&publisher, "2").await;
        !bodies(&new, "t").is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_wrong_sentinel_url_says_what_to_fix() {
    let primary = Redis::start().unwrap();
    let sentinel = Redis::start_sentinel(&[&monitor(&primary), "requirepass hush"]).unwrap();
    let url = sentinel.url();
    expect_outage(&publisher(&url.replace("//", "//:hush@")), "add `?sentinel=").await;
    expect_outage(&publisher(&format!("{url}?sentinel=main")), "`sentinel_password`").await;
    let named = |name| publisher(&format!("{url}?sentinel={name}&sentinel_password=hush"));
    expect_outage(&named("other"), "no primary is named \"other\"").await;
    named("main").publish(&message("t", 1)).await.unwrap();
}
