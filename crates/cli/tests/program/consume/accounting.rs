//! Every record of a broker ends in one place that an operator can see, through kills and reconnections.
//!
//! Two subscribers in two workers read one queue. NATS has no such URL, so each has its own durable there.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use sendoff_conformance::servers::{self, Nats, Proxy, Redis, python};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::program::folder::{Folder, holds_in_time, until};
use crate::program::worker::{Application, run, start};

/// Of each kind, in each of the three rounds.
const RECORDS: usize = 20;
const ROUNDS: usize = 3;

struct Queue {
    /// What Sendoff's relay publishes to.
    target: String,
    /// What the subscribers read.
    url: String,
    /// The other producer's broker, address and destination.
    producer: [String; 3],
    /// The topic that its records arrive with.
    foreign_topic: String,
    variables: Vec<(&'static str, String)>,
    proxy: Option<Proxy>,
}

impl Queue {
    fn new(target: String, url: String, producer: [&str; 3]) -> Self {
        Self {
            target,
            url,
            foreign_topic: producer[2].to_owned(),
            producer: producer.map(str::to_owned),
            variables: Vec::new(),
            proxy: None,
        }
    }

    fn produce(&self, ids: &[String]) {
        let environment = if self.producer[0] == "sqs" { "moto" } else { "babelqueue" };
        let mut command = Command::new(python(environment).unwrap());
        command.args(["-W", "ignore", "-c", include_str!("produce.py")]).args(&self.producer);
        command.env("AWS_EC2_METADATA_DISABLED", "true");

        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(ids.join("\n").as_bytes()).unwrap();
        assert!(child.wait().unwrap().success());
    }

    fn relay(&self, shop: &Folder, round: usize) {
        for topic in ["orders", "users", "unwanted"] {
            let lines = format!("{round}\n").repeat(RECORDS);
            shop.feed(&["send", "--source", "shop", "--topic", topic, "--lines"], lines.as_bytes())
                .ok();
        }

        let variables = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        shop.run_with(&["relay", "--once", "--to", &self.target], &Vec::from_iter(variables)).ok();
    }

    fn worker(&self, folder: &Folder, name: &str, topic: &str) -> Application {
        let topics = [topic, &self.foreign_topic];
        let options = json!({ "name": name, "topics": topics, "broker": self.url });

        let mut command = folder.command(&["worker", "--log-format", "json"]);
        command.envs(self.variables.clone());

        let mut application = Application::spawn(command, &start(&options));
        application.next("ready");
        application
    }
}

/// Answers the waiting deliveries, and returns their number. A handler refuses the ids that end in `-bad`,
/// which no UUID does.
fn serve(applications: &mut [Application]) -> usize {
    let mut answered = 0;

    for application in applications {
        for line in application.unread().into_iter().filter(|line| line["type"] == "deliver") {
            let is_bad = line["messages"][0]["id"].as_str().unwrap().ends_with("-bad");
            let outcome = if is_bad { "rejected" } else { "applied" };

            application.write(&json!({ "type": "result", "id": line["id"], "outcome": outcome }));
            answered += 1;
        }
    }
    answered
}

/// On SQLite the workers deliver one message at a time, so a wait that answers only at its polls would be slow.
fn serve_while_busy(applications: &mut [Application]) {
    let mut answered_at = Instant::now();
    while answered_at.elapsed() < Duration::from_millis(100) {
        if serve(applications) > 0 {
            answered_at = Instant::now();
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// The subscriber's handled messages with this topic. No id may have been handled twice.
fn handled(folder: &Folder, subscriber: &str, topic: &str) -> usize {
    let database = folder.database();
    let query = "SELECT id FROM sendoff_outbox_outcome WHERE subscriber = ? AND topic = ? AND outcome = 'handled'";
    let mut statement = database.prepare(query).unwrap();

    let rows = statement.query_map([subscriber, topic], |row| row.get(0)).unwrap();
    let ids: Vec<String> = rows.map(Result::unwrap).collect();
    assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len());
    ids.len()
}

fn statuses(folder: &Folder) -> Vec<Value> {
    run(folder, "subscribers")["subscribers"].as_array().unwrap().clone()
}

fn describe(folder: &Folder, workers: &[Application]) -> String {
    let mut parts = Vec::from_iter(statuses(folder).iter().map(Value::to_string));
    parts.extend(workers.iter().map(|worker| worker.relay.err()));
    parts.join("\n")
}

fn every_record_is_accounted_for(queue: &Queue, is_shared: bool) {
    let shop = Folder::with_store();
    let folder = Folder::with_store();
    let subscribers = [("billing", "orders"), ("email", "users")];
    let start_workers = || subscribers.map(|(name, topic)| queue.worker(&folder, name, topic));

    queue.produce(&[]);
    let mut workers = start_workers();

    for round in 0..ROUNDS {
        let ids = Vec::from_iter((0..RECORDS).map(|number| format!("{round}-{number}")));
        queue.relay(&shop, round);
        queue.produce(&[&ids[..], &ids[..], &[format!("{round}-bad")]].concat());
        until("the workers have begun", || serve(&mut workers) > 0);

        match (round, &queue.proxy) {
            (0, _) => {
                drop(workers);
                workers = start_workers();
            }
            (1, Some(proxy)) => proxy.cut(),
            _ => {}
        }
    }

    let total = RECORDS * ROUNDS;
    for (subscriber, topic) in subscribers {
        for topic in [topic, &queue.foreign_topic] {
            let is_done = holds_in_time(|| {
                serve_while_busy(&mut workers);
                handled(&folder, subscriber, topic) == total
            });

            assert!(
                is_done,
                "{subscriber} has handled {} of {total} records of {topic}\n{}",
                handled(&folder, subscriber, topic),
                describe(&folder, &workers)
            );
        }
    }

    // A record that is delivered again after a fault counts again.
    let ignored = if is_shared { total } else { 2 * total };
    let is_complete = |status: &Value| {
        let count = |name: &str| status["broker"][name].as_u64().unwrap_or(0);
        status["quarantined"] == ROUNDS
            && count("duplicates") >= total as u64
            && count("ignored") >= ignored as u64
            && status["broker"]["lag"] == 0
    };
    until("the other records are counted", || {
        serve_while_busy(&mut workers);
        statuses(&folder).iter().all(is_complete)
    });

    let shared_with = if is_shared { json!(["email"]) } else { json!([]) };
    assert_eq!(statuses(&folder)[0]["broker"]["shared_with"], shared_with);
    assert!(workers.iter().any(|worker| worker.relay.err().contains("duplicate_dropped")));
}

fn proxy_to(runtime: &Runtime, port: u16) -> Proxy {
    runtime.block_on(Proxy::to_port(port)).unwrap()
}

#[test]
fn on_kafka() {
    let kafka = servers::kafka().unwrap();
    let topic = kafka.fresh_topic(4, &[]).unwrap();
    let target = format!("{}/{topic}?delivery.timeout.ms=60000", kafka.url());
    let session = "session.timeout.ms=6000&heartbeat.interval.ms=500";
    let url = format!("{target}&group={topic}&id_header=id&{session}");

    every_record_is_accounted_for(
        &Queue::new(target, url, ["kafka", &kafka.hosts(), &topic]),
        true,
    );
}

#[test]
fn on_nats() {
    let runtime = Runtime::new().unwrap();
    let nats = Nats::start().unwrap();
    let proxy = proxy_to(&runtime, nats.port());

    let target = format!("{}/SHOP?create=true", nats.url());
    let url = format!("nats://127.0.0.1:{}/SHOP?id_header=id&discover=false", proxy.port());
    let mut queue = Queue::new(target, url, ["nats", &nats.port().to_string(), "SHOP.foreign"]);
    queue.proxy = Some(proxy);
    every_record_is_accounted_for(&queue, false);
}

#[test]
fn on_rabbitmq() {
    let runtime = Runtime::new().unwrap();
    let host = servers::rabbitmq().unwrap();
    let proxy = proxy_to(&runtime, host.port());

    let parameters = "queue=shop&connection_timeout=60000";
    let target = format!("{}?exchange=shop&create=true&{parameters}", host.url());
    let url = format!("{}?id_header=id&other_topics=drop&{parameters}", host.url_at(proxy.port()));
    let mut queue = Queue::new(target, url, ["rabbitmq", &host.url(), "shop"]);
    queue.proxy = Some(proxy);
    every_record_is_accounted_for(&queue, true);
}

#[test]
fn on_redis() {
    let runtime = Runtime::new().unwrap();
    let redis = Redis::start().unwrap();
    let proxy = proxy_to(&runtime, redis.port());

    let parameters = "stream=shop&connect_timeout=60s";
    let target = format!("{}?{parameters}", redis.url());
    let address = format!("redis://127.0.0.1:{}", proxy.port());
    let url = format!("{address}?{parameters}&group=shop&id_header=id&ack_wait=5s");
    let mut queue = Queue::new(target, url, ["redis", &redis.url(), "shop"]);
    queue.proxy = Some(proxy);
    every_record_is_accounted_for(&queue, true);
}

#[test]
fn on_sqs() {
    let endpoint = servers::amazon().unwrap();
    let name = format!("accounting-{:016x}", fastrand::u64(..));
    let target = format!("sqs://eu-central-1/{name}");
    let url = format!("{target}?id_header=id&other_topics=drop");

    let mut queue = Queue::new(target, url, ["sqs", &endpoint, &name]);
    queue.variables.push(("AWS_ENDPOINT_URL", endpoint));
    every_record_is_accounted_for(&queue, true);
}

#[test]
fn urls_that_may_name_one_queue_or_decode_it_differently_get_a_warning() {
    let redis = Redis::start().unwrap();
    let parameters = "stream=shop&group=shop";

    for (other_url, warning) in [
        (format!("redis://localhost:{}?{parameters}", redis.port()), None),
        (format!("redis://127.0.0.1:1?{parameters}"), Some("at different addresses")),
        (format!("{}?{parameters}&key_header=customer", redis.url()), Some("`key_header`")),
    ] {
        let folder = Folder::with_store();
        let mut queue = Queue::new(String::new(), other_url, ["redis", "", "shop"]);
        queue.worker(&folder, "email", "users").stop();

        queue.url = format!("{}?{parameters}", redis.url());
        let billing = queue.worker(&folder, "billing", "orders");
        until("it reads", || statuses(&folder)[0]["broker"]["lag"] == 0);

        let log = billing.relay.err();
        assert_eq!(log.contains("queue_urls_differ"), warning.is_some(), "{log}");
        assert!(log.contains(warning.unwrap_or_default()), "{log}");
    }
}

#[test]
fn members_of_a_kafka_group_get_only_the_topics_in_their_own_urls() {
    let kafka = servers::kafka().unwrap();
    let [common, own] = [(); 2].map(|()| kafka.fresh_topic(4, &[]).unwrap());
    let url =
        |topics: &str| format!("{}/{topics}?group={common}&id_header=id&order=topic", kafka.url());
    let queue = |topics: &str, topic: &str| {
        Queue::new(String::new(), url(topics), ["kafka", &kafka.hosts(), topic])
    };
    let both = queue(&format!("{common},{own}"), &own);
    let only_common = queue(&common, &common);

    let folder = Folder::with_store();
    only_common.worker(&folder, "email", ">").stop();
    let mut workers = vec![both.worker(&folder, "billing", ">")];

    let ids = Vec::from_iter((0..RECORDS).map(|number| number.to_string()));
    both.produce(&ids);
    only_common.produce(&ids);
    until("billing has read both topics", || {
        serve(&mut workers);
        [&own, &common].map(|topic| handled(&folder, "billing", topic)) == [RECORDS; 2]
    });

    workers.push(only_common.worker(&folder, "email", ">"));
    until("email has handled its topic", || {
        serve(&mut workers);
        handled(&folder, "email", &common) == RECORDS && statuses(&folder)[1]["waiting"] == 0
    });
    assert_eq!(handled(&folder, "email", &own), 0);
}
