//! Keeps untrusted text from starting a line, moving the cursor or reordering its neighbours.

/// Whether this is a control character, a line separator or a bidirectional override.
#[must_use]
pub fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes unprintable characters as `\n` or `\u{1b}`. Tabs are harmless and stay.
#[must_use]
pub fn escape(text: &str) -> String {
    replace(text, |c| if c == '\t' { c.to_string() } else { c.escape_default().to_string() })
}

/// The same JSON value on one printable line.
#[must_use]
pub fn escape_json(json: &str) -> String {
    // In valid JSON, raw ASCII whitespace controls occur only between tokens.
    replace(json, |c| match c {
        '\n' | '\r' | '\t' => " ".to_owned(),
        _ => format!("\\u{:04x}", u32::from(c)),
    })
}

fn replace(text: &str, with: impl Fn(char) -> String) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) { safe.push_str(&with(c)) } else { safe.push(c) }
    }
    safe
}
