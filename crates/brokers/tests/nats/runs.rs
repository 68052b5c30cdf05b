//! Ordered runs as atomic batches.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use sendoff_brokers::nats::NatsPublisher;
use sendoff_conformance::publisher::{Arrival, Breakable, Facts, Subject};
use sendoff_conformance::servers::{NatsCluster, NatsConfig, Proxy};
use sendoff_core::store::Grade;
use sendoff_core::{Message, Publisher, Result};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::nats::cluster::{deliver, message, publisher};
use crate::nats::doctor::expect;
use crate::nats::server::Server;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A single server stages a file stream's batches on disk, so short ones are rate-limited.
fn stream(in_memory: bool) -> Value {
    json!({ "allow_atomic": true, "storage": if in_memory { "memory" } else { "file" } })
}

fn with_permissions(permissions: &str) -> Server {
    let user = format!("{{ user: me, password: hush, permissions: {{ {permissions} }} }}");
    Server::current(&[&format!("authorization {{ users: [{user}] }}"), "no_auth_user: me"])
}

fn to(topic: &str, id: &str) -> Message {
    Message::builder("shop", topic).id(id).build().unwrap()
}

fn run(name: &str, len: usize) -> Vec<Arc<Message>> {
    (0..len).map(|n| Arc::new(message(&format!("{name}-{n}")))).collect()
}

async fn offers_runs(publisher: &NatsPublisher, expected: bool) {
    let changed = async {
        while publisher.run_limits(&message("any")).is_some() != expected {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, changed).await.unwrap();
}

async fn connected(url: &str) -> NatsPublisher {
    let publisher = publisher(url);
    deliver(&publisher, "first").await;
    offers_runs(&publisher, true).await;
    publisher
}

async fn confirmed(publisher: &NatsPublisher, run: &[Arc<Message>]) -> usize {
    let result = timeout(TIMEOUT, publisher.publish_run(run)).await.unwrap();
    assert_eq!(result.error, None);
    result.confirmed
}

struct Batching<const IN_MEMORY: bool>(Server);

#[async_trait]
impl<const IN_MEMORY: bool> Subject for Batching<IN_MEMORY> {
    const FACTS: Facts =
        Facts { deduplicates: true, body_bytes_max: Some(1 << 20), exclusive: false };

    async fn empty() -> Result<Self> {
        let server = with_permissions("publish: { deny: [SUITE.secret] }");
        server.create_suite(stream(IN_MEMORY)).await;
        Ok(Self(server))
    }

    async fn publisher(&self) -> Result<Arc<dyn Publisher>> {
        Ok(Arc::new(publisher(&self.0.url("SUITE"))))
    }

    async fn arrived(&self) -> Result<Vec<Arrival>> {
        Ok(self.0.arrived("SUITE").await)
    }

    async fn reject(&self, message: Message) -> Result<Option<Message>> {
        Ok(Some(to("secret", message.id())))
    }
}

#[async_trait]
impl Breakable for Batching<false> {
    async fn kill(&mut self) -> Result<()> {
        self.0.nats.kill().unwrap();
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        self.0.nats.restart().unwrap();
        Ok(())
    }

    async fn pause(&mut self) -> Result<()> {
        self.0.nats.pause().unwrap();
        Ok(())
    }

    async fn resume(&mut self) -> Result<()> {
        self.0.nats.resume().unwrap();
        Ok(())
    }
}

mod memory {
    type Memory = super::Batching<true>;
    sendoff_conformance::publisher_run_suite!(Memory);
}

mod file {
    type File = super::Batching<false>;
    sendoff_conformance::publisher_run_suite!(File);

    mod down {
        use super::File;
        sendoff_conformance::publisher_run_outage_suite!(File);
    }
}

#[tokio::test]
async fn nothing_is_stored_after_any_kind_of_failure_at_any_position() {
    for in_memory in [false, true] {
        let server = with_permissions("publish: { deny: [SUITE.secret] }");
        let mut config = stream(in_memory);
        config["subjects"] = json!(["SUITE.placed", "SUITE.secret"]);
        config["discard"] = json!("new");
        config["max_bytes"] = json!(50_000);
        config["max_msg_size"] = json!(70_000);
        server.create_suite(config).await;
        let publisher = connected(&server.url("SUITE")).await;
        let large =
            |bytes| Message::builder("shop", "placed").body(vec![0; bytes]).build().unwrap();
        for bad in [to("secret", "denied"), to("other", "unbound"), large(60_000), large(80_000)] {
            for at in [0, 1, 3, 5] {
                let mut run = run(&format!("{}-{at}", bad.id()), 6);
                run[at] = Arc::new(bad.clone());
                let before = server.arrived("SUITE").await.len();
                let count = timeout(TIMEOUT, publisher.publish_run(&run)).await.unwrap().confirmed;
                // Queued behind the run, so the server has finished with it.
                deliver(&publisher, "first").await;
                let stored = server.arrived("SUITE").await.split_off(before);
                assert!((count..=at).contains(&stored.len()), "{in_memory} {} {at}", bad.topic());
                assert!(stored.iter().zip(&run).all(|(got, sent)| got.message == **sent));
            }
        }
    }
}

#[tokio::test]
async fn runs_stay_within_the_servers_batch_limits() {
    let limits = "jetstream { limits { batch { max_inflight_per_stream: 1, max_msgs: 50 } } }";
    let server = Server::current(&[limits]);
    server.create_suite(stream(true)).await;
    let publisher = connected(&server.url("SUITE")).await;
    let runs: Vec<_> = (0..60).map(|key| run(&key.to_string(), 30)).collect();
    assert_eq!(join_all(runs.iter().map(|run| confirmed(&publisher, run))).await, [30; 60]);
    assert_eq!(confirmed(&publisher, &run("long", 64)).await, 0);
    assert_eq!(publisher.run_limits(&message("any")).unwrap().messages_max, 32);
}

#[tokio::test]
async fn a_file_stream_gets_every_long_batch_but_one_short_batch_at_a_time() {
    let server = Server::current(&[]);
    server.create_suite(stream(false)).await;
    let publisher = connected(&server.url("SUITE")).await;
    let lens = [4, 4, 4, 200, 200];
    let runs: Vec<_> = (0..).zip(lens).map(|(key, len)| run(&format!("{key}"), len)).collect();
    assert_eq!(join_all(runs.iter().map(|run| confirmed(&publisher, run))).await, lens);
    let stream = server.context().await.get_stream("SUITE").await.unwrap();
    let mut batched = [false; 5];
    // The stream holds one earlier message. Runs without a batch interleave with the others.
    for sequence in (2..).take(lens.iter().sum()) {
        let headers = stream.get_raw_message(sequence).await.unwrap().headers;
        let id = headers.get("Sendoff-Id").unwrap().as_str();
        if let Some(index) = runs.iter().position(|run| run[0].id() == id) {
            batched[index] = headers.get("Nats-Batch-Id").is_some();
        }
    }
    assert_eq!(batched, [true, false, false, true, true]);
}

/// Fast ingest can reject one message at a storage quota and store the next.
#[tokio::test]
async fn a_stream_with_only_fast_ingest_gets_no_runs() {
    let server = Server::current(&[]);
    server.create_suite(json!({ "allow_batched": true })).await;
    let url = server.url("SUITE");
    let publisher = publisher(&url);
    deliver(&publisher, "first").await;
    assert_eq!(confirmed(&publisher, &run("a", 9)).await, 0);
    assert_eq!(server.arrived("SUITE").await.len(), 1);
    assert!(expect(&url, "ordered-runs", Grade::Warning).await.contains("allow_batched"));
}

#[tokio::test]
async fn a_created_stream_takes_runs_until_the_option_is_turned_off() {
    let server = Server::current(&[]);
    let url = server.url("SUITE?create=true");
    let publisher = connected(&url).await;
    assert_eq!(confirmed(&publisher, &run("a", 9)).await, 9);
    assert!(expect(&url, "ordered-runs", Grade::Ok).await.starts_with("on"));
    let plain = crate::nats::server::config("SUITE", &["SUITE.>"]);
    server.context().await.update_stream(plain).await.unwrap();
    assert_eq!(confirmed(&publisher, &run("b", 200)).await, 0);
    assert_eq!(server.arrived("SUITE").await.len(), 10);
    offers_runs(&publisher, false).await;
    assert!(expect(&url, "ordered-runs", Grade::Ok).await.contains("set allow_atomic"));
}

#[tokio::test]
async fn without_the_option_or_the_permission_to_see_it_no_run_is_sent() {
    let blind = with_permissions("publish: { deny: [\"$JS.API.STREAM.INFO.>\"] }");
    for (server, config) in [(Server::start(&[]), json!({})), (blind, stream(false))] {
        server.create_suite(config).await;
        let publisher = publisher(&server.url("SUITE?check_durability=false"));
        publisher.publish(&message("1")).await.unwrap();
        assert_eq!(publisher.run_limits(&message("2")), None);
        assert_eq!(confirmed(&publisher, &run("a", 9)).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_confirms_neither_a_run_nor_its_resend() {
    let mut cluster = NatsCluster::start(NatsConfig::default()).await.unwrap();
    let seed = cluster.node(0).url();
    let creator = connected(&format!("{seed}/SUITE?create=true&replicas=3")).await;
    assert_eq!(confirmed(&creator, &run("a", 500)).await, 500);
    let context = async_nats::jetstream::new(async_nats::connect(seed).await.unwrap());
    let stream = context.get_stream("SUITE").await.unwrap();
    let leader =
        stream.cached_info().cluster.clone().unwrap().leader.unwrap()[1..].parse().unwrap();
    let publisher = connected(&format!("{}/SUITE", cluster.node(leader).url())).await;
    cluster.routes(leader).for_each(Proxy::stall);
    for _ in 0..2 {
        let result = timeout(Duration::from_millis(300), publisher.publish_run(&run("b", 9))).await;
        assert_eq!(result.map_or(0, |result| result.confirmed), 0);
    }
}
