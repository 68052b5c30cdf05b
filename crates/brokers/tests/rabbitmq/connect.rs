//! Authentication, TLS and failover.

use sendoff_conformance::servers::{Authority, Proxy};
use sendoff_core::Publisher;
use sendoff_core::publisher::PublishClass::Unreachable;
use serde_json::json;

use super::client::{assert_fails, drain_ids, host_with_queue, message, publisher, until};

#[tokio::test]
async fn wrong_credentials_are_an_outage_that_says_what_to_fix() {
    let host = host_with_queue("classic", "#");
    let url = host.url().replace("guest:guest", &format!("{}:hunter2%2F%40", host.name()));
    let publisher = publisher(&url, "");
    let publish = async || publisher.publish(&message("t", 1)).await;
    let allow = |write: &str| {
        let permission = json!({"configure": "^$", "write": write, "read": "^$"});
        host.api("PUT", "permissions/VHOST/VHOST", &permission).unwrap();
    };
    assert_fails(publish().await, Unreachable, "check the user name and password");
    host.api("PUT", "users/VHOST", &json!({"password": "hunter2/@", "tags": ""})).unwrap();
    assert_fails(publish().await, Unreachable, "check the virtual host");
    allow("^$");
    assert_fails(publish().await, Unreachable, "check the user's permissions");
    allow("amq.topic");
    publish().await.unwrap();
    assert_eq!(drain_ids(&host).await, [1]);
    assert!(!format!("{publisher:?}").contains("hunter2"));
}

#[tokio::test]
async fn tls_verifies_the_server_and_can_authenticate_the_client() {
    let host = host_with_queue("classic", "#");
    let publish = async |authority: &str, query: &str, id| {
        let url = format!("amqps://{authority}:{}/{}", host.tls_port(), host.name());
        publisher(&url, query).publish(&message("t", id)).await
    };
    let folder = host.certificates().display();
    let ca = format!("ca={folder}/ca.pem");
    publish("guest:guest@127.0.0.1", &ca, 1).await.unwrap();
    let external =
        format!("{ca}&cert={folder}/client.pem&key={folder}/client.key&auth_mechanism=external");
    publish("nobody:hunter2@127.0.0.1", &external, 2).await.unwrap();

    let unknown_user = external.replace("/client.", "/server.");
    assert_fails(publish("127.0.0.1", &unknown_user, 3).await, Unreachable, "client certificate");
    assert_fails(publish("localhost", &ca, 4).await, Unreachable, "not valid for name");
    let other = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&other, Authority::new().unwrap().pem()).unwrap();
    let other = format!("ca={}", other.path().display());
    assert_fails(publish("127.0.0.1", &other, 5).await, Unreachable, "invalid peer certificate");
    assert_eq!(drain_ids(&host).await, [1, 2]);
}

#[tokio::test]
async fn publishing_moves_to_the_next_host() {
    let host = host_with_queue("quorum", "#");
    let first = Proxy::to_port(host.port()).await.unwrap();
    let second = Proxy::to_port(host.port()).await.unwrap();
    let url = format!("amqp://{},{}/{}", first.address(), second.address(), host.name());
    let publisher = publisher(&url, "");
    first.refuse();
    publisher.publish(&message("t", 1)).await.unwrap();

    first.resume();
    second.stall();
    second.refuse();
    until(async || publisher.publish(&message("t", 2)).await.ok()).await;

    // The relay resets the publisher when a silent host makes it time out.
    second.resume();
    first.stall();
    publisher.reset().await;
    publisher.publish(&message("t", 3)).await.unwrap();
    assert_eq!(drain_ids(&host).await, [1, 2, 3]);
}
