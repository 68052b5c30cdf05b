//! BabelQueue's Python SDK as consumer and producer.

use std::process::Command;

use sendoff_conformance::servers::{python, rabbitmq};
use sendoff_core::{Message, Publisher};
use serde_json::{Value, json};

use super::client::{decoded, publisher};
use super::consume::{next, subscribe};

#[tokio::test]
async fn the_python_sdk_reads_our_envelope_and_we_read_its_reply() {
    let host = rabbitmq().unwrap();
    for queue in ["jobs", "copy"] {
        host.queue(queue, "jobs", &json!({})).unwrap();
    }
    let envelope = json!({
        "job": "urn:babel:orders:created",
        "trace_id": "7b3f9c2a-e41d-4f88-9b2a-1c0d5e6f7a8b",
        "data": {"name": "Zo\u{eb}"},
        "meta": {"id": "m-1", "queue": "jobs", "lang": "rust", "schema_version": 1, "created_at": 1_749_132_727_000_i64},
        "attempts": 1,
    });
    let message =
        Message::builder("shop", "jobs").header("bq-attempts", "1").body(envelope.to_string());
    publisher(&host.url(), "").publish(&message.build().unwrap()).await.unwrap();

    let mut sdk = Command::new(python("babelqueue").unwrap());
    let output = sdk.args(["-c", include_str!("sdk.py"), &host.url()]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let reply = decoded(next(&subscribe(&host.url(), "")).await.content);
    assert_eq!((reply.source(), reply.id().as_bytes()), ("babelqueue", &output.stdout[..]));
    assert_eq!(reply.headers().get("amqp-type"), Some("urn:babel:orders:billed"));
    assert_eq!(reply.headers().get("x-attempts"), Some("0"));
    assert_eq!(serde_json::from_slice::<Value>(reply.body()).unwrap()["data"], envelope["data"]);
}
