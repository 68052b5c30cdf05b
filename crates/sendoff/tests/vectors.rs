//! Holds the Rust code to `clients/vectors.json`, as the client libraries' tests hold them.
#![cfg(feature = "webhook")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::collections::{BTreeMap, HashMap};

use hyper::HeaderMap;
use sendoff::time::{Clock, Timestamp};
use sendoff::webhook::{WebhookOptions, WebhookPublisher, WebhookSecret, read_delivery};
use sendoff::{Message, Publisher, Result};
use serde_json::Value;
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
