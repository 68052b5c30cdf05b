//! The answer timeout. It restarts while a receiver works through the requests queued ahead.

use std::pin::pin;
use std::time::Duration;

use sendoff_core::publisher::QueueDelay;
use tokio::time::{Instant, timeout_at};

pub(super) struct Deadline {
    timeout: Duration,
    queue_delay: QueueDelay,
}

impl Deadline {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, queue_delay: QueueDelay::default() }
    }

    /// `None` if the time runs out.
    pub(super) async fn run<E>(
        &self,
        request: impl Future<Output = Result<(), E>>,
    ) -> Option<Result<(), E>> {
        let (mut request, started) = (pin!(request), Instant::now());
        let mut delay = Duration::ZERO;
        loop {
            let Some(deadline) = (started + delay).checked_add(self.timeout) else {
                return Some(request.await);
            };
            if let Ok(result) = timeout_at(deadline, &mut request).await {
                if result.is_ok() {
                    self.queue_delay.confirmed(started, Instant::now(), self.timeout);
                }
                return Some(result);
            }
            delay = Some(self.queue_delay.of(started)).filter(|longer| *longer > delay)?;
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
