//! A group is the deliveries of one subscriber that have the same value in a header.

use super::prefixed;
use crate::message::Headers;

/// A longer value is stored as its start and a hash.
const NAME_BYTES_MAX: usize = 64;
const KEPT_BYTES: usize = 40;

/// The name under which the group of a delivery with these stored headers is stored and shown.
/// It is empty if the header is missing, or if the headers are invalid.
#[must_use]
pub fn group_name(headers: &[u8], header: &str) -> String {
    group_of(&Headers::from_json(headers).unwrap_or_default(), header)
}

/// The same for headers that are already decoded.
pub(crate) fn group_of(headers: &Headers, header: &str) -> String {
    let value = headers.get(header).unwrap_or_default();
    if value.len() <= NAME_BYTES_MAX {
        return value.to_owned();
    }

    let start = &value[..value.floor_char_boundary(KEPT_BYTES)];
    format!("{start}...{:016x}", prefixed::hash(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_tenant(value: &str) -> String {
        group_name(Headers::from_iter([("tenant", value)]).to_json().as_bytes(), "tenant")
    }

    #[test]
    fn only_a_long_value_is_shortened() {
        let longest = "a".repeat(NAME_BYTES_MAX);
        assert_eq!(of_tenant(&longest), longest);

        let [first, second] = ["1", "2"].map(|end| of_tenant(&format!("{longest}{end}")));
        assert_ne!(first, second);
        assert!(first.len() <= NAME_BYTES_MAX);
        assert!(of_tenant(&"€".repeat(30)).starts_with("€€€"));
    }

    #[test]
    fn messages_without_the_header_form_one_group() {
        for headers in ["{}", r#"{"other":"a"}"#, r#"{"tenant":null}"#, "not JSON"] {
            assert_eq!(group_name(headers.as_bytes(), "tenant"), "");
        }
    }
}
