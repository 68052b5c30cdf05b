//! The two forms of connection string: a URL, or `key=value` pairs.

use std::collections::HashSet;

use percent_encoding::percent_decode_str;
use sendoff_core::{Error, Result};

use super::parameters::{OPERATION, Parameters, has_password, is_known};

pub(super) const FORMS: &str = "write postgres://user:password@host:5432/database, or libpq's \
                     host=... dbname=... with single quotes around values that contain spaces";
const ENCODE: &str = "percent-encode special characters, such as %40 for @";

/// Whether the text starts like `host=...`.
pub(crate) fn is_key_value(text: &str) -> bool {
    text.split_once('=').is_some_and(|(key, _)| is_word(key.trim_ascii()))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphabetic() || b"_-".contains(&byte))
}

pub(super) fn parse(text: &str) -> Result<Parameters> {
    match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
        Some(rest) => url(rest),
        None if is_key_value(text) => pairs(text),
        None => Err(malformed("not a PostgreSQL connection string")),
    }
}

fn malformed(detail: &str) -> Error {
    Error::invalid(OPERATION, detail).advice(FORMS)
}

/// Names the parameter, unless it may be the rest of a password that was not escaped.
fn unknown(name: &str, position: usize, maybe_password: bool) -> Error {
    let detail = if is_known(name) || (is_word(name) && !maybe_password) {
        format!("unsupported parameter `{name}`")
    } else {
        format!("parameter number {position} is unsupported, or part of an unescaped password")
    };
    Error::invalid(OPERATION, detail)
        .advice("use libpq's parameters, such as host, port, dbname, user and sslmode")
}

fn pairs(text: &str) -> Result<Parameters> {
    let (mut parameters, mut after_password) = (Parameters::default(), false);
    for (position, (name, value)) in (1..).zip(split_pairs(text)?) {
        if !parameters.set(name, value.as_bytes())? {
            return Err(unknown(name, position, after_password));
        }
        after_password = name.ends_with("password");
    }
    Ok(parameters)
}

pub(crate) fn split_pairs(mut rest: &str) -> Result<Vec<(&str, String)>> {
    let mut pairs = Vec::new();
    while !rest.trim_ascii().is_empty() {
        let (name, after) = rest.split_once('=').ok_or_else(|| {
            malformed(&format!("parameter number {} has no `=`", pairs.len() + 1))
        })?;
        let (value, after) = value(after.trim_ascii_start())?;
        pairs.push((name.trim_ascii(), value));
        rest = after;
    }
    Ok(pairs)
}

/// A plain or quoted value, and what follows it.
fn value(text: &str) -> Result<(String, &str)> {
    let quoted = text.starts_with('\'');
    let (mut value, mut chars) = (String::new(), text[usize::from(quoted)..].chars());
    loop {
        match chars.next() {
            Some('\\') => value.extend(chars.next()),
            Some('\'') if quoted => break,
            Some(c) if quoted || !c.is_ascii_whitespace() => value.push(c),
            None if quoted => return Err(malformed("a quote is not closed")),
            _ => break,
        }
    }
    Ok((value, chars.as_str()))
}

fn url(text: &str) -> Result<Parameters> {
    let (login, rest) = split_login(text);
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !login.is_empty() && rest.contains('@') {
        // The rest of the password would be shown as the host or the database.
        return Err(Error::invalid(OPERATION, "the URL has more than one `@`").advice(ENCODE));
    }
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) =
        authority.split(',').map(host_and_port).collect::<Result<_>>()?;
    let mut parameters = Parameters::default();
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("host", &hosts.join(",")),
        ("port", &ports.join(",")),
        ("dbname", database),
    ] {
        if !value.is_empty() {
            parameters.set(name, &decode(value))?;
        }
    }
    read_query(query, &mut parameters)?;
    Ok(parameters)
}

/// Unlike libpq, allows an unescaped `/` in the password rather than reading it as a database name.
fn split_login(text: &str) -> (&str, &str) {
    let Some((login, rest)) = text.split_once('@') else { return ("", text) };
    let ambiguous = has_password(&decode(login)) && login.contains(['/', '?']);
    let query = login.split_once('?').map_or("", |(_, query)| query);
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let in_query = ambiguous || pairs.any(|(name, _)| is_known(name));
    let in_path = login.contains('/') && !login.contains(':');
    if in_query || in_path { ("", text) } else { (login, rest) }
}

fn host_and_port(text: &str) -> Result<(&str, &str)> {
    let Some(bracketed) = text.strip_prefix('[') else {
        return Ok(text.split_once(':').unwrap_or((text, "")));
    };
    let parts = bracketed.split_once("]:").or_else(|| Some((bracketed.strip_suffix(']')?, "")));
    parts.filter(|(host, _)| !host.is_empty()).ok_or_else(|| malformed("invalid IPv6 address"))
}

fn read_query(query: &str, parameters: &mut Parameters) -> Result<()> {
    let (mut lists, mut after_password) = (HashSet::new(), false);
    for (position, pair) in (1..).zip(query.split_terminator('&')) {
        let (name, value) = pair.split_once('=').ok_or_else(|| {
            Error::invalid(OPERATION, format!("parameter number {position} has no `=`"))
                .advice(ENCODE)
        })?;
        let name = percent_decode_str(name).decode_utf8_lossy();
        // Most drivers read a + as a space. The server refuses libpq's reading of these options.
        let has_spaces = name == "options" && value.starts_with("-c+");
        let mut value = if has_spaces { decode(&value.replace('+', " ")) } else { decode(value) };
        // `host=a&host=b` is a list for tokio-postgres, whose URLs must work here too.
        if matches!(&*name, "host" | "hostaddr" | "port") && !lists.insert(name.clone()) {
            value = [parameters.bytes(&name).unwrap_or_default(), b",", &value].concat();
        }
        if !parameters.set(&name, &value)? {
            return Err(unknown(&name, position, after_password || query.contains('@')));
        }
        after_password = name.ends_with("password");
    }
    Ok(())
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}
