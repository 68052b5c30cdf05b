//! `sendoff consume` between real brokers and an application that uses the inbox.

mod accounting;
mod app;
mod avro;
mod owners;
mod records;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_conformance::servers::{self, Nats, Redis, free_port};

use super::barrier_consume::stop;
use super::folder::{Folder, Process, until};
use super::http;
use super::monitoring::{assert_metrics_are_documented, listening_port};
use app::App;

const TOKEN: &str = "a-token-for-the-operator";
/// The header with a broker's record, as a webhook names it.
const RECORD_IN_REQUEST: &str = "sendoff-header-73656e646f66662d7265636f7264";

async fn sqs_client() -> aws_sdk_sqs::Client {
    let amazon = Amazon::connect(AmazonOptions {
        region: Some("eu-central-1".to_owned()),
        endpoint: Some(servers::amazon().unwrap()),
        credentials: Some(Credentials::new("local", "local", None, None, "test")),
        ..AmazonOptions::default()
    });
    aws_sdk_sqs::Client::new(amazon.await.unwrap().config())
}

struct Fixture {
    folder: Folder,
    broker: String,
    /// The application's.
    port: u16,
    variables: Vec<(&'static str, String)>,
}

impl Fixture {
    fn new(broker: String) -> Self {
        let variables = vec![
            ("SENDOFF_WEBHOOK_SECRETS", "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0".to_owned()),
            ("SENDOFF_ADMIN_OPERATOR_TOKENS", format!("ops:{TOKEN}")),
        ];
        Self { folder: Folder::with_store(), broker, port: free_port().unwrap(), variables }
    }

    fn on_nats() -> (Nats, Self) {
        let nats = Nats::start().unwrap();
        let fixture = Self::new(format!("{}/ORDERS?create=true", nats.url()));
        (nats, fixture)
    }

    fn on_sqs() -> Self {
        let endpoint = servers::amazon().unwrap();
        let name = format!("consume-{:016x}.fifo", fastrand::u64(..));
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = Box::pin(sqs_client()).await;
            let fifo = aws_sdk_sqs::types::QueueAttributeName::FifoQueue;
            Box::pin(client.create_queue().queue_name(&name).attributes(fifo, "true").send())
                .await
                .unwrap();
        });
        let mut fixture = Fixture::new(format!("sqs://eu-central-1/{name}"));
        fixture.variables.push(("AWS_ENDPOINT_URL", endpoint));
        fixture
    }

    fn start(&self, arguments: &[&str]) -> Process {
        let mut command = self.folder.command(arguments);
        command.envs(self.variables.clone());
        Process::spawn(command)
    }

    fn hook(&self) -> String {
        format!("http://127.0.0.1:{}/hook", self.port)
    }

    /// Publishes the bodies `a0`, `a1` and so on for each key.
    fn publish(&self, keys: &[&str], each: usize) {
        for key in keys {
            let lines: String = (0..each).map(|n| format!("{key}{n}\n")).collect();
            let send = ["send", "--topic", "orders", "--key", key, "--lines"];
            self.folder.feed(&send, lines.as_bytes()).ok();
        }
        self.start(&["relay", "--once", "--to", &self.broker]).wait().ok();
    }

    fn consume(&self, more: &[&str]) -> Process {
        let hook = self.hook();
        let consume = ["consume", "--from", &self.broker, "--to", &hook, "--consumer", "billing"];
        let flags =
            ["--json", "--log-format", "json", "--backoff-first", "20ms", "--backoff-max", "100ms"];
        self.start(&[&consume[..], &flags[..], more].concat())
    }

    /// An outage, a retry, a lost response, a rejection and a requeue. A worker then takes over the name.
    fn applies_each_message_once_in_key_order(&self) {
        self.publish(&["a", "b", "c"], 4);
        let consumer = self.consume(&["--attempts-max", "5"]);
        until("the outage is reported", || consumer.err().contains("handler_down"));
        let app = App::start(&self.folder, self.port, |body, earlier| match (body, earlier) {
            ("a1", 0) => (false, 500),
            ("b1", 0) => (true, 500),
            ("c1", 0) => (false, 422),
            _ => (true, 204),
        });
        let listed = || self.folder.run(&["quarantine", "list", "--inbox", "--json"]).ok().out;
        until("the other keys are applied", || app.effects().len() == 9);
        until("the rest of the key is held", || listed().matches(r#""held""#).count() == 2);
        assert!(listed().contains("422"), "{}", listed());
        self.folder.run(&["quarantine", "requeue", "--inbox", "--all"]).ok();
        until("the requeued message is applied", || app.effects().len() == 12);
        let summary = stop(consumer);
        assert!(summary["handled"] == 12 && summary["quarantined"] == 1, "{summary}");
        let mut effects = app.effects();
        effects.sort_by_key(|body| body.chars().next());
        assert_eq!(effects.join(" "), "a0 a1 a2 a3 b0 b1 b2 b3 c0 c1 c2 c3");

        self.a_worker_continues();
    }
}

#[test]
fn nats_messages_are_applied_once_in_key_order() {
    let (_nats, fixture) = Fixture::on_nats();
    fixture.applies_each_message_once_in_key_order();
}

#[test]
fn kafka_messages_are_applied_once_in_key_order() {
    let kafka = servers::kafka().unwrap();
    let topic = kafka.fresh_topic(2, &[]).unwrap();
    let url = format!("{}/{topic}?group={topic}&delivery.timeout.ms=60000", kafka.url());
    Fixture::new(url).applies_each_message_once_in_key_order();
}

#[test]
fn kafka_consumers_share_the_work_and_keep_key_order_through_a_rebalance() {
    let kafka = servers::kafka().unwrap();
    let topic = kafka.fresh_topic(4, &[]).unwrap();
    let parameters = "shared=true&heartbeat.interval.ms=200&delivery.timeout.ms=60000";
    let fixture = Fixture::new(format!("{}/{topic}?group={topic}&{parameters}", kafka.url()));
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    fixture.publish(&keys, 4);

    let is_fixed = Arc::new(AtomicBool::new(false));
    let app = App::start(&fixture.folder, fixture.port, {
        let is_fixed = Arc::clone(&is_fixed);
        move |body, _| match body.ends_with('1') && !is_fixed.load(Ordering::SeqCst) {
            true => (false, 500),
            false => (true, 204),
        }
    });
    let consumers = [(); 2].map(|()| {
        let consumer = fixture.consume(&[]);
        until("it has partitions", || consumer.err().contains("handler_failed"));
        consumer
    });

    is_fixed.store(true, Ordering::SeqCst);
    until("all are applied", || app.effects().len() == 32);
    for consumer in consumers {
        assert!(stop(consumer)["handled"].as_u64() > Some(0));
    }

    let mut effects = app.effects();
    effects.sort_by_key(|body| body.chars().next());
    assert!(effects.is_sorted(), "{effects:?}");
}

#[test]
fn a_standby_warns_if_the_active_process_reads_another_url() {
    let redis = Redis::start().unwrap();
    let mut fixture = Fixture::new(format!("{}?connect_timeout=60s&stream=orders", redis.url()));
    fixture.publish(&["a"], 1);
    let active = fixture.consume(&["--lease", "60s"]);
    until("it is active", || active.err().contains("handler_down"));

    let same = fixture.consume(&["--lease", "300ms"]);
    fixture.broker += "-eu";
    let other = fixture.consume(&["--lease", "1s"]);
    until("it warns", || other.err().contains("consumer_name_reused"));
    assert!(!same.err().contains("consumer_name_reused"));
}

#[test]
fn a_shared_rabbitmq_consumer_warns_of_a_queue_for_one_consumer() {
    let host = servers::rabbitmq().unwrap();
    for (queue, at_creation, warns) in [("single", "", true), ("shared", "&shared=true", false)] {
        let url = format!("{}?exchange={queue}&queue={queue}&connection_timeout=60000", host.url());
        let mut fixture = Fixture::new(format!("{url}&create=true{at_creation}"));
        fixture.publish(&["a"], 1);

        fixture.broker = format!("{url}&shared=true");
        let consumer = fixture.consume(&["--order", "none"]);
        until("it receives", || consumer.err().contains("handler_down"));
        assert_eq!(consumer.err().contains("despite shared=true"), warns, "{queue}");
    }
}

#[test]
fn rabbitmq_messages_are_applied_once_in_key_order() {
    let host = servers::rabbitmq().unwrap();
    let url = format!("{}?exchange=o&queue=o&create=true&connection_timeout=60000", host.url());
    Fixture::new(url).applies_each_message_once_in_key_order();
}

#[test]
fn redis_messages_are_applied_once_in_key_order() {
    let redis = Redis::start().unwrap();
    let url = format!("{}?stream=orders&connect_timeout=60s", redis.url());
    Fixture::new(url).applies_each_message_once_in_key_order();
}

#[test]
fn sqs_fifo_messages_are_applied_once_in_key_order() {
    Fixture::on_sqs().applies_each_message_once_in_key_order();
}

#[test]
fn the_request_equals_the_relays_and_a_duplicate_is_the_applications_to_skip() {
    let (_nats, fixture) = Fixture::on_nats();
    let app = App::start(&fixture.folder, fixture.port, |_, _| (true, 204));
    let send =
        ["send", "--topic", "t", "--key", "é", "--id", "1", "--header", "X-Note=50%", "body"];
    for (n, to) in [fixture.hook(), fixture.broker.clone()].iter().enumerate() {
        // An outbox takes each id once.
        let store = ["--store", &format!("sqlite:{n}.db")];
        let send = [&send[..], &["--source", "shop"]].concat();
        for command in [&["migrate"][..], &send, &["relay", "--once", "--to", to]] {
            fixture.start(&[command, &store[..]].concat()).wait().ok();
        }
    }
    let consumer = fixture.consume(&[]);
    until("both have arrived", || app.requests().len() == 2);
    assert_eq!(stop(consumer)["handled"], 1);
    let mut requests = app.requests();
    for (headers, _) in &mut requests {
        assert!(headers.remove("webhook-timestamp").is_some());
        assert!(headers.remove("webhook-signature").unwrap().as_bytes().starts_with(b"v1,"));
    }
    assert!(requests[1].0.remove(RECORD_IN_REQUEST).is_some());
    assert_eq!(requests[0], requests[1]);
    assert_eq!(app.effects(), ["body"]);
}

#[test]
fn an_outage_uses_no_attempts_and_shows_in_the_metrics_and_console() {
    let (_nats, fixture) = Fixture::on_nats();
    fixture.publish(&["a"], 1);
    let is_up = Arc::new(AtomicBool::new(false));
    let app = App::start(&fixture.folder, fixture.port, {
        let is_up = Arc::clone(&is_up);
        move |_, earlier| match is_up.load(Ordering::SeqCst) {
            true => (true, 204),
            false => (false, [404, 404, 404, 404, 401, 502, 503, 504, 400][earlier % 9]),
        }
    });
    let consumer = fixture.consume(&["--attempts-max", "1", "--listen", "127.0.0.1:0"]);
    let port = listening_port(&consumer);
    until("every status was tried", || app.requests().len() > 12);
    let has = |line: &str| http::text(port, "/metrics").contains(line);
    assert!(has("sendoff_consumer_handler_down{consumer=\"billing\"} 1\n"));
    assert_eq!(http::request(port, "GET", "/health/ready", b"").0, 200);
    let overview = http::text_with(port, "/console", &http::log_in(port, TOKEN));
    assert!(overview.contains("The handler is unavailable"), "{overview}");

    is_up.store(true, Ordering::SeqCst);
    until("it is handled", || has("messages_handled_total{consumer=\"billing\"} 1\n"));
    assert!(has("sendoff_consumer_handler_down{consumer=\"billing\"} 0\n"));
    assert_eq!(stop(consumer)["quarantined"], 0);
}

#[test]
fn a_stop_finishes_the_running_request_and_a_ready_standby_takes_over() {
    let (_nats, fixture) = Fixture::on_nats();
    fixture.publish(&["a"], 3);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = std::sync::Mutex::new(released);
    let app = App::start(&fixture.folder, fixture.port, move |_, _| {
        let _ = released.lock().unwrap().recv_timeout(super::folder::TIMEOUT);
        (true, 204)
    });
    let active = fixture.consume(&[]);
    until("a request is running", || app.requests().len() == 1);
    let standby = fixture.consume(&["--listen", "127.0.0.1:0", "--lease", "3s"]);
    let port = listening_port(&standby);
    until("the standby is ready", || http::request(port, "GET", "/health/ready", b"").0 == 200);
    assert!(http::text(port, "/metrics").contains("active{consumer=\"billing\"} 0\n"));
    assert_metrics_are_documented(port, |name| {
        name.starts_with("sendoff_consumer_")
            || name == "sendoff_build_info"
            || name == "sendoff_ready"
    });

    active.signal(Signal::TERM);
    until("it is stopping", || active.err().contains("stopping"));
    drop(release);
    assert!(active.wait().ok().out.contains(r#""handled":1,"#));
    until("the standby has taken over", || app.effects().len() == 3);
    assert_eq!(stop(standby)["handled"], 2);
    assert_eq!(app.effects(), ["a0", "a1", "a2"]);
}

#[test]
fn a_message_that_gets_no_response_is_quarantined_and_named_without_other_traffic() {
    let (_nats, mut fixture) = Fixture::on_nats();
    fixture.variables.push(("SENDOFF_CONSUME_CONTINUE_AFTER_QUARANTINE", "true".to_owned()));
    fixture.publish(&["a"], 2);
    let app = App::start(&fixture.folder, fixture.port, |body, _| match body {
        // The server drops the connection of a handler that panics.
        "a0" => std::panic::resume_unwind(Box::new(())),
        _ => (true, 204),
    });
    let consumer = fixture.consume(&["--attempts-max", "1"]);
    until("its key continues", || app.effects() == ["a1"]);
    let id = app.requests()[0].0["sendoff-id"].to_str().unwrap().to_owned();
    let names_it = |line: &str| line.contains("inbox_quarantined") && line.contains(&id);
    until("the log names it", || consumer.err().lines().any(names_it));
    assert_eq!(stop(consumer)["quarantined"], 1);
}

#[test]
fn a_lease_that_expires_while_the_store_is_unavailable_is_not_reported_as_a_takeover() {
    let (_nats, fixture) = Fixture::on_nats();
    let app = App::start(&fixture.folder, fixture.port, |_, _| (true, 204));
    fixture.publish(&["a"], 1);
    let consumer = fixture.consume(&["--lease", "1s"]);
    until("it is active", || app.effects().len() == 1);
    let database = fixture.folder.database();
    database.execute_batch("BEGIN IMMEDIATE").unwrap();
    until("the lease expires", || consumer.err().contains("consumer lease expired"));
    drop(database);
    fixture.publish(&["b"], 1);
    until("it is active again", || app.effects().len() == 2);
    assert!(!consumer.err().contains("took over"), "{}", consumer.err());
}

#[test]
fn bad_settings_are_usage_errors() {
    let folder = Folder::with_store();
    let from = "--from nats://127.0.0.1:1/S --consumer billing";
    for (flags, reason) in [
        (String::new(), "pass --from"),
        ("--from nats://127.0.0.1:1/S".to_owned(), "pass --consumer"),
        ("--from file:x --consumer billing".to_owned(), "cannot be consumed"),
        (from.to_owned(), "pass --to"),
        (format!("{from} --to nats://me:hush@127.0.0.1:1/S"), "not an http"),
        (format!("{from} --in-flight 10001"), "between 1 and 10,000"),
    ] {
        let arguments: Vec<&str> =
            std::iter::once("consume").chain(flags.split_whitespace()).collect();
        // The relay's target is not the consumer's.
        let output = folder.run_with(&arguments, &[("SENDOFF_TO", "http://127.0.0.1:1/")]);
        assert!(output.code == 2 && output.err.contains(reason), "{output:?}");
        assert!(!output.err.contains("hush"), "{output:?}");
    }
}
