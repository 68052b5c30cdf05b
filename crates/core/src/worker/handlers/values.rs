//! Removes a message's values from its handler's error, which every operator can read.

use crate::message::Message;
use crate::store::task_name;
use crate::text::without_body_values;

const CAUSED_BY: &str = "; caused by ";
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
    without_body_values(&line, bodies)
}

fn first_line(text: &str) -> &str {
    text.trim_start().lines().next().unwrap_or_default()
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
    fn values_are_dropped_and_field_names_stay_in_any_format() {
        for body in [
            &b"7,ada@example.com,Li Wei,404"[..],
            b"\"7\";ada@example.com;\"Li Wei\"\r\n",
            b"<user name='Li Wei'><email>ada&#64;example.com</email></user>",
            b"email=ada%40example.com&name=Li+Wei",
            b"Thanks for the order, Li Wei <ada@example.com>.",
            b"N1*Li Wei*EM*ada@example.com~",
            b"\x0a\x0fada@example.comB\x06Li WeiJ\x00",
            br#"{"email": "Ada <ada@example.com>", "name": "Li Wei"}"#,
        ] {
            assert_eq!(
                without_values("404 for the email ada@example.com of name Li Wei.", [body]),
                "404 for the email ... of name ....",
                "{}",
                body.escape_ascii()
            );
        }
    }

    #[test]
    fn values_are_dropped_in_other_scripts_and_encodings() {
        assert_eq!(without_values("找不到张三", ["7,张三".as_bytes()]), "找不到...");
        assert_eq!(without_values("no Müller here", [&b"7,M\xfcller"[..]]), "no ... here");
        assert_eq!(without_values("no ada", [&b"\xff\xfe7\0,\0a\0d\0a\0"[..]]), "no ...");
        assert_eq!(without_values("no adapter for ada", [&b"7,adapt"[..]]), "no adapter for ada");
    }

    #[test]
    fn only_the_start_of_a_large_body_is_searched() {
        for (padding, expected) in [((256 << 10) - 7, "no ..."), (256 << 10, "no ada")] {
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
