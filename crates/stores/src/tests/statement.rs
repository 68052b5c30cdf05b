//! Recognizes a statement whatever its values are.

/// The statement's distinct words, without strings and numbers.
///
/// Repeated words are dropped because MySQL's statements repeat a clause for each row.
pub(super) fn fingerprint(sql: &str) -> String {
    let unquoted = sql.split('\'').step_by(2);
    let mut words = Vec::new();
    for word in unquoted.flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && c != '_')) {
        let is_value = !word.starts_with(char::is_alphabetic)
            || ["x", "X", "NULL", "null", "UNION", "ALL"].contains(&word);
        if !is_value && !words.contains(&word) {
            words.push(word);
        }
    }
    words.join(" ")
}
