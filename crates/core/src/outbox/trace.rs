//! The trace span of a send. It does nothing without the `opentelemetry` feature.

#[cfg(feature = "opentelemetry")]
use opentelemetry::{
    Context, KeyValue, global,
    trace::{Span, SpanKind, Status, TraceContextExt, Tracer},
};

use crate::message::Message;

pub(super) struct SendSpan(#[cfg(feature = "opentelemetry")] Option<global::BoxedSpan>);

#[cfg(not(feature = "opentelemetry"))]
impl SendSpan {
    pub(super) fn begin(_: &[Message]) -> Self {
        Self()
    }

    pub(super) fn end<E>(self, result: Result<(), E>) -> Result<(), E> {
        result
    }
}

#[cfg(feature = "opentelemetry")]
impl SendSpan {
    /// A send outside any span starts no trace.
    pub(super) fn begin(messages: &[Message]) -> Self {
        let is_traced = Context::map_current(|context| context.span().span_context().is_valid());
        let Some(first) = messages.first().filter(|_| is_traced) else { return Self(None) };
        let mut attributes = vec![
            KeyValue::new("messaging.system", "sendoff"),
            KeyValue::new("messaging.operation.name", "send"),
            KeyValue::new("messaging.operation.type", "send"),
            match i64::try_from(messages.len()).unwrap_or(i64::MAX) {
                1 => KeyValue::new("messaging.message.id", first.id().to_owned()),
                count => KeyValue::new("messaging.batch.message_count", count),
            },
        ];
        let mut name = "send".to_owned();
        if messages.iter().all(|message| message.topic() == first.topic()) {
            name = format!("send {}", first.topic());
            attributes.push(KeyValue::new("messaging.destination.name", first.topic().to_owned()));
        }
        let tracer = global::tracer("sendoff");
        let span =
            tracer.span_builder(name).with_kind(SpanKind::Producer).with_attributes(attributes);
        Self(Some(span.start(&tracer)))
    }

    pub(super) fn end<E>(self, result: Result<(), E>) -> Result<(), E> {
        if let Some(mut span) = self.0 {
            if result.is_err() {
                span.set_attribute(KeyValue::new("error.type", std::any::type_name::<E>()));
                span.set_status(Status::error(""));
            }
            span.end();
        }
        result
    }
}
