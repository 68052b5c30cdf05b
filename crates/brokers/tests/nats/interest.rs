//! A stream with interest retention gets only the messages that it stores.

use std::sync::Arc;

use async_nats::jetstream::consumer::pull;
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Message, Publisher};
use serde_json::json;

use crate::nats::cluster::{deliver, message, publisher};
use crate::nats::server::Server;

async fn add_consumer(server: &Server, filter: &str) {
    let config = pull::Config {
        durable_name: Some("billing".to_owned()),
        filter_subject: filter.to_owned(),
        ..pull::Config::default()
    };
    server.context().await.create_consumer_on_stream(config, "SUITE").await.unwrap();
}

/// The sequence also counts the messages that the stream has dropped.
async fn stored_and_confirmed(server: &Server) -> (u64, u64) {
    let stream = server.context().await.get_stream("SUITE").await.unwrap();
    let state = &stream.cached_info().state;
    (state.messages, state.last_sequence)
}

#[tokio::test]
async fn messages_wait_for_the_first_consumer_also_of_a_stream_that_appears_later() {
    let server = Server::start(&[]);
    let publisher = publisher(&server.url("SUITE"));
    publisher.publish(&message("1")).await.unwrap_err();
    server.create_suite(json!({ "retention": "interest" })).await;

    let error = publisher.publish(&message("1")).await.unwrap_err();
    assert_eq!(error.class(), PublishClass::Unreachable, "{error}");
    assert!(error.detail().contains("interest retention and no consumer,"), "{error}");

    add_consumer(&server, "").await;
    deliver(&publisher, "1").await;
    assert_eq!(stored_and_confirmed(&server).await, (1, 1));
}

#[tokio::test]
async fn a_subject_that_no_consumer_wants_waits_unless_the_url_accepts_its_loss() {
    let server = Server::current(&[]);
    server.create_suite(json!({ "retention": "interest", "allow_atomic": true })).await;
    add_consumer(&server, "SUITE.placed").await;
    let checked = publisher(&server.url("SUITE"));
    let unwanted = Message::builder("shop", "paid").build().unwrap();

    deliver(&checked, "1").await;
    let error = checked.publish(&unwanted).await.unwrap_err();
    assert!(matches!(error.class(), PublishClass::Postponed { .. }), "{error}");

    let run = [unwanted.clone(), message("2")].map(Arc::new);
    assert_eq!(checked.publish_run(&run).await.confirmed, 0);
    assert_eq!(stored_and_confirmed(&server).await, (1, 1));

    publisher(&server.url("SUITE?check_durability=false")).publish(&unwanted).await.unwrap();
    assert_eq!(stored_and_confirmed(&server).await, (1, 2));
}

#[tokio::test]
async fn nothing_is_published_by_a_user_who_may_not_ask_what_the_stream_stores() {
    for request in ["$JS.API.STREAM.INFO.SUITE", "$JS.API.CONSUMER.LIST.SUITE"] {
        let users = json!([
            { "user": "admin", "password": "hush" },
            { "user": "me", "password": "hush", "permissions": { "publish": { "deny": [request] } } },
        ]);
        let authorization = format!("authorization {{ users: {users:#} }}");
        let server = Server::start(&[&authorization, "no_auth_user: admin"]);
        server.create_suite(json!({ "retention": "interest" })).await;
        add_consumer(&server, "SUITE.paid").await;

        let publisher = publisher(&server.url_as("me", "hush", "SUITE"));
        let error = publisher.publish(&message("1")).await.unwrap_err();

        assert_eq!(error.class(), PublishClass::Unreachable, "{error}");
        assert!(error.detail().contains(request), "{error}");
        assert_eq!(stored_and_confirmed(&server).await, (0, 0));
    }
}
