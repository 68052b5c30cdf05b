//! Topic routing by a Java regular expression and replacement, as in Kafka Connect's RegexRouter.

use regex_lite::Regex;

pub(super) const DEFAULT_REGEX: &str = "(?<routedByValue>.*)";

#[derive(Debug)]
pub(super) struct Pattern {
    whole: Regex,
    first: Regex,
}

impl Pattern {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // These would compile here, with another meaning than in Java.
        let different = ["*+", "++", "?+", "}+", "[:", "\\<", "\\>", "(?U"];
        if let Some(syntax) = different.iter().find(|syntax| text.contains(**syntax)) {
            return Err(format!("`{syntax}` is not supported in a regular expression"));
        }
        let compile = |text: &str| Regex::new(text).map_err(|error| error.to_string());
        Ok(Self { first: compile(text)?, whole: compile(&format!(r"\A(?:{text})\z"))? })
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.whole.is_match(text)
    }

    /// Takes the group reference that follows a `$`.
    fn group(&self, rest: &mut &str) -> Option<usize> {
        if let Some(named) = rest.strip_prefix('{') {
            let name;
            (name, *rest) = named.split_once('}')?;
            return self.first.capture_names().position(|known| known == Some(name));
        }
        // Java takes as many digits as still name a group.
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let groups = (1..=digits).map_while(|end| Some((end, rest[..end].parse().ok()?)));
        let (end, group) = groups.take_while(|(_, n)| *n < self.first.captures_len()).last()?;
        *rest = &rest[end..];
        Some(group)
    }
}

#[derive(Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

#[derive(Debug)]
pub(super) struct Route {
    /// `None` is the default, whose groups are the whole value.
    pattern: Option<Pattern>,
    replacement: Vec<Piece>,
}

impl Route {
    pub(super) fn new(pattern: Pattern, mut text: &str) -> Result<Self, String> {
        let mut replacement = Vec::new();
        let mut escaped = false;
        while let Some(c) = text.chars().next() {
            text = &text[c.len_utf8()..];
            match (c, std::mem::take(&mut escaped)) {
                ('\\', false) => escaped = true,
                ('$', false) => replacement.push(Piece::Group(
                    pattern.group(&mut text).ok_or("a `$` names no group of the topic regex")?,
                )),
                // A later transform may remove the separators, and other targets accept them.
                ('a'..='z' | 'A'..='Z' | '0'..='9' | '.' | '_' | '-' | ':' | '/', _) => {
                    replacement.push(Piece::Literal(c));
                }
                _ => return Err(format!("{c:?} is not allowed in a Kafka topic")),
            }
        }
        let pattern = (pattern.first.as_str() != DEFAULT_REGEX).then_some(pattern);
        Ok(Self { pattern, replacement })
    }

    /// A value that does not match is the topic.
    pub(super) fn topic(&self, value: &str) -> String {
        match &self.pattern {
            None => self.replace(|_| value),
            Some(pattern) if pattern.matches(value) => {
                let replace = |groups: &regex_lite::Captures<'_>| {
                    self.replace(|index| groups.get(index).map_or("", |group| group.as_str()))
                };
                pattern.first.replace(value, replace).into_owned()
            }
            Some(_) => value.to_owned(),
        }
    }

    fn replace<'a>(&self, group: impl Fn(usize) -> &'a str) -> String {
        let mut topic = String::with_capacity(64);
        for piece in &self.replacement {
            match *piece {
                Piece::Literal(c) => topic.push(c),
                Piece::Group(index) => topic.push_str(group(index)),
            }
        }
        topic
    }
}
