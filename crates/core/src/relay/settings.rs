//! Relay settings and their validation.

use std::time::Duration;

use crate::backoff::Backoff;
use crate::error::{Error, Result};
use crate::relay::alerts::AlertSettings;
use crate::relay::policy::{Hold, Override, PUBLISH_TIMEOUT, Policies, Policy};
use crate::relay::route::Routes;

/// Settings of a relay. Start from [`RelaySettings::default`] and change what you need.
#[derive(Debug, Clone, PartialEq)]
pub struct RelaySettings {
    /// Lease duration, and so the failover time after this relay dies. Default 10 s.
    pub lease: Duration,
    /// Timeout for one publish. Must be shorter than `lease`. The default, 5 s, yields to
    /// [`crate::Publisher::default_timeout`].
    pub publish_timeout: Duration,
    /// Time between polls when idle. Polls are quicker while messages flow. Default 200 ms.
    pub poll: Duration,
    /// Maximum concurrent publishes per target. A publisher may set a lower limit. Default 2,000.
    pub in_flight_max: usize,
    /// Maximum rows in memory, including those in flight. Default 12,000.
    pub window_rows: usize,
    /// Maximum bytes of bodies and headers in memory; a single message may exceed it. Default 32
    /// MiB.
    pub window_bytes: usize,
    /// Maximum ready rows in memory per topic root (`acme` in `acme.orders`), plus as many delayed
    /// or retried rows. Keeps one root's backlog from delaying the others; key order then applies
    /// within each root. Ignored unless the store supports it
    /// ([`crate::store::OutboxStore::reads_roots`]) and the outbox has no subscribers. Default: no limit.
    pub root_rows_max: Option<usize>,
    /// Maximum publish results per database write. Default 1,000.
    pub settle_rows_max: usize,
    /// How long a failed message waits before its next attempt.
    pub backoff: Backoff,
    /// Quarantine a message after this many failed attempts. Default: never.
    pub attempts_max: Option<u32>,
    /// What a failed message holds back. Default: its key's later messages.
    pub hold: Hold,
    /// Per-topic policies; the first match applies. For per-target policies see
    /// [`crate::relay::RoutesBuilder::target_with`]. Default: none.
    pub overrides: Vec<Override>,
    /// How long to keep fetching after a stop. Ends early when nothing is due or a publish fails.
    /// Publishes in flight keep their own deadlines. Default 0.
    pub drain: Duration,
    /// How long after a stop to cancel publishes still in flight. Must exceed `drain`. Default 10
    /// s.
    pub cancel_after: Duration,
    /// Backlog alert thresholds. Default: none.
    pub alerts: AlertSettings,
}

impl Default for RelaySettings {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(10),
            publish_timeout: PUBLISH_TIMEOUT,
            poll: Duration::from_millis(200),
            in_flight_max: 2_000,
            window_rows: 12_000,
            window_bytes: 32 << 20,
            root_rows_max: None,
            settle_rows_max: 1_000,
            backoff: Backoff::default(),
            attempts_max: None,
            hold: Hold::Key,
            overrides: Vec::new(),
            drain: Duration::ZERO,
            cancel_after: Duration::from_secs(10),
            alerts: AlertSettings::default(),
        }
    }
}

impl RelaySettings {
    /// Validates the settings.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the first setting that is out of range, and the range.
    pub fn check(&self) -> Result<()> {
        const MILLISECOND: Duration = Duration::from_millis(1);
        const DAY: Duration = Duration::from_secs(86_400);
        let refuse = |what: &str| Err(Error::invalid("checking the relay's settings", what));
        if self.lease < Duration::from_millis(100) || self.lease > DAY {
            return refuse("the lease must be between 100 ms and a day");
        }
        if self.poll < MILLISECOND || self.poll > DAY {
            return refuse("the poll interval must be between 1 ms and a day");
        }
        if self.in_flight_max == 0 || self.settle_rows_max == 0 || self.window_bytes == 0 {
            return refuse("in_flight_max, settle_rows_max and window_bytes must be at least 1");
        }
        if self.root_rows_max == Some(0) {
            return refuse("root_rows_max must be at least 1");
        }
        if self.window_rows < self.in_flight_max {
            return refuse("window_rows must be at least in_flight_max");
        }
        self.alerts.check()?;
        check_stop(self.drain, self.cancel_after)?;
        Policies::of(self).map(drop)
    }

    /// The retry policy for messages without an override.
    #[must_use]
    pub fn policy(&self) -> Policy {
        Policy {
            hold: self.hold,
            backoff: self.backoff,
            attempts_max: self.attempts_max,
            publish_timeout: self.publish_timeout,
        }
    }

    /// Shrinks the window under [`Hold::All`], where each failure forces it to be fetched again.
    pub(super) fn bounded_by_hold(mut self) -> Self {
        if self.hold == Hold::All {
            self.window_rows = self.window_rows.min(STRICT_ROWS_MAX);
        }
        self
    }
}

impl Policies {
    /// The policies defined by a relay's settings, without per-target ones.
    ///
    /// # Errors
    /// As for [`Policies::new`].
    pub fn of(settings: &RelaySettings) -> Result<Self> {
        Self::new(settings.policy(), &settings.overrides, settings.lease)
    }

    /// The policies defined by a relay's settings and its targets.
    pub(super) fn routed(settings: &RelaySettings, routes: &Routes) -> Result<Self> {
        let mut policies = Self::of(settings)?;
        for target in routes.list() {
            policies
                .add_target(&target.policy, &*target.publisher, settings.lease)
                .map_err(|error| error.subject(format!("the target {}", target.name())))?;
        }
        Ok(policies)
    }
}

/// Maximum read-ahead in strict order.
const STRICT_ROWS_MAX: usize = 1_000;

/// Validates the shutdown settings.
pub(super) fn check_stop(drain: Duration, cancel_after: Duration) -> Result<()> {
    if cancel_after <= drain {
        // Otherwise the drain's last publishes would be cancelled immediately.
        return Err(Error::invalid(
            "checking the relay's settings",
            "cancel_after must be longer than the drain, and at least 1 ns",
        ));
    }
    Ok(())
}
