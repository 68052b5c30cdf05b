//! Seed lists, discovery, lame-duck mode and domains. The crash harness covers failures under load.

use std::time::{Duration, Instant};

use sendoff_brokers::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff_conformance::servers::{NatsCluster, NatsConfig, Proxy, free_port};
use sendoff_core::consumer::{DeliveryContent, Subscription};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::publisher::PublishClass;
use sendoff_core::store::Grade;
use sendoff_core::{Message, Publisher};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::nats::doctor::expect;
use crate::nats::server::Server;

const TIMEOUT: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(100);

pub(super) fn publisher(url: &str) -> NatsPublisher {
    NatsPublisher::new(url, NatsOptions::default()).unwrap()
}

pub(super) fn subscription(url: &str) -> NatsSubscription {
    let name = ConsumerName::new("billing").unwrap();
    NatsSubscription::new(url, &name, SubscriptionOptions::default()).unwrap()
}

pub(super) fn message(id: &str) -> Message {
    Message::builder("shop", "placed").id(id).body("{}").build().unwrap()
}

/// Publishes as a relay does: waits out an outage, and resets after a timeout.
pub(super) async fn deliver(publisher: &NatsPublisher, id: &str) {
    let begun = Instant::now();
    loop {
        let result = timeout(Duration::from_secs(5), publisher.publish(&message(id))).await;
        match &result {
            Ok(Ok(())) => return,
            Ok(Err(error)) => assert_ne!(error.class(), PublishClass::Failed, "{error}"),
            Err(_) => publisher.reset().await,
        }
        assert!(begun.elapsed() < TIMEOUT, "{result:?}");
        sleep(STEP).await;
    }
}

/// Acknowledges deliveries up to the one with this id.
pub(super) async fn receive(subscription: &NatsSubscription, id: &str) {
    let begun = Instant::now();
    loop {
        let result = subscription.next(1).await;
        for delivery in result.iter().flatten() {
            subscription.acknowledge(&delivery.receipt).await.unwrap();
            if matches!(&delivery.content, DeliveryContent::Message(got) if got.id() == id) {
                return;
            }
        }
        assert!(begun.elapsed() < TIMEOUT, "{result:?}");
        sleep(STEP).await;
    }
}

#[tokio::test]
async fn silent_and_refusing_seeds_do_not_hide_a_healthy_one() {
    let server = Server::start(&[]);
    server.create_suite(json!({})).await;
    let port = server.nats.port();
    let (silent, refusing) =
        (Proxy::to_port(port).await.unwrap(), Proxy::to_port(port).await.unwrap());
    silent.stall();
    refusing.refuse();
    let url = format!("nats://{},{},127.0.0.1:{port}/SUITE", silent.address(), refusing.address());
    // Far longer than the test waits, so the attempts have to overlap.
    let options = NatsOptions { connect_timeout: 10 * TIMEOUT, ..NatsOptions::default() };
    let publisher = NatsPublisher::new(&url, options).unwrap();
    timeout(TIMEOUT, publisher.publish(&message("1"))).await.unwrap().unwrap();
    assert_eq!(subscription(&url).next(1).await.unwrap().len(), 1);
    expect(&url, "subjects", Grade::Ok).await;
}

#[tokio::test]
async fn clients_leave_a_lame_duck_before_it_disconnects_them() {
    // Separate servers, so that the stream shows which one a client uses.
    let first = Server::current(&["lame_duck_grace_period: \"9m\"", "lame_duck_duration: \"10m\""]);
    let second = Server::current(&[]);
    first.create_suite(json!({})).await;
    second.create_suite(json!({})).await;
    let gate = Proxy::to_port(second.nats.port()).await.unwrap();
    gate.refuse();
    let url = format!("{},{}/SUITE", first.nats.url(), gate.address());
    let (publisher, subscription) = (publisher(&url), subscription(&url));
    deliver(&publisher, "1").await;
    receive(&subscription, "1").await;
    gate.resume();
    first.nats.enter_lame_duck_mode().unwrap();
    let begun = Instant::now();
    while format!("{publisher:?}").contains("over: false") {
        assert!(begun.elapsed() < TIMEOUT, "the idle publisher stayed connected");
        sleep(STEP).await;
    }
    publisher.publish(&message("2")).await.unwrap();
    receive(&subscription, "2").await;
    assert_eq!(second.arrived("SUITE").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replicated_stream_stays_reachable_through_announced_servers() {
    let mut cluster = NatsCluster::start(NatsConfig::default()).await.unwrap();
    let seed = cluster.node(0).url();
    let discovering = publisher(&format!("{seed}/SUITE?create=true"));
    deliver(&discovering, "1").await;
    assert_eq!(expect(&format!("{seed}/SUITE"), "replicas", Grade::Ok).await, "3");

    let single = format!("{seed}/SINGLE?create=true");
    deliver(&publisher(&format!("{single}&replicas=1")), "1").await;
    assert!(expect(&single, "replicas", Grade::Warning).await.contains("1 in a cluster"));
    expect(&format!("{single}&replicas=1"), "replicas", Grade::Ok).await;

    let pinned = publisher(&format!("{seed}/SUITE?discover=false"));
    deliver(&pinned, "2").await;
    cluster.node(0).stop().unwrap();
    deliver(&discovering, "3").await;
    pinned.publish(&message("4")).await.unwrap_err();
}

/// A server sends the status that ends a request before it has replicated the deliveries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replicated_durable_delivers_a_whole_request() {
    let mut cluster = NatsCluster::start(NatsConfig::default()).await.unwrap();
    let url = format!("{}/SUITE", cluster.node(0).url());
    let publisher = publisher(&format!("{url}?create=true&replicas=3"));
    for id in ["1", "2", "3"] {
        deliver(&publisher, id).await;
    }

    let subscription = subscription(&url);
    let begun = Instant::now();
    let mut seen = Vec::new();
    while seen.len() < 3 {
        assert!(begun.elapsed() < TIMEOUT, "{seen:?}");
        for delivery in subscription.next(2).await.unwrap_or_default() {
            seen.push((delivery.position, delivery.delivered));
        }
    }
    assert_eq!(seen, [(1, 1), (2, 1), (3, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_joins_later_is_discovered() {
    let mut cluster = NatsCluster::start(NatsConfig::default()).await.unwrap();
    let url = format!("{}/SUITE?create=true&replicas=3", cluster.node(0).url());
    deliver(&publisher(&url), "1").await;
    cluster.node(2).stop().unwrap();
    deliver(&publisher(&url), "2").await;
    let connected = publisher(&url);
    deliver(&connected, "3").await;
    let port = format!("port: {} ", cluster.node(2).port());
    assert!(!format!("{connected:?}").contains(&port));
    cluster.node(2).restart().unwrap();
    let begun = Instant::now();
    while !format!("{connected:?}").contains(&port) {
        assert!(begun.elapsed() < TIMEOUT, "{connected:?}");
        sleep(STEP).await;
    }
}

#[tokio::test]
async fn a_domain_reaches_the_hubs_stream_through_a_leaf_node() {
    let port = free_port().unwrap();
    let listen = format!("leafnodes {{ listen: \"127.0.0.1:{port}\" }}");
    let hub = Server::current(&["jetstream { domain: hub }", &listen]);
    let remote = format!("leafnodes {{ remotes: [{{ url: \"nats://127.0.0.1:{port}\" }}] }}");
    let leaf = Server::current(&["jetstream { domain: leaf }", &remote]);
    let url = leaf.url("SUITE?create=true&domain=hub");
    deliver(&publisher(&url), "1").await;
    assert_eq!(hub.arrived("SUITE").await.len(), 1);
    receive(&subscription(&url), "1").await;
    expect(&url, "subjects", Grade::Ok).await;
    expect(&url, "replicas", Grade::Ok).await;
    expect(&leaf.url("SUITE"), "stream", Grade::Failure).await;
    let found = expect(&leaf.url("SUITE?domain=typo"), "stream", Grade::Failure).await;
    assert!(found.contains("domain typo"), "{found}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_does_not_trust_a_leader_that_is_cut_off() {
    let mut cluster = NatsCluster::start(NatsConfig::default()).await.unwrap();
    let seed = cluster.node(0).url();
    let url = format!("{seed}/SUITE?create=true&replicas=3");
    deliver(&publisher(&url), "1").await;
    receive(&subscription(&url), "1").await;
    let context = async_nats::jetstream::new(async_nats::connect(seed).await.unwrap());
    let info = context.get_stream("SUITE").await.unwrap().consumer_info("billing").await.unwrap();
    let leader = info.cluster.unwrap().leader.unwrap()[1..].parse().unwrap();
    let subscription =
        subscription(&format!("{}/SUITE?discover=false", cluster.node(leader).url()));
    subscription.outstanding().await.unwrap();
    cluster.routes(leader).for_each(Proxy::stall);
    let begun = Instant::now();
    let error = loop {
        match subscription.next(1).await {
            Ok(_) => assert!(begun.elapsed() < TIMEOUT),
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("lost its quorum"), "{error}");
}
