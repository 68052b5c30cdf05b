//! A trace goes from the sender's span through the outbox to the publish.

#![allow(clippy::expect_used, reason = "a fixture panics where the test is broken")]

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use opentelemetry::trace::{
    SpanContext, SpanKind, Status, TraceContextExt, Tracer, TracerProvider,
};
use opentelemetry::{Context, global};
use opentelemetry_sdk::trace::{InMemorySpanExporter, Sampler, SdkTracerProvider, SpanData};
use sendoff_core::consumer::HandlerError;
use sendoff_core::memory::{Act, MemoryPublisher, MemoryStore, On};
use sendoff_core::store::OutboxAdmin;
use sendoff_core::time::Clock;
use sendoff_core::{Message, Outbox, PublishError, Relay};
use tracing_subscriber::layer::SubscriberExt;

/// The exporter shared by all tests in this process. Each test filters for its own trace.
static SPANS: LazyLock<(InMemorySpanExporter, SdkTracerProvider)> = LazyLock::new(|| {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder()
        .with_sampler(Sampler::ParentBased(Box::new(Sampler::AlwaysOn)))
        .with_simple_exporter(exporter.clone())
        .build();
    global::set_tracer_provider(provider.clone());
    (exporter, provider)
});

/// The publish spans of a trace.
fn publishes(trace: &SpanContext) -> Vec<SpanData> {
    let spans = SPANS.0.get_finished_spans().expect("spans");
    let of_trace = |span: &SpanData| span.span_context.trace_id() == trace.trace_id();
    spans.into_iter().filter(|span| of_trace(span) && span.name.starts_with("publish ")).collect()
}

/// Sends and publishes a message. Returns the messages that the target received.
async fn publish(message: &Message, target: &MemoryPublisher) -> Vec<Message> {
    let store = Arc::new(MemoryStore::with_clock(Clock::tokio()));
    store.send_all(std::slice::from_ref(message)).await.expect("it is taken");
    let relay = Relay::builder(store.clone(), Arc::new(target.clone()))
        .clock(Clock::tokio())
        .build()
        .expect("valid");
    relay.run_once(store, std::future::pending()).await.expect("it drains");
    target.deliveries().into_iter().map(|delivery| delivery.message.clone()).collect()
}

fn order() -> Message {
    Outbox::new("shop").message("orders.placed").body("{}").build().expect("valid")
}

/// `traceparent` of a span.
fn parent(context: &SpanContext) -> String {
    format!("00-{}-{}-{:02x}", context.trace_id(), context.span_id(), context.trace_flags().to_u8())
}

#[tokio::test(start_paused = true)]
async fn the_senders_span_is_stored_and_the_publish_is_its_child() {
    let tracer = SPANS.1.tracer("test");
    let span = tracer.start("place an order");
    let context = Context::current_with_span(span);
    let sender = context.span().span_context().clone();
    let message = {
        let _here = context.attach();
        order()
    };
    assert_eq!(message.headers().get("traceparent"), Some(parent(&sender).as_str()));
    let arrived = publish(&message, &MemoryPublisher::new()).await;
    let [publish] = publishes(&sender).try_into().expect("one publish");
    assert_eq!(publish.parent_span_id, sender.span_id());
    assert_eq!(publish.span_kind, SpanKind::Producer);
    assert_eq!(publish.name, "publish orders.placed");
    assert_eq!(publish.status, Status::Unset);
    // The receiver continues the trace from the publish span.
    let header = arrived[0].headers().get("traceparent");
    assert_eq!(header, Some(parent(&publish.span_context).as_str()));
    assert_eq!(arrived[0].body(), message.body());
}

#[tokio::test(start_paused = true)]
async fn a_span_of_the_tracing_crate_is_the_senders_span() {
    let layer = tracing_opentelemetry::layer().with_tracer(SPANS.1.tracer("test"));
    let subscriber = tracing_subscriber::registry().with(layer);
    let (message, sender) = tracing::subscriber::with_default(subscriber, || {
        let _span = tracing::info_span!("place an order").entered();
        let sender = Context::map_current(|context| context.span().span_context().clone());
        (order(), sender)
    });
    assert!(sender.is_valid());
    assert_eq!(message.headers().get("traceparent"), Some(parent(&sender).as_str()));
    publish(&message, &MemoryPublisher::new()).await;
    assert_eq!(publishes(&sender).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_explicit_trace_context_is_preserved() {
    LazyLock::force(&SPANS);
    let span = SPANS.1.tracer("test").start("another");
    let _here = Context::current_with_span(span).attach();
    let own = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let message = Outbox::new("shop")
        .message("t")
        .header("traceparent", own)
        .header("tracestate", "vendor=1")
        .build()
        .expect("valid");
    assert_eq!(message.headers().get("traceparent"), Some(own));
    let arrived = publish(&message, &MemoryPublisher::new()).await;
    let header = arrived[0].headers().get("traceparent").expect("it is there");
    assert!(header.starts_with("00-4bf92f3577b34da6a3ce929d0e0e4736-"), "{header}");
    assert_ne!(header, own);
    assert_eq!(arrived[0].headers().get("tracestate"), Some("vendor=1"));
}

#[tokio::test(start_paused = true)]
async fn headers_are_delivered_as_stored_where_the_trace_is_not_sampled_or_is_none() {
    LazyLock::force(&SPANS);
    let not_sampled = "00-5bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";
    for value in [not_sampled, "00-nonsense", ""] {
        let message = Message::builder("shop", "t").header("traceparent", value);
        let message = message.header("other", "x").build().expect("valid");
        let arrived = publish(&message, &MemoryPublisher::new()).await;
        assert_eq!(arrived[0].headers(), message.headers(), "{value}");
    }
    let plain = Message::builder("shop", "t").build().expect("valid");
    assert!(publish(&plain, &MemoryPublisher::new()).await[0].headers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn every_attempt_has_a_span_with_its_outcome() {
    let tracer = SPANS.1.tracer("test");
    let context = Context::current_with_span(tracer.start("place an order"));
    let sender = context.span().span_context().clone();
    let message = {
        let _here = context.attach();
        order()
    };
    let target = MemoryPublisher::new();
    target.next(1, On::Any, Act::Refuse(PublishError::failed("not now")));
    publish(&message, &target).await;
    let publishes = publishes(&sender);
    let statuses: Vec<&Status> = publishes.iter().map(|span| &span.status).collect();
    assert_eq!(statuses, [&Status::error("not now"), &Status::Unset]);
    assert!(publishes.iter().all(|span| span.parent_span_id == sender.span_id()));
}

#[tokio::test(start_paused = true)]
async fn a_handler_and_its_sends_continue_the_trace() {
    let context = Context::current_with_span(SPANS.1.tracer("test").start("place an order"));
    let (sender, shop) =
        (context.span().span_context().clone(), crate::worker::Shop::with("").await);
    let message = {
        let _here = context.attach();
        order()
    };
    shop.store.admin().send_all(&[message]).await.expect("it is taken");
    let (sent, received) = std::sync::mpsc::channel();
    let email = shop.email(move |_, _, _| {
        assert_eq!(
            order().headers().get("traceparent"),
            None,
            "a message that repeats itself starts a new trace"
        );
        let receipt = || Outbox::new("shop").message("receipts.sent").build().expect("valid");
        let next = std::thread::spawn(sendoff_core::worker::in_context(receipt))
            .join()
            .expect("it is built");
        sent.send(next).expect("the test waits");
        std::future::ready(Err(HandlerError::retry_after(Duration::from_secs(60))))
    });
    shop.run(&email, 2).await;
    let spans = SPANS.0.get_finished_spans().expect("spans");
    let span = spans
        .iter()
        .find(|span| {
            span.parent_span_id == sender.span_id() && span.span_kind == SpanKind::Consumer
        })
        .expect("a consumer span");
    assert_eq!((&*span.name, &span.status), ("process orders.placed", &Status::Unset));
    assert_eq!(
        received.try_recv().expect("it ran").headers().get("traceparent"),
        Some(parent(&span.span_context).as_str())
    );
}

#[tokio::test(start_paused = true)]
async fn a_send_a_timeout_and_a_give_up_each_have_a_span() {
    let context = Context::current_with_span(SPANS.1.tracer("test").start("place an order"));
    let (sender, shop) =
        (context.span().span_context().span_id(), crate::worker::Shop::with("").await);
    let send = async {
        let (message, store) = (order(), MemoryStore::default());
        Outbox::new("shop").send(&mut store.begin(), &message).await.expect("it is taken");
        message
    };
    let message = opentelemetry::trace::FutureExt::with_context(send, context).await;
    shop.store.admin().send_all(&[message]).await.expect("it is taken");
    let email = shop.email(|_, _, _| std::future::pending()).timeout(Duration::from_secs(1));
    shop.run(&email.attempts_max(1).on_give_up(Arc::new(shop.clone())), 5).await;
    let spans = SPANS.0.get_finished_spans().expect("spans");
    let own = spans
        .iter()
        .filter(|span| span.parent_span_id == sender && !span.name.starts_with("publish"));
    assert_eq!(
        Vec::from_iter(own.map(|span| (&*span.name, span.status != Status::Unset))),
        [
            ("send orders.placed", false),
            ("process orders.placed", true),
            ("give_up orders.placed", false)
        ]
    );
}
