//! Cron expressions.

use sendoff_core::schedule::Schedule;
use sendoff_core::time::Timestamp;

use crate::{Target, lines};

/// An expression, a zone and a Unix time.
pub(crate) const CRON: Target = Target {
    name: "cron",
    run: cron,
    seeds: &[
        b"*/15 2,8-18/2 * JAN-OCT FRI-SUN\nEurope/Oslo\n1761440400",
        b"@daily\nAmerica/Santiago\n1630814400",
    ],
};

fn cron(data: &[u8]) {
    let [expression, zone, second] = Vec::from_iter(lines(data))[..] else { return };
    let Ok(schedule) = Schedule::cron(expression).and_then(|one| one.in_zone(zone)) else { return };
    let time =
        Timestamp::from_second(second.parse::<u32>().unwrap_or(0).into()).unwrap_or_default();
    if let Some(next) = schedule.next_after(time) {
        assert!(next > time);
        assert_eq!(schedule.latest(next), Some(next));
    }
}
