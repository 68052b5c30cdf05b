//! Table and column names, as settings spell them and as SQL quotes them.

/// Splits at each `separator` that is not inside a quoted name.
pub(crate) fn split(text: &str, separator: char) -> Vec<&str> {
    let (mut parts, mut start, mut is_quoted) = (Vec::new(), 0, false);
    for (at, character) in text.char_indices() {
        if character == '"' && text[start..].trim_start().starts_with('"') {
            is_quoted = !is_quoted;
        } else if character == separator && !is_quoted {
            parts.push(&text[start..at]);
            start = at + separator.len_utf8();
        }
    }
    parts.push(&text[start..]);
    parts
}

/// Removes the double quotes around a name, if it has them.
pub(crate) fn unquoted(name: &str) -> String {
    let inner = name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| name.to_owned(), |inner| inner.replace("\"\"", "\""))
}

/// A table's schema, if it has one, and its name.
pub(crate) fn table_parts(table: &str) -> Vec<String> {
    split(table, '.').into_iter().map(unquoted).collect()
}

/// Whether a setting holds an SQL expression rather than a name.
pub(crate) fn is_expression(setting: &str) -> bool {
    let setting = setting.trim();
    setting.starts_with('(') && setting.ends_with(')')
}

/// Quotes one name in standard SQL.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a table's name, which may be schema-qualified, in standard SQL.
#[cfg(feature = "postgres")]
pub(crate) fn quoted(table: &str) -> String {
    table_parts(table).iter().map(|part| identifier(part)).collect::<Vec<_>>().join(".")
}

/// Quotes a string literal. Backslashes are not escaped, which assumes standard-conforming strings.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Shortens and escapes a row's key or status for an error message.
pub(crate) fn printable(name: &str) -> String {
    name.chars().take(100).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use super::table_parts;

    #[test]
    fn quotes_protect_dots_and_quotes() {
        assert_eq!(table_parts("a b.C"), ["a b", "C"]);
        assert_eq!(table_parts(r#""a.b"."c"".d""#), ["a.b", "c\".d"]);
        assert_eq!(table_parts(r#"5".disks"#), ["5\"", "disks"]);
    }
}
