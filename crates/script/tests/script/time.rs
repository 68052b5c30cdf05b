//! `native.time`, and long delays.

use sendoff_core::barrier::LIVES;
use sendoff_core::store::{OutboxAdmin, TailAdmin};
use sendoff_core::time::Clock;
use sendoff_script::Code;

use crate::script::documents::{assert_gives, assert_refuses, fixture};

#[tokio::test(flavor = "multi_thread")]
async fn one_instant_is_read_from_many_forms() {
    let cases = [
        "time.parse('2026-07-01T12:30:00Z')",
        "time.parse(' 2026-07-01 14:30:00.000+02:00 ', { zone = 'Asia/Tokyo' })",
        "time.parse('20260701T083000-0400')",
        "time.parse('2026-07-01T14:30[Europe/Berlin]')",
        "time.parse('2026-07-01T18:00', { zone = '+05:30' })",
        "time.parse('2026-07-01', { zone = 'UTC' }) + 12.5 * 3600",
        "time.parse('Wed, 1 Jul 2026 08:30:00 EDT', { format = 'rfc2822' })",
        "time.parse('1 Jul 2026 14:30 +0200 (CEST)', { format = 'rfc2822' })",
        "time.parse('1.7.2026 14:30', { format = '%d.%m.%Y %H:%M', zone = 'Europe/Berlin' })",
        "time.parse('07/01/26 8:30 AM -0400', { format = '%m/%d/%y %I:%M %p %z' })",
        "time.parse('2026-07-01+01:00', { zone = 'UTC' }) + 13.5 * 3600",
        "time.parse('2026-07-01-04:00') + 8.5 * 3600",
        "time.parse('2026-07-01Z') + 12.5 * 3600",
        "time.parse('2026-06-30T24:00:00Z') + 12.5 * 3600",
        "time.parse('30.06.2026 24:00', { format = '%d.%m.%Y %H:%M', zone = 'UTC' }) + 12.5 * 3600",
        "time.parse('2026-07-01Z', { format = '%F%:z' }) + 12.5 * 3600",
        "time.parse('2026-07-01T12:30:00Z', { format = '%FT%T%z' })",
        "time.parse('2026-07-01T14:30:00+02:00', { format = '%FT%T%z' })",
        "time.parse('1782909000', { format = '%s' })",
        "time.parse('1782908999.75', { format = '%s%.f' }) + 0.25",
        "time.parse('-0.25', { format = '%s.%f' }) + 1782909000.25",
        "time.parse('2026-W27-3T14:30+02:00')",
        "time.parse('2026W273T123000Z')",
        "time.parse('2026-182T12:30Z')",
        "time.parse('2026182', { zone = 'UTC' }) + 12.5 * 3600",
    ];
    assert_gives(&cases.map(|luau| (luau, "1782909000"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn times_are_formatted_in_a_zone() {
    assert_gives(&[
        ("time.format(1782909000)", r#""2026-07-01T12:30:00Z""#),
        ("time.format(-0.25, { format = '%s%.f' })", r#""-0.25""#),
        ("time.format(-1.25, { format = '%s%.f' })", r#""-1.25""#),
        ("time.format(-0.25, { format = '%%s %s.%3f' })", r#""%s -0.250""#),
        (
            "time.format(1782909000.123, { zone = 'Europe/Berlin' })",
            r#""2026-07-01T14:30:00.123+02:00""#,
        ),
        (
            "time.format(0, { zone = 'Europe/Berlin', format = '%d.%m.%Y %H:%M %Z' })",
            r#""01.01.1970 01:00 CET""#,
        ),
        (
            "time.format(1782909000, { zone = '-04:00', format = 'rfc2822' })",
            r#""Wed, 1 Jul 2026 08:30:00 -0400""#,
        ),
        ("time.parse('9999-12-31', { zone = 'UTC' })", "253402214400"),
        ("time.parse('31 Dec 9999 00:00 GMT', { format = 'rfc2822' })", "253402214400"),
        ("time.iso(time.parse('9999-12-31T23:59:59.9999999Z'))", r#""9999-12-31T23:59:59Z""#),
        (
            "time.format(253402214400, { zone = 'Europe/Berlin', format = '%a %F %R' })",
            r#""Fri 9999-12-31 01:00""#,
        ),
        ("time.iso(1782909000.5)", r#""2026-07-01T12:30:00.5Z""#),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_changes_follow_the_chosen_rule() {
    let (gap, fold) = ("2026-03-29T02:30", "2026-10-25T02:30");
    for (local, rule, utc) in [
        (gap, "nil", "2026-03-29T01:30:00Z"),
        (gap, "'earlier'", "2026-03-29T00:30:00Z"),
        (fold, "nil", "2026-10-25T00:30:00Z"),
        (fold, "'later'", "2026-10-25T01:30:00Z"),
    ] {
        let parse = |rule| {
            format!("time.parse('{local}', {{ zone = 'Europe/Berlin', ambiguous = {rule} }})")
        };
        assert_gives(&[(&format!("time.iso({})", parse(rule)), &format!("{utc:?}"))]).await;
        assert_refuses(Code::Invalid, &[(&parse("'reject'"), "clock change")]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_date_that_could_be_misread_is_refused() {
    let cases = [
        ("time.parse('2026-07-01T12:30')", "has no offset; set zone"),
        ("time.parse('2026-02-30', { zone = 'UTC' })", "not a valid ISO 8601 date"),
        ("time.parse('2025-W53-1T00:00Z')", "not a valid ISO 8601 date"),
        ("time.parse('2026-366T00:00Z')", "not a valid ISO 8601 date"),
        ("time.parse('2026-07-01hush')", "not a valid ISO 8601 date"),
        ("time.parse('2026-07-01 hush', { format = '%F', zone = 'UTC' })", "in the format \"%F\""),
        ("time.parse('01.07.26', { format = '%d.%m.%Y', zone = 'UTC' })", "use %y"),
        ("time.parse('1 Jul 2026 14:30 CEST', { format = 'rfc2822' })", "zone name"),
        ("time.parse(string.rep('1', 1e6))", "exceeds 256 bytes"),
        ("time.format(0, { format = 'YYYY-MM-DD' })", "strftime pattern"),
        ("time.format(0, { format = string.rep('%200Y', 1e5) })", "256 bytes"),
        ("time.format(0, { format = '%' })", "time.format: "),
        ("time.format(0, { zone = 'UTC+2' })", "unknown zone"),
        ("time.format(0, { zone = '../UTC' })", "unknown zone"),
        ("time.format(nil)", "number of seconds"),
        ("time.format(0 / 0)", "number of seconds"),
        ("time.format(1782909000000)", "not milliseconds"),
        ("time.format(253402300800)", "out of range"),
        ("time.parse('2026-07-01T24:30:00Z')", "not a valid ISO 8601 date"),
    ];
    assert_refuses(Code::Invalid, &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_can_wait_as_long_as_a_barrier_lives() {
    let fixture = fixture().await;
    let earliest = Clock::system().now().as_second() + 604_800;
    fixture
        .returns(&format!("native.queue.send('s', 1, {{ delay_s = {} }})", LIVES.as_secs()))
        .await;
    let recent = fixture.store.recent(1).await.unwrap();
    assert!(recent[0].due_at.unwrap().as_second() >= earliest, "{recent:?}");
    assert_eq!(fixture.store.stats().await.unwrap().due, 0);
}
