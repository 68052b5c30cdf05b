//! Wake-ups for relays in other processes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff_core::outbox::Transaction;
use sendoff_core::{Error, Result};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::listen::ask;
use super::options::PostgresOptions;
use super::session::{Connector, Session, Use};
use super::sql;
use crate::connections::Pooled;

/// The minimum average interval between notifications.
const SPACING: Duration = Duration::from_millis(1);
/// The burst size after an idle period, so that closely spaced commits do not wait for a timer.
const BURST: u32 = 8;

/// Notifies relays in other processes of a commit, so that they fetch immediately.
///
/// It uses its own connection, because a NOTIFY in the sender's transaction would serialize
/// commits. It sends at most one notification per millisecond, in bursts of up to eight. If one is
/// lost, relays find the messages by polling. Clones share the connection.
#[derive(Debug, Clone)]
pub struct PostgresWaker(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    asked: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PostgresWaker {
    /// Creates a waker for the store at `url`. It connects at the first wake-up, in a task on the
    /// current tokio runtime.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the URL or an option is invalid, or if called
    /// outside a tokio runtime.
    pub fn new(url: &str, options: PostgresOptions) -> Result<Self> {
        Self::start(Connector::new(url, options)?)
    }

    pub(super) fn start(connector: Connector) -> Result<Self> {
        let runtime = tokio::runtime::Handle::try_current().map_err(|_| {
            Error::invalid("creating a waker", "it must be created inside a tokio runtime")
        })?;
        let asked = Arc::new(Notify::new());
        let task = runtime.spawn(keep_notifying(Arc::new(connector), Arc::clone(&asked)));
        Ok(Self(Arc::new(Inner { asked, task })))
    }

    /// Call this after the commit. It never blocks or fails, and concurrent calls are coalesced.
    pub fn wake(&self) {
        self.0.asked.notify_one();
    }

    /// Commits, then wakes the relays.
    ///
    /// # Errors
    /// The driver's error if the commit fails. No wake-up is sent then.
    pub async fn commit<D, T: Transaction<D>>(&self, transaction: T) -> Result<(), T::Error> {
        transaction.commit().await?;
        self.wake();
        Ok(())
    }
}

/// The delay before retrying a failed notification.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A token bucket that limits the notification rate.
#[derive(Debug)]
struct Allowance {
    left: u32,
    counted_at: Instant,
}

impl Allowance {
    fn new(now: Instant) -> Self {
        Self { left: BURST, counted_at: now }
    }

    /// Takes a token, or returns how long to wait for one.
    fn take(&mut self, now: Instant) -> std::result::Result<(), Duration> {
        let passed = now.saturating_duration_since(self.counted_at);
        let more = u32::try_from(passed.as_nanos() / SPACING.as_nanos()).unwrap_or(u32::MAX);
        self.left = self.left.saturating_add(more).min(BURST);
        self.counted_at =
            if self.left == BURST { now } else { self.counted_at + SPACING.saturating_mul(more) };
        match self.left.checked_sub(1) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => Err(SPACING.saturating_sub(now.saturating_duration_since(self.counted_at))),
        }
    }
}

async fn keep_notifying(connector: Arc<Connector>, asked: Arc<Notify>) {
    let mut cached: Option<Session> = None;
    let mut allowance = Allowance::new(Instant::now());
    loop {
        asked.notified().await;
        while let Err(wait) = allowance.take(Instant::now()) {
            tokio::time::sleep(wait).await;
        }
        let session = cached.take().filter(Session::is_reusable);
        match notify(&connector, session).await {
            Ok(session) => cached = Some(session),
            Err(error) => {
                // Retry until it is delivered. The connector applies its own backoff.
                tracing::debug!(%error, "failed to send a wake-up; relying on polling");
                asked.notify_one();
                // A standby accepts the connection but rejects the notification.
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn notify(connector: &Arc<Connector>, session: Option<Session>) -> Result<Session> {
    let session = match session {
        Some(session) => session,
        None => connector.connect(Use::Notifications).await?,
    };
    let notify = sql::notify(connector.schema());
    ask(connector, &session, "waking relays", &notify).await?;
    Ok(session)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_a_burst_and_then_one_per_millisecond() {
        let start = Instant::now();
        let mut allowance = Allowance::new(start);
        let mut sent = 0;
        let mut now = start;
        // Continuous demand for one second.
        while now < start + Duration::from_secs(1) {
            match allowance.take(now) {
                Ok(()) => sent += 1,
                Err(wait) => {
                    assert!(!wait.is_zero() && wait <= SPACING, "{wait:?}");
                    now += wait;
                }
            }
        }
        assert!((1_000..=1_000 + BURST).contains(&sent), "{sent}");
        // An idle period of any length allows only one burst.
        now += Duration::from_secs(100);
        let burst = (0..100).filter(|_| allowance.take(now).is_ok()).count();
        assert_eq!(burst, 8);
    }
}
