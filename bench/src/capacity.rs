//! The load that a latency benchmark offers, and whether the machine carried it.
//!
//! An overloaded machine's latency is the length of its queues, which says little about the software.

use std::time::Duration;

use crate::schedule::Committed;
use crate::statistics::to_f64;

/// The share of the capacity to offer. A saturated system works in larger, cheaper batches, so this
/// takes a larger share of the CPU.
pub(crate) const OFFERED_PERCENT: u32 = 30;

const LATE_AFTER: Duration = Duration::from_millis(10);
const LATE_PERCENT_MAX: usize = 5;

/// The time between transactions, given how many a second the machine manages at most.
pub(crate) fn offered_gap(capacity_per_s: f64) -> Duration {
    let per_s = capacity_per_s * f64::from(OFFERED_PERCENT) / 100.0;
    Duration::from_secs(1).div_f64(per_s.max(1.0))
}

/// The transactions a second from the first commit to the last.
pub(crate) fn commit_rate(commits: &[Committed]) -> f64 {
    let times = commits.iter().map(|commit| commit.at);
    match (times.clone().min(), times.max()) {
        (Some(first), Some(last)) => to_f64(commits.len() as u64) / (last - first).as_secs_f64(),
        _ => 0.0,
    }
}

/// Whether the senders fell behind their schedule. The latencies play no part in this, so no round
/// is left out for its result.
pub(crate) fn is_overloaded(commits: &[Committed]) -> bool {
    let late = commits.iter().filter(|commit| commit.late_by > LATE_AFTER).count();
    late * 100 > commits.len() * LATE_PERCENT_MAX
}

/// Explains the load and the invalid rounds, below a table.
pub(crate) fn method() -> String {
    format!(
        "Each round finds the machine's capacity, and offers {OFFERED_PERCENT}% of it. A round is invalid, and \
         left out, if over {LATE_PERCENT_MAX}% of its transactions start more than {LATE_AFTER:?} late."
    )
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_round_is_overloaded_if_over_a_twentieth_of_it_is_late() {
        let overloaded = [(5, 900), (6, 11), (100, 10)].map(|(late, late_ms)| {
            is_overloaded(&Vec::from_iter((0..100).map(|number| {
                let late_by = Duration::from_millis(if number < late { late_ms } else { 0 });
                Committed { number, at: Instant::now(), late_by }
            })))
        });
        assert_eq!(overloaded, [false, true, false]);
    }
}
