//! Parses lists of secrets.

type Parsed<T> = std::result::Result<T, String>;

/// Validates a list of secrets of at least `LENGTH_MIN` characters each.
pub(super) fn check_secrets<const LENGTH_MIN: usize>(text: &str) -> Parsed<()> {
    secrets(text, LENGTH_MIN).map(drop)
}

/// Reads comma-separated `NAME:TOKEN` pairs. Errors never quote them.
pub(crate) fn named_tokens(text: &str) -> Parsed<Vec<(String, String)>> {
    let pair = |entry: &String| match entry.split_once(':') {
        Some((name, token)) if !name.is_empty() && token.len() >= 16 => {
            Ok((name.to_owned(), token.to_owned()))
        }
        _ => Err("expected NAME:TOKEN, with a token of at least 16 characters".to_owned()),
    };
    secrets(text, 0)?.iter().map(pair).collect()
}

pub(super) fn check_named_tokens(text: &str) -> Parsed<()> {
    named_tokens(text).map(drop)
}

/// Reads comma-separated secrets. Errors never quote them.
pub(crate) fn secrets(text: &str, length_min: usize) -> Parsed<Vec<String>> {
    let text = text.trim_start_matches(sendoff_core::text::BYTE_ORDER_MARK);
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
