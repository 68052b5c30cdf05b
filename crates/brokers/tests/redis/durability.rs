//! Nothing is published to a server that could lose it.

use sendoff_conformance::servers::Redis;
use sendoff_core::Publisher;

use super::failover::{deliver, replica_of};
use super::server::{bodies, expect_outage, message, publisher, query, run, until};

#[tokio::test]
async fn messages_wait_until_the_server_has_an_append_only_file() {
    let server = Redis::start_with(&["appendonly no"]).unwrap();
    let publisher = publisher(&server.url());

    expect_outage(&publisher, "set `appendonly yes`").await;
    assert_eq!(query::<u8>(&server, "DBSIZE"), 0);

    run(&server, "CONFIG SET appendonly yes");
    deliver(&publisher, "1").await;
    assert_eq!(bodies(&server, "t"), ["1"]);

    // The connection stays open across this change.
    run(&server, "CONFIG SET appendonly no");
    until(async || publisher.publish(&message("t", 2)).await.is_err()).await;
    expect_outage(&publisher, "set `appendonly yes`").await;
}

#[tokio::test]
async fn each_refusal_names_its_cause_and_the_url_can_accept_the_risk() {
    for (lines, cause) in [
        ("appendonly no", "no append-only file"),
        ("appendonly no\nrename-command INFO \"\"", "no append-only file"),
        ("appendonly no\nrename-command CONFIG \"\"", "no append-only file"),
        ("rename-command INFO \"\"\nrename-command CONFIG \"\"", "does not show"),
        ("maxmemory 1gb\nmaxmemory-policy allkeys-lru", "deletes whole streams"),
    ] {
        let server = Redis::start_with(&[lines]).unwrap();
        for text in [cause, "`check_durability=false`"] {
            expect_outage(&publisher(&server.url()), text).await;
        }

        let unchecked = publisher(&format!("{}?check_durability=false", server.url()));
        unchecked.publish(&message("t", 1)).await.unwrap();
    }
}

#[tokio::test]
async fn a_replica_that_confirms_replaces_the_append_only_file() {
    let primary = Redis::start_with(&["appendonly no"]).unwrap();
    let replica = replica_of(&primary).await;

    deliver(&publisher(&format!("{}?wait_replicas=1", primary.url())), "1").await;

    assert_eq!(bodies(&replica, "t")[0], "1");
}
