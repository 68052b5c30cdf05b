//! The answer timeout. It restarts while a receiver works through the requests queued ahead.

use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

pub(super) struct Deadline {
    timeout: Duration,
    /// The start and end of the latest slow request that succeeded.
    latest: Mutex<Option<(Instant, Instant)>>,
}

impl Deadline {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, latest: Mutex::default() }
    }

    /// `None` if the time runs out.
    pub(super) async fn run<E>(
        &self,
        request: impl Future<Output = Result<(), E>>,
    ) -> Option<Result<(), E>> {
        let latest = || self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut request, started) = (pin!(request), Instant::now());
        // Requests sent within this time of each other may arrive in any order.
        let slack = self.timeout / 8;
        let mut since = started;
        loop {
            let Some(deadline) = since.checked_add(self.timeout) else {
                return Some(request.await);
            };
            if let Ok(result) = timeout_at(deadline, &mut request).await {
                if result.is_ok() && started.elapsed() >= slack {
                    *latest() = Some((started, Instant::now()));
                }
                return Some(result);
            }
            since = latest().filter(|(start, end)| *start <= started + slack && *end > since)?.1;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn queued_requests_wait_their_turn_and_an_unanswered_one_times_out() {
        let (deadline, started) = (Deadline::new(Duration::from_secs(3)), Instant::now());
        let answered_at = [1, 2, 4, 6, 8, 100].map(|second| {
            deadline.run(async move {
                sleep(Duration::from_secs(second)).await;
                Ok::<(), ()>(())
            })
        });
        let answered: Vec<bool> = join_all(answered_at).await.iter().map(Option::is_some).collect();
        assert_eq!(answered, [true, true, true, true, true, false]);
        assert_eq!(started.elapsed().as_secs(), 11);
    }
}
