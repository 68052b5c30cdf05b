//! Cron expressions, intervals and time zones.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::time::Duration;

use sendoff_core::schedule::Schedule;
use sendoff_core::time::Timestamp;

/// Checks the ticks after `start`, forwards and backwards.
fn check(schedule: &Schedule, start: Timestamp, expected: &[Timestamp]) {
    let found = std::iter::successors(Some(start), |at| schedule.next_after(*at)).skip(1);
    assert_eq!(Vec::from_iter(found.take(expected.len())), expected, "{schedule}");
    for pair in expected.windows(2) {
        assert_eq!(schedule.latest(pair[1]), Some(pair[1]), "{schedule}");
        assert_eq!(schedule.tick_at(pair[1]).since, pair[0], "{schedule}");
    }
}

#[test]
fn an_independent_implementation_finds_the_same_times() {
    let cases = Vec::from_iter(include_str!("expected.txt").lines());
    assert_eq!(cases.len(), 300);
    for case in cases {
        let [cron, zone, start, minutes] = Vec::from_iter(case.split('|')).try_into().unwrap();
        let start: Timestamp = start.parse().unwrap();
        let times = minutes
            .split(' ')
            .map(|one| start + Duration::from_secs(60) * one.parse::<u32>().unwrap());
        check(&Schedule::cron(cron).unwrap().in_zone(zone).unwrap(), start, &Vec::from_iter(times));
    }
}

#[test]
fn ticks_follow_the_calendar() {
    // The times are in UTC, and the first is the start.
    for (cron, zone, times) in [
        ("30 2 * * *", "Europe/Oslo", "2025-03-29T01:30 2025-03-30T01:00 2025-03-31T00:30"),
        ("30 2 * * *", "Europe/Oslo", "2025-03-30T00:59:59.5 2025-03-30T01:00"),
        ("30 2 * * *", "Europe/Oslo", "2025-10-25T00:30 2025-10-26T00:30 2025-10-27T01:30"),
        ("30 * * * *", "Europe/Oslo", "2025-10-26T00:00 2025-10-26T00:30 2025-10-26T01:30"),
        ("15 2 * * *", "Australia/Lord_Howe", "2024-10-05T00:00 2024-10-05T15:30 2024-10-06T15:15"),
        ("30 23 * * SAT", "America/Nuuk", "2024-03-30T00:00 2024-03-31T01:00"),
        ("0 12 30 * *", "Pacific/Apia", "2011-12-01T00:00 2011-12-30T10:00"),
        ("0 0 29 2 */7", "UTC", "2089-01-01T00:00 2128-02-29T00:00"),
        ("0 0 13 * 5", "UTC", "2026-12-05T00:00 2026-12-11T00:00 2026-12-13T00:00"),
        ("0 0 * * SAT-SUN", "UTC", "2026-12-05T00:00 2026-12-06T00:00 2026-12-12T00:00"),
        ("0 0 * * 1/2", "UTC", "2026-12-05T00:00 2026-12-06T00:00"),
        ("1/60\u{a0}* * * *", "UTC", "2026-12-01T13:01 2026-12-01T14:01"),
        ("@monthly", "UTC", "2026-12-01T00:00 2027-01-01T00:00"),
    ] {
        let times = Vec::from_iter(times.split(' ').map(|at| format!("{at}Z").parse().unwrap()));
        check(&Schedule::cron(cron).unwrap().in_zone(zone).unwrap(), times[0], &times[1..]);
    }
}

#[test]
fn invalid_schedules_are_refused() {
    for cron in [
        "",
        "* * * *",
        "0 0 3 * * *",
        "60 * * * *",
        "* 24 * * *",
        "* * 0 * *",
        "5-1 * * * *",
        "*/0 * * * *",
        "MON * * * *",
        "@reboot",
        "L * * * *",
        "* * * * L",
        "* * L-1 * *",
        "* * 1-L * *",
        "* * L/2 * *",
        "* 22-2/0 * * *",
    ] {
        assert!(Schedule::cron(cron).is_err(), "{cron}");
    }
    for zone in ["", "Oslo", "Etc/Unknown", "+01:00", "../zoneinfo/UTC"] {
        assert!(Schedule::cron("@daily").unwrap().in_zone(zone).is_err(), "{zone}");
    }
    let year = 366 * 86_400_000;
    let is_valid =
        [999, 1_000, year, year + 1].map(|ms| Schedule::every(Duration::from_millis(ms)).is_ok());
    assert_eq!(is_valid, [false, true, true, false]);
}

#[test]
fn l_is_the_last_day_of_each_month() {
    for (cron, dates) in [
        ("0 0 L * *", "2023-12-31 2024-01-31 2024-02-29 2024-03-31 2024-04-30"),
        ("0 0 l FEB *", "2023-02-28 2024-02-29 2025-02-28"),
        ("0 0 30,L * *", "2025-02-28 2025-03-30 2025-03-31 2025-04-30 2025-05-30"),
        ("0 0 L * MON", "2025-01-27 2025-01-31 2025-02-03"),
    ] {
        let midnight = |date| format!("{date}T00:00:00Z").parse().unwrap();
        let times: Vec<Timestamp> = dates.split(' ').map(midnight).collect();
        check(&Schedule::cron(cron).unwrap(), times[0], &times[1..]);
    }
}

#[test]
fn the_error_for_a_backward_range_gives_a_valid_list() {
    for (template, range, list) in [
        ("0 _ * * *", "22-2", "22-23,0-2"),
        ("0 12,_ * * *", "21-4/2", "21,23,1,3"),
        ("0 0 _ * *", "28-3", "28-31,1-3"),
        ("0 0 1 _ *", "NOV-FEB", "NOV,DEC,JAN,FEB"),
        ("0 0 * * _", "FRI-MON", "FRI,SAT,SUN,MON"),
        ("0 0 * * _", "7-1", "SUN,MON"),
    ] {
        let error = Schedule::cron(&template.replace('_', range)).unwrap_err().to_string();
        assert!(error.contains(range) && error.ends_with(&format!("write {list}")), "{error}");
        Schedule::cron(&template.replace('_', list)).unwrap();
    }
}

#[test]
fn a_step_longer_than_its_field_is_refused() {
    for cron in ["*/61 * * * *", "0 1,2/36 * * *", "0 0 */45 * *", "0 0 1 */18 *", "0 0 * * */8"] {
        let error = Schedule::cron(cron).unwrap_err().to_string();
        assert!(error.contains("only its first value"), "{error}");
    }
    for cron in ["*/60 */24 */31 */12 */7", "*/45 * * * *", "@daily"] {
        Schedule::cron(cron).unwrap();
    }
}

#[test]
fn a_week_of_the_month_with_a_weekday_is_refused() {
    for cron in [
        "0 9 1-7 * MON",
        "0 9 8-14,22-28 * 2",
        "0 9 22-31 * FRI",
        "0 9 25-31 * FRI",
        "0 9 1-3 * MON-FRI",
    ] {
        let error = Schedule::cron(cron).unwrap_err().to_string();
        assert!(error.contains("whenever either matches"), "{error}");
    }
    for cron in ["0 9 1-7 * *", "0 9 1,2,3,4,5,6,7 * MON", "0 9 13 * FRI", "0 9 1-15 * MON"] {
        Schedule::cron(cron).unwrap();
    }
}
