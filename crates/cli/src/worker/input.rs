//! Reads and parses the application's lines.

use sendoff_core::{Error, Result};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::protocol::{Answer, Start, Subscription};
use super::schedule::TestTick;
use super::text;

/// The only version of the protocol that this program speaks. Each client has the same number.
const VERSION: u64 = 6;
const OPERATION: &str = "reading from the application";

type ParseError = serde_path_to_error::Error<serde_json::Error>;

/// A line after the first. It has no `Debug`, since it may hold a password.
pub(super) enum Incoming {
    Result(Answer),
    Overdue { id: u64 },
    Turn { id: u64, is_wanted: bool },
    Probe { value: Option<String> },
    Credentials { url: Option<String> },
    Sent,
    Drain { tick: Option<TestTick> },
    Stop,
    Unknown,
}

/// Blocks until the next line. Returns `None` at the end of the input.
pub(super) fn read() -> Result<Option<Incoming>> {
    read_line()?.as_deref().map(incoming).transpose().map_err(|error| without_values(&error))
}

/// Blocks until the first line, and checks its version.
pub(crate) fn read_start() -> Result<Start> {
    #[derive(Deserialize)]
    struct Version {
        #[serde(default)]
        protocol: Value,
    }
    #[derive(Deserialize)]
    struct List {
        subscribers: Vec<Box<RawValue>>,
    }
    #[derive(Deserialize)]
    struct Name {
        #[serde(default)]
        name: Value,
    }

    let line = match read_line()? {
        Some(line) if kind(&line).map_err(|error| without_values(&error))? == "start" => line,
        _ => return Err(Error::invalid(OPERATION, "the first line must have the type `start`")),
    };
    // A repeated key keeps its last value. A line that is too deep for `Value` is read as it is.
    let line = serde_json::from_str::<Value>(&line).map_or(line, |start| start.to_string());
    // This line holds only options, so an error may quote it.
    let refuse = |error: ParseError| Error::invalid(OPERATION, without_position(&error));
    let asked = parse::<Version>(&line).map_err(refuse)?.protocol;
    if asked != VERSION {
        let own = env!("CARGO_PKG_VERSION");
        let what =
            format!("the client speaks protocol {asked}, and sendoff {own} speaks {VERSION}");
        let advice =
            format!("install version {own} of the client, or the client's version of sendoff-cli");
        return Err(Error::invalid(OPERATION, what).advice(advice));
    }

    // Reading each subscriber first lets the error name it.
    for one in parse::<List>(&line).map_err(refuse)?.subscribers {
        let Name { name } = parse(one.get()).map_err(refuse)?;
        parse::<Subscription>(one.get()).map_err(|error| {
            Error::invalid("checking the definition", without_position(&error))
                .subject(format!("subscriber {name}"))
        })?;
    }
    parse(&line).map_err(refuse)
}

fn read_line() -> Result<Option<String>> {
    loop {
        match text::read_line(std::io::stdin().lock()) {
            Ok(Some(line)) if line.trim_ascii().is_empty() => {}
            line => {
                return line.map_err(|_| Error::invalid(OPERATION, "a line is longer than 1 MiB"));
            }
        }
    }
}

/// Reads the type first, because serde's tagged enums limit the depth of unknown fields and cannot name a bad field.
fn incoming(line: &str) -> Result<Incoming, ParseError> {
    #[derive(Deserialize)]
    struct Assignment {
        id: u64,
    }
    #[derive(Deserialize)]
    struct Probe {
        value: Option<String>,
    }
    #[derive(Deserialize)]
    struct Credentials {
        url: Option<String>,
    }
    #[derive(Deserialize)]
    struct Drain {
        tick: Option<TestTick>,
    }

    Ok(match kind(line)?.as_str() {
        "result" => Incoming::Result(parse(line)?),
        "overdue" => Incoming::Overdue { id: parse::<Assignment>(line)?.id },
        "turn" => Incoming::Turn { id: parse::<Assignment>(line)?.id, is_wanted: true },
        "turn_ended" => Incoming::Turn { id: parse::<Assignment>(line)?.id, is_wanted: false },
        "probe" => Incoming::Probe { value: parse::<Probe>(line)?.value },
        "credentials" => Incoming::Credentials { url: parse::<Credentials>(line)?.url },
        "drain" => Incoming::Drain { tick: parse::<Drain>(line)?.tick },
        "sent" => Incoming::Sent,
        "stop" => Incoming::Stop,
        _ => Incoming::Unknown,
    })
}

fn kind(line: &str) -> Result<String, ParseError> {
    #[derive(Deserialize)]
    struct Tagged {
        r#type: String,
    }
    parse(line).map(|line: Tagged| line.r#type)
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, ParseError> {
    // Tracking the path allocates for every key, so it is done only to explain a failure.
    if let Ok(value) = serde_json::from_str(json) {
        return Ok(value);
    }
    let mut reader = serde_json::Deserializer::from_str(json);
    let mut track = serde_path_to_error::Track::new();
    T::deserialize(serde_path_to_error::Deserializer::new(&mut reader, &mut track))
        .and_then(|value| reader.end().map(|()| value))
        .map_err(|error| ParseError::new(track.path(), error))
}

fn without_position(error: &ParseError) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(what, _)| what).to_owned()
}

/// The parser's own text could quote a password or a handler's error.
fn without_values(error: &ParseError) -> Error {
    let cause = error.inner();
    let what = if !cause.is_data() {
        format!("a line is malformed at column {}", cause.column())
    } else if cause.to_string().starts_with("missing field") {
        format!("a line is incomplete: {}", without_position(error))
    } else if error.path().iter().len() == 0 {
        "a line is not an object with unique fields".to_owned()
    } else {
        format!("a line has an invalid value in `{}`", error.path())
    };
    Error::invalid(OPERATION, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_wait_and_any_unknown_field_are_accepted() {
        let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
        for wait in ["1", "12.5", "-3", "1e300", "null"] {
            let line = format!(
                r#"{{"new": {deep}, "type": "result", "id": 7, "outcome": "postponed", "after_ms": {wait}}}"#
            );
            assert!(
                matches!(incoming(&line), Ok(Incoming::Result(answer)) if answer.id == 7),
                "{wait}"
            );
        }
    }

    #[test]
    fn an_error_names_the_field_but_not_its_value() {
        for (line, expected) in [
            (r#"{"type": "result", "id": 1, "outcome": "secret"}"#, "`outcome`"),
            (r#"{"type": "result", "id": "secret"}"#, "`id`"),
            (r#"{"type": "result", "id": 1}"#, "missing field `outcome`"),
            (r#"{"type": "drain", "tick": {"at": "secret"}}"#, "`tick.at`"),
            (r#"{"type": "stop"} secret"#, "column 18"),
            (r#""secret""#, "not an object"),
        ] {
            let error = without_values(&incoming(line).err().unwrap()).to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
