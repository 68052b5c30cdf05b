//! Passes each notification to the relay or to the workers, as its payload says.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The payload of a sender's commit, with `wake_on_send`.
const SENT: &str = "sent";
/// The payload of a relay that has made deliveries.
pub(super) const FANNED_OUT: &str = "fanned-out";

/// Commits that overlap a notifying one do not notify. So the relay is woken again after these times,
/// which allow for a slow and for a quick disk.
const REPEAT_AFTER: [Duration; 2] = [Duration::from_millis(60), Duration::from_millis(15)];

#[derive(Debug, Default)]
pub(super) struct WakeUps {
    relay: Notify,
    /// When to wake the relay again. The next time is last.
    repeats: Mutex<Vec<Instant>>,
    last_send: Mutex<Option<Instant>>,
    workers: Notify,
}

impl WakeUps {
    pub(super) fn received(&self, payload: &str) {
        if payload == FANNED_OUT {
            return self.workers.notify_waiters();
        }

        if payload == SENT {
            let now = Instant::now();
            *self.repeats() = REPEAT_AFTER.map(|delay| now + delay).into();
            *self.last_send.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
        }
        self.relay.notify_one();
    }

    pub(super) fn last_send(&self) -> Option<Instant> {
        *self.last_send.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wake_all(&self) {
        self.relay.notify_one();
        self.workers.notify_waiters();
    }

    /// Also returns for a wake-up since the last return.
    pub(super) async fn for_relay(&self) {
        let Some(repeat_at) = self.repeats().last().copied() else {
            return self.relay.notified().await;
        };
        if timeout_at(repeat_at, self.relay.notified()).await.is_err() {
            self.repeats().pop();
        }
    }

    pub(super) async fn for_workers(&self) {
        self.workers.notified().await;
    }

    fn repeats(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.repeats.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
