//! Recognises a line that decoded without an error, but in the wrong encoding.

/// Says what is wrong with a line that [`sendoff::text::Lines`] returned.
pub(crate) fn mistake(line: &str) -> Option<&'static str> {
    // Appended UTF-8 is read two bytes at a time. CRLF becomes an unassigned character.
    // A final LF becomes a Gurmukhi letter, after a character that is no Gurmukhi.
    let mut from_end = line.chars().rev();
    let hides_line_feed = matches!(from_end.next(), Some('\u{a20}'..='\u{a7e}'))
        && matches!(from_end.next(), Some('\u{2020}'..='\u{7e7e}'));
    if hides_line_feed || line.contains('\u{a0d}') {
        return Some("looks like UTF-8 that was appended to UTF-16");
    }
    // These are the high bytes of Latin, Greek, Cyrillic, Hebrew and Arabic letters.
    line.contains(['\0', '\x03', '\x04', '\x05', '\x06'])
        .then_some("looks like UTF-16 without a byte order mark")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixed_and_unmarked_encodings_are_recognised() {
        for bytes in [&b"\xff\xfehi\r\n"[..], b"\xff\xfehi\nho\n", b"\x1f\x04\x40\x04"] {
            let text = sendoff::text::read(bytes, 100).unwrap();
            assert!(mistake(&text).is_some(), "{text:?}");
        }
        for text in ["ਪੰਜਾਬੀ", "東京", "Привет", "a\tb\x01c", ""] {
            assert_eq!(mistake(text), None);
        }
    }
}
