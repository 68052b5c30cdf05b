//! URL percent-encoding. The caller chooses which characters to encode.

use std::borrow::Cow;

use percent_encoding::{percent_decode_str, percent_encode_byte};

/// Appends a character as percent-encoded UTF-8.
pub(crate) fn push(text: &mut String, character: char) {
    text.extend(character.encode_utf8(&mut [0; 4]).bytes().map(percent_encode_byte));
}

/// Encodes the characters for which `needs` returns true.
pub(crate) fn encode(text: &str, needs: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&needs) {
        return Cow::Borrowed(text);
    }
    let mut encoded = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        if needs(character) {
            push(&mut encoded, character);
        } else {
            encoded.push(character);
        }
    }
    Cow::Owned(encoded)
}

/// Reverses [`encode`]. Returns `None` for a malformed escape or invalid UTF-8.
pub(crate) fn decode(text: &str) -> Option<Cow<'_, str>> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    text.split('%').skip(1).all(is_escape).then(|| percent_decode_str(text).decode_utf8().ok())?
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};

    #[test]
    fn encoding_round_trips() {
        let encoded = encode("a b%c\u{e9}", |c| c == ' ' || c == '%' || !c.is_ascii());
        assert_eq!(encoded, "a%20b%25c%C3%A9");
        assert_eq!(decode(&encoded).as_deref(), Some("a b%c\u{e9}"));
    }

    #[test]
    fn broken_escapes_and_broken_utf8_are_refused() {
        for broken in ["%", "%4", "%4x", "%+1", "%C3"] {
            assert_eq!(decode(broken), None, "{broken}");
        }
    }
}
