//! Builds a request from the arguments of a `native.http` function.

use std::collections::BTreeMap;

use mlua::{Lua, Value};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::failure::{Code, HostError};
use crate::limits::OBJECT_BYTES_MAX;
use crate::request::{Basic, Options, Reply, StoredRequest, component};
use crate::surface::{Fields, secret};
use crate::tenant::check_name;
use crate::value::{Halt, encode};

/// Maximum size of the URL, the query and the headers, each.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum size of `context`, `basic` and `sign` as JSON, each.
const OPTION_BYTES_MAX: usize = 16 << 10;
/// Maximum parameters in a query or form.
const PARAMETERS_MAX: usize = 10_000;
const ATTEMPTS_DEFAULT: u32 = 10;
const ATTEMPTS_MAX: u64 = 1_000;

pub(super) fn request(
    lua: &Lua,
    method: &str,
    mut url: String,
    body: &Value,
    given: &Fields,
) -> Result<StoredRequest, Halt> {
    within("the URL", url.len(), HEAD_BYTES_MAX)?;
    if let Some(query) = parameters(given, "query", HEAD_BYTES_MAX)?.filter(|q| !q.is_empty()) {
        url.truncate(url.find('#').unwrap_or(url.len()));
        url.push(if url.contains('?') { '&' } else { '?' });
        url.push_str(&query);
    }
    let (body, content_type) = match (body, parameters(given, "form", OBJECT_BYTES_MAX)?) {
        (Value::Nil, Some(form)) => (form.into_bytes(), Some("application/x-www-form-urlencoded")),
        (_, Some(_)) => return Err(invalid("give a body or form, not both")),
        (Value::Nil, None) => (Vec::new(), None),
        (Value::String(text), None) => (text.as_bytes().to_vec(), None),
        (Value::Buffer(buffer), None) => (buffer.to_vec(), None),
        (Value::Table(_), None) => (encode(lua, body)?.into_bytes(), Some("application/json")),
        _ => return Err(invalid("the body must be a string, a buffer, a table or nil")),
    };
    within("the body", body.len(), OBJECT_BYTES_MAX)?;
    let options = Options {
        nonce: secret::nonce(lua),
        basic: table(lua, given, "basic")?,
        sign: table(lua, given, "sign")?,
        logins: BTreeMap::new(),
        reply: reply(lua, given)?,
    };
    if options
        .basic
        .as_ref()
        .is_some_and(|basic: &Basic| basic.user.contains(':') && !basic.form_encoded)
    {
        return Err(invalid("basic: the user cannot contain a colon"));
    }
    let (method, headers) = (method.to_owned(), headers(&given.value("headers")?)?);
    let mut request = StoredRequest { method, url, headers, body: body.into(), options };
    if let Some(content_type) = content_type.filter(|_| request.header("content-type").is_none()) {
        request.headers.insert("content-type".to_owned(), content_type.to_owned());
    }
    Ok(request)
}

fn invalid(what: impl Into<String>) -> Halt {
    HostError::invalid(what).into()
}

fn within(what: &str, size: usize, limit: usize) -> Result<(), Halt> {
    if size > limit {
        return Err(HostError::new(Code::TooLarge, format!("{what} exceeds {limit} bytes")).into());
    }
    Ok(())
}

fn headers(value: &Value) -> Result<BTreeMap<String, String>, Halt> {
    let (mut headers, mut size) = (BTreeMap::new(), 0);
    let table = match value {
        Value::Nil => return Ok(headers),
        Value::Table(table) => table,
        _ => return Err(invalid("headers must be a table")),
    };
    for pair in table.pairs::<Value, Value>() {
        let (name, value) = pair?;
        if value.is_null() {
            continue;
        }
        let (Value::String(name), Some(text)) = (name, scalar(&value)) else {
            return Err(invalid("header values must be strings, numbers or booleans, by name"));
        };
        size += name.as_bytes().len() + text.len();
        within("headers", size, HEAD_BYTES_MAX)?;
        let (name, text) = (name.to_string_lossy(), String::from_utf8_lossy(&text).into_owned());
        if name.to_ascii_lowercase().starts_with("sendoff-") {
            return Err(invalid("sendoff-* headers are reserved"));
        }
        headers.insert(name, text);
    }
    Ok(headers)
}

/// The text of a header or a parameter.
fn scalar(value: &Value) -> Option<Vec<u8>> {
    Some(match value {
        Value::String(text) => text.as_bytes().to_vec(),
        Value::Integer(number) => number.to_string().into_bytes(),
        Value::Number(number) if number.is_finite() => number.to_string().into_bytes(),
        Value::Boolean(flag) => flag.to_string().into_bytes(),
        _ => return None,
    })
}

/// Encodes a query or form, sorted by name. A list repeats its name.
fn parameters(given: &Fields, option: &str, limit: usize) -> Result<Option<String>, Halt> {
    let wrong = || {
        invalid(format!("{option} must map names to strings, numbers, booleans or lists of them"))
    };
    let table = match given.value(option)? {
        Value::Nil => return Ok(None),
        Value::Table(table) => table,
        _ => return Err(wrong()),
    };
    let (mut pairs, mut size) = (Vec::new(), 0);
    let mut add = |name: &[u8], value: Value| -> Result<(), Halt> {
        if value.is_null() {
            return Ok(());
        }
        let value = scalar(&value).ok_or_else(wrong)?;
        size += name.len() + value.len();
        within(option, size, limit)?;
        if pairs.len() == PARAMETERS_MAX {
            let what = format!("{option} has more than {PARAMETERS_MAX} parameters");
            return Err(HostError::new(Code::TooLarge, what).into());
        }
        pairs.push((component(name), component(&value)));
        Ok(())
    };
    for pair in table.pairs::<Value, Value>() {
        let (Value::String(name), value) = pair? else { return Err(wrong()) };
        let Value::Table(list) = value else {
            add(&name.as_bytes(), value)?;
            continue;
        };
        for (index, item) in (1..).zip(list.pairs::<Value, Value>()) {
            // Any other table would lose its keys.
            if item?.0.as_integer().is_none() {
                return Err(wrong());
            }
            add(&name.as_bytes(), list.raw_get::<Value>(index)?)?;
        }
    }
    pairs.sort_by(|(one, _), (other, _)| one.cmp(other));
    let pairs: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    Ok(Some(pairs.join("&")))
}

fn json(lua: &Lua, given: &Fields, option: &str) -> Result<Option<String>, Halt> {
    let value = given.value(option)?;
    if value.is_nil() {
        return Ok(None);
    }
    let json = encode(lua, &value)?;
    within(option, json.len(), OPTION_BYTES_MAX)?;
    Ok(Some(json))
}

fn table<T: DeserializeOwned>(lua: &Lua, given: &Fields, option: &str) -> Result<Option<T>, Halt> {
    let Some(json) = json(lua, given, option)? else { return Ok(None) };
    // By way of `Value`, so that an error gives no position in JSON that the script never saw.
    let mut fields: serde_json::Map<_, _> = serde_json::from_str(&json)
        .map_err(|_| invalid(format!("{option} must be a table with named fields")))?;
    fields.retain(|_, value| !value.is_null());
    serde_json::from_value(fields.into())
        .map(Some)
        .map_err(|error| invalid(format!("{option}: {error}")))
}

fn reply(lua: &Lua, given: &Fields) -> Result<Option<Reply>, Halt> {
    let context = json(lua, given, "context")?.and_then(|json| RawValue::from_string(json).ok());
    let attempts = given.whole("attempts", 1, ATTEMPTS_MAX)?.and_then(|n| u32::try_from(n).ok());
    let Some(script) = given.text("reply")? else {
        if context.is_some() || attempts.is_some() {
            return Err(invalid(
                "context and attempts need reply, the script that gets the response",
            ));
        }
        return Ok(None);
    };
    check_name("script", &script)?;
    Ok(Some(Reply { script, context, attempts: attempts.unwrap_or(ATTEMPTS_DEFAULT) }))
}
