//! `doctor` reports streams that lose or reject messages.

use std::time::Duration;

use sendoff_brokers::{Target, TargetOptions};
use sendoff_core::Publisher;
use sendoff_core::consumer::Subscription;
use sendoff_core::store::Grade;
use serde_json::json;

use crate::nats::cluster::{message, publisher, subscription};
use crate::nats::server::Server;

/// Asserts a check's grade and returns its text.
pub(super) async fn expect(url: &str, check: &str, grade: Grade) -> String {
    let all = Target::read(url).unwrap().examine(&TargetOptions::default(), Duration::ZERO).await;
    let finding = all.iter().find(|finding| finding.check == check && finding.grade == grade);
    finding.unwrap_or_else(|| panic!("{check} is not {grade:?}: {all:#?}")).found.clone()
}

#[tokio::test]
async fn interest_retention_fails_until_there_is_a_consumer() {
    let server = Server::start(&[]);
    server.create_suite(json!({ "retention": "interest" })).await;
    let url = server.url("SUITE");
    expect(&url, "stream-retention", Grade::Failure).await;
    subscription(&url).outstanding().await.unwrap();
    expect(&url, "stream-retention", Grade::Ok).await;
}

#[tokio::test]
async fn a_stream_is_full_before_it_reaches_its_byte_limit() {
    let server = Server::start(&[]);
    server.create_suite(json!({ "discard": "new", "max_bytes": 10_000 })).await;
    let url = server.url("SUITE");
    expect(&url, "room", Grade::Ok).await;
    let publisher = publisher(&url);
    for id in 100..200 {
        drop(publisher.publish(&message(&id.to_string())).await);
    }
    expect(&url, "room", Grade::Failure).await;
    let stream = server.context().await.get_stream("SUITE").await.unwrap();
    assert!(stream.cached_info().state.bytes < 10_000);
    stream.delete_message(stream.cached_info().state.last_sequence).await.unwrap();
    expect(&url, "room", Grade::Warning).await;
}

#[tokio::test]
async fn asynchronous_persistence_and_missing_acknowledgements_are_reported() {
    let server = Server::current(&[]);
    server.create_suite(json!({ "persist_mode": "async", "no_ack": true })).await;
    expect(&server.url("SUITE"), "storage", Grade::Warning).await;
    expect(&server.url("SUITE"), "stream", Grade::Failure).await;
}

#[tokio::test]
async fn replicas_that_a_single_server_cannot_provide_are_reported() {
    let server = Server::start(&[]);
    let url = server.url("SUITE?create=true&replicas=3");
    expect(&url, "replicas", Grade::Failure).await;
    let error = publisher(&url).publish(&message("1")).await.unwrap_err();
    assert!(error.detail().contains("check `replicas`"), "{error}");
    server.create_suite(json!({})).await;
    expect(&url, "replicas", Grade::Warning).await;
    expect(&server.url("SUITE"), "replicas", Grade::Ok).await;
}
