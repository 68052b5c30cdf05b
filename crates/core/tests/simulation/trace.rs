//! The events of this thread's run, including the relays' logs, with their virtual times.

use std::cell::RefCell;
use std::fmt::{self, Write};

use tokio::time::Instant;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

struct Trace {
    start: Instant,
    prints: bool,
    lines: Vec<String>,
}

thread_local! {
    /// `None` unless someone reads it, since formatting is slow.
    static TRACE: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

macro_rules! note {
    ($($event:tt)*) => { $crate::trace::record(format_args!($($event)*)) };
}
pub(crate) use note;

pub(crate) fn begin(records: bool) {
    let prints = std::env::var_os("SENDOFF_SIMULATION_TRACE").is_some();
    TRACE.set((records || prints).then(|| {
        // Only the first call has an effect.
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Logs)).ok();
        Trace { start: Instant::now(), prints, lines: Vec::new() }
    }));
}

pub(crate) fn record(event: fmt::Arguments<'_>) {
    TRACE.with_borrow_mut(|trace| {
        let Some(trace) = trace else { return };
        let line = format!("{:9.3} {event}", trace.start.elapsed().as_secs_f64());
        if trace.prints {
            println!("{line}");
        }
        trace.lines.push(line);
    });
}

pub(crate) fn end() -> Vec<String> {
    TRACE.take().map(|trace| trace.lines).unwrap_or_default()
}

struct Logs;

impl<S: Subscriber> Layer<S> for Logs {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            write!(fields, " {field}={value:?}").unwrap();
        });
        note!("a relay logs {}{fields}", event.metadata().level());
    }
}
