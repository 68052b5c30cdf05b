//! JSON formats that the HTTP API shares with the `sendoff` program. Not a stable Rust API.

mod acknowledgement;
mod capped;
mod members;
mod status;

pub use acknowledgement::Acknowledgement;
pub(crate) use capped::Capped;
pub use members::Members;
pub use status::StatusWithState;

/// Describes a JSON error without quoting string values, which may be confidential.
pub fn misread(error: &serde_json::Error) -> String {
    let text = error.to_string().replace("invalid unicode code point", "text that is not UTF-8");
    let mut text = match (text.find("string \""), text.rfind("\", expected")) {
        (Some(from), Some(to)) if from < to => {
            format!("{}a string{}", &text[..from], &text[to + 1..])
        }
        _ => text,
    };
    // The name of an unknown field can be as long as the input.
    if text.len() > 500 {
        text.replace_range(
            text.floor_char_boundary(100)..text.floor_char_boundary(text.len() - 300),
            "...",
        );
    }
    sendoff_core::text::escape(&text)
}
