//! The trace span of an attempt. It lasts until the outcome is known, so it also records a timeout.

use opentelemetry::trace::{Link, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue, global};

use super::handler::{Delivery, Outcome};
use crate::message::trace_context::{self, HandledTopic};
use crate::publisher::PublishClass::{Postponed, Throttled};

/// Returns the handler's context, which inherits nothing from the worker's.
pub(super) fn begin(Delivery { message, subscriber, attempt, give_up, .. }: &Delivery) -> Context {
    let (tracer, sender) = (global::tracer("sendoff"), trace_context::read(message.headers()));
    let parent = sender
        .clone()
        .map_or_else(Context::new, |sender| Context::new().with_remote_span_context(sender));
    let operation = if give_up.is_some() { "give_up" } else { "process" };
    let attributes = [
        KeyValue::new("messaging.system", "sendoff"),
        KeyValue::new("messaging.operation.name", operation),
        KeyValue::new("messaging.operation.type", "process"),
        KeyValue::new("messaging.destination.name", message.topic().to_owned()),
        KeyValue::new("messaging.destination.subscription.name", subscriber.clone()),
        KeyValue::new("messaging.message.id", message.id().to_owned()),
        KeyValue::new("messaging.sendoff.attempt", i64::from(*attempt)),
    ];
    let reason = give_up
        .iter()
        .map(|why| KeyValue::new("messaging.sendoff.give_up.reason", why.reason.clone()));
    let span = tracer
        .span_builder(format!("{operation} {}", message.topic()))
        .with_kind(SpanKind::Consumer)
        .with_links(Vec::from_iter(sender.map(Link::with_context)))
        .with_attributes(attributes.into_iter().chain(reason))
        .start_with_context(&tracer, &parent);
    parent.with_span(span).with_value(HandledTopic(message.topic().to_owned()))
}

pub(super) fn end(context: &Context, outcome: &Outcome) {
    if let Outcome::Failed(error) = outcome
        && !matches!(error.class(), Postponed { .. } | Throttled { .. })
    {
        // A boxed error does not know its type's name, and its text may quote the body.
        context.span().set_attribute(KeyValue::new("error.type", "_OTHER"));
        context.span().set_status(Status::error(""));
    }
    context.span().end();
}
