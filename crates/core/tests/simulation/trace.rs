//! The events of a run, with their virtual times.

use std::fmt;
use std::sync::Mutex;

use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct Trace {
    start: Instant,
    prints: bool,
    /// `None` unless someone reads them, since formatting is slow.
    lines: Option<Mutex<Vec<String>>>,
}

impl Trace {
    pub(crate) fn new(records: bool) -> Self {
        let prints = std::env::var_os("SENDOFF_SIMULATION_TRACE").is_some();
        Self { start: Instant::now(), prints, lines: (records || prints).then(Mutex::default) }
    }

    pub(crate) fn note(&self, event: fmt::Arguments<'_>) {
        let Some(lines) = &self.lines else { return };
        let line = format!("{:9.3} {event}", self.start.elapsed().as_secs_f64());
        if self.prints {
            println!("{line}");
        }
        lines.lock().unwrap().push(line);
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.as_ref().map(|lines| lines.lock().unwrap().clone()).unwrap_or_default()
    }
}
