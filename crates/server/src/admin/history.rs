//! The last 24 hours of throughput, backlog and lag, in at most 1,020 points.
//!
//! Longer ranges have coarser steps. A point keeps the highest values of its step, so that a short
//! spike stays visible.

use std::collections::VecDeque;

use serde::Serialize;

use crate::operations::sample::Sample;

/// How much older the previous sample may be for the rate to be derived from it.
const RATE_SPAN_MS: std::ops::Range<i64> = 1_000..360_000;

/// A period that the charts can show.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// Its name in a URL.
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(super) span_ms: i64,
    step_ms: i64,
}

/// Shortest first.
pub(crate) static RANGES: [Range; 3] = [
    Range { name: "10m", label: "10 minutes", span_ms: 600_000, step_ms: 2_000 },
    Range { name: "1h", label: "1 hour", span_ms: 3_600_000, step_ms: 10_000 },
    Range { name: "24h", label: "24 hours", span_ms: 86_400_000, step_ms: 240_000 },
];

/// The start of a step, then its highest throughput, backlog and lag in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Point(i64, Option<f64>, Option<u64>, Option<u64>);

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The points of each of [`RANGES`], oldest first.
    points: [VecDeque<Point>; 3],
    started_ms: Option<i64>,
    /// The sample that the next rate is derived from.
    baseline: Option<Sample>,
    last: Option<Sample>,
}

impl History {
    /// Adds a sample, and returns it with its rate.
    pub(super) fn record(&mut self, mut sample: Sample) -> Sample {
        match self.baseline.map(|old| (sample.at_ms - old.at_ms, old)) {
            Some((elapsed_ms, old)) if (0..RATE_SPAN_MS.start).contains(&elapsed_ms) => {
                sample.published_per_s = old.published_per_s;
            }
            earlier => {
                sample.published_per_s = earlier.and_then(|(elapsed_ms, old)| {
                    let published = sample.published?.checked_sub(old.published?)?;
                    let tenths = published as f64 * 10_000.0 / elapsed_ms as f64;
                    RATE_SPAN_MS.contains(&elapsed_ms).then(|| tenths.round() / 10.0)
                });
                self.baseline = Some(sample);
            }
        }
        self.last = Some(sample);
        self.add(Point(
            sample.at_ms,
            sample.published_per_s,
            Some(sample.backlog()),
            sample.lag_ms,
        ));
        sample
    }

    /// Records that nothing has changed since the last sample.
    pub(super) fn repeat(&mut self, at_ms: i64) {
        if let Some(last) = self.last {
            self.record(Sample { at_ms, ..last });
        }
    }

    /// Records that the store could not be counted.
    pub(super) fn gap(&mut self, at_ms: i64) {
        self.add(Point(at_ms, None, None, None));
    }

    pub(crate) fn last(&self) -> Option<Sample> {
        self.last
    }

    /// The points of a range, in finer steps while the history is shorter than it.
    pub(crate) fn points(&self, range: &Range, now_ms: i64) -> Vec<Point> {
        let span_ms = range.span_ms.min(now_ms - self.started_ms.unwrap_or(now_ms));
        let finest = RANGES.iter().zip(&self.points).find(|(range, _)| range.span_ms >= span_ms);
        finest.map_or_else(Vec::new, |(_, points)| points.iter().copied().collect())
    }

    fn add(&mut self, Point(at_ms, rate, backlog, lag_ms): Point) {
        self.started_ms.get_or_insert(at_ms);
        for (range, points) in RANGES.iter().zip(&mut self.points) {
            let start = at_ms - at_ms.rem_euclid(range.step_ms);
            // This also drops points from the future, after the clock was set back.
            points.retain(|point| (0..range.span_ms).contains(&(start - point.0)));
            match points.back_mut().filter(|point| point.0 == start) {
                Some(peak) => {
                    let rate = if rate > peak.1 { rate } else { peak.1 };
                    *peak = Point(start, rate, backlog.max(peak.2), lag_ms.max(peak.3));
                }
                None => points.push_back(Point(start, rate, backlog, lag_ms)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn sample(at_ms: i64, due: u64, published: u64) -> Sample {
        Sample { at_ms, due, lag_ms: Some(due), published: Some(published), ..Sample::default() }
    }

    #[test]
    fn the_backlog_includes_held_messages() {
        let mut history = History::default();
        history.record(Sample { due: 16, held: 142, ..Sample::default() });

        assert_eq!(history.points(&RANGES[0], 0), [Point(0, None, Some(158), None)]);
    }

    #[test]
    fn a_two_second_spike_is_visible_for_a_day_in_fixed_memory() {
        let (mut history, day) = (History::default(), &RANGES[2]);
        let idle = |history: &mut History, from_ms: i64, to_ms: i64| {
            (from_ms..to_ms).step_by(60_000).for_each(|at_ms| history.repeat(at_ms));
            let points = history.points(day, to_ms).into_iter();
            points.filter(|point| point.2 > Some(0)).collect::<Vec<_>>()
        };
        for (at_ms, due, published) in [(0, 0, 0), (2_000, 900, 100), (4_000, 0, 1_000)] {
            history.record(sample(at_ms, due, published));
        }
        let spike = Point(0, Some(450.0), Some(900), Some(900));
        assert_eq!(idle(&mut history, 6_000, 24 * HOUR_MS), [spike]);
        assert!(idle(&mut history, 24 * HOUR_MS, 25 * HOUR_MS).is_empty());
        (25 * HOUR_MS..26 * HOUR_MS).step_by(2_000).for_each(|at_ms| history.repeat(at_ms));
        assert_eq!(history.points.each_ref().map(VecDeque::len), [300, 360, 360]);
    }

    #[test]
    fn a_short_history_keeps_its_detail_and_its_gaps() {
        let mut history = History::default();
        history.record(sample(0, 1, 0));
        history.gap(2_000);
        history.record(sample(4_000, 2, 8));
        let points = history.points(&RANGES[2], 4_000);
        assert_eq!(
            points[1..],
            [Point(2_000, None, None, None), Point(4_000, Some(2.0), Some(2), Some(2))]
        );
    }

    #[test]
    fn points_stay_in_order_when_the_clock_is_set_back() {
        let mut history = History::default();
        for at_ms in [0, 60_000, 30_000] {
            history.record(sample(at_ms, 0, 0));
        }
        assert_eq!(history.points[0].iter().map(|point| point.0).collect::<Vec<_>>(), [0, 30_000]);
    }
}
