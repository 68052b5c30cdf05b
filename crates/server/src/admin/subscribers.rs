//! Reads the subscribers, their workers, and the points of their charts.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::store::delivery::{Period, SubscriberStatus};
use sendoff_core::time::Clock;

use super::failure::Result;
use super::history::Range;
use super::service::Service;
use crate::operations::COUNT_MAX;
use crate::operations::subscribers::{self, SubscriberDetails};
use crate::operations::workers::{self, Worker};

/// The start of a period, its successes per second, the percentage of failures, and the mean time.
type Point = (i64, f64, Option<f64>, Option<f64>);

impl Service {
    pub(crate) async fn subscribers(&self) -> Result<Vec<SubscriberStatus>> {
        let Ok(store) = self.store() else { return Ok(Vec::new()) };
        self.subscribers.get(self.read(subscribers::if_readable(store, COUNT_MAX))).await
    }

    pub(crate) async fn workers(&self) -> Result<Vec<Worker>> {
        let relays = self.counts().await?.relays.unwrap_or_default();
        Ok(workers::list(&self.subscribers().await?, &relays))
    }

    pub(crate) async fn subscriber(
        &self,
        name: &str,
    ) -> Result<(SubscriberStatus, SubscriberDetails)> {
        let status = subscribers::named(&self.subscribers().await?, name)?.clone();
        let details = self.read(subscribers::details(self.store()?, &status)).await?;
        Ok((status, details))
    }

    /// The periods that have ended, from just before the first attempt.
    pub(crate) async fn subscriber_points(&self, name: &str, range: &Range) -> Result<Vec<Point>> {
        let is_short =
            Duration::from_millis(range.span_ms.unsigned_abs()) <= Period::SHORT * Period::KEPT;
        let length = if is_short { Period::SHORT } else { Period::LONG };
        let periods = self.read(self.store()?.deliveries()?.periods(name, length)).await?;
        let (step_ms, now_ms) =
            (length.as_secs().cast_signed() * 1_000, Clock::system().now().as_millisecond());
        let steps = BTreeMap::from_iter(
            periods.iter().map(|one| (one.start.as_millisecond() / step_ms, one.attempts)),
        );
        let first = steps
            .keys()
            .next()
            .map_or(0, |first| first - 2)
            .max((now_ms - range.span_ms) / step_ms);
        let point = |step| {
            let (attempts, seconds) =
                (steps.get(&step).copied().unwrap_or_default(), length.as_secs_f64());
            (
                step * step_ms,
                attempts.handled as f64 / seconds,
                attempts.failure_share().map(|share| share * 100.0),
                attempts.mean_ms(),
            )
        };
        Ok((first..now_ms / step_ms).map(point).collect())
    }
}
