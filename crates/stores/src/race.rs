//! Chooses among a database's addresses.
//!
//! Attempts start in order but overlap, so a silent address delays the next by [`HEAD_START`]
//! rather than by its whole timeout.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const HEAD_START: Duration = Duration::from_secs(1);

/// Returns the first success that `is_best`, or else the first success, or else all failures.
pub(crate) async fn race<T, E>(
    mut waiting: Vec<BoxFuture<'_, Result<T, Vec<E>>>>,
    is_best: fn(&T) -> bool,
) -> Result<T, Vec<E>> {
    let (mut running, mut failures, mut fallback) = (FuturesUnordered::new(), Vec::new(), None);
    waiting.reverse();
    loop {
        running.extend(waiting.pop());
        tokio::select! {
            outcome = running.next() => match outcome {
                Some(Ok(found)) if is_best(&found) => return Ok(found),
                Some(Ok(other)) => fallback = fallback.or(Some(other)),
                Some(Err(more)) => failures.extend(more),
                None => return fallback.ok_or(failures),
            },
            () = sleep(HEAD_START), if !waiting.is_empty() => {}
        }
    }
}

/// Runs a search for the primary, and starts it again if another search finds that the primary was `replaced`.
/// It could otherwise wait until a frozen former primary answers, and take that for the next failover.
pub(crate) async fn restarting_at_failover<F: Future>(
    replaced: CancellationToken,
    search: impl Fn() -> F,
) -> F::Output {
    tokio::select! {
        biased;
        () = replaced.cancelled() => search().await,
        found = search() => found,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_unresponsive_address_delays_the_next_attempt() {
        let started = tokio::time::Instant::now();
        let attempts = vec![
            pending().boxed(),
            ready(Err(vec!["refused"])).boxed(),
            ready(Ok("read-only")).boxed(),
            pending().boxed(),
            ready(Ok("primary")).boxed(),
        ];
        assert_eq!(race(attempts, |found| *found == "primary").await, Ok("primary"));
        assert_eq!(started.elapsed(), 2 * HEAD_START);
    }
}
