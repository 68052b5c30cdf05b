//! Looks for due deliveries that this worker has not been told of.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::relay::pace::Pace;
use crate::store::delivery::{QueueKind, Queues, Subscribers};
use crate::worker::setup::Setup;

/// The longest delay before a worker notices a pause's end, a throttle or another process's fan-out.
pub(super) const POLL_MAX: Duration = Duration::from_secs(1);

/// However many replicas a subscriber has, together they poll about as often as this many would.
const POLLING_REPLICAS: usize = 2;

pub(super) struct Poller {
    setup: Arc<Setup>,
    /// When the next poll is due. `None` while a poll is running.
    pub(super) next: Option<Instant>,
    /// The earliest time to which a wake-up brings the next poll forward.
    not_before: Instant,
    /// A wake-up has arrived since the latest poll began.
    is_woken: bool,
    pace: Pace,
}

pub(super) struct Polled {
    pub(super) began_at: Instant,
    pub(super) queues: Queues,
    /// Empty unless a delivery waits for another version of its subscriber.
    pub(super) registry: Subscribers,
}

impl Poller {
    pub(super) fn new(setup: &Arc<Setup>, now: Instant) -> Self {
        Self {
            setup: Arc::clone(setup),
            next: Some(now),
            not_before: now,
            is_woken: false,
            pace: Pace::default(),
        }
    }

    pub(super) fn begin(&mut self, now: Instant) -> impl Future<Output = Result<Polled>> + use<> {
        self.next = None;
        self.is_woken = false;

        let store = Arc::clone(&self.setup.deliveries);
        async move {
            let queues = store.queues().await?;
            let needs_registry = queues
                .heads()
                .any(|head| matches!(head.queue.kind, QueueKind::OtherVersions { .. }));
            let registry =
                if needs_registry { store.subscribers().await? } else { Subscribers::default() };
            Ok(Polled { began_at: now, queues, registry })
        }
    }

    pub(super) fn failed(&mut self, now: Instant) {
        self.not_before = now + POLL_MAX;
        self.next = Some(self.not_before);
    }

    /// Schedules the next poll. Polls get quicker while they keep finding work.
    pub(super) fn ended(
        &mut self,
        polled: &Polled,
        found_work: bool,
        due_in: Duration,
        now: Instant,
    ) {
        if found_work {
            self.pace.found(now);
        }

        let slowdown = (self.setup.replicas.load(Ordering::Relaxed) / POLLING_REPLICAS).max(1);
        let slowdown = u32::try_from(slowdown).unwrap_or(u32::MAX);
        let interval = self.setup.settings.poll.saturating_mul(slowdown);
        // The jitter keeps replicas that started together from polling in step.
        let interval = interval.min(POLL_MAX).mul_f64(0.9 + 0.1 * fastrand::f64());
        let took = now - polled.began_at;
        let delay = self.pace.delay(now, took, interval).min(due_in);

        // An old snapshot makes polls slow, and they must not crowd out the work. A wake-up reaches every replica.
        let rest = took * 5;
        self.next = Some(now + delay.max(rest).min(POLL_MAX));
        self.not_before = now + rest.saturating_mul(slowdown).min(POLL_MAX);
        if self.is_woken {
            self.hasten(self.not_before);
        }
    }

    /// Notes that another process has made deliveries, which a running poll may not see.
    pub(super) fn wake(&mut self) {
        self.is_woken = true;
        self.hasten(self.not_before);
    }

    /// Brings the next poll forward, unless one is running.
    pub(super) fn hasten(&mut self, at: Instant) {
        self.next = self.next.min(Some(at));
    }
}
