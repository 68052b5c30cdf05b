//! What handlers get of other producers' records, and a second try for those that did not decode.

use std::process::Command;

use aws_sdk_sqs::types::MessageAttributeValue;
use sendoff_conformance::servers::{self, Nats, Redis};
use sendoff_core::Message;
use sendoff_core::message::{BrokerRecord, Headers};
use serde_json::{Value, json};

use super::app::App;
use super::{Fixture, RECORD_IN_REQUEST, sqs_client, stop};
use crate::program::folder::{Process, until};
use crate::program::worker::{Application, run, start};

const BINARY: &[u8] = b"\0\xff\xfe";

fn produce(arguments: &[&str]) {
    let mut python = Command::new(servers::python("babelqueue").unwrap());
    python.args(["-c", include_str!("producers.py")]).args(arguments);
    Process::spawn(python).wait().ok();
}

fn publish_to_nats(nats: &Nats, headers: async_nats::HeaderMap) {
    tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(async {
        let stream = async_nats::jetstream::new(async_nats::connect(nats.url()).await.unwrap());
        let sent = stream.publish_with_headers("ORDERS.placed", headers, "x".into()).await;
        sent.unwrap().await.unwrap();
    }));
}

fn send_to_sqs(queue: &str, filler_bytes: usize) {
    let filler = MessageAttributeValue::builder().data_type("String");
    let filler = filler.string_value("x".repeat(filler_bytes)).build().unwrap();

    tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(async {
        let client = Box::pin(sqs_client()).await;
        let found = Box::pin(client.get_queue_url().queue_name(queue).send()).await.unwrap();
        let request = client
            .send_message()
            .set_queue_url(found.queue_url)
            .message_group_id("b")
            .message_deduplication_id(filler_bytes.to_string())
            .message_attributes("filler", filler)
            .message_body("x");
        Box::pin(request.send()).await.unwrap();
    }));
}

fn record_of(message: &Value) -> BrokerRecord {
    let headers = Headers::from_json(message["headers"].to_string().as_bytes()).unwrap();
    BrokerRecord::from_headers(&headers).unwrap()
}

fn time_ms(record: &BrokerRecord) -> i64 {
    record.time.unwrap().as_millisecond()
}

impl Fixture {
    fn on_redis(parameters: &str) -> (Redis, Self) {
        let redis = Redis::start().unwrap();
        let url = format!("{}?stream=orders&connect_timeout=60s{parameters}", redis.url());
        (redis, Self::new(url))
    }

    fn worker(&self, topic: &str) -> Application {
        let mut command = self.folder.command(&["worker"]);
        command.envs(self.variables.clone());

        let options = json!({ "broker": self.broker, "topics": [topic] });
        let mut application = Application::spawn(command, &start(&options));
        application.next("ready");
        application
    }

    /// The errors of the entries that are in the inbox's quarantine and not requeued.
    fn quarantine(&self) -> Vec<String> {
        let database = self.folder.database();
        let all = "SELECT error FROM sendoff_inbox_quarantine WHERE requeued_at IS NULL ORDER BY n";
        let mut query = database.prepare(all).unwrap();
        query.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }

    fn requeue_all(&self) {
        let requeued = run(&self.folder, "messages requeue --inbox --all");
        assert_eq!(requeued["messages"], 1, "{requeued}");
    }

    fn await_empty_quarantine(&self) {
        let count = "SELECT count(*) FROM sendoff_inbox_quarantine";
        until("the quarantine is empty", || {
            self.folder.database().query_row(count, [], |row| row.get(0)) == Ok(0)
        });
    }

    /// Release 0.1.6 kept no more than this of an undecodable record.
    fn quarantine_as_released(&self, source: &str, id: &str, topic: &str, body: &str) {
        let insert = "INSERT INTO sendoff_inbox_quarantine
                (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at)
            VALUES ('billing', ?1, ?2, 'undecodable:' || ?3, '{}', CAST(?4 AS BLOB), 'undecodable', 'old', 0, 1)";
        self.folder.database().execute(insert, [source, id, topic, body]).unwrap();
    }

    /// An entry of release 0.1.6 reaches the handler with what it has.
    fn retries_a_released_entry(&self, worker: &mut Application, source: &str, topic: &str) {
        self.quarantine_as_released(source, "7-1", topic, "old");
        self.requeue_all();

        let message = worker.handle("applied");
        let seen = [&message["source"], &message["id"], &message["topic"], &message["body"]];
        assert_eq!(seen, [source, "7-1", topic, "b2xk"]);
        self.await_empty_quarantine();
    }

    /// The quarantine has one record, whose error has this text before and after a retry.
    fn returns_to_the_quarantine(&self, error: &str) {
        until("it is quarantined", || self.quarantine().iter().any(|it| it.contains(error)));
        self.requeue_all();

        until("it is quarantined again", || !self.quarantine().is_empty());
        let errors = self.quarantine();
        assert!(errors.len() == 1 && errors[0].contains(error), "{errors:?}");
        self.folder.database().execute_batch("DELETE FROM sendoff_inbox_quarantine").unwrap();
    }
}

#[test]
fn a_kafka_record_keeps_its_raw_key_headers_position_and_time() {
    let kafka = servers::kafka().unwrap();
    let topic = kafka.fresh_topic(1, &[("retention.ms", "-1")]).unwrap();
    produce(&["kafka_records", &kafka.hosts(), &topic]);
    let fixture = Fixture::new(format!("{}/{topic}?group={topic}", kafka.url()));
    let mut worker = fixture.worker(">");

    let message = worker.handle("applied");
    assert_eq!(message["id"], "0-0-1767225600123");
    assert_eq!(message["key"].as_str().unwrap().len(), 1024);
    assert_eq!([&message["headers"]["a"], &message["headers"]["seal"]], ["last", "%00%FF%FE"]);

    let record = record_of(&message);
    assert_eq!((&record.topic, record.partition, record.offset), (&topic, Some(0), Some(0)));
    assert_eq!(time_ms(&record), 1_767_225_600_123);
    assert_eq!(record.key, Some(BINARY.repeat(500)));
    let headers =
        Vec::from_iter(record.headers.iter().map(|(name, value)| (&**name, value.as_deref())));
    let [first, last] = [&b"first"[..], b"last"].map(Some);
    assert_eq!(headers, [("a", first), ("seal", Some(BINARY)), ("nothing", None), ("a", last)]);

    let tombstone = worker.handle("applied");
    assert_eq!(tombstone["headers"]["kafka-tombstone"], "true");
    assert_eq!(record_of(&tombstone).offset, Some(1));

    fixture.returns_to_the_quarantine("Sendoff-Source");
    fixture.retries_a_released_entry(&mut worker, &format!("kafka:{topic}"), &topic);
}

#[test]
fn a_derived_kafka_record_matches_both_of_its_topics() {
    let kafka = servers::kafka().unwrap();
    let [source, derived] = [(); 2].map(|()| kafka.fresh_topic(1, &[]).unwrap());
    Fixture::new(format!("{}/{source}?delivery.timeout.ms=60000", kafka.url())).publish(&["a"], 1);
    produce(&["kafka_derived", &kafka.hosts(), &source, &derived]);

    let cases = [
        ("orders", "orders", "a"),
        (">", "orders", "a"),
        (derived.as_str(), derived.as_str(), "customer-7"),
    ];
    for (group, (pattern, topic, key)) in cases.into_iter().enumerate() {
        let fixture = Fixture::new(format!("{}/{derived}?group={derived}-{group}", kafka.url()));
        let message = fixture.worker(pattern).handle("applied");
        assert_eq!([&message["topic"], &message["key"]], [topic, key], "{pattern}");
    }
}

#[test]
fn a_redis_entry_needs_no_body() {
    let (redis, fixture) = Fixture::on_redis("&key_header=customer");
    produce(&["redis_entries", &redis.url()]);
    let mut worker = fixture.worker("orders");

    let mut messages = [(); 2].map(|()| worker.handle("applied"));
    messages.sort_by_key(|message| message["id"].to_string());
    let [plain, binary] = messages;
    assert_eq!([&plain["id"], &plain["key"]], ["1893456000123-0", "ada"]);
    assert_eq!(time_ms(&record_of(&plain)), 1_893_456_000_123);
    assert_eq!(record_of(&plain).header("order"), Some(&b"7"[..]));
    assert_eq!(record_of(&binary).header("__data__"), Some(&BINARY.repeat(30_000)[..]));
    assert_eq!(record_of(&binary).header("%FF"), Some(&b""[..]));

    fixture.retries_a_released_entry(&mut worker, "redis:orders", "orders");
}

#[test]
fn consume_posts_a_redis_entrys_fields_as_json_and_retries_an_undecodable_one() {
    let (redis, fixture) = Fixture::on_redis("");
    let app = App::start(&fixture.folder, fixture.port, |_, _| (true, 204));
    produce(&["redis_entries", &redis.url()]);
    produce(&["redis_fields", &redis.url(), "body", "x", "Sendoff-Id", "1"]);
    let consumer = fixture.consume(&[]);

    until("both are applied", || app.effects().len() == 2);
    let mut requests = app.requests();
    requests.sort_by_key(|(_, body)| body.len());
    let bodies = requests.iter().map(|(_, body)| serde_json::from_str::<Value>(body).unwrap());
    let binary = json!({ "__data__": { "base64": "AP/+".repeat(30_000) }, "%FF": "" });
    assert_eq!(Vec::from_iter(bodies), [json!({ "order": "7", "customer": "ada" }), binary]);

    // The second record would exceed the header limit of most servers.
    assert!(requests[0].0.contains_key(RECORD_IN_REQUEST));
    assert!(!requests[1].0.contains_key(RECORD_IN_REQUEST));
    until("it says so", || consumer.err().contains("without its broker's record"));

    fixture.returns_to_the_quarantine("Sendoff-Source");
    fixture.quarantine_as_released("redis:orders", "7-1", "orders", r#"{"old":"1"}"#);
    fixture.requeue_all();
    fixture.await_empty_quarantine();
    assert_eq!(app.effects()[2..], [r#"{"old":"1"}"#]);
    stop(consumer);
}

#[test]
fn a_retry_decodes_with_the_corrected_url_and_never_drops_the_record() {
    let (redis, mut fixture) = Fixture::on_redis("&id_header=note");
    produce(&["redis_fields", &redis.url(), "body", "x", "note", "a\tb", "event", "e-1"]);
    let worker = fixture.worker("orders");
    until("it is quarantined", || fixture.quarantine().len() == 1);
    worker.stop();

    fixture.broker = fixture.broker.replace("=note", "=event");
    run(&fixture.folder, "subscribers remove billing");
    let worker = fixture.worker("payments");
    fixture.requeue_all();
    until("it returns", || fixture.quarantine().concat().contains("does not take the topic"));
    worker.stop();

    let mut worker = fixture.worker("orders");
    fixture.requeue_all();
    let message = worker.handle("applied");
    assert_eq!([&message["id"], &message["headers"]["note"]], ["e-1", "a\tb"]);
    fixture.await_empty_quarantine();
}

#[test]
fn a_duplicate_at_another_position_is_one_entry_of_the_quarantine() {
    let (redis, mut fixture) = Fixture::on_redis("&id_header=event&key_header=event");
    fixture.variables.push(("SENDOFF_CONSUME_CONTINUE_AFTER_QUARANTINE", "true".to_owned()));
    let _app = App::start(&fixture.folder, fixture.port, |_, _| (false, 422));
    for body in ["x", "x", "y", "y"] {
        produce(&["redis_fields", &redis.url(), "body", body, "event", "e-1"]);
    }

    let consumer = fixture.consume(&[]);
    until("all are rejected", || consumer.err().matches("inbox_quarantined").count() == 4);
    assert_eq!(fixture.quarantine().len(), 2);
}

#[test]
fn a_rabbitmq_message_may_have_binary_properties() {
    let host = servers::rabbitmq().unwrap();
    host.queue("orders", "#", &json!({})).unwrap();
    produce(&["rabbitmq_binary", &host.url()]);
    let fixture = Fixture::new(format!("{}?queue=orders&connection_timeout=60000", host.url()));
    let mut worker = fixture.worker("orders");

    let mut messages = [(); 2].map(|()| worker.handle("applied"));
    messages.sort_by_key(|message| message["source"].to_string());
    let [bare, message] = messages;
    assert_eq!(record_of(&bare).header("amqp-correlation-id"), Some(BINARY));

    assert_eq!([&message["source"], &message["id"]], ["shop", "%FF%31"]);
    let headers = ["content-type", "tenant", "amqp-correlation-id"];
    assert_eq!(headers.map(|name| &message["headers"][name]), ["text/plain", "acme", "%00%FF%FE"]);

    let record = record_of(&message);
    assert_eq!(record.header("amqp-correlation-id"), Some(BINARY));
    assert_eq!(record.header("route"), Some(&br#"["a",1]"#[..]));
    assert_eq!(time_ms(&record), 1_893_456_000_000);

    fixture.returns_to_the_quarantine("Sendoff-Source");
    fixture.retries_a_released_entry(&mut worker, "orders", "orders");
}

#[test]
fn a_message_from_a_delay_queue_also_matches_its_original_routing_key() {
    let host = servers::rabbitmq().unwrap();
    host.queue("work", "nothing", &json!({})).unwrap();

    for topic in ["orders.placed", "work"] {
        // Each round has a database of its own.
        let parameters = "queue=work&owner=any&key_header=customer&connection_timeout=60000";
        let fixture = Fixture::new(format!("{}?{parameters}", host.url()));
        produce(&["rabbitmq_delayed", &host.url()]);

        let mut worker = fixture.worker(topic);
        let message = worker.handle("applied");
        assert_eq!([&message["topic"], &message["key"]], [topic, "ada"]);
        worker.stop();
    }
}

#[test]
fn a_nats_message_has_its_sequence_number_and_cannot_forge_a_record() {
    let (nats, fixture) = Fixture::on_nats();
    fixture.publish(&["a"], 1);
    let mut worker = fixture.worker(">");
    assert_eq!(record_of(&worker.handle("applied")).offset, Some(1));

    let mut headers = async_nats::HeaderMap::new();
    for (name, value) in [("a", "first"), ("a", "last"), ("sendoff-record", "forged")] {
        headers.append(name, value);
    }
    publish_to_nats(&nats, headers.clone());

    let record = record_of(&worker.handle("applied"));
    assert_eq!((&*record.broker, &*record.topic), ("nats", "ORDERS.placed"));
    assert!(record.offset == Some(2) && time_ms(&record) > 1_700_000_000_000);
    let values = ["first", "last"].map(|value| ("a".to_owned(), Some(value.into())));
    assert_eq!(record.headers, values);

    headers.append("ce-specversion", "1.0");
    headers.append("ce-subject", "%FF");
    publish_to_nats(&nats, headers);
    fixture.returns_to_the_quarantine("CloudEvents attribute");
    fixture.retries_a_released_entry(&mut worker, "nats:ORDERS", "ORDERS.placed");
}

#[test]
fn an_sqs_message_has_a_record_that_counts_against_no_limit() {
    let fixture = Fixture::on_sqs();
    fixture.publish(&["a"], 1);
    let mut worker = fixture.worker(">");

    let record = record_of(&worker.handle("applied"));
    assert_eq!((&*record.broker, record.key.as_deref()), ("sqs", Some(&b"a"[..])));
    assert!(record.id.is_some() && time_ms(&record) > 1_700_000_000_000);
    assert_eq!(record.header("sendoff-topic"), Some(&b"orders"[..]));

    let queue = record.topic;
    let at_the_limit = (64 << 10) - "filler".len();
    send_to_sqs(&queue, at_the_limit);
    assert_eq!(record_of(&worker.handle("applied")).header("filler").unwrap().len(), at_the_limit);

    send_to_sqs(&queue, at_the_limit + 1);
    fixture.returns_to_the_quarantine("the limit is 65536");
    fixture.retries_a_released_entry(&mut worker, &format!("sqs:{queue}"), &queue);
}

#[test]
fn a_record_that_was_written_into_the_outbox_reaches_nobody() {
    let fixture = Fixture::new(String::new());
    let forged = BrokerRecord::new("kafka", "orders").attach(
        Message::builder("shop", "orders.placed").header("tenant", "acme").build().unwrap(),
    );
    let send = |id: &str| {
        let insert = "INSERT INTO sendoff_outbox (id, source, topic, headers, body)
                      VALUES (?1, 'shop', 'orders.placed', ?2, x'')";
        fixture.folder.database().execute(insert, [id, &forged.headers().to_json()]).unwrap();
    };

    send("1");
    fixture.start(&["relay", "--once", "--to", "file:out.jsonl"]).wait().ok();
    assert_eq!(fixture.folder.deliveries("out.jsonl")[0]["headers"], json!({ "tenant": "acme" }));

    let mut worker = Application::start(&fixture.folder);
    send("2");
    assert_eq!(worker.handle("applied")["headers"], json!({ "tenant": "acme" }));
}
