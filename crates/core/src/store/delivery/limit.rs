//! A limit that all replicas share, as the application defines it.

use std::fmt;
use std::time::Duration;

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use crate::text::counted;
use crate::time::whole_micros;

const STARTS_MAX: u32 = 1_000_000;
const PERIOD_MIN: Duration = Duration::from_millis(1);
const PERIOD_MAX: Duration = Duration::from_secs(86_400);
/// Each grant stores the claims of all running handlers, which bounds their number.
const RUNNING_MAX: u32 = 1_000;
const SLACK_MAX: Duration = Duration::from_millis(250);

/// Bounds the handlers of every subscriber that names it, in all workers together.
///
/// ```
/// use std::time::Duration;
/// use sendoff_core::worker::Limit;
///
/// let crm = Limit::new("crm").rate(100, Duration::from_secs(10)).running(20);
/// assert_eq!(crm.to_string(), "crm (100 starts in 10s, 20 at once)");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "a limit does nothing until a subscriber has it"]
pub struct Limit {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rate: Option<Rate>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    running: Option<u32>,
}

/// How many handlers may start in a period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rate {
    starts: u32,
    period_us: u64,
}

impl Limit {
    /// A limit with this name, which is 1 to 64 ASCII letters, digits, `-` and `_`.
    /// It needs a [rate](Self::rate), a number of [running](Self::running) handlers, or both.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), rate: None, running: None }
    }

    /// Allows up to a million starts in any period of this length, from 1 ms to a day. The starts are evenly spaced.
    pub fn rate(self, starts: u32, per: Duration) -> Self {
        Self { rate: Some(Rate { starts, period_us: whole_micros(per) }), ..self }
    }

    /// Allows this many handlers at once, up to 1,000.
    pub fn running(self, handlers: u32) -> Self {
        Self { running: Some(handlers), ..self }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The starts that it allows, and their period.
    #[must_use]
    pub fn starts_max(&self) -> Option<(u32, Duration)> {
        self.rate.map(|rate| (rate.starts, rate.period()))
    }

    /// The handlers that it allows at once.
    #[must_use]
    pub fn running_max(&self) -> Option<u32> {
        self.running
    }

    pub(crate) fn spacing(&self) -> Option<Rate> {
        self.rate
    }

    /// Says what is wrong with it, if anything is.
    pub(crate) fn mistake(&self) -> Option<&'static str> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';

        if !(1..=64).contains(&self.name.len()) || !self.name.chars().all(is_plain) {
            Some("its name must be 1 to 64 ASCII letters, digits, `-` and `_`")
        } else if self.rate.is_none() && self.running.is_none() {
            Some("it needs a rate, a number of running handlers, or both")
        } else if self.rate.is_some_and(|rate| !(1..=STARTS_MAX).contains(&rate.starts)) {
            Some("its rate must be between 1 and 1,000,000")
        } else if self.rate.is_some_and(|rate| !(PERIOD_MIN..=PERIOD_MAX).contains(&rate.period()))
        {
            Some("its period (per_ms) must be between 1 ms and a day")
        } else if self.running.is_some_and(|handlers| !(1..=RUNNING_MAX).contains(&handlers)) {
            Some("running must be between 1 and 1,000")
        } else {
            None
        }
    }
}

impl Rate {
    fn period(self) -> Duration {
        Duration::from_micros(self.period_us)
    }

    /// How late a start may be without delaying the next one.
    pub(crate) fn slack(self) -> Duration {
        (self.period() / 20).min(SLACK_MAX)
    }

    /// The time between starts. It includes a share of the slack, so catching up never overfills a period.
    pub(crate) fn interval(self) -> Duration {
        let total_us = self.period_us.saturating_add(whole_micros(self.slack()));
        Duration::from_micros(total_us.div_ceil(self.starts.max(1).into()).max(1))
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = self.rate.map(|rate| {
            let period = SignedDuration::try_from(rate.period()).unwrap_or(SignedDuration::MAX);
            format!("{} in {period:#}", counted(rate.starts.into(), "start"))
        });
        let running = self.running.map(|handlers| format!("{handlers} at once"));

        let bounds = Vec::from_iter(rate.into_iter().chain(running));
        write!(f, "{} ({})", self.name, bounds.join(", "))
    }
}
