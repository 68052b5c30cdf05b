//! Recognizes a file's syntax, and takes configurations out of commands and documents.

use regex_lite::Regex;
use serde_json::Value;

use super::{Found, compose, resources, yaml};
use crate::debezium::import::properties::{Properties, TOO_DEEP, invalid_json, is_too_deep, java};

/// Bounds the search for JSON within other text, which is quadratic.
const ATTEMPTS_MAX: usize = 1_000;
/// Text within text, such as properties in a ConfigMap in Markdown.
const DEPTH_MAX: usize = 3;
const TEMPLATE: &str = "it seems to be a template: run `helm template` first and pass its output";

fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| error.to_string())
}

pub(super) fn find(text: &str) -> Result<Found, String> {
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }
    // A template's expression is a variable like any other, and would break the syntax.
    let text = regex(r"\{\{-?\s*([\w.]+)\s*(?:\|[^{}]*)?-?\}\}")?.replace_all(text, "$${$1}");
    let mut found = Found::default();
    match read(&text, &mut found, 0) {
        Err(why) if text.contains("{{") && why != TEMPLATE && why != TOO_DEEP => {
            Err(format!("{why}; {TEMPLATE}"))
        }
        result => result.map(|()| found),
    }
}

fn read(text: &str, found: &mut Found, depth: usize) -> Result<(), String> {
    let has = |pattern| regex(pattern).map(|regex| regex.is_match(text));
    if depth > DEPTH_MAX {
        return Ok(());
    }
    let nested = |text: &str, found: &mut Found| read(text, found, depth + 1);
    let yaml = attempt(yaml::documents(text))?;
    if let Some(project) = yaml.as_deref().ok().and_then(compose::project) {
        return compose::search(&project, found, &nested);
    }
    let is_ksql = has(r"(?im)^[^#\n]*\bCREATE\s+SOURCE\s+CONNECTOR\b")?;
    let has_json = has(r#"(?m)^[^#\n]*"connector\.class\\?"\s*:"#)?;
    // Scripts and `.http` files can have lines that look like YAML's.
    let is_other =
        (is_ksql || has_json) && yaml.is_err() && !has(r"(?m)^(?:apiVersion|kind|services|spec):")?;
    let documents = if has(r#"\A\s*(?://.*\s*)*(?:\{[^{]|\[\s*["{])"#)? {
        vec![json(text)?]
    } else if has(r"(?m)^\s*```")? {
        for block in text.split("```").skip(1).step_by(2) {
            // Most blocks are something else.
            drop(attempt(nested(block.split_once('\n').map_or("", |(_, code)| code), found))?);
        }
        Vec::new()
    } else if !is_other && has(r"(?m)^(?:---\s*|[\w.-]+:\s*(?:#.*)?|(?:apiVersion|kind): .*)$")? {
        if has(r"(?m)^\s*(?:\{\{|\$\{(?:end|else)\})")? {
            return Err(TEMPLATE.to_owned());
        }
        yaml?
    } else if is_ksql {
        ksql(text)?
    } else if has_json {
        embedded_json(text)?
    } else if has(r"(?m)^\s*[\w.-]+\s*=")? || !has(r#"(?m)^\s*[\w.-]+: +(?:["'>|]|.* #)"#)? {
        let options = java(text)?;
        let is_server = options.keys().any(|name| name.to_lowercase().starts_with("debezium"));
        let names = ["connector.class", "transforms", "table.include.list"];
        if depth == 0 && !is_server && !names.iter().any(|name| options.contains_key(*name)) {
            let environment = resources::container_worker(&options, true)?;
            found.workers.push(environment.unwrap_or(Properties(options)));
            return Ok(());
        }
        vec![Value::from_iter(options)]
    } else {
        yaml?
    };
    documents.iter().try_for_each(|document| resources::search(document, None, found, &nested))
}

/// For reading text that may have another syntax, where only excessive nesting is final.
fn attempt<T>(result: Result<T, String>) -> Result<Result<T, String>, String> {
    match result {
        Err(why) if why == TOO_DEEP => Err(why),
        other => Ok(other),
    }
}

/// Also accepts what people and templates add: comment lines, trailing commas and bare variables.
fn json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).or_else(|error| {
        serde_json::from_str(&relaxed(text)?)
            .map_err(|second| invalid_json(if is_too_deep(&second) { &second } else { &error }))
    })
}

fn relaxed(text: &str) -> Result<String, String> {
    let text = regex(r"(?m)^\s*(?://|#).*$")?.replace_all(text, "");
    let text = regex(r#"(?m)(",|true,|false,)[ \t]+(?://|#)[^"\n]*$"#)?.replace_all(&text, "$1");
    let text = regex(r#"(":\s*)(\$\{[^{}"]*\}|\$\w+)(\s*[,}])"#)?.replace_all(&text, "$1\"$2\"$3");
    Ok(regex(r",(\s*\n\s*[}\]])")?.replace_all(&text, "$1").into_owned())
}

/// The JSON bodies in a script.
fn embedded_json(text: &str) -> Result<Vec<Value>, String> {
    // A shell's ways to put a variable or a quote into single quotes.
    let text = text.replace(r#"'"'"'"#, "'").replace(r"'\''", "'").replace("\\\n", "");
    let text = regex(r#"'"?(\$\{[^{}]*\}|\$\w+)"?'"#)?.replace_all(&text, "$1");
    let unquote = regex(r#"\\([\\"$])"#)?;
    let text = match text.contains(r#"\"connector.class\""#) {
        true => unquote.replace_all(&text, "$1"),
        false => text.replace("\\$", "$").into(),
    };
    let (text, start) = (relaxed(&text)?, regex(r#"\{\s*""#)?);
    let (mut rest, mut bodies) = (text.as_str(), Vec::new());
    for _ in 0..ATTEMPTS_MAX {
        let Some(at) = start.find(rest).map(|found| found.start()) else { break };
        let mut values = serde_json::Deserializer::from_str(&rest[at..]).into_iter::<Value>();
        let body = values.next().transpose().map_err(|error| invalid_json(&error));
        let body = attempt(body)?.ok().flatten();
        rest = &rest[at + if body.is_some() { values.byte_offset() } else { 1 }..];
        bodies.extend(body);
    }
    if bodies.is_empty() { Err("the JSON in it is invalid".to_owned()) } else { Ok(bodies) }
}

/// `CREATE SOURCE CONNECTOR name WITH ('option' = 'value', ...)`.
fn ksql(text: &str) -> Result<Vec<Value>, String> {
    let start = regex(r"(?i)CREATE\s+SOURCE\s+CONNECTOR\s+(?:IF\s+NOT\s+EXISTS\s+)?")?;
    let pair = regex(r#"['"`]([\w.$-]+)['"`]\s*=\s*(?:'((?:[^']|'')*)'|([\w.-]+))|(;)|--.*"#)?;
    let connector = |statement: &str| {
        let name = statement.split_whitespace().next().unwrap_or("").trim_matches(['`', '"', '\'']);
        let pairs = pair.captures_iter(statement).take_while(|found| found.get(4).is_none());
        let options = pairs.filter_map(|found| {
            let value = found.get(2).or_else(|| found.get(3))?.as_str().replace("''", "'");
            Some((found[1].to_owned(), value))
        });
        Value::from_iter(options.chain([("name".to_owned(), name.to_owned())]))
    };
    Ok(start.split(text).skip(1).map(connector).collect())
}
