//! Lists of secrets, and durations for display.

use std::time::Duration;

type Parsed<T> = std::result::Result<T, String>;

/// Validates a list of secrets of at least `LENGTH_MIN` characters each.
pub(super) fn check_secrets<const LENGTH_MIN: usize>(text: &str) -> Parsed<()> {
    secrets(text, LENGTH_MIN).map(drop)
}

/// Reads secrets, separated by commas. What is wrong with one is told without quoting it.
pub(crate) fn secrets(text: &str, length_min: usize) -> Parsed<Vec<String>> {
    let text = text.trim_start_matches(sendoff::text::BYTE_ORDER_MARK);
    let secrets: Vec<String> = text.split(',').map(|secret| secret.trim().to_owned()).collect();
    for (index, secret) in secrets.iter().enumerate() {
        if secret.len() < length_min {
            return Err(format!(
                "secret {} of {} has fewer than {length_min} characters; make one with \
                 `openssl rand -hex 32`",
                index + 1,
                secrets.len()
            ));
        }
        if !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!(
                "secret {} of {} has a character that is not visible ASCII",
                index + 1,
                secrets.len()
            ));
        }
    }
    Ok(secrets)
}

/// A duration as people read it, in at most two units.
pub(crate) fn duration_text(duration: Duration) -> String {
    let ms = duration.as_millis();
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        60_000..3_600_000 => format!("{} min {} s", ms / 60_000, ms % 60_000 / 1_000),
        _ => format!("{} h {} min", ms / 3_600_000, ms % 3_600_000 / 60_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_long_and_never_quoted() {
        assert_eq!(secrets("aaaa, bbbb", 4), Ok(vec!["aaaa".to_owned(), "bbbb".to_owned()]));
        for bad in ["short", "long-enough,short", "", "long-enough,", "with space"] {
            let why = secrets(bad, 8).unwrap_err();
            assert!(!why.contains("short") && !why.contains("space"), "{why}");
        }
    }
}
