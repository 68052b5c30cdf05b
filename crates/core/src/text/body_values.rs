//! Removes the values of message bodies from an error, which every operator can read.

use super::body_words::{self, NUMBER_BYTES_MIN, STRING_BYTES_MIN};

/// More than a stored error holds.
const LINE_BYTES_MAX: usize = 2 << 10;
/// Only the start of a large body is searched, so that a failure stays cheap.
const BODY_BYTES_MAX: usize = 256 << 10;
const INNER_DOCUMENTS_MAX: usize = 16;
/// An error may show only the start of a long value. This much of the start identifies the value.
const START_BYTES: usize = 24;

/// Replaces what `line` repeats of these bodies with `...`. Each body may come with a name that stays,
/// because operators see it anyway.
#[must_use]
pub fn without_body_values<'a>(
    line: &str,
    bodies: impl IntoIterator<Item = (&'a [u8], Option<&'a str>)>,
) -> String {
    let line = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
    let mut is_value = vec![false; line.len()];
    for (body, name) in bodies {
        let body = &body[..body.len().min(BODY_BYTES_MAX)];

        // An envelope, such as that of SNS, has its content as a document inside a string.
        let mut inner_documents = Vec::new();
        mark_document(line, body, name, &mut is_value, &mut inner_documents);
        for document in &inner_documents {
            mark_document(line, document.as_bytes(), name, &mut is_value, &mut Vec::new());
        }
    }

    let mut shown = String::new();
    for (at, character) in line.char_indices() {
        if !is_value[at] {
            shown.push(character);
        } else if at == 0 || !is_value[at - 1] {
            shown.push_str("...");
        }
    }
    shown
}

/// Marks what `line` repeats of a document, and collects its strings that are documents themselves.
fn mark_document(
    line: &str,
    document: &[u8],
    name: Option<&str>,
    is_value: &mut [bool],
    inner_documents: &mut Vec<String>,
) {
    let text = String::from_utf8_lossy(document);

    for_each_value(&text, &mut |value| {
        if Some(value) != name {
            mark(line, value.trim_start().lines().next().unwrap_or_default().trim_end(), is_value);
        }

        let is_document =
            value.len() < text.len() && value.trim_start().starts_with(['{', '[', '<']);
        if is_document && inner_documents.len() < INNER_DOCUMENTS_MAX {
            inner_documents.push(value.to_owned());
        }
    });
    body_words::mark(line, document, name, is_value);
}

/// Visits the whole body, its runs of non-ASCII text, and its JSON strings and numbers, but no names of fields.
/// The body may have been cut, so it is not parsed as a whole.
fn for_each_value(body: &str, visit: &mut dyn FnMut(&str)) {
    visit(body);

    // Some scripts have no spaces, so an error has no words to look up.
    body.split(|c: char| c.is_ascii())
        .filter(|run| run.chars().nth(1).is_some())
        .for_each(&mut *visit);

    let mut rest = body;
    while let Some(at) = rest.find(|c: char| c == '"' || c.is_ascii_digit()) {
        rest = &rest[at..];
        if rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            let Some(Ok(text)) = strings.next() else { return visit(&rest[1..]) };
            rest = &rest[strings.byte_offset()..];
            if !rest.trim_start().starts_with(':') {
                visit(&text);
            }
        } else {
            let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
            if end >= NUMBER_BYTES_MIN {
                visit(&rest[..end]);
            }
            rest = &rest[end..];
        }
    }
}

/// Marks the bytes of `line` that repeat `value`, unless they are only a part of a longer word.
fn mark(line: &str, value: &str, is_value: &mut [bool]) {
    if value.len() < STRING_BYTES_MIN {
        return;
    }
    let splits_word = |at: usize| {
        let is_word = |at: usize| line.as_bytes().get(at).is_some_and(u8::is_ascii_alphanumeric);
        at > 0 && is_word(at - 1) && is_word(at)
    };
    for (at, _) in line.match_indices(&value[..value.ceil_char_boundary(START_BYTES)]) {
        let length = line[at..].bytes().zip(value.bytes()).take_while(|(a, b)| a == b).count();
        if length >= START_BYTES || !(splits_word(at) || splits_word(at + length)) {
            is_value[at..at + length].fill(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::without_body_values;

    #[test]
    fn the_values_of_a_document_inside_a_string_are_removed() {
        for content in [r#"{"name":"Lovelace"}"#, "<name>Lovelace</name>"] {
            let body = serde_json::json!({ "Message": content }).to_string();
            let shown = without_body_values("no patient Lovelace", [(body.as_bytes(), None)]);
            assert_eq!(shown, "no patient ...", "{content}");
        }
    }
}
