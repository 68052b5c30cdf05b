//! Limits concurrent requests to what the receiver finishes in a few seconds.
//!
//! Requests beyond a receiver's workers wait in its queue, and so do its other clients. A receiver
//! with enough workers finishes all that it gets, which doubles the limit in each round trip.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const LIMIT_MIN: usize = 8;
/// More responses than the default maximum in flight add nothing.
const RESPONSES_MAX: usize = 64;
/// Responses count for this long, or for two of the quickest round trips.
const WINDOW_MIN: Duration = Duration::from_secs(2);
/// Each such time without a response allows more requests, so that hanging ones stop no others.
const SILENCE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Pace(Mutex<State>);

#[derive(Default)]
struct State {
    in_flight: usize,
    responses: VecDeque<Instant>,
    /// The shortest request since the receiver was last idle. Later ones include queueing.
    quickest: Option<Duration>,
    /// The last response, or the start of the first request after an idle time.
    heard_at: Option<Instant>,
}

/// A request in flight, which ends when this is dropped.
pub(super) struct Request<'a>(&'a Pace, Instant);

impl Pace {
    pub(super) fn limit(&self) -> usize {
        let state = self.state();
        let window = WINDOW_MIN.max(2 * state.quickest.unwrap_or_default());
        let recent = state.responses.iter().filter(|at| at.elapsed() < window).count();
        let silent = state.heard_at.filter(|_| state.in_flight > 0).map(|at| at.elapsed());
        let silences = silent.unwrap_or_default().as_secs() / SILENCE.as_secs();
        recent + LIMIT_MIN * (1 + usize::from(u8::try_from(silences).unwrap_or(u8::MAX)))
    }

    pub(super) fn begin(&self) -> Request<'_> {
        let (mut state, now) = (self.state(), Instant::now());
        if state.in_flight == 0 {
            if state.heard_at.is_some_and(|at| now >= at + WINDOW_MIN) {
                state.quickest = None;
            }
            state.heard_at = Some(now);
        }
        state.in_flight += 1;
        Request(self, now)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (self.0.state(), Instant::now());
        let took = now - self.1;
        state.in_flight -= 1;
        state.heard_at = Some(now);
        state.quickest = Some(state.quickest.map_or(took, |quickest| quickest.min(took)));
        if state.responses.len() == RESPONSES_MAX {
            state.responses.pop_front();
        }
        state.responses.push_back(now);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;
    use tokio::sync::Semaphore;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// Posts a backlog, and returns the time for all of it and for the slowest request.
    async fn backlog(messages: usize, workers: usize, work: Duration) -> (Duration, Duration) {
        let (pace, workers, started) = (Pace::default(), Semaphore::new(workers), Instant::now());
        let (mut left, mut slowest, mut open) = (messages, Duration::ZERO, FuturesUnordered::new());
        while left > 0 || !open.is_empty() {
            while left > 0 && open.len() < pace.limit().min(64) {
                let (request, workers) = (pace.begin(), &workers);
                open.push(async move {
                    let _worker = workers.acquire().await;
                    sleep(work).await;
                    let took = request.1.elapsed();
                    drop(request);
                    took
                });
                left -= 1;
            }
            if let Ok(Some(took)) = timeout(Duration::from_millis(200), open.next()).await {
                slowest = slowest.max(took);
            }
        }
        (started.elapsed(), slowest)
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_receiver_gets_a_short_queue_and_stays_busy() {
        let (took, slowest) = backlog(300, 3, Duration::from_secs(2)).await;
        assert!(slowest <= Duration::from_secs(12), "{slowest:?}");
        assert!(took <= Duration::from_secs(201), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_receiver_gets_the_full_rate_within_three_round_trips() {
        for work in [10, 200, 2_000, 20_000].map(Duration::from_millis) {
            let (took, _) = backlog(64 * 50, 1_000, work).await;
            assert!(took <= work * 53, "{work:?}: {took:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_requests_make_room_for_others() {
        let pace = Pace::default();
        let hanging: Vec<_> = (0..pace.limit()).map(|_| pace.begin()).collect();
        sleep(SILENCE).await;
        assert_eq!(pace.limit(), 2 * hanging.len());
    }
}
