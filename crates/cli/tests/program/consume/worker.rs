//! A worker's subscriber that reads from a real broker, and moves between a worker and `sendoff consume`.

use sendoff_conformance::servers::{self, free_port};
use serde_json::{Value, json};

use super::app::App;
use super::{Fixture, stop};
use crate::program::folder::{Folder, until};
use crate::program::http;
use crate::program::monitoring::listening_port;
use crate::program::worker::{Application, TOKEN, configure, run, send, start};

fn billing_of(folder: &Folder) -> Value {
    run(folder, "subscribers")["subscribers"][0].take()
}

fn deliveries_in(folder: &Folder) -> u32 {
    let count = "SELECT count(*) FROM sendoff_outbox_delivery";
    folder.database().query_row(count, [], |row| row.get(0)).unwrap()
}

impl Fixture {
    /// The backlog's limit makes the worker leave the broker, and join it again.
    pub(super) fn a_worker_continues(&self) {
        let sender = Self { variables: self.variables.clone(), ..Self::new(self.broker.clone()) };
        send(&sender.folder, "d1 d2 d3 d4");
        sender.start(&["relay", "--once", "--to", &self.broker]).wait().ok();

        let mut command = self.folder.command(&["worker"]);
        command.envs(self.variables.clone()).env("SENDOFF_RELAY_INTAKE_BACKLOG_MAX", "2");
        let options = json!({ "broker": self.broker });
        let mut application = Application::spawn(command, &start(&options));
        application.next("ready");
        until("its backlog is full", || application.relay.err().contains("intake_full"));

        let ids = ["applied", "failed", "applied", "applied", "applied"]
            .map(|outcome| application.answer(outcome));
        assert_eq!(ids, ["d1", "d2", "d2", "d3", "d4"]);
        application.stop();
    }
}

#[test]
fn a_brokers_outage_shows_without_its_password_and_leaves_the_worker_ready() {
    let folder = Folder::with_store();
    let broker = format!("amqp://me:hush@127.0.0.1:{}", free_port().unwrap());
    let application = Application::start_with(&folder, &json!({ "broker": broker }));
    until("the outage is reported", || billing_of(&folder)["state"] == "not_reading");
    assert_eq!(billing_of(&folder)["topics"], json!(["orders.>"]));

    let port = listening_port(&application.relay);
    until("it is ready", || http::request(port, "GET", "/health/ready", b"").0 == 200);

    let page = http::text_with(port, "/console/subscribers", &http::log_in(port, TOKEN));
    assert!(page.contains("Not reading"), "{page}");

    let report = "SELECT running FROM sendoff_outbox_worker";
    let stored: String = folder.database().query_row(report, [], |row| row.get(0)).unwrap();
    for text in [stored, application.relay.err(), folder.run(&["subscribers"]).ok().out] {
        assert!(text.contains("amqp://127.0.0.1") && !text.contains("hush"), "{text}");
    }
}

#[test]
fn a_queues_message_of_another_topic_is_kept_until_a_subscriber_takes_it() {
    let host = servers::rabbitmq().unwrap();
    let broker = format!("{}?exchange=shop&create=true&connection_timeout=60000", host.url());

    let shop = Folder::with_store();
    run(&shop, "send --source shop --topic refunds --key a --id a0 a-body");
    send(&shop, "a1");
    shop.run(&["relay", "--once", "--to", &format!("{broker}&queue=billing")]).ok();

    let folder = Folder::with_store();
    let options = json!({ "broker": broker });
    let mut application = Application::start_with(&folder, &options);
    assert_eq!(application.answer("applied"), "a1");

    let kept = || folder.run(&["quarantine", "list", "--inbox", "--json"]).ok().out;
    until("the refund is kept", || kept().contains("no_route"));
    application.stop();

    let options = json!({ "broker": broker, "topics": ["refunds"] });
    let mut application = Application::start_with(&folder, &options);
    run(&folder, "quarantine requeue --inbox --all");
    assert_eq!(application.answer("applied"), "a0");
}

#[test]
fn a_subscriber_of_several_kafka_topics_reads_nothing_and_says_why() {
    let folder = Folder::with_store();
    let broker = format!("kafka://127.0.0.1:{}/orders.placed,orders.paid", free_port().unwrap());
    let _application = Application::start_with(&folder, &json!({ "broker": broker }));

    until("it is refused", || billing_of(&folder)["state"] == "not_reading");
    assert!(billing_of(&folder).to_string().contains("order=topic"));
}

#[test]
fn an_invalid_broker_is_refused_by_name() {
    let folder = Folder::with_store();
    for broker in
        ["kafka://me:hush@127.0.0.1:1", "http://me:hush@127.0.0.1:1", "kafak://me:hush@a", ""]
    {
        let options = json!({ "broker": broker });
        let output = Application::spawn(folder.command(&["worker"]), &start(&options)).relay.wait();

        let text = output.out + &output.err;
        assert_eq!(output.code, 2, "{text}");
        assert!(text.contains("broker of subscriber") && !text.contains("hush"), "{text}");
    }
}

/// The steps of "Move a subscriber behind a broker" in `docs/operations/scale.md`.
#[test]
fn a_moved_subscriber_gets_no_superseded_update() {
    let (_nats, fixture) = Fixture::on_nats();
    let folder = &fixture.folder;
    configure(folder, "");
    send(folder, "a1 a2");

    let options = json!({ "latest": true, "wait_ms": 1_000 });
    let mut application = Application::start_with(folder, &options);
    assert_eq!(application.answer("applied"), "a2");
    until("it has no deliveries", || deliveries_in(folder) == 0);

    application.stop();
    send(folder, "a3");
    assert_eq!(deliveries_in(folder), 0);
    run(folder, "subscribers remove billing");

    let app = App::start(folder, fixture.port, |_, _| (true, 204));
    let _relay = fixture.start(&["relay", "--to", &fixture.broker]);
    let consumer = fixture.consume(&[]);

    until("the new update arrives", || !app.effects().is_empty());
    assert_eq!(stop(consumer)["handled"], 1);
    assert_eq!(app.requests()[0].0["sendoff-id"], "a3");
}
