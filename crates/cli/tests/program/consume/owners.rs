//! Two databases whose subscribers have the same name, and so the same group or queue by default.

use sendoff_conformance::servers::{self, Nats, Redis};
use serde_json::json;

use crate::program::folder::{Folder, until};
use crate::program::worker::{Application, run, send};

const REFUSAL: &str = "belongs to another database";

fn only_the_owner_reads(broker: &str) {
    let shop = Folder::with_store();
    let publish = |id| {
        send(&shop, id);
        shop.run(&["relay", "--once", "--to", broker]).ok();
    };
    let start =
        |folder: &Folder, url: &str| Application::start_with(folder, &json!({ "broker": url }));

    publish("a1");
    let first = Folder::with_store();
    let mut application = start(&first, broker);
    assert_eq!(application.answer("applied"), "a1");
    application.stop();

    publish("a2");
    let second = Folder::with_store();
    let application = start(&second, broker);
    let status = || run(&second, "subscribers")["subscribers"][0].to_string();
    until("it is refused", || status().contains(REFUSAL));

    let query = "SELECT id FROM sendoff_outbox_identity";
    let id: String = second.database().query_row(query, [], |row| row.get(0)).unwrap();
    let takeover = format!("owner={id}");
    assert!(application.relay.err().contains(&takeover), "{}", application.relay.err());
    application.stop();

    let mut application = start(&second, &format!("{broker}&{takeover}"));
    assert_eq!(application.answer("applied"), "a2");
    application.stop();

    let former = start(&first, broker);
    until("the former owner is refused", || former.relay.err().contains(REFUSAL));
}

#[test]
fn on_kafka() {
    let kafka = servers::kafka().unwrap();
    let topic = kafka.fresh_topic(2, &[]).unwrap();
    only_the_owner_reads(&format!(
        "{}/{topic}?group={topic}&delivery.timeout.ms=60000",
        kafka.url()
    ));
}

#[test]
fn on_nats() {
    let nats = Nats::start().unwrap();
    only_the_owner_reads(&format!("{}/ORDERS?create=true", nats.url()));
}

#[test]
fn on_rabbitmq() {
    let host = servers::rabbitmq().unwrap();
    let parameters = "exchange=shop&queue=billing&create=true&connection_timeout=60000";
    only_the_owner_reads(&format!("{}?{parameters}", host.url()));
}

#[test]
fn on_redis() {
    let redis = Redis::start().unwrap();
    only_the_owner_reads(&format!("{}?stream=orders&connect_timeout=60s", redis.url()));
}

#[test]
fn the_status_shows_a_consumer_that_is_refused() {
    let redis = Redis::start().unwrap();
    let from = format!("{}?stream=orders&connect_timeout=60s", redis.url());
    let (first, second) = (Folder::with_store(), Folder::with_store());

    send(&first, "a1");
    first.run(&["relay", "--once", "--to", &from]).ok();
    let mut owner = Application::start_with(&first, &json!({ "broker": from }));
    assert_eq!(owner.answer("applied"), "a1");
    owner.stop();

    let to = "http://127.0.0.1:1/";
    let _consumer =
        second.start(&["consume", "--from", &from, "--to", to, "--consumer", "billing"]);
    until("the status names the refusal", || second.run(&["status"]).out.contains(REFUSAL));
}
