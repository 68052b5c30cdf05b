//! `<<NAME>>`, which the import writes for a variable without a value.

pub(super) fn placeholder(name: &str) -> String {
    format!("<<{name}>>")
}

/// The names of the placeholders in a text.
pub(super) fn names(text: &str) -> impl Iterator<Item = &str> {
    let inner = text.split("<<").skip(1).filter_map(|rest| Some(rest.split_once(">>")?.0));
    inner.filter(|name| !name.is_empty() && name.chars().all(is_name))
}

pub(super) fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-')
}

pub(super) fn has_placeholder(text: &str) -> bool {
    names(text).next().is_some()
}

/// Checks that an imported setting is complete.
///
/// # Errors
/// It still contains `<<NAME>>`, the placeholder for a variable of the connector.
pub fn check_placeholders(value: &str) -> Result<(), String> {
    let unset = |name| format!("replace {} with the variable's value", placeholder(name));
    names(value).next().map(unset).map_or(Ok(()), Err)
}
