//! Holds the Rust code to `clients/vectors.json`, as the client libraries' tests hold them.
#![cfg(feature = "webhook")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::collections::{BTreeMap, HashMap};

use hyper::HeaderMap;
use sendoff::time::{Clock, Timestamp};
use sendoff::webhook::{WebhookOptions, WebhookPublisher, WebhookSecret, read_delivery};
use sendoff::{Message, Publisher, Result};
use sendoff_core::message::StoredMessage;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

fn vectors() -> Value {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/vectors.json");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

fn cases(group: &str) -> Vec<Value> {
    let cases = vectors()[group].as_array().unwrap().clone();
    assert!(!cases.is_empty(), "{group}");
    cases
}

fn text(value: &Value) -> String {
    match value["times"].as_u64() {
        Some(times) => text(&value["repeat"]).repeat(usize::try_from(times).unwrap()),
        None => value.as_str().unwrap().to_owned(),
    }
}

fn pairs<T: FromIterator<(String, String)>>(object: &Value) -> T {
    let entries = object.as_object().into_iter().flatten();
    entries.map(|(name, value)| (name.clone(), text(value))).collect()
}

fn bytes(hex: &Value) -> Vec<u8> {
    let hex = text(hex);
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn build(fields: &Value, body: Vec<u8>) -> Result<Message> {
    let builder = Message::builder(text(&fields["source"]), text(&fields["topic"]))
        .id(text(&fields["id"]))
        .headers(pairs(&fields["headers"]))
        .body(body);
    if fields["key"].is_null() {
        builder.build()
    } else {
        builder.key(text(&fields["key"])).build()
    }
}

fn assert_error<T>(case: &Value, result: &Result<T>) {
    let code = result.as_ref().err().map(|error| error.kind().as_str());
    assert_eq!(code, case["error"].as_str(), "{}", case["name"]);
}

/// Accepts one request, and returns the headers that depend on the message.
async fn receive(listener: &TcpListener) -> BTreeMap<String, String> {
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
    }
    let fields = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    let mut headers: BTreeMap<String, String> =
        fields.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect();
    let length: usize = headers.remove("content-length").unwrap().parse().unwrap();
    stream.read_exact(&mut vec![0; length]).await.unwrap();
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
    headers.retain(|name, _| name != "host" && name != "user-agent");
    headers
}

#[test]
fn the_builder_accepts_and_refuses_the_same_messages() {
    for case in cases("messages") {
        let body = case["message"].get("body").map(text).unwrap_or_default();
        assert_error(&case, &build(&case["message"], body.into_bytes()));
    }
}

#[test]
fn times_become_the_same_microseconds() {
    for case in cases("times") {
        let time = text(&case["time"]).parse::<Timestamp>().ok();
        let microseconds = time.map(|time| time.as_microsecond().to_string());
        assert_eq!(microseconds.as_deref(), case["microseconds"].as_str(), "{case}");
    }
}

#[test]
fn the_same_secrets_are_valid() {
    for case in cases("secrets") {
        let secrets = WebhookSecret::parse_list(&text(&case["text"]));
        assert_error(&case, &secrets);
        assert_eq!(secrets.ok().map(|list| list.len() as u64), case["count"].as_u64());
    }
}

#[tokio::test]
async fn deliveries_are_decoded_encoded_and_signed_alike() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    for case in cases("deliveries") {
        let headers: HashMap<String, String> = pairs(&case["headers"]);
        let body = bytes(&case["body_hex"]);
        let decoded = read_delivery(&HeaderMap::try_from(&headers).unwrap(), body.clone());
        assert_error(&case, &decoded);
        let Ok(message) = decoded else { continue };
        assert_eq!(message, build(&case["message"], body).unwrap(), "{}", case["name"]);

        // A manual clock starts at the vectors' `now`.
        let options = WebhookOptions {
            secrets: WebhookSecret::parse_list(&text(&vectors()["secret"])).unwrap(),
            clock: Clock::manual(),
            ..WebhookOptions::default()
        };
        let publisher = WebhookPublisher::new(&url, options).unwrap();
        let publish = async { publisher.publish(&message).await.unwrap() };
        let ((), sent) = tokio::join!(publish, receive(&listener));
        assert_eq!(sent, BTreeMap::from_iter(headers), "{}", case["name"]);
    }
}

/// Unlike the builder, this keeps a record.
fn delivered(headers: &Value, body: String) -> Message {
    let stored = StoredMessage {
        id: "1",
        source: "shop",
        topic: "orders",
        key: None,
        headers: pairs(headers),
        body: body.into(),
        due_at: None,
    };
    Message::restore(stored).unwrap()
}

#[test]
fn records_are_read_and_written_as_the_clients_read_them() {
    let hex = |value: &Option<Vec<u8>>| {
        value.as_ref().map(|bytes| String::from_iter(bytes.iter().map(|b| format!("{b:02x}"))))
    };

    for case in cases("records") {
        let message = delivered(&case["headers"], String::new());
        let Some(record) = message.record() else {
            assert!(case["record"].is_null(), "{}", case["name"]);
            continue;
        };

        let headers = record.headers.iter().map(|(name, value)| json!([name, hex(value)]));
        let read = json!({
            "broker": record.broker, "topic": record.topic, "id": record.id,
            "partition": record.partition, "offset": record.offset,
            "time_ms": record.time.map(Timestamp::as_millisecond),
            "key_hex": hex(&record.key), "headers": Vec::from_iter(headers),
        });
        assert_eq!(read, case["record"]);

        let copy =
            Message::builder("shop", "t").headers(message.headers().clone()).build().unwrap();
        assert_eq!(copy.record(), None);
        assert_eq!(record.attach(copy).headers(), message.headers());
    }
}

#[test]
fn a_tombstone_has_its_header_and_no_body() {
    for case in cases("tombstones") {
        let message = delivered(&case["headers"], text(&case["body"]));
        assert_eq!(case["is_tombstone"], message.is_tombstone(), "{}", case["name"]);
    }
}

#[tokio::test]
async fn a_request_has_the_record_unless_that_would_exceed_a_servers_limits() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let secrets = WebhookSecret::parse_list(&text(&vectors()["secret"])).unwrap();
    let options = WebhookOptions { secrets, ..WebhookOptions::default() };
    let publisher = WebhookPublisher::new(&url, options).unwrap();
    let record = delivered(&cases("records")[2]["headers"], String::new()).record().unwrap();

    for (count, bytes, has_record) in
        [(1, 6_800, true), (1, 7_100, false), (84, 1, true), (85, 1, false)]
    {
        let headers = (0..count).map(|n| (format!("h{n}"), "x".repeat(bytes)));
        let message = Message::builder("shop", "t").headers(headers.collect()).build().unwrap();
        let message = record.attach(message);

        let (sent, request) = tokio::join!(publisher.publish(&message), receive(&listener));
        sent.unwrap();
        let request = HeaderMap::try_from(&HashMap::<_, _>::from_iter(request)).unwrap();
        let received = read_delivery(&request, "").unwrap();
        assert_eq!(received.record().is_some(), has_record, "{count} of {bytes} bytes");
        assert_eq!(received, message);
    }
}
