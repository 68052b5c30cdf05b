//! The contract's whitespace is six ASCII characters. `trim_ascii` lacks the vertical tab.

pub(super) fn trim(text: &str) -> &str {
    text.trim_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r'])
}

pub(super) fn is_blank(text: &str) -> bool {
    trim(text).is_empty()
}
