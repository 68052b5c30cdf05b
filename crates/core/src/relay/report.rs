//! Reports, readiness and counters of a running relay.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use crate::error::Error;
use crate::message::Message;
use crate::publisher::PublishError;
use crate::relay::policy::Hold;
use crate::store::{ProgressCheck, QuarantineReason, Stall};

/// A failure or state change, reported after the relay has handled it.
#[derive(Debug)]
#[non_exhaustive]
pub enum Report {
    /// A message was quarantined, and the change is committed.
    #[doc(alias = "QuarantineError")]
    Quarantined {
        /// The row's sequence number.
        seq: i64,
        /// The message, if the row could be decoded.
        message: Option<Message>,
        /// Why.
        reason: QuarantineReason,
        /// The error text stored with the row.
        error: String,
        /// What waits until it is requeued and published, or discarded.
        holds: Hold,
        /// The failure that quarantined it: the publisher's own [`PublishError`], or an [`Error`]
        /// of kind [`crate::ErrorKind::Corrupt`] if the row cannot be decoded.
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A publish failed and will be tried again.
    #[doc(alias = "PublishError")]
    PublishFailed {
        /// The row's sequence number.
        seq: i64,
        /// The message.
        message: Message,
        /// The error. Its cause is available through [`std::error::Error::source`].
        error: PublishError,
        /// What waits until it is published.
        holds: Hold,
    },
    /// The target is unavailable and the relay is retrying. Reported once per outage.
    TargetDown {
        /// The target's address, without a password.
        target: String,
        /// What went wrong.
        error: PublishError,
    },
    /// The target is available again.
    TargetUp {
        /// The target's address, without a password.
        target: String,
    },
    /// Other relays own all lanes (under [`Hold::All`], any lane), so this one is on standby.
    /// Reported once per standby period.
    StandingBy {
        /// How many lanes there are.
        lanes: u16,
    },
    /// A lock or lease blocks a claim, or a lock or constraint keeps a row from being settled. The
    /// relay stays ready and retries. Reported once until it succeeds.
    Waiting(Error),
    /// A store call failed. The relay is not ready until the store recovers.
    StoreFailed(Error),
    /// The gate failed. The relay stays ready and retries.
    GateFailed(Error),
    /// Results arrived after another relay took over their lanes.
    Fenced {
        /// The rows.
        seqs: Vec<i64>,
    },
    /// The oldest due message reached the age threshold. Reported once until [`Report::Recovered`].
    Lagging {
        /// The message's age.
        oldest_due: Duration,
        /// The threshold, [`crate::relay::AlertSettings::age`].
        bound: Duration,
    },
    /// A message count reached its threshold. Reported once until [`Report::Recovered`].
    Growing {
        /// The alert.
        alert: Alert,
        /// A lower bound: counting stops at the highest threshold.
        count: u64,
        /// The threshold.
        bound: u64,
    },
    /// The value behind [`Report::Lagging`] or [`Report::Growing`] fell to half its threshold.
    Recovered {
        /// The alert.
        alert: Alert,
    },
    /// Delivery has stalled. Reported again if the cause changes. It does not affect readiness.
    Stalled(Stall),
    /// The stall has ended.
    Resumed,
}

impl Report {
    /// The size of the attached message.
    pub(super) fn message_bytes(&self) -> usize {
        match self {
            Self::PublishFailed { message, .. }
            | Self::Quarantined { message: Some(message), .. } => message.size_bytes(),
            _ => 0,
        }
    }
}

/// The kind of a backlog alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Alert {
    /// The oldest due message is too old.
    Age,
    /// Too many messages are due.
    Backlog,
    /// Too many messages are held.
    Held,
    /// Too many messages are in quarantine.
    Quarantined,
}

impl Alert {
    /// The alert's name: `age`, `backlog`, `held` or `quarantined`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Age => "age",
            Self::Backlog => "backlog",
            Self::Held => "held",
            Self::Quarantined => "quarantined",
        }
    }
}

/// Receives reports. It runs on the relay's tasks and must return quickly.
pub type ReportHook = Arc<dyn Fn(&Report) + Send + Sync>;

/// Calls the hook, containing any panic.
pub(crate) fn emit(hook: &ReportHook, report: &Report) {
    if catch_unwind(AssertUnwindSafe(|| hook(report))).is_err() {
        tracing::error!("the report hook panicked; the relay continues");
    }
}

/// Whether a relay is running and can reach its store. A broker outage does not affect it. Clones
/// share the state.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<AtomicBool>);

impl Readiness {
    /// Whether the relay is ready now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Marks the relay ready until the guard is dropped.
    pub(crate) fn receiving(&self) -> Receiving {
        self.set(true);
        Receiving(self.clone())
    }

    pub(crate) fn set(&self, ready: bool) {
        self.0.store(ready, Ordering::Release);
    }
}

/// Clears readiness on drop.
#[derive(Debug)]
pub(crate) struct Receiving(Readiness);

impl Drop for Receiving {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

macro_rules! progress {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// A relay's counters. Clones share them.
        #[derive(Debug, Clone, Default)]
        pub struct Progress(Arc<Counters>);

        #[derive(Debug, Default)]
        struct Counters {
            $($name: AtomicU64,)*
            duplicates: AtomicU64,
            // What a worker adds to its relay's figures.
            duplicate_deliveries: AtomicU64,
            handlers: AtomicU64,
            subscribers_down: AtomicU64,
            stall: Mutex<Option<Stall>>,
            check: Mutex<Option<(Instant, ProgressCheck)>>,
            outages: Mutex<BTreeMap<String, String>>,
            refusal: Mutex<Option<String>>,
        }

        /// A snapshot of the counters: totals since the start, or gauges where marked "now".
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
        pub struct RelayCounters { $($(#[$doc])* pub $name: u64),* }

        impl Progress {
            /// The counters now.
            #[must_use]
            pub fn tally(&self) -> RelayCounters {
                let mut all = RelayCounters { $($name: self.0.$name.load(Ordering::Relaxed)),* };
                all.in_flight += self.0.handlers.load(Ordering::Relaxed);
                all.targets_down += self.0.subscribers_down.load(Ordering::Relaxed);
                all
            }

        }
    };
}

impl Progress {
    /// The current stall, as of the last check.
    #[must_use]
    pub fn stall(&self) -> Option<Stall> {
        self.0.stall.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The time and result of the last stall check, unless it failed. It shows whether the store is
    /// idle without another query. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn last_check(&self) -> Option<(Instant, ProgressCheck)> {
        self.0.check.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Confirmed publishes that the targets dropped as duplicates: the sum of
    /// [`Publisher::duplicates`](crate::Publisher::duplicates) at the last settlement. A worker adds
    /// the deliveries that its subscribers had handled before.
    #[must_use]
    pub fn duplicates(&self) -> u64 {
        let deliveries = self.0.duplicate_deliveries.load(Ordering::Relaxed);
        self.0.duplicates.load(Ordering::Relaxed) + deliveries
    }

    pub(crate) fn set_worker(&self, running: u64, down: u64) {
        self.0.handlers.store(running, Ordering::Relaxed);
        self.0.subscribers_down.store(down, Ordering::Relaxed);
    }

    pub(crate) fn duplicate_delivery(&self) {
        self.0.duplicate_deliveries.fetch_add(1, Ordering::Relaxed);
    }

    /// The error of each target that is down, named as in [`Report::TargetDown`].
    #[must_use]
    pub fn outages(&self) -> BTreeMap<String, String> {
        self.0.outages.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_outage(&self, target: &str, error: Option<&PublishError>) {
        let mut outages = self.0.outages.lock().unwrap_or_else(PoisonError::into_inner);
        match error {
            Some(error) => outages.insert(target.to_owned(), error.detail().to_owned()),
            None => outages.remove(target),
        };
    }

    /// Why the relay publishes nothing, while one with other targets is running.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.0.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_refusal(&self, refusal: Option<&Error>) {
        *self.0.refusal.lock().unwrap_or_else(PoisonError::into_inner) =
            refusal.map(Error::to_string);
    }

    pub(crate) fn set_stall(&self, stall: Option<Stall>) {
        *self.0.stall.lock().unwrap_or_else(PoisonError::into_inner) = stall;
    }

    pub(crate) fn set_check(&self, check: Option<&ProgressCheck>) {
        *self.0.check.lock().unwrap_or_else(PoisonError::into_inner) =
            check.map(|check| (Instant::now(), check.clone()));
    }

    pub(crate) fn set_duplicates(&self, count: u64) {
        self.0.duplicates.store(count, Ordering::Relaxed);
    }
}

macro_rules! adders {
    ($($name:ident),* $(,)?) => {
        impl Progress {
            $(pub(crate) fn $name(&self, by: u64) {
                self.0.$name.fetch_add(by, Ordering::Relaxed);
            })*

            /// Sets how many publishes are in flight.
            pub(crate) fn are_in_flight(&self, count: u64) {
                self.0.in_flight.store(count, Ordering::Relaxed);
            }

            /// Sets how many targets are unavailable.
            pub(crate) fn targets_are_down(&self, count: u64) {
                self.0.targets_down.store(count, Ordering::Relaxed);
            }

            /// Sets the gauges.
            pub(crate) fn gauge(&self, rows: u64, bytes: u64, in_flight: u64, lanes: u64) {
                self.0.window_rows.store(rows, Ordering::Relaxed);
                self.0.window_bytes.store(bytes, Ordering::Relaxed);
                self.0.in_flight.store(in_flight, Ordering::Relaxed);
                self.0.lanes_owned.store(lanes, Ordering::Relaxed);
            }
        }
    };
}

adders! {
    read, begun, confirmed, settled, failed, unknown, quarantined, held, parked, fenced,
    lanes_taken, lanes_left, looks, settlements, store_failures,
}

progress! {
    /// Rows read.
    read,
    /// Publishes started.
    begun,
    /// Publishes that the target confirmed.
    confirmed,
    /// Confirmed messages that were settled.
    settled,
    /// Publishes that failed and will be retried.
    failed,
    /// Publishes whose outcome is unknown.
    unknown,
    /// Messages quarantined.
    quarantined,
    /// Rows that were held behind their key.
    held,
    /// Rows parked because of a pause or a full target.
    parked,
    /// Results that arrived after their lane changed owner.
    fenced,
    /// Lanes acquired.
    lanes_taken,
    /// Lanes released or lost.
    lanes_left,
    /// Lanes owned now.
    lanes_owned,
    /// Publishes in flight now.
    in_flight,
    /// Rows in memory now.
    window_rows,
    /// Bytes in memory now.
    window_bytes,
    /// Fetches from the store.
    looks,
    /// Batches of publish results written to the store.
    settlements,
    /// Calls to the store that failed.
    store_failures,
    /// Targets unavailable now.
    targets_down,
}
