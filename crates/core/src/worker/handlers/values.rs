//! Removes a message's values from its handler's error, which every operator can read.

use crate::message::Message;
use crate::store::task_name;

const CAUSED_BY: &str = "; caused by ";
/// More than a stored error holds.
const LINE_BYTES_MAX: usize = 2 << 10;
/// Only the start of a large body is searched, so that a failure stays cheap.
const BODY_BYTES_MAX: usize = 256 << 10;
/// Shorter strings and numbers appear in errors by chance, as an HTTP status does.
const STRING_BYTES_MIN: usize = 3;
const NUMBER_BYTES_MIN: usize = 4;
/// An error may show only the start of a long value. This much of the start identifies the value.
const START_BYTES: usize = 24;
/// What is quoted after one of these words is a name, not a value.
const NAMING: [&str; 11] = [
    "class",
    "column",
    "constraint",
    "field",
    "key",
    "parameter",
    "property",
    "relation",
    "schema",
    "table",
    "type",
];

/// Returns an error's first line, without quoted values and without the values in these message bodies.
///
/// A [`Handler`](crate::worker::Handler) that runs code elsewhere should pass that code's errors through this.
#[must_use]
pub fn without_values<'a>(error: &str, bodies: impl IntoIterator<Item = &'a [u8]>) -> String {
    without_values_but_names(error, bodies.into_iter().map(|body| (body, None)))
}

/// Like [`without_values`], but keeps the name of a message's task, which operators see anyway.
#[doc(hidden)]
#[must_use]
pub fn without_message_values<'a>(
    error: &str,
    messages: impl IntoIterator<Item = &'a Message>,
) -> String {
    let bodies =
        messages.into_iter().map(|one| (&one.body()[..], one.headers().get(task_name::HEADER)));
    without_values_but_names(error, bodies)
}

fn without_values_but_names<'a>(
    error: &str,
    bodies: impl Iterator<Item = (&'a [u8], Option<&'a str>)>,
) -> String {
    let line =
        Vec::from_iter(first_line(error).split(CAUSED_BY).map(without_quoted)).join(CAUSED_BY);
    let line = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
    let mut is_value = vec![false; line.len()];
    for (body, name) in bodies {
        let body = String::from_utf8_lossy(&body[..body.len().min(BODY_BYTES_MAX)]);
        for_each_value(&body, &mut |value| {
            if Some(value) != name {
                mark(line, first_line(value).trim_end(), &mut is_value);
            }
        });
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

fn first_line(text: &str) -> &str {
    text.trim_start().lines().next().unwrap_or_default()
}

/// Visits the whole body, and then its JSON strings and numbers. The names of fields are not values.
/// The body may have been cut, so it is not parsed as a whole.
fn for_each_value(body: &str, visit: &mut dyn FnMut(&str)) {
    visit(body);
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

/// A value may itself contain quotes, so this drops everything from the first value to the last
/// quote, apart from a final name.
fn without_quoted(line: &str) -> String {
    let mut quotes = line.match_indices(['"', '\'']).map(|(at, _)| at).filter(|at| {
        let is_apostrophe = line[*at..].starts_with('\'')
            && line[..*at].ends_with(char::is_alphabetic)
            && line[at + 1..].starts_with(char::is_alphabetic);
        !is_apostrophe
    });
    let is_name = |open: usize, close: usize| {
        let word = line[..open].trim_end().rsplit(' ').next().unwrap_or_default();
        NAMING.iter().any(|naming| word.eq_ignore_ascii_case(naming))
            && line[open + 1..close].chars().all(|c| c.is_alphanumeric() || "_.$".contains(c))
    };
    while let Some(open) = quotes.next() {
        let Some(close) = quotes.next() else { return format!("{}...", &line[..open]) };
        if !is_name(open, close) {
            let mut rest = Vec::from_iter([close].into_iter().chain(quotes));
            while let [_, .., name, end] = rest[..]
                && is_name(name, end)
            {
                rest.truncate(rest.len() - 2);
            }
            // If the last quote is of another kind, the line ends inside the value.
            let end = rest.last().filter(|at| line.as_bytes()[**at] == line.as_bytes()[open]);
            return format!("{}...{}", &line[..open], end.map_or("", |at| &line[at + 1..]));
        }
    }
    line.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_dropped_and_names_stay() {
        for (error, expected) in [
            ("can't reach the mailer\nDetail: (a)=(b)", "can't reach the mailer"),
            (r#"relation "orders" does not exist"#, r#"relation "orders" does not exist"#),
            (r#"bad integer: "a"b" (SQLSTATE 22P02)"#, "bad integer: ... (SQLSTATE 22P02)"),
            ("Duplicate entry 'O'Brien' for key 'u.name'", "Duplicate entry ... for key 'u.name'"),
            (r#"Post "https://a/?token=b": refused"#, "Post ...: refused"),
            (r#"column "a" refuses "b"#, r#"column "a" refuses ..."#),
            ("For input string: \"it' s\nmine\"", "For input string: ..."),
            ("A: bad 'a'; caused by B: no 'a' here", "A: bad ...; caused by B: no ... here"),
            (r#"no key "ada@example.com""#, "no key ..."),
        ] {
            assert_eq!(without_values(error, []), expected);
        }
    }

    #[test]
    fn the_values_of_the_body_are_dropped_without_quotes() {
        let body = r#"{"zone": "Mars/B\u00e4se", "all": ["ada", "no", 404, 4111.5], "note": "a long note that an error cuts short\nand more"}"#;
        for (error, expected) in [
            ("Invalid time zone specified: Mars/Bäse", "Invalid time zone specified: ..."),
            ("no adapter for `ada`", "no adapter for `...`"),
            ("404 for 4111.5", "404 for ..."),
            ("bad note: a long note that an error cu", "bad note: ..."),
        ] {
            assert_eq!(without_values(error, [body.as_bytes()]), expected);
        }
        assert_eq!(without_values("who is ada lovelace?", [&b"ada lovelace\n"[..]]), "who is ...?");
    }

    #[test]
    fn only_the_start_of_a_large_body_is_searched() {
        for (padding, expected) in [(BODY_BYTES_MAX - 7, "no ..."), (BODY_BYTES_MAX, "no ada")] {
            let body = format!(r#"[{}"ada"]"#, " ".repeat(padding));
            assert_eq!(without_values("no ada", [body.as_bytes()]), expected);
        }
    }

    #[test]
    fn only_a_tasks_name_is_kept() {
        let message = Message::builder("shop", "tasks")
            .body(r#"{"task": "jobs.resize", "args": ["secret"]}"#);
        let error = "jobs.resize failed on secret";

        let named = message.clone().header(task_name::HEADER, "jobs.resize").build().unwrap();
        assert_eq!(without_message_values(error, [&named]), "jobs.resize failed on ...");
        assert_eq!(without_message_values(error, [&message.build().unwrap()]), "... failed on ...");
    }
}
