//! What surrounds a handler in this process: its delivery, its trace span and the application's hook.

use super::handler::Delivery;
use crate::barrier::late::LATE_ACKS;
use crate::consumer::{HandlerError, Handling};

tokio::task_local! {
    static CURRENT: Option<Delivery>;
}

impl Delivery {
    /// The delivery that this task is handling. A driver's step gets only the message, and finds its attempt here.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }
}

/// Carries the current delivery and spans to another thread, such as a blocking driver's.
pub fn in_context<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let (delivery, span) = (Delivery::current(), tracing::Span::current());
    let late = LATE_ACKS.try_with(Clone::clone).unwrap_or_default();
    #[cfg(feature = "opentelemetry")]
    let context = opentelemetry::Context::current();
    move || {
        let _entered = span.enter();
        #[cfg(feature = "opentelemetry")]
        let _attached = context.attach();
        CURRENT.sync_scope(delivery, || LATE_ACKS.sync_scope(late, work))
    }
}

pub(super) async fn run(
    delivery: Delivery,
    handler: Handling<'static>,
) -> Result<(), HandlerError> {
    let work = async {
        match &delivery.around {
            Some(around) => around.0(&delivery, handler).await,
            None => handler.await,
        }
    };
    #[cfg(feature = "opentelemetry")]
    let work = traced(&delivery, work);
    CURRENT.scope(Some(delivery.clone()), work).await
}

#[cfg(feature = "opentelemetry")]
async fn traced(
    Delivery { message, subscriber, attempt, .. }: &Delivery,
    work: impl Future<Output = Result<(), HandlerError>>,
) -> Result<(), HandlerError> {
    use opentelemetry::trace::{FutureExt, Link, SpanKind, Status, TraceContextExt, Tracer};
    use opentelemetry::{Context, KeyValue, global};

    use super::handler::classify;
    use crate::publisher::PublishClass::{Postponed, Throttled};

    let (tracer, sender) =
        (global::tracer("sendoff"), crate::message::trace_context::read(message.headers()));
    let parent = sender
        .clone()
        .map_or_else(Context::new, |sender| Context::new().with_remote_span_context(sender));
    let span = tracer
        .span_builder(format!("process {}", message.topic()))
        .with_kind(SpanKind::Consumer)
        .with_links(Vec::from_iter(sender.map(Link::with_context)))
        .with_attributes([
            KeyValue::new("messaging.system", "sendoff"),
            KeyValue::new("messaging.operation.name", "process"),
            KeyValue::new("messaging.operation.type", "process"),
            KeyValue::new("messaging.destination.name", message.topic().to_owned()),
            KeyValue::new("messaging.destination.subscription.name", subscriber.clone()),
            KeyValue::new("messaging.message.id", message.id().to_owned()),
            KeyValue::new("sendoff.attempt", i64::from(*attempt)),
        ])
        .start_with_context(&tracer, &parent);
    let context = parent.with_span(span);
    let result = work.with_context(context.clone()).await;
    if let Err(error) = &result
        && !matches!(classify(error).class(), Postponed { .. } | Throttled { .. })
    {
        // The error's text may quote the body.
        context.span().set_attribute(KeyValue::new("error.type", "_OTHER"));
        context.span().set_status(Status::error(""));
    }
    context.span().end();
    result
}
