//! Converts the return value of `on_callback` to an HTTP response.

use serde_json::{Map, Value};

/// Maximum headers in a response.
const HEADERS_MAX: usize = 32;
/// Maximum length of a header value.
const HEADER_BYTES_MAX: usize = 4_096;
/// Headers reserved for the server.
const OWN: [&str; 9] = [
    "connection",
    "content-length",
    "date",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "www-authenticate",
];

/// The HTTP response to a callback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The status: 200 to 599.
    pub status: u16,
    /// Headers, with lowercase names. Includes `content-type` if there is a body.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

impl Answer {
    /// Builds a response from a handler's JSON-encoded return value.
    ///
    /// A table whose keys are among `status`, `headers` and `body` gives those parts. A string is
    /// the body, nil means no body, and any other value becomes a JSON body.
    ///
    /// # Errors
    /// If the status, a header or the body is invalid.
    pub(crate) fn read(returned: &str) -> Result<Self, String> {
        let mut value: Value = serde_json::from_str(returned).map_err(|error| error.to_string())?;
        if let Value::Object(parts) = &mut value {
            // To the script, a null field of a decoded object is absent.
            parts.retain(|_, part| !part.is_null());
            if let Some(Value::Object(headers)) = parts.get_mut("headers") {
                headers.retain(|_, header| !header.is_null());
            }
        }
        match value {
            Value::Object(parts) if is_answer(&parts) => Self::of(parts),
            Value::Null => Ok(Self::with(None, Vec::new(), Body::None)),
            Value::String(text) => Ok(Self::with(None, Vec::new(), Body::Text(text))),
            _ => Ok(Self::with(None, Vec::new(), Body::Json(returned.to_owned()))),
        }
    }

    fn of(mut parts: Map<String, Value>) -> Result<Self, String> {
        let status = match parts.remove("status") {
            None => None,
            Some(status) => Some(read_status(&status)?),
        };
        let headers = match parts.remove("headers") {
            None => Vec::new(),
            Some(Value::Object(headers)) => read_headers(headers)?,
            // An empty table may be encoded as an array.
            Some(Value::Array(headers)) if headers.is_empty() => Vec::new(),
            Some(_) => return Err("response headers must be a table with string keys".to_owned()),
        };
        let body = match parts.remove("body") {
            None => Body::None,
            Some(Value::String(text)) => Body::Text(text),
            Some(other) => Body::Json(other.to_string()),
        };
        if matches!(status, Some(204 | 304)) && !matches!(body, Body::None) {
            return Err("a 204 or 304 response cannot have a body".to_owned());
        }
        Ok(Self::with(status, headers, body))
    }

    fn with(status: Option<u16>, mut headers: Vec<(String, String)>, body: Body) -> Self {
        let (kind, body) = match body {
            Body::None => (None, String::new()),
            Body::Text(text) => (Some("text/plain; charset=utf-8"), text),
            Body::Json(text) => (Some("application/json"), text),
        };
        let status = status.unwrap_or(if kind.is_none() { 204 } else { 200 });
        if let Some(kind) = kind
            && !headers.iter().any(|(name, _)| name == "content-type")
        {
            headers.push(("content-type".to_owned(), kind.to_owned()));
        }
        Self { status, headers, body }
    }
}

enum Body {
    None,
    Text(String),
    Json(String),
}

fn is_answer(parts: &Map<String, Value>) -> bool {
    let known = ["status", "headers", "body"];
    !parts.is_empty() && parts.keys().all(|name| known.contains(&name.as_str()))
}

fn read_status(status: &Value) -> Result<u16, String> {
    // Luau's numbers are floats: 201 may come as 201.0.
    let number = status.as_f64().filter(|number| number.fract() == 0.0);
    (200..600_u16)
        .find(|known| number == Some(f64::from(*known)))
        .ok_or_else(|| "the response status must be an integer from 200 to 599".to_owned())
}

fn read_headers(headers: Map<String, Value>) -> Result<Vec<(String, String)>, String> {
    if headers.len() > HEADERS_MAX {
        return Err(format!("the response has more than {HEADERS_MAX} headers"));
    }
    headers
        .into_iter()
        .map(|(name, value)| {
            let name = name.to_ascii_lowercase();
            let plain =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            if name.is_empty() || name.len() > 64 || !name.bytes().all(plain) {
                return Err("a header name must be 1 to 64 letters, digits or hyphens".to_owned());
            }
            if OWN.contains(&name.as_str()) {
                return Err(format!("the header {name} is reserved"));
            }
            let shown = |byte: u8| byte == b' ' || byte.is_ascii_graphic();
            match value {
                Value::String(value)
                    if value.len() <= HEADER_BYTES_MAX && value.bytes().all(shown) =>
                {
                    Ok((name, value))
                }
                _ => Err(format!(
                    "the header {name} must be visible ASCII, at most {HEADER_BYTES_MAX} bytes"
                )),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::Answer;

    fn answer(status: u16, kind: Option<&str>, body: &str) -> Answer {
        let headers = kind.map(|kind| ("content-type".to_owned(), kind.to_owned()));
        Answer { status, headers: headers.into_iter().collect(), body: body.to_owned() }
    }

    #[test]
    fn return_values_become_responses() {
        let (text, json) = (Some("text/plain; charset=utf-8"), Some("application/json"));
        for (returned, expected) in [
            ("null", answer(204, None, "")),
            ("\"hello\"", answer(200, text, "hello")),
            ("{\"a\":1.5}", answer(200, json, "{\"a\":1.5}")),
            ("[]", answer(200, json, "[]")),
            ("{\"status\":202}", answer(202, None, "")),
            ("{\"status\":409.0,\"body\":\"no\"}", answer(409, text, "no")),
            ("{\"body\":{\"a\":[1]}}", answer(200, json, "{\"a\":[1]}")),
            ("{\"status\":1,\"id\":7}", answer(200, json, "{\"status\":1,\"id\":7}")),
            (
                "{\"body\":\"<a/>\",\"headers\":{\"Content-Type\":\"text/xml\"}}",
                answer(200, Some("text/xml"), "<a/>"),
            ),
        ] {
            assert_eq!(Answer::read(returned), Ok(expected), "{returned}");
        }
    }

    #[test]
    fn invalid_responses_are_rejected() {
        for returned in [
            "{\"status\":100}",
            "{\"status\":600}",
            "{\"status\":200.5}",
            "{\"status\":\"200\"}",
            "{\"status\":204,\"body\":\"x\"}",
            "{\"headers\":[1]}",
            "{\"headers\":{\"a\":1}}",
            "{\"headers\":{\"a\":\"x\\r\\nb: c\"}}",
            "{\"headers\":{\"a b\":\"x\"}}",
            "{\"headers\":{\"\":\"x\"}}",
            "{\"headers\":{\"Content-Length\":\"7\"}}",
        ] {
            assert!(Answer::read(returned).is_err(), "{returned}");
        }
    }
}
