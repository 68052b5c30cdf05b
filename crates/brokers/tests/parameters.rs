//! Each parameter of a broker's URL gets a warning exactly where the manual says it has no effect.
#![cfg(all(
    feature = "kafka",
    feature = "nats",
    feature = "rabbitmq",
    feature = "redis",
    feature = "sqs"
))]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::collections::BTreeSet;

use sendoff_amazon::{AmazonOptions, Credentials};
use sendoff_brokers::target_drivers;
use sendoff_conformance::servers::Authority;
use sendoff_core::backend::Options;
use tracing::instrument::WithSubscriber;

use crate::consumer::billing;

const MANUAL: &str = include_str!("../../../docs/reference/broker-parameters.md");

/// Each broker's heading and URL. Opening one does not connect.
const BROKERS: [(&str, &str); 5] = [
    ("Kafka", "kafkas://127.0.0.1:1/orders"),
    ("NATS", "tls://127.0.0.1:1/ORDERS"),
    ("RabbitMQ", "amqps://127.0.0.1:1/shop"),
    ("Redis", "rediss://127.0.0.1:1"),
    ("SQS", "sqs://eu-central-1/orders"),
];

#[derive(Debug, Clone, Copy)]
enum Role {
    Publishing,
    Consuming,
}

struct Row {
    names: Vec<&'static str>,
    effects: [(Role, &'static str); 2],
}

fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

fn rows(broker: &str) -> Vec<Row> {
    let section = MANUAL.split("\n## ").find(|section| section.starts_with(broker)).unwrap();
    let row = |line: &'static str| {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let effects = [(Role::Publishing, cells[2]), (Role::Consuming, cells[3])];
        Row { names: quoted(cells[1]), effects }
    };
    section.lines().filter(|line| line.starts_with("| `")).map(row).collect()
}

/// A valid setting of the parameter, with the others that it cannot be without. `pem` is a file.
fn example(name: &str, pem: &str) -> String {
    let value = match name {
        "cert" | "key" => return format!("cert={pem}&key={pem}"),
        "sentinel_user" | "sentinel_password" => {
            return "sentinel=main&sentinel_user=app&sentinel_password=hush".to_owned();
        }
        _ if name.contains('=') => return name.to_owned(),
        "ca" | "credentials" | "nkey" => pem,
        "check_durability" | "create" | "discover" | "shared" | "tls_first" => "true",
        "check.crcs" | "enable.idempotence" | "produce.offset.report" => "true",
        "ack_wait" | "connect_timeout" => "1s",
        "acks" | "request.required.acks" => "all",
        "auth_mechanism" => "plain",
        "auto.offset.reset" => "latest",
        "binding" => "babelqueue",
        "compression.codec" | "compression.type" => "gzip",
        "compression.level" | "replicas" => "3",
        "group.protocol" => "classic",
        "group.protocol.type" => "consumer",
        "isolation.level" => "read_committed",
        "management" => "http://127.0.0.1:1",
        "order" => "topic",
        "other_topics" => "drop",
        "owner" => "any",
        "partition.assignment.strategy" => "range",
        "partitioner" => "murmur2_random",
        "queue.buffering.backpressure.threshold" => "1",
        "share.acknowledgement.mode" => "implicit",
        "fetch.max.bytes" | "max.poll.interval.ms" => "2000000",
        _ => "1000",
    };
    format!("{name}={value}")
}

/// Opens the URL as the commands and the worker do, and returns whether `name` gets a warning.
async fn warns_of(name: &str, role: Role, base: &str, query: &str) -> bool {
    let mut url = format!("{base}?{query}");
    if base.starts_with("redis") {
        url = match name {
            "stream" => url,
            "binding" => format!("{url}&queue=orders"),
            "queue" => format!("{url}&binding=babelqueue"),
            _ => format!("{url}&stream=orders"),
        };
    }

    let options = Options::default().with_extension(AmazonOptions {
        endpoint: Some("http://127.0.0.1:1".to_owned()),
        credentials: Some(Credentials::new("test", "test", None, None, "test")),
        ..AmazonOptions::default()
    });
    let open = async {
        let driver = target_drivers().driver(&url).unwrap();
        match role {
            Role::Publishing => driver.open(&url, &options).map(drop),
            Role::Consuming => {
                driver.subscriber().unwrap().subscribe(&url, &billing(), &options).await.map(drop)
            }
        }
    };

    let log = tempfile::NamedTempFile::new().unwrap();
    let logger = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    let opened = open.with_subscriber(logger.with_writer(log.reopen().unwrap()).finish()).await;
    assert!(opened.is_ok(), "{role:?} {url}: {opened:?}");

    std::fs::read_to_string(log.path()).unwrap().contains(&format!("`{name}` has no effect"))
}

async fn check(name: &str, role: Role, effect: &str, base: &str, pem: &str) {
    assert!(matches!(effect, "Yes" | "No") || effect.starts_with("With `"), "{effect}");
    let needed = quoted(effect);
    let query = |without: Option<&str>| {
        let given = needed.iter().copied().filter(|other| Some(*other) != without).chain([name]);
        Vec::from_iter(given.map(|name| example(name, pem))).join("&")
    };

    let warns = warns_of(name, role, base, &query(None)).await;
    assert_eq!(warns, effect == "No", "{role:?} {base} with `{name}`");

    for missing in &needed {
        let warns = warns_of(name, role, base, &query(Some(missing))).await;
        assert!(warns, "{role:?} {base} with `{name}`, but without `{missing}`");
    }
}

#[tokio::test]
async fn a_parameter_gets_a_warning_where_the_manual_says_that_it_has_no_effect() {
    let identity = Authority::new().unwrap().certify(&["127.0.0.1"]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, identity.certificate + &identity.key).unwrap();
    let pem = file.path().display().to_string();

    for (broker, base) in BROKERS {
        let rows = rows(broker);
        assert!(!rows.is_empty(), "{broker}");

        for row in rows {
            for (role, effect) in row.effects {
                for name in &row.names {
                    check(name, role, effect, base, &pem).await;
                }
            }
        }
    }
}

#[tokio::test]
async fn a_prefix_or_a_false_create_does_not_hide_a_warning() {
    let [(_, kafka), (_, nats), ..] = BROKERS;
    let name = "topic.auto.offset.reset";
    assert!(warns_of(name, Role::Publishing, kafka, &format!("{name}=latest")).await);
    assert!(warns_of("replicas", Role::Consuming, nats, "create=false&replicas=3").await);
}

#[test]
fn the_manual_lists_every_parameter_that_a_url_accepts() {
    // Kafka passes unknown parameters to librdkafka, and so has no list.
    for (broker, base) in &BROKERS[1..] {
        let mut queries = vec!["unknown=1"];
        if *broker == "Redis" {
            queries.push("unknown=1&sentinel=main&binding=babelqueue");
        }

        let driver = target_drivers().driver(base).unwrap();
        let refusal = |query| driver.address(&format!("{base}?{query}")).unwrap_err().to_string();
        let refusals = String::from_iter(queries.into_iter().map(refusal));

        let documented = BTreeSet::from_iter(rows(broker).into_iter().flat_map(|row| row.names));
        assert_eq!(BTreeSet::from_iter(quoted(&refusals)), documented, "{broker}");
    }
}
