//! An open-loop schedule: writers send at fixed times, however long responses take.
//!
//! A closed loop sends less to a slow system, which understates its latency.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::task::JoinSet;

use crate::environment::Environment;
use crate::failure::{During, Result};
use crate::writers::{Wakes, Woken, Writer, Writing};

/// When each message is due, from the start.
#[derive(Debug, Clone)]
pub(crate) struct Schedule(Arc<[Duration]>);

impl Schedule {
    /// Every message is due at once, so the writers send back to back.
    pub(crate) fn saturated(messages: usize) -> Self {
        Self(vec![Duration::ZERO; messages].into())
    }

    /// Evenly spaced messages for `time`.
    pub(crate) fn even(gap: Duration, time: Duration) -> Self {
        Self::with_gaps(time, || gap)
    }

    /// `per_s` messages a second on average, with exponentially distributed gaps that every run repeats.
    pub(crate) fn random(per_s: u32, time: Duration) -> Self {
        let mut random = fastrand::Rng::with_seed(1);
        Self::with_gaps(time, || Duration::from_secs_f64(-(-random.f64()).ln_1p()) / per_s)
    }

    fn with_gaps(time: Duration, mut gap: impl FnMut() -> Duration) -> Self {
        let offsets = std::iter::successors(Some(Duration::ZERO), |last| Some(*last + gap()));
        Self(offsets.take_while(|offset| *offset < time).collect())
    }

    pub(crate) fn messages(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn offset(&self, number: usize) -> Duration {
        self.0[number]
    }
}

/// A commit on the schedule.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Committed {
    /// The message's number.
    pub(crate) number: usize,
    /// When the commit returned.
    pub(crate) at: Instant,
    /// How late its transaction started because its writer was busy.
    pub(crate) late_by: Duration,
}

/// Sends the scheduled messages round-robin over `connections`. Their ids are their numbers.
pub(crate) async fn send_paced(
    env: &Environment,
    schedule: &Schedule,
    connections: usize,
    woken: Woken,
) -> Result<Vec<Committed>> {
    let writing = Writing::One(Wakes::No);
    let connecting = (0..connections).map(|_| Writer::connect(env, writing, woken.clone()));
    let writers = try_join_all(connecting).await?;
    let start = Instant::now();
    let mut running = JoinSet::new();
    for (first, mut writer) in writers.into_iter().enumerate() {
        let schedule = schedule.clone();
        running.spawn(async move {
            let mut committed = Vec::new();
            for number in (first..schedule.messages()).step_by(connections) {
                let due = start + schedule.offset(number);
                tokio::time::sleep_until(due.into()).await;
                let late_by = due.elapsed();
                let at = writer.commit_one(Some(number.to_string())).await?;
                committed.push(Committed { number, at, late_by });
            }
            Ok(committed)
        });
    }
    let mut all = Vec::with_capacity(schedule.messages());
    while let Some(ended) = running.join_next().await {
        let committed: Vec<Committed> = ended.during("writing on schedule")??;
        all.extend(committed);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_spreads_messages_evenly() {
        let schedule = Schedule::even(Duration::from_millis(1), Duration::from_secs(2));
        assert_eq!(schedule.messages(), 2_000);
        assert_eq!(schedule.offset(0), Duration::ZERO);
        assert_eq!(schedule.offset(1_500), Duration::from_millis(1_500));
    }
}
