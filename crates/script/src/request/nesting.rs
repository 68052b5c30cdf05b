//! Escapes a secret for every format around it, such as JSON in a form field.

use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;

use super::Escape;

const DEPTH_MAX: usize = 4;
const UNESCAPABLE: &str = "has a character that cannot be escaped in its place";

/// Escapes `value` for its place between `before` and `after`, in a text of the `declared` format.
/// The error continues a sentence that names the value.
pub(crate) fn escape_between(
    declared: Escape,
    before: &str,
    after: &str,
    value: &str,
) -> Result<String, &'static str> {
    nested(declared, before, after, value, 0)
}

fn nested(
    declared: Escape,
    before: &str,
    after: &str,
    value: &str,
    depth: usize,
) -> Result<String, &'static str> {
    if depth > DEPTH_MAX {
        return Err("is nested in too many formats");
    }
    let (escape, (before, after)) = match recognise(declared, before, after) {
        Escape::Json => match json_string(before, after) {
            Some(string) => (Escape::Json, string),
            None if serde_json::from_str::<IgnoredAny>(value).is_ok() => {
                return Ok(value.to_owned());
            }
            None => return Err("is outside a JSON string, and is not JSON"),
        },
        Escape::Xml if value.contains(|c| c < ' ' && !"\t\n\r".contains(c)) => {
            return Err(UNESCAPABLE);
        }
        Escape::Xml => xml_text(before, after),
        Escape::Component => (Escape::Component, parameter(before, after)),
        Escape::Csv if value.contains([',', ';', '|', '\t', '"', '\r', '\n']) => {
            return Err(UNESCAPABLE);
        }
        Escape::Verbatim if breaks_out(before, after, value) => return Err(UNESCAPABLE),
        other => return Ok(other.apply(value)),
    };
    Ok(escape.apply(&nested(Escape::Verbatim, &before, &after, value, depth + 1)?))
}

/// Returns the format that a text evidently has, or else the declared one.
fn recognise(declared: Escape, before: &str, after: &str) -> Escape {
    let text = format!("{before}0{after}");
    let text = text.trim_start_matches('\u{feff}').trim();
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    if text.starts_with(['{', '[']) && text.contains('"') && values.all(|value| value.is_ok()) {
        return Escape::Json;
    }
    if text.starts_with('<')
        && (text.ends_with("/>") || text.ends_with('>') && after.contains("</"))
    {
        return Escape::Xml;
    }
    if !matches!(declared, Escape::Verbatim) || text.contains(char::is_whitespace) {
        return declared;
    }
    let is_name =
        |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "+-._%".contains(c));
    let is_field = |field: &str| field.split_once('=').is_some_and(|(name, _)| is_name(name));
    match before.split_once("://").filter(|(scheme, _)| is_name(scheme)) {
        Some((_, rest)) if rest.contains('/') && !rest.contains('?') => Escape::Path,
        // A URL's query or password. Anything else there would be its host, or all of its rest.
        Some((_, rest)) if rest.contains('?') || after.contains('@') => Escape::Component,
        None if text.contains('&') && text.split('&').all(is_field) => Escape::Component,
        _ => Escape::Verbatim,
    }
}

/// Whether the value could end its quoted string or element, in a format that is not recognised.
fn breaks_out(before: &str, after: &str, value: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    let is_quoted = |quote: char| line.matches(quote).count() % 2 == 1 && after.contains(quote);
    ['"', '\''].into_iter().any(|quote| is_quoted(quote) && value.contains([quote, '\\', '\n']))
        || (before.ends_with('>') && after.starts_with('<') && value.contains(['<', '&']))
}

/// Returns both decoded halves of the JSON string around the place, if it is in one.
fn json_string(before: &str, after: &str) -> Option<(String, String)> {
    let (index, open) = quotes(before).enumerate().last()?;
    let close = quotes(after).next().filter(|_| index % 2 == 0)?;
    let decode = |half: &str| -> String {
        serde_json::from_str(&format!("\"{half}\"")).unwrap_or_else(|_| half.to_owned())
    };
    Some((decode(&before[open + 1..]), decode(&after[..close])))
}

/// Returns the positions of the quotation marks that are not escaped.
fn quotes(json: &str) -> impl Iterator<Item = usize> {
    let is_bare =
        |at: &usize| json[..*at].bytes().rev().take_while(|b| *b == b'\\').count() % 2 == 0;
    memchr::memchr_iter(b'"', json.as_bytes()).filter(is_bare)
}

/// Returns the escaping and both decoded halves of the section, attribute or text around the place.
fn xml_text(before: &str, after: &str) -> (Escape, (String, String)) {
    if let Some((_, section)) = before.rsplit_once("<![CDATA[")
        && !section.contains("]]>")
    {
        let rest = after.split("]]>").next().unwrap_or_default();
        return (Escape::Cdata, (section.to_owned(), rest.to_owned()));
    }
    let tag = before.rsplit('<').next().unwrap_or_default();
    let (mut start, mut quote) = (0, None);
    for (at, c) in tag.char_indices() {
        match (c, quote) {
            ('"' | '\'', None) => (start, quote) = (at + 1, Some(c)),
            (_, Some(open)) if c == open => quote = None,
            ('>', None) => {
                start = at + 1;
                break;
            }
            _ => {}
        }
    }
    let rest = after.split(quote.unwrap_or('<')).next().unwrap_or_default();
    let decode = |half: &str| quick_xml::escape::unescape(half).unwrap_or(half.into()).into_owned();
    (Escape::Xml, (decode(&tag[start..]), decode(rest)))
}

/// Returns both decoded halves of the query or form parameter around the place.
fn parameter(before: &str, after: &str) -> (String, String) {
    let field = before.rsplit('&').next().unwrap_or_default();
    let decode =
        |half: &str| percent_decode_str(&half.replace('+', " ")).decode_utf8_lossy().into_owned();
    let start = field.split_once('=').map_or("", |(_, start)| start);
    (decode(start), decode(after.split('&').next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::Escape::{Component, Csv, Json, Verbatim, Xml};
    use super::escape_between;

    #[test]
    fn a_value_is_escaped_for_each_format_around_it_or_refused() {
        for (declared, text, expected) in [
            (Verbatim, "Bearer $", Some(r#"a"&<"#)),
            (Verbatim, "session=$", Some(r#"a"&<"#)),
            (Verbatim, r#"{"s":"$"}"#, Some(r#"a\"&<"#)),
            (Verbatim, "<a>$</a>", Some("a&#34;&#38;&#60;")),
            (Verbatim, "a=1&s=$", Some("a%22%26%3C")),
            (Component, "a=1&p=%7B%22s%22%3A%22$%22%7D", Some("a%5C%22%26%3C")),
            (Json, r#"{"a":"\\","p":"{\"s\":\"$\"}"}"#, Some(r#"a\\\"&<"#)),
            (Json, r#"{"p":"<a>$</a>"}"#, Some("a&#34;&#38;&#60;")),
            (Json, r#"{"url":"https://h/hook?token=$"}"#, Some("a%22%26%3C")),
            (Xml, "<a><![CDATA[$]]></a>", Some(r#"a"&<"#)),
            (Xml, "<a><![CDATA[<b>$</b>]]></a>", Some("a&#34;&#38;&#60;")),
            (Xml, "<a><![CDATA[]]>$</a>", Some("a&#34;&#38;&#60;")),
            (Xml, "<a>&lt;b&gt;$&lt;/b&gt;</a>", Some("a&#38;#34;&#38;#38;&#38;#60;")),
            (Xml, r#"<a b='{"s":"$"}'/>"#, Some(r"a\&#34;&#38;&#60;")),
            (Json, r#"{"s":$}"#, None),
            (Json, r#"{"query":"{ login(key: \"$\") }"}"#, None),
            (Verbatim, "--part\r\n\r\n<a>$</a>\r\n--part--", None),
            (Csv, "ada,$", None),
        ] {
            let (before, after) = text.split_once('$').unwrap();
            let escaped = escape_between(declared, before, after, r#"a"&<"#);
            assert_eq!(escaped.ok().as_deref(), expected, "{text}");
        }
        let split = escape_between(Xml, "<a><![CDATA[", "]]></a>", "]]>é");
        assert_eq!(split.unwrap(), "]]>]]&#62;&#233;<![CDATA[");
    }
}
