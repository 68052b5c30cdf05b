//! Sections on what a consumer does with a delivery.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use sendoff_formats::babelqueue::app::{App, AppOptions, UnknownUrnStrategy};
use sendoff_formats::babelqueue::gate::{self, Gate, Native};
use sendoff_formats::babelqueue::transport::{Headers, Transport};
use sendoff_formats::babelqueue::{Envelope, trace};
use sendoff_formats::json::Json;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Suite, sections, text};
use crate::babelqueue::app::Broker;

sections! {
    sqs_gate: "/sqs/schema_version_gate" => gated,
    asb_gate: "/asb/schema_version_gate" => gated,
    pulsar_gate: "/pulsar/schema_version_gate" => gated,
    kafka_gate: "/kafka/schema_version_gate" => gated,
    artemis_gate: "/artemis/schema_version_gate" => gated,
    version_gate_sqs: "/version_gate_sqs" => later_version,
    version_gate_asb: "/version_gate_asb" => later_version,
    poison_dlq: "/poison_dlq" => poison,
    traceparent: "/traceparent" => parent,
}

fn gated(_: &Suite, case: &Value) {
    let version = match &case["value"] {
        Value::Null => Native::Absent,
        Value::String(version) => Native::Text(version),
        _ if case["value_type"] == "float" => Native::Other,
        other => other.as_i64().map_or(Native::Other, |version| Native::Integer(version.into())),
    };
    assert_eq!(gate::check(version) == Gate::Decode, case["expect"] == "decode");
}

/// Delivers one message on `orders` and returns the dead letters.
#[tokio::main(flavor = "current_thread")]
async fn deliver(
    broker: &Broker,
    options: AppOptions,
    body: &Bytes,
    headers: &Headers,
) -> Vec<Bytes> {
    broker.inner.clone().publish_with_headers("orders", body, headers).await.unwrap();
    let options = AppOptions { queue: "orders".into(), ..options };
    assert_eq!(App::with_options(broker.clone(), options).drain(0).await.unwrap(), 1);
    broker.inner.bodies("orders.dlq")
}

fn later_version(suite: &Suite, case: &Value) {
    let on_unknown_urn = match case["on_unknown_urn"].as_str() {
        Some("delete") => UnknownUrnStrategy::Delete,
        Some("release") => UnknownUrnStrategy::Release,
        Some("dead_letter") => UnknownUrnStrategy::DeadLetter,
        _ => UnknownUrnStrategy::Fail,
    };
    let mut headers = Headers::from([(gate::PROPERTY.into(), "2".into())]);
    headers.extend(case["bq_attempts"].as_str().map(|count| ("bq-attempts".into(), count.into())));
    for body in suite.manifest["version_gate_sqs"]["incoming_bodies"].as_array().unwrap() {
        let body = Bytes::from(text(&body["body"]).to_owned());
        let refuses = if case["dlq_write"] == "fails" { "orders.dlq" } else { "" };
        let broker = Broker { refuses, ..Broker::default() };
        let dead_letter = case["dead_letter"] == "on";
        let options = AppOptions { on_unknown_urn, dead_letter, ..AppOptions::default() };
        let dead = deliver(&broker, options, &body, &headers);
        let outcome = match broker.asked().join(", ").as_str() {
            "" => "native",
            "ack orders" => "ack",
            "publish orders.dlq" => "unsettled",
            "publish orders.dlq, ack orders" if dead == [body] => "dlq_raw",
            other => panic!("{other}"),
        };
        assert_eq!(case["expect"]["outcome"], outcome);
    }
}

fn poison(_: &Suite, case: &Value) {
    let body = match case["body"].as_str() {
        Some(body) => body.as_bytes().to_vec(),
        None => BASE64_STANDARD.decode(text(&case["body_base64"])).unwrap(),
    };
    let options = AppOptions::default();
    let record = deliver(&Broker::default(), options, &body.into(), &Headers::new()).remove(0);
    let record = str::from_utf8(&record).unwrap();
    let mut members: BTreeMap<&str, &RawValue> = serde_json::from_str(record).unwrap();
    let block = serde_json::to_value(members.remove("dead_letter")).unwrap();
    assert_eq!((text(&block["reason"]), text(&block["original_queue"])), ("poison", "orders"));
    let expect = &case["expect"];
    if expect["shape"] == "splice_or_wrapper" && !members.contains_key("raw") {
        let list = |name: &str| expect[name].as_array().unwrap().iter().map(text);
        assert!(list("splice_literals").all(|literal| record.contains(literal)));
        assert!(members.into_keys().eq(list("splice_keys").collect::<BTreeSet<_>>()));
    } else {
        assert_eq!(serde_json::to_value(members).unwrap(), expect["record"]);
    }
}

fn parent(_: &Suite, case: &Value) {
    let envelope = Envelope::make("urn:a", Json::Null, "", case["trace_id"].as_str()).unwrap();
    let header = case["traceparent"].as_str().map(|value| ("traceparent".into(), value.into()));
    let parent = trace::parent(&envelope, &header.into_iter().collect()).to_string();
    let (parts, expect) = (parent.split('-').collect::<Vec<_>>(), &case["expect"]);
    assert_eq!(expect["trace_id_hex"], parts[1]);
    if expect["source"] == "traceparent" {
        assert_eq!(parts[2..], [text(&expect["parent_span_id"]), text(&expect["flags"])]);
    }
}
