//! Sends log events somewhere else than standard error.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use sendoff_core::text::escape;
use serde::Serialize;
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

static SINK: OnceLock<Box<dyn Fn(Record) -> bool + Send + Sync>> = OnceLock::new();

/// One event. Its text is escaped, because the receiving logger may not escape it.
#[derive(Debug, Serialize)]
pub(crate) struct Record {
    pub(crate) level: &'static str,
    message: String,
    pub(crate) fields: BTreeMap<&'static str, Value>,
}

/// Offers every later event to `sink`. If `sink` returns false, the event goes to standard error.
pub(crate) fn redirect(sink: impl Fn(Record) -> bool + Send + Sync + 'static) {
    SINK.get_or_init(|| Box::new(sink));
}

/// Hides the events that the sink takes from the layers below it.
pub(super) struct Redirect;

impl<S: Subscriber> Layer<S> for Redirect {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let Some(sink) = SINK.get() else { return true };
        let level = match *event.metadata().level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            _ => "debug",
        };
        let mut record = Record { level, message: String::new(), fields: BTreeMap::new() };
        event.record(&mut record);
        !sink(record)
    }
}

impl Visit for Record {
    fn record_str(&mut self, field: &Field, value: &str) {
        let text = escape(value).to_string();
        if field.name() == "message" {
            self.message = text;
        } else {
            self.fields.insert(field.name(), text.into());
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.insert(field.name(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.insert(field.name(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.fields.insert(field.name(), value.into());
    }
}
