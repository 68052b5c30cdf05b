//! The consumer runtime: how handler results and options decide what happens to a message.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use sendoff_formats::babelqueue::app::{App, AppOptions, UnknownUrnStrategy};
use sendoff_formats::babelqueue::outbox::{OutboxTransport, TransportError};
use sendoff_formats::babelqueue::redrive::Redrive;
use sendoff_formats::babelqueue::transport::{Delivery, Headers, InMemoryTransport, Transport};
use sendoff_formats::babelqueue::{DeadLetter, Envelope, Reason, replay};
use sendoff_formats::json::Json;
use tokio::sync::Notify;
use tokio::time::Instant;

const URN: &str = "urn:babel:orders:created";

/// In-memory queues that record calls and reject publishes to one queue.
#[derive(Debug, Clone, Default)]
pub(crate) struct Broker {
    pub(crate) inner: InMemoryTransport,
    pub(crate) asked: Arc<Mutex<Vec<String>>>,
    pub(crate) refuses: &'static str,
}

impl Broker {
    fn note(&self, what: String) {
        self.asked.lock().unwrap().push(what);
    }

    pub(crate) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *self.asked.lock().unwrap())
    }

    fn one(&self, queue: &str) -> Envelope {
        let bodies = self.inner.bodies(queue);
        assert_eq!(bodies.len(), 1, "{queue}");
        Envelope::decode(&bodies[0]).unwrap()
    }
}

impl OutboxTransport for Broker {
    async fn publish(&mut self, queue: &str, body: &Bytes) -> Result<(), TransportError> {
        self.note(format!("publish {queue}"));
        if queue == self.refuses {
            return Err("refused".into());
        }
        self.inner.publish(queue, body).await
    }
}

impl Transport for Broker {
    type Handle = ();

    async fn pop(
        &mut self,
        queue: &str,
        timeout: Duration,
    ) -> Result<Option<Delivery<()>>, TransportError> {
        self.inner.pop(queue, timeout).await
    }

    async fn ack(&mut self, delivery: &Delivery<()>) -> Result<(), TransportError> {
        self.note(format!("ack {}", delivery.queue));
        Ok(())
    }
}

/// Returns an app with one queued message and no handlers.
async fn app(options: AppOptions) -> (App<Broker>, Broker, Bytes) {
    app_on(Broker::default(), options).await
}

async fn app_on(broker: Broker, options: AppOptions) -> (App<Broker>, Broker, Bytes) {
    let mut app = App::with_options(broker.clone(), options);
    app.publish(URN, Json::Null).await.unwrap();
    broker.asked();
    let body = broker.inner.bodies("default").remove(0);
    (app, broker, body)
}

fn without_dead_letters() -> AppOptions {
    AppOptions { dead_letter: false, ..AppOptions::default() }
}

fn unknown(on_unknown_urn: UnknownUrnStrategy) -> AppOptions {
    AppOptions { on_unknown_urn, ..AppOptions::default() }
}

async fn fails(_: Envelope) -> Result<(), &'static str> {
    Err("thrown")
}

async fn succeeds(_: Envelope) -> Result<(), &'static str> {
    Ok(())
}

#[tokio::test]
async fn a_handled_message_is_acknowledged() {
    let (mut app, broker, body) = app(AppOptions::default()).await;
    let handled = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&handled);
    app.handle(URN, move |envelope| {
        seen.lock().unwrap().push(envelope.encode());
        succeeds(envelope)
    });
    assert_eq!(app.drain(0).await.unwrap(), 1);
    assert_eq!(*handled.lock().unwrap(), [body]);
    assert_eq!(broker.asked(), ["ack default"]);
}

#[tokio::test]
async fn the_last_registration_of_a_urn_wins() {
    let (mut app, broker, _) = app(AppOptions::default()).await;
    app.handle(URN, fails);
    app.handle(URN, succeeds);
    assert_eq!(app.drain(0).await.unwrap(), 1);
    assert_eq!(broker.asked(), ["ack default"]);
}

#[tokio::test]
async fn a_failed_message_is_published_with_one_attempt_more_and_then_acknowledged() {
    let (mut app, broker, body) = app(AppOptions::default()).await;
    app.handle(URN, fails);
    assert_eq!(app.drain(1).await.unwrap(), 1);
    assert_eq!(broker.asked(), ["publish default", "ack default"]);
    let first = Envelope::decode(&body).unwrap();
    assert_eq!(broker.one("default"), first.with_attempts(1));
}

#[tokio::test]
async fn without_a_dead_letter_queue_the_third_failure_drops_a_message() {
    let (mut app, broker, _) = app(without_dead_letters()).await;
    app.handle(URN, fails);
    assert_eq!(app.drain(0).await.unwrap(), 3);
    assert_eq!(broker.asked().last().unwrap(), "ack default");
    assert!(broker.inner.bodies("default.dlq").is_empty());
}

#[tokio::test]
async fn by_default_an_exhausted_message_is_dead_lettered_with_its_attempt_count() {
    let (mut app, broker, body) = app(AppOptions::default()).await;
    app.handle(URN, fails);
    assert_eq!(app.drain(0).await.unwrap(), 3);
    assert_eq!(broker.asked()[4..], ["publish default.dlq", "ack default"]);
    let dead = broker.one("default.dlq");
    let block = dead.dead_letter().unwrap();
    let expected = DeadLetter::new(Reason::Failed, "default", 3).error("thrown");
    assert_eq!(DeadLetter { failed_at_ms: expected.failed_at_ms, ..block }, expected);
    assert_eq!((dead.attempts(), dead.reset().encode()), (3, body.to_vec()));
}

#[tokio::test]
async fn the_options_name_queue_suffix_and_attempts() {
    let broker = Broker::default();
    let options = AppOptions {
        queue: "orders".to_owned(),
        dead_letter_suffix: "-dead".to_owned(),
        max_attempts: 1,
        ..AppOptions::default()
    };
    let mut app = App::with_options(broker.clone(), options);
    let id = app.publish(URN, Json::Null).await.unwrap();
    assert_eq!(broker.one("orders").queue(), "orders");
    app.handle(URN, fails);
    assert_eq!(app.drain(0).await.unwrap(), 1);
    assert_eq!(broker.one("orders-dead").id(), id);
}

#[tokio::test]
async fn an_unknown_urn_fails() {
    let (mut app, broker, _) = app(AppOptions::default()).await;
    assert_eq!(app.drain(0).await.unwrap(), 3);
    let block = broker.one("default.dlq").dead_letter().unwrap();
    assert_eq!((block.reason, block.attempts), (Reason::UnknownUrn, 3));
    assert!(block.error.unwrap().starts_with("no handler is mapped"));
}

#[tokio::test]
async fn an_unknown_urn_is_deleted() {
    let (mut app, broker, _) = app(unknown(UnknownUrnStrategy::Delete)).await;
    assert_eq!(app.drain(0).await.unwrap(), 1);
    assert_eq!(broker.asked(), ["ack default"]);
}

#[tokio::test]
async fn an_unknown_urn_is_released_as_it_came() {
    let (mut app, broker, body) = app(unknown(UnknownUrnStrategy::Release)).await;
    assert_eq!(app.drain(1).await.unwrap(), 1);
    assert_eq!(broker.asked(), ["publish default", "ack default"]);
    assert_eq!(broker.inner.bodies("default"), [body]);
}

#[tokio::test]
async fn released_messages_do_not_block_others_or_a_drain() {
    let (mut app, broker, _) = app(unknown(UnknownUrnStrategy::Release)).await;
    for urn in ["urn:other", "urn:fails", URN] {
        app.publish(urn, Json::Null).await.unwrap();
    }
    app.handle("urn:fails", fails);
    let drained = app.drain(0);
    let taken = tokio::time::timeout(Duration::from_secs(60), drained).await.unwrap().unwrap();
    assert!((3 + 3..30).contains(&taken), "{taken}");
    assert_eq!(broker.inner.bodies("default").len(), 3);
}

#[tokio::test]
async fn an_unknown_urn_is_dead_lettered_at_once() {
    let (mut app, broker, _) = app(unknown(UnknownUrnStrategy::DeadLetter)).await;
    assert_eq!(app.drain(0).await.unwrap(), 1);
    let block = broker.one("default.dlq").dead_letter().unwrap();
    assert_eq!((block.reason, block.attempts, block.error), (Reason::UnknownUrn, 0, None));
}

#[tokio::test]
async fn a_bad_message_never_stops_the_loop() {
    let broker = Broker::default();
    let mut app = App::with_options(broker.clone(), AppOptions::default());
    app.handle("urn:panics", |_| async {
        if true { panic!("on purpose") } else { Ok::<_, String>(()) }
    });
    app.handle(URN, succeeds);
    let refused = Bytes::from_static(br#"{"job":"urn:a","data":{},"attempts":0}"#);
    for body in [Bytes::from_static(b"no json"), refused] {
        app_publish(&broker, &body, Headers::new()).await;
    }
    app.publish("urn:panics", Json::Null).await.unwrap();
    app.publish(URN, Json::Null).await.unwrap();
    assert_eq!(app.drain(0).await.unwrap(), 4 + 2);

    let dead = broker.inner.bodies("default.dlq");
    assert_eq!(dead.len(), 3);
    assert!(dead[0].starts_with(br#"{"raw":"no json","dead_letter":{"reason":"poison""#));
    let report = Redrive::of("default.dlq").run(&mut broker.clone()).await.unwrap();
    assert_eq!((report.redriven, broker.inner.bodies("default.dlq")), (2, dead[..1].to_vec()));
    let reason = |body: &Bytes| Envelope::decode(body).unwrap().dead_letter().unwrap().reason;
    assert_eq!((reason(&dead[1]), reason(&dead[2])), (Reason::Poison, Reason::Failed));
}

async fn app_publish(broker: &Broker, body: &Bytes, headers: Headers) {
    broker.inner.clone().publish_with_headers("default", body, &headers).await.unwrap();
}

#[tokio::test]
async fn a_later_version_is_dead_lettered_undecoded() {
    let (mut app, broker, body) = app(AppOptions::default()).await;
    app.handle(URN, succeeds);
    app.drain(0).await.unwrap();
    let later = Headers::from([("bq-schema-version".to_owned(), "2".to_owned())]);
    app_publish(&broker, &body, later).await;
    app.drain(0).await.unwrap();
    assert_eq!(broker.inner.bodies("default.dlq"), [body]);
}

#[tokio::test]
async fn without_a_dead_letter_queue_a_later_version_stays_with_the_broker() {
    let (mut app, broker, body) = app(without_dead_letters()).await;
    app.handle(URN, succeeds);
    app_publish(&broker, &body, Headers::from([("bq-schema-version".into(), "2".into())])).await;
    let later = str::from_utf8(&body).unwrap().replace(r#"version":1"#, r#"version":2"#);
    app_publish(&broker, &later.into(), Headers::new()).await;
    assert_eq!(app.drain(0).await.unwrap(), 3);
    assert_eq!(broker.asked(), ["ack default"]);
}

#[tokio::test]
async fn a_message_that_cannot_be_forwarded_is_not_acknowledged() {
    let refusing = Broker { refuses: "default.dlq", ..Broker::default() };
    let (mut app, broker, _) = app_on(refusing, AppOptions::default()).await;
    app.publish(URN, Json::Null).await.unwrap();
    broker.asked();
    assert_eq!(app.drain(0).await.unwrap(), 6, "the other message goes on");
    let acknowledged = broker.asked().iter().filter(|what| *what == "ack default").count();
    assert_eq!(acknowledged, 4, "those that are tried again");
}

#[tokio::test]
async fn the_replay_flag_reaches_the_handler_and_survives_a_retry() {
    let queues = InMemoryTransport::new();
    let mut app = App::new(queues.clone());
    let replays = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&replays);
    app.handle(URN, move |_| {
        let noted = Arc::clone(&noted);
        async move {
            noted.lock().unwrap().push(replay::is_replay());
            Err::<(), _>("thrown")
        }
    });
    let body = Envelope::make(URN, Json::Null, "", None).unwrap().encode().into();
    let headers = Headers::from([(replay::HEADER.to_owned(), "1".to_owned())]);
    queues.clone().publish_with_headers("default", &body, &headers).await.unwrap();
    app.drain(0).await.unwrap();
    assert_eq!(*replays.lock().unwrap(), [true; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_run_polls_and_finishes_its_message_when_stopped() {
    let (mut app, broker, _) = app(AppOptions::default()).await;
    let (begun, stop) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let began = Arc::clone(&begun);
    app.handle(URN, move |_| {
        began.notify_one();
        async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            Ok::<_, String>(())
        }
    });
    let stopped = Arc::clone(&stop);
    let run = tokio::spawn(async move { app.run(stopped.notified()).await });
    begun.notified().await;
    // Messages that arrive while it polls are handled too.
    tokio::time::sleep(Duration::from_secs(30)).await;
    let mut other = App::new(broker.clone());
    other.publish(URN, Json::Null).await.unwrap();
    begun.notified().await;
    other.publish(URN, Json::Null).await.unwrap();
    stop.notify_one();
    run.await.unwrap().unwrap();
    assert_eq!(broker.inner.bodies("default").len(), 1, "no other one is begun");
    let acknowledged = broker.asked().iter().filter(|what| *what == "ack default").count();
    assert_eq!(acknowledged, 2);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_does_not_end_is_left_after_the_shutdown_timeout() {
    let (mut app, broker, _) = app(AppOptions::default()).await;
    app.handle(URN, |_| std::future::pending::<Result<(), String>>());
    let begun = Instant::now();
    app.run(tokio::time::sleep(Duration::from_secs(5))).await.unwrap();
    assert_eq!(begun.elapsed().as_secs(), 5 + 30);
    assert!(broker.asked().is_empty(), "it is not acknowledged");
}
