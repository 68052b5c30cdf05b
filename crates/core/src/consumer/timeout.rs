//! Runs a handler in its own task, so that a panic is one failed attempt and a timeout can abort it.

use std::time::Duration;

use tokio::task::JoinHandle;

/// How long to wait for a timed-out handler to abort. One that blocks its thread cannot.
pub(crate) const ENDS_WITHIN: Duration = Duration::from_secs(1);

/// Aborts the task on drop, which rolls back its transaction.
struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The error says why the handler did not return.
pub(crate) async fn run_within<T: Send + 'static>(
    timeout: Duration,
    ends_within: Duration,
    handler: impl Future<Output = T> + Send + 'static,
) -> Result<T, String> {
    let mut task = AbortOnDrop(tokio::spawn(handler));
    if let Ok(ended) = tokio::time::timeout(timeout, &mut task.0).await {
        return ended.map_err(|_| "the handler panicked".to_owned());
    }
    // Wait for the transaction to end before deciding the outcome. It holds locks that the
    // quarantine may need, and it may have just committed.
    task.0.abort();
    let last = tokio::time::timeout(ends_within, &mut task.0).await;
    last.ok()
        .and_then(Result::ok)
        .ok_or_else(|| format!("the handler took longer than {timeout:?}"))
}
