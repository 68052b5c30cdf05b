//! `relay`, `doctor`, `barrier consume` and `host` on Kafka, RabbitMQ and Redis.

use rustix::process::Signal;
use sendoff_conformance::servers::{self, Redis};

use super::barrier_consume::{ack, create, status, stop};
use super::folder::{Folder, until};

const MEMBERS: usize = 300;

/// Each URL is both published to and consumed from. Acknowledgements sent to `acks` complete a
/// barrier, whose continuation reaches a script through `events`.
fn end_to_end(acks: &str, events: &str) {
    let folder = Folder::with_store();
    create(&folder, "b", MEMBERS);
    let lines: String = (0..MEMBERS).map(|n| ack("b", n) + "\n").collect();
    folder.feed(&["send", "--topic", "acks", "--key", "b", "--lines"], lines.as_bytes()).ok();
    let relayed = folder.run(&["relay", "--once", "--to", acks, "--json"]).ok().json();
    assert_eq!(relayed["tally"]["settled"], MEMBERS);

    let doctor = folder.run(&["doctor", "--to", acks, "--inbox-from", acks, "--json"]);
    assert_ne!(doctor.json()["worst"], "failure", "{doctor:?}");
    let scheme = acks.split_inclusive("://").next().unwrap();
    assert!(doctor.out.contains(scheme) && doctor.out.contains("inbox-retention"), "{doctor:?}");

    folder.write("sendoff.toml", format!("store = 'sqlite:shop.db'\nacks.from = '{acks}'"));
    let consumer = folder.start(&["barrier", "consume", "--json"]);
    until("the barrier is complete", || status(&folder, "b")["complete"] == true);
    let summary = stop(consumer);
    assert_eq!(summary["resolved"], MEMBERS);
    assert!(summary["transactions"].as_u64().unwrap() < 150, "not batched: {summary}");

    folder.run(&["relay", "--once", "--to", events]).ok();
    let host =
        format!("db.url = 'sqlite:host.db'\nqueue.url = '{events}'\ntenant.acme.scripts = '.'");
    folder.write("host.toml", host);
    let script = "function on_queue(ctx, ev) native.log('info', 'got ' .. ev.topic) end";
    folder.write("default.lua", script);
    let host = folder.start(&["host"]);
    until("the script has run", || host.err().contains("got acme.done"));
    host.signal(Signal::TERM);
    assert_eq!(host.wait().ok().err.matches("got acme.").count(), 1);
}

#[test]
fn a_barrier_completes_and_continues_through_kafka() {
    let kafka = servers::kafka().unwrap();
    let url = || {
        let topic = kafka.fresh_topic(2, &[]).unwrap();
        format!("{}/{topic}?group={topic}&delivery.timeout.ms=60000", kafka.url())
    };
    end_to_end(&url(), &url());
}

#[test]
fn a_barrier_completes_and_continues_through_rabbitmq() {
    let host = servers::rabbitmq().unwrap();
    let url = |name| {
        format!("{}?exchange={name}&queue={name}&create=true&connection_timeout=60000", host.url())
    };
    end_to_end(&url("acks"), &url("events"));
}

#[test]
fn a_barrier_completes_and_continues_through_redis() {
    let redis = Redis::start().unwrap();
    let url = |name| format!("{}?stream={name}&connect_timeout=60s", redis.url());
    end_to_end(&url("acks"), &url("events"));
}

#[test]
fn status_says_why_messages_wait_for_redis_until_it_is_durable() {
    let folder = Folder::with_store();
    let redis = Redis::start_with(&["appendonly no"]).unwrap();
    folder.run(&["send", "--topic", "orders", "{}"]).ok();
    let status = || folder.run(&["status"]).out.clone();

    let to = format!("{}?connect_timeout=60s", redis.url());
    let _relay = folder.start(&["relay", "--to", &to]);
    until("status names the cure", || status().contains("set `appendonly yes`"));
    assert_eq!(folder.run(&["status", "--json"]).json()["pending"], 1);

    let port = redis.port().to_string();
    let cure = ["-p", port.as_str(), "CONFIG", "SET", "appendonly", "yes"];
    assert!(std::process::Command::new("redis-cli").args(cure).output().unwrap().status.success());
    until("the refusal ends", || !status().contains("is down"));
    until("it is published", || folder.run(&["status", "--json"]).json()["pending"] == 0);
}

#[test]
fn a_failed_kafka_login_is_explained_without_the_secret_and_costs_no_message() {
    let folder = Folder::with_store();
    let [broker, issuer] = [(); 2].map(|()| servers::free_port().unwrap());
    let to = format!(
        "kafka://127.0.0.1:{broker}?sasl.oauthbearer.client.id=shop\
         &sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:{issuer}/token"
    );
    let settings = "kafka.client_secret = 'hush'\nrelay.attempts_max = 1\nrelay.alert_every = '1s'";
    folder.write("sendoff.toml", format!("store = 'sqlite:shop.db'\nto = '{to}'\n{settings}"));
    folder.run(&["send", "--topic", "orders", "{}"]).ok();
    let cause = format!("the OAuth issuer http://127.0.0.1:{issuer} is unreachable");
    let relay = folder.start(&["relay"]);
    until("the log names the cause", || relay.err().contains(&cause));
    until("status names the cause", || folder.run(&["status"]).out.contains(&cause));
    let doctor = folder.run(&["doctor", "--json"]).out;
    assert!(doctor.contains(&cause), "{doctor}");
    relay.signal(Signal::TERM);
    let shown = [relay.wait().err, doctor, folder.run(&["config", "show"]).ok().out].concat();
    assert!(!shown.contains("hush"), "{shown}");
    folder.run(&["relay", "--once", "--to", "file:out.jsonl"]).ok();
    assert_eq!(folder.deliveries("out.jsonl").len(), 1);
}
