//! The benchmarks. Each returns a Markdown table and a JSON object.
//!
//! They choose the contenders, the load and the number of repeats.

pub(crate) mod barrier;
pub(crate) mod brokers;
pub(crate) mod builds;
pub(crate) mod console;
pub(crate) mod debezium;
pub(crate) mod idle;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod mysql;
pub(crate) mod relay_nats;
pub(crate) mod send;
mod side_by_side;
pub(crate) mod soak;

use std::time::{Duration, Instant};

use serde_json::{Map, Value};

/// A benchmark's result.
#[derive(Debug)]
pub(crate) struct Answer {
    /// Markdown.
    pub(crate) text: String,
    pub(crate) json: Map<String, Value>,
}

/// A benchmark's time budget and selection of entries.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    /// Whether the result is wanted within 50 seconds.
    pub(crate) quick: bool,
    /// No repeat starts if it would probably end after this.
    deadline: Instant,
    /// The entries to run, by JSON name. Empty means all.
    only: Vec<String>,
}

impl Budget {
    /// Allows 36 seconds from `begun` if `quick`, otherwise five minutes. That includes starting
    /// the servers, if they start after `begun`.
    pub(crate) fn new(begun: Instant, quick: bool, only: &[String]) -> Self {
        let time = Duration::from_secs(if quick { 36 } else { 300 });
        Self { quick, deadline: begun + time, only: only.to_vec() }
    }

    /// A copy whose deadline is `time` from now.
    pub(crate) fn within(&self, time: Duration) -> Self {
        Self { deadline: Instant::now() + time, ..self.clone() }
    }

    pub(crate) fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    /// Chooses the value for a quick or a full run.
    pub(crate) fn pick<T>(&self, quick: T, full: T) -> T {
        if self.quick { quick } else { full }
    }

    /// Whether another round of this length fits before the deadline.
    pub(crate) fn has_time_for(&self, round: Duration) -> bool {
        Instant::now() + round < self.deadline
    }
}

/// Prints progress to standard error.
pub(crate) fn log_progress(what: &str) {
    use std::io::Write;
    // A closed standard error does not stop the benchmark.
    let _ = writeln!(std::io::stderr(), "bench: {what}");
}
