//! Parses HTTP's `Retry-After` header.

use std::time::{Duration, UNIX_EPOCH};

use crate::time::Timestamp;

/// Bounds on the delay that a receiver can request, in seconds.
const SECONDS_MIN: f64 = 1.0;
const SECONDS_MAX: f64 = 3_600.0;

/// Parses the value of a `Retry-After` header into a delay between 1 s and 1 h.
///
/// It accepts the three HTTP date formats, and seconds. Some APIs add a fraction, as in `2.0`.
#[must_use]
pub fn parse_retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    let text = text.trim();
    let seconds: f64 = if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        text.parse().ok()?
    } else {
        let date = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
        date.as_secs_f64() - now.as_duration().as_secs_f64()
    };
    Some(Duration::from_secs_f64(seconds.clamp(SECONDS_MIN, SECONDS_MAX)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::time::Clock;

    #[test]
    fn every_form_is_read_and_kept_within_bounds() {
        // 2030-01-01T00:00:00Z.
        let now = Clock::manual().now();
        for (text, millis) in [
            ("2", Some(2_000)),
            (" 2 ", Some(2_000)),
            ("2.0", Some(2_000)),
            ("4.5", Some(4_500)),
            ("0", Some(1_000)),
            ("86400", Some(3_600_000)),
            (&"9".repeat(400), Some(3_600_000)),
            ("Tue, 01 Jan 2030 00:01:00 GMT", Some(60_000)),
            ("Tuesday, 01-Jan-30 00:01:00 GMT", Some(60_000)),
            ("Tue Jan  1 00:01:00 2030", Some(60_000)),
            ("Mon, 31 Dec 2029 23:00:00 GMT", Some(1_000)),
            ("Sat, 01 Jan 2050 00:00:00 GMT", Some(3_600_000)),
            ("", None),
            (".", None),
            ("-1", None),
            ("NaN", None),
            ("+2", None),
            ("2s", None),
        ] {
            assert_eq!(parse_retry_after(text, now), millis.map(Duration::from_millis), "{text:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn any_value_is_a_bounded_wait_or_none(
            text in "\\PC{0,40}|[0-9.]{1,30}|[A-Z][a-z]{2}, [0-9]{2} [A-Z][a-z]{2} [0-9]{4} [0-9:]{8} GMT",
        ) {
            if let Some(wait) = parse_retry_after(&text, Clock::manual().now()) {
                prop_assert!((1..=3_600).contains(&wait.as_secs()), "{:?}", wait);
            }
        }
    }
}
