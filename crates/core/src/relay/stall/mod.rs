//! Stall detection. It asks the store directly, so it works when a relay's own calls hang.
//!
//! `history` decides from successive checks, and `watchdog` runs a detector beside a relay.

mod history;
mod watchdog;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use self::history::{History, RelayView};
pub(super) use self::watchdog::Watchdog;
use crate::error::{Error, ErrorKind, Result};
use crate::relay::report::Report;
use crate::store::delivery::SubscriberStatus;
use crate::store::{ClaimStore, OutboxStore, ProgressCheck, Stall, StallCause};

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Intervals without progress that make a stall.
const INTERVALS: u32 = 3;
/// Long enough to connect past an unresponsive host.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long [`StallDetector::diagnose`] waits for progress, and how often it checks.
const SAMPLE: Duration = Duration::from_secs(2);
const SAMPLE_EVERY: Duration = Duration::from_millis(250);

/// Detects stalls from outside a relay. A running relay has its own detector: see
/// [`Progress::stall`](super::Progress::stall).
///
/// An outbox is stalled if messages are due and none is published for three intervals (30 s by
/// default), if a lock blocks due messages for that long, or if the database is set up in a way
/// that hides rows or breaks their order. A subscriber stalls the outbox if it fails, is stuck, or has
/// deliveries and no worker for that long, or if a lock blocks it.
///
/// The messages that subscribers take are no progress for a target. Beside subscribers, a target is
/// stalled if the oldest due message stays in the outbox for three intervals.
#[derive(Debug, Clone)]
pub struct StallDetector {
    source: Source,
    interval: Duration,
    history: History,
    reported: Option<Stall>,
}

#[derive(Debug, Clone)]
enum Source {
    Outbox(Arc<dyn OutboxStore>),
    Claims(Arc<dyn ClaimStore>),
}

async fn check_outbox(store: &dyn OutboxStore, overdue: Duration) -> Result<ProgressCheck> {
    let mut check = store.check_progress().await?;
    let Some(deliveries) = store.subscribed().filter(|_| check.fault.is_none()) else {
        return Ok(check);
    };
    let snapshot = deliveries.snapshot(ProgressCheck::COUNT_MAX).await?;
    let mut all = SubscriberStatus::of_snapshot(&*deliveries, &snapshot).await?;
    SubscriberStatus::add_locks(&mut all, store).await?;
    let stalls =
        all.iter().filter(|one| one.stalled_for() >= overdue).filter_map(SubscriberStatus::problem);
    check.subscriber = stalls.min_by_key(|stall| {
        (stall.cause != StallCause::Locked, stall.cause != StallCause::Subscriber)
    });

    // A lock that blocks every subscriber also keeps their messages in the outbox.
    let shared_lock =
        all.iter().filter_map(|one| one.lock.clone()).find(|lock| lock.subscriber.is_none());
    check.hint = shared_lock.or(check.hint);
    check.may_hide_outage = !all.is_empty()
        && snapshot.subscribers.has_targets()
        && check.position.is_some()
        && check.progressed_within.is_none_or(|ago| ago < overdue)
        && check
            .hint
            .as_ref()
            .is_none_or(|hint| matches!(hint.cause, StallCause::Target | StallCause::Paused));
    Ok(check)
}

impl StallDetector {
    /// A detector for an outbox that lane relays read.
    #[must_use]
    pub fn new(store: Arc<dyn OutboxStore>) -> Self {
        Self::of(Source::Outbox(store))
    }

    /// A detector for an external table, or an outbox that row-lock relays read.
    #[must_use]
    pub fn for_claims(store: Arc<dyn ClaimStore>) -> Self {
        Self::of(Source::Claims(store))
    }

    fn of(source: Source) -> Self {
        Self { source, interval: INTERVAL_MAX, history: History::default(), reported: None }
    }

    /// Sets the interval between checks, clamped to between 100 ms and the default of 10 s.
    #[must_use]
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
        self
    }

    /// The store's address, without credentials.
    #[must_use]
    pub fn address(&self) -> &str {
        match &self.source {
            Source::Outbox(store) => store.address(),
            Source::Claims(store) => store.address(),
        }
    }

    /// Returns the current stall. If it finds a lock or an overdue message, it waits up to two
    /// seconds for progress. A table that records no ages needs calls that span three intervals.
    ///
    /// # Errors
    /// Database errors.
    pub async fn diagnose(&mut self) -> Result<Option<Stall>> {
        let (started, overdue) = (Instant::now(), self.overdue());
        loop {
            let check = self.check().await?;
            // A sample is shorter than a stall, so it can miss the progress that a relay saw.
            if check.fault.is_none()
                && !check.may_hide_outage
                && check.progressed_within.is_some_and(|ago| ago < overdue)
            {
                return Ok(check.subscriber);
            }
            // The outbox's own stall comes first, and may need a longer sample.
            let subscriber = check.subscriber.clone();
            let stall = self.history.observe(check, None, SAMPLE.min(overdue), overdue);
            if stall != subscriber || !self.history.is_undecided || started.elapsed() > SAMPLE * 2 {
                return Ok(stall);
            }
            sleep(SAMPLE_EVERY).await;
        }
    }

    /// Checks once for a setup that hides rows or breaks their order.
    ///
    /// # Errors
    /// Database errors, and [`ErrorKind::Locked`] if a lock prevents the check.
    pub async fn misconfiguration(&self) -> Result<Option<Stall>> {
        match self.check().await?.fault {
            Some(fault) if fault.blocks_reads => Err(fault.to_error(self.address())),
            fault => Ok(fault.filter(|fault| fault.cause.is_permanent())),
        }
    }

    /// Checks until dropped, reporting [`Report::Stalled`] and [`Report::Resumed`].
    pub async fn run(mut self, report: impl Fn(&Report) + Send) -> Infallible {
        loop {
            sleep(self.interval).await;
            let check = match self.check().await {
                // This process may not be meant to read the outbox.
                Err(error) if error.kind() == ErrorKind::Denied => Ok(ProgressCheck::default()),
                check => check,
            };
            if let Some(change) = self.update(check, None) {
                report(&change);
            }
        }
    }

    fn overdue(&self) -> Duration {
        self.interval * INTERVALS
    }

    async fn check(&self) -> Result<ProgressCheck> {
        let check = match &self.source {
            Source::Outbox(store) => Box::pin(check_outbox(&**store, self.overdue())),
            Source::Claims(store) => store.check_progress(),
        };
        timeout(CHECK_TIMEOUT, check).await.unwrap_or_else(|_| {
            Err(Error::new(ErrorKind::Timeout, "checking the outbox")
                .subject(self.address())
                .detail(format!("no response within {CHECK_TIMEOUT:?}")))
        })
    }

    /// Records a periodic check, and returns a report if the cause or the blocker changed.
    fn update(&mut self, check: Result<ProgressCheck>, relay: Option<RelayView>) -> Option<Report> {
        // A store that cannot be read may have due messages.
        let check = check.unwrap_or_else(|error| ProgressCheck {
            has_due: Some(true),
            hint: Some(Stall::from(&error)),
            ..ProgressCheck::default()
        });
        let stall = self.history.observe(check, relay, self.overdue(), self.overdue());
        let identity = |stall: &Stall| (stall.cause, stall.blocker.clone());
        let changed = stall.as_ref().map(identity) != self.reported.as_ref().map(identity);
        self.reported = stall;
        changed.then(|| self.reported.clone().map_or(Report::Resumed, Report::Stalled))
    }
}
