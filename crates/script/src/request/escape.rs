//! Escapes a value for its place in a request.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// Everything except the unreserved characters of RFC 3986.
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// A secret in a path can be several segments, as in Slack's URLs, or `ID:KEY`, as in Telegram's.
const PATH: &AsciiSet = &COMPONENT.remove(b'/').remove(b':');

#[derive(Clone, Copy)]
pub(crate) enum Escape {
    Verbatim,
    Path,
    /// A query or a form.
    Component,
    /// The inside of a JSON string.
    Json,
    /// XML text or an attribute value.
    Xml,
    /// A CDATA section.
    Cdata,
    /// A CSV field. It cannot be escaped, because the delimiter is unknown.
    Csv,
}

impl Escape {
    /// Returns the escaping for a body.
    pub(crate) fn of_content_type(content_type: &str) -> Self {
        let media_type = content_type.split(';').next().unwrap_or_default();
        match media_type.trim().to_ascii_lowercase().as_str() {
            "application/x-www-form-urlencoded" => Self::Component,
            other if other.contains("json") => Self::Json,
            other if other.ends_with("xml") => Self::Xml,
            "text/csv" | "text/tab-separated-values" => Self::Csv,
            _ => Self::Verbatim,
        }
    }

    pub(crate) fn apply(self, value: &str) -> String {
        match self {
            // A section has no escapes, so such a value goes between two sections.
            Self::Cdata
                if value.contains(|c| matches!(c, ']' | '>') || !matches!(c, ' '..='~')) =>
            {
                format!("]]>{}<![CDATA[", Self::Xml.apply(value))
            }
            Self::Verbatim | Self::Cdata | Self::Csv => value.to_owned(),
            Self::Path => percent_encode(value.as_bytes(), PATH).to_string(),
            Self::Component => component(value.as_bytes()),
            Self::Json => {
                let quoted = serde_json::Value::from(value).to_string();
                quoted[1..quoted.len() - 1].to_owned()
            }
            // Character references are right in whichever encoding the document has.
            Self::Xml => value
                .chars()
                .map(|c| match c {
                    ' '..='~' if !"<>&\"'".contains(c) => c.to_string(),
                    _ => format!("&#{};", u32::from(c)),
                })
                .collect(),
        }
    }
}

/// Percent-encodes a name or value of a query or form.
pub(crate) fn component(bytes: &[u8]) -> String {
    percent_encode(bytes, COMPONENT).to_string()
}
