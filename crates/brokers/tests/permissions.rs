//! The manual's permissions suffice, and a consumer reports a lost permission, queue or stream.
//!
//! Kafka's cases are in `kafka/stalls.rs`.
#![cfg(all(
    feature = "kafka",
    feature = "nats",
    feature = "rabbitmq",
    feature = "redis",
    feature = "sqs"
))]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_brokers::target_drivers;
use sendoff_conformance::servers::{
    Calls, Moto, MotoConfig, Nats, NatsConfig, Redis, Reply, rabbitmq,
};
use sendoff_core::Message;
use sendoff_core::backend::Options;
use sendoff_core::consumer::{Delivery, Subscription};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::consumer::{Running, billing};

const TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The permissions in a role's row of the manual, apart from those for optional features.
fn documented(page: &'static str, role: &str) -> Vec<&'static str> {
    let cells = page.lines().find_map(|line| line.strip_prefix(&format!("| {role} |"))).unwrap();
    let required = cells.split("Optional").next().unwrap().split(", and ").next().unwrap();
    required.split('`').skip(1).step_by(2).flat_map(str::split_whitespace).collect()
}

async fn publish(url: &str, options: &Options) {
    let publisher = target_drivers().open(url, options).unwrap();
    let message = Message::builder("shop", "orders").id("1").body("{}").build().unwrap();

    let mut failure = None;
    let publishing = async {
        while let Err(error) = publisher.publish(&message).await {
            failure = Some(error);
            sleep(RETRY_AFTER).await;
        }
    };
    assert!(timeout(TIMEOUT, publishing).await.is_ok(), "{failure:?}");
}

async fn subscribe(url: &str, options: &Options) -> Arc<dyn Subscription> {
    let driver = target_drivers().driver(url).unwrap();
    driver.subscriber().unwrap().subscribe(url, &billing(), options).await.unwrap()
}

async fn receive(subscription: &dyn Subscription) -> Delivery {
    let receiving = async {
        loop {
            if let Some(delivery) = subscription.next(1).await.unwrap().pop() {
                return delivery;
            }
        }
    };
    timeout(TIMEOUT, receiving).await.unwrap()
}

/// Takes the only message through every request that a consumer makes.
async fn make_every_request(subscription: &dyn Subscription) {
    subscription.redelivers_for().await.unwrap();

    let first = receive(subscription).await;
    assert!(subscription.is_there(first.position).await.unwrap());
    subscription.keep(&first.receipt).await.unwrap();
    subscription.give_back(&first.receipt, Duration::ZERO).await.unwrap();

    subscription.acknowledge(&receive(subscription).await.receipt).await.unwrap();
    subscription.outstanding().await.unwrap();
    let draining = async {
        while subscription.backlog().await.unwrap().messages != Some(0) {
            sleep(RETRY_AFTER).await;
        }
    };
    timeout(TIMEOUT, draining).await.unwrap();

    assert_eq!(subscription.backlog().await.unwrap().stall, None);
    subscription.release().await.unwrap();
}

async fn until_it_cannot_read(consumer: &Running) {
    consumer
        .until(|status| status.broker_outage.is_some() && status.backlog.messages.is_none())
        .await;
}

fn amazon_options(endpoint: &str, access_key: &str) -> AmazonOptions {
    AmazonOptions {
        region: Some("eu-central-1".to_owned()),
        endpoint: Some(endpoint.to_owned()),
        credentials: Some(Credentials::new(access_key, "test", None, None, "test")),
        ..AmazonOptions::default()
    }
}

async fn sqs_client(endpoint: &str) -> aws_sdk_sqs::Client {
    let amazon = Amazon::connect(amazon_options(endpoint, "admin")).await.unwrap();
    aws_sdk_sqs::Client::new(amazon.config())
}

#[tokio::test]
async fn on_sqs_each_role_uses_exactly_its_documented_actions() {
    const PAGE: &str = include_str!("../../../docs/relay/sqs.md");
    let moto = Moto::start_with(MotoConfig { record: true }).unwrap();
    sqs_client(&moto.url()).await.create_queue().queue_name("orders").send().await.unwrap();

    let url = "sqs://eu-central-1/orders";
    let login = |key: &str| Options::default().with_extension(amazon_options(&moto.url(), key));
    publish(url, &login("relay")).await;
    make_every_request(&*subscribe(url, &login("consumer")).await).await;
    let driver = target_drivers().driver(url).unwrap();
    driver.examine(url, &login("doctor"), Duration::ZERO).await.unwrap();

    let roles =
        [("Relay", "relay"), ("Consumer or subscriber", "consumer"), ("`doctor`", "doctor")];
    for (role, key) in roles {
        let expected = BTreeSet::from_iter(documented(PAGE, role).into_iter().map(str::to_owned));
        assert_eq!(moto.actions_of(key).unwrap(), expected, "{role}");
    }
}

#[tokio::test]
async fn on_sqs_a_denied_delete_and_a_deleted_queue_are_reported() {
    let proxy = Calls::start().unwrap();
    let client = sqs_client(&proxy.url()).await;
    let name = format!("brokers-{:016x}", fastrand::u64(..));
    let queue = client.create_queue().queue_name(&name).send().await.unwrap();

    let url = format!("sqs://eu-central-1/{name}");
    let options = Options::default().with_extension(amazon_options(&proxy.url(), "test"));
    publish(&url, &options).await;
    proxy.inject(".DeleteMessageBatch", Reply::error("AccessDenied", "no").times(usize::MAX));

    let subscription = subscribe(&url, &options).await;
    subscription.acknowledge(&receive(&*subscription).await.receipt).await.unwrap();
    subscription.outstanding().await.unwrap();
    assert!(subscription.backlog().await.unwrap().stall.unwrap().contains("sqs:DeleteMessage"));

    client.delete_queue().set_queue_url(queue.queue_url).send().await.unwrap();
    until_it_cannot_read(&Running::start(subscription)).await;
}

#[tokio::test]
async fn on_redis_the_documented_rules_suffice_and_a_withdrawn_one_is_reported() {
    const PAGE: &str = include_str!("../../../docs/relay/redis.md");
    let user = |role| format!("user {role} on >hush ~orders {}", documented(PAGE, role).join(" "));
    let server = Redis::start_with(&[&user("Relay"), &user("Consumer")]).unwrap();
    let port = server.port();
    let url =
        |role| format!("redis://{role}:hush@127.0.0.1:{port}?stream=orders&connect_timeout=60s");

    let options = Options::default();
    publish(&url("Relay"), &options).await;
    make_every_request(&*subscribe(&url("Consumer"), &options).await).await;

    let mut admin = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    redis::cmd("ACL").arg(("SETUSER", "Consumer", "-xack")).exec(&mut admin).unwrap();
    publish(&url("Relay"), &options).await;
    Running::start(subscribe(&url("Consumer"), &options).await).until_stalled("NOPERM").await;
}

/// A server with the manual's roles as users, `Mute`, a consumer that may not acknowledge, and `Blind`,
/// one that may not read the stream directly.
fn nats_with_roles() -> Nats {
    const PAGE: &str = include_str!("../../../docs/relay/nats.md");
    let user = |name: &str, roles: &[&str], denied: &str| {
        let own = |subject: &str| match subject.rsplit_once("STREAM") {
            Some((before, after)) => format!("{before}SHOP{after}"),
            None => subject.replace("PREFIX", "SHOP"),
        };
        let allowed = Vec::from_iter(roles.iter().flat_map(|role| documented(PAGE, role)).map(own));
        let publish = json!({ "allow": allowed, "deny": [denied] });
        let permissions = json!({ "publish": publish, "subscribe": { "allow": ["_INBOX.>"] } });
        json!({ "user": name, "password": "hush", "permissions": permissions })
    };

    let users = json!([
        { "user": "admin", "password": "hush" },
        user("Relay", &["Relay"], "nothing"),
        user("Consumer", &["Consumer"], "nothing"),
        user("Creator", &["Consumer", "With `create=true`"], "nothing"),
        user("Mute", &["Consumer"], "$JS.ACK.>"),
        user("Blind", &["Consumer"], "$JS.API.STREAM.MSG.GET.>"),
    ]);
    let lines = vec![format!("authorization {{ users: {users:#} }}")];
    Nats::start_with(NatsConfig { lines }).unwrap()
}

#[tokio::test]
async fn on_nats_the_documented_subjects_suffice_and_a_consumer_can_create_its_stream() {
    let server = nats_with_roles();
    let url = |user: &str| format!("nats://{user}:hush@127.0.0.1:{}/SHOP", server.port());
    let options = Options::default();

    // `doctor` changes nothing.
    let creating = format!("{}?create=true", url("Creator"));
    let driver = target_drivers().driver(&creating).unwrap();
    let subscriber = driver.subscriber().unwrap();
    subscriber.redelivery_horizon(&creating, &billing(), &options).await.unwrap_err();

    let creator = Running::start(subscribe(&creating, &options).await);
    creator.until_caught_up(0).await;
    creator.stop().await;

    let login = async_nats::ConnectOptions::with_user_and_password("admin".into(), "hush".into());
    let admin = async_nats::jetstream::new(login.connect(server.url()).await.unwrap());
    admin.get_stream("SHOP").await.unwrap().delete_consumer("billing").await.unwrap();

    publish(&url("Relay"), &options).await;
    make_every_request(&*subscribe(&url("Consumer"), &options).await).await;
}

#[tokio::test]
async fn on_nats_a_denied_acknowledgement_and_a_deleted_stream_are_reported() {
    let server = nats_with_roles();
    let url = |user: &str| format!("nats://{user}:hush@127.0.0.1:{}/SHOP", server.port());
    let options = Options::default();

    publish(&format!("{}?create=true", url("admin")), &options).await;
    let consumer = Running::start(subscribe(&url("Mute"), &options).await);
    consumer.until_stalled("$JS.ACK.>").await;

    let login = async_nats::ConnectOptions::with_user_and_password("admin".into(), "hush".into());
    let admin = async_nats::jetstream::new(login.connect(server.url()).await.unwrap());
    admin.delete_stream("SHOP").await.unwrap();
    until_it_cannot_read(&consumer).await;
}

#[tokio::test]
async fn on_nats_a_delivery_limit_is_refused_if_lost_deliveries_cannot_be_fetched() {
    let server = nats_with_roles();
    let url = |user: &str| format!("nats://{user}:hush@127.0.0.1:{}/SHOP", server.port());
    let options = Options::default();
    publish(&format!("{}?create=true", url("admin")), &options).await;

    let login = async_nats::ConnectOptions::with_user_and_password("admin".into(), "hush".into());
    let admin = async_nats::jetstream::new(login.connect(server.url()).await.unwrap());
    let config = json!({ "durable_name": "billing", "ack_policy": "explicit", "max_deliver": 3 });
    let request = json!({ "stream_name": "SHOP", "config": config });
    let reply: Value =
        admin.request("CONSUMER.DURABLE.CREATE.SHOP.billing", &request).await.unwrap();
    assert!(reply["error"].is_null(), "{reply}");

    let consumer = Running::start(subscribe(&url("Blind"), &options).await);
    let names_the_cure = |error: &String| error.contains("STREAM.MSG.GET.SHOP");
    consumer.until(|status| status.broker_outage.as_ref().is_some_and(names_the_cure)).await;
    assert!(consumer.stop().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn on_rabbitmq_the_documented_permissions_suffice_and_a_deleted_queue_is_reported() {
    let host = rabbitmq().unwrap();
    host.queue("billing", "#", &json!({ "x-queue-type": "quorum" })).unwrap();
    host.api("PUT", "users/VHOST", &json!({ "password": "hush", "tags": "" })).unwrap();
    let allow = |configure: &str, write: &str, read: &str| {
        let permissions = json!({ "configure": configure, "write": write, "read": read });
        host.api("PUT", "permissions/VHOST/VHOST", &permissions).unwrap();
    };

    let base = host.url().replace("guest:guest", &format!("{}:hush", host.name()));
    let url = format!("{base}?connection_timeout=60000&heartbeat=60");
    let options = Options::default();
    allow("^$", "^amq.topic$", "^$");
    publish(&format!("{url}&exchange=amq.topic"), &options).await;

    let overview = host.api("GET", "overview", &Value::Null).unwrap();
    let needs_configure = matches!(overview["rabbitmq_version"].as_str(), Some("4.2.6" | "4.3.0"));
    allow(if needs_configure { "^billing$" } else { "^$" }, "^$", "^billing$");
    let consumer = Running::start(subscribe(&url, &options).await);
    consumer.until_caught_up(1).await;

    host.api("DELETE", "queues/VHOST/billing", &Value::Null).unwrap();
    until_it_cannot_read(&consumer).await;
}
