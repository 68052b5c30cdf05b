//! Reads settings from `SENDOFF_*` environment variables.

use sendoff_core::text::BYTE_ORDER_MARK;
use sendoff_core::{Error, Result};

use super::{Origin, Value, settings};

#[derive(Debug)]
pub(super) struct Environment {
    pub(super) values: Vec<Value>,
    /// Unknown `SENDOFF_*` variables. They are reported because they may be misspelt, but not
    /// rejected, because orchestrators set such names for a service called sendoff.
    pub(super) unknown_vars: Vec<String>,
}

/// Known variables that are not settings.
const OTHERS: [&str; 6] = [
    "SENDOFF_BINARY",
    "SENDOFF_CONFIG",
    "SENDOFF_HOST_TOKENS",
    "SENDOFF_POOL_TLS",
    "SENDOFF_POOL_URL",
    // Clients set this for every store, but it is a setting only in a build with PostgreSQL.
    "SENDOFF_POSTGRES_SCHEMA",
];
/// The prefix of the test suite's variables.
const TESTS: &str = "SENDOFF_TEST_";

/// Reads the environment. An empty variable counts as unset.
///
/// # Errors
/// If a setting's value is not UTF-8.
pub(super) fn read() -> Result<Environment> {
    let mut environment = Environment { values: Vec::new(), unknown_vars: Vec::new() };
    for (name, text) in std::env::vars_os() {
        let Some(name) = name.to_str().filter(|name| name.starts_with("SENDOFF_")) else {
            continue;
        };
        let Some(setting) = settings::ALL.iter().find(|setting| setting.variable() == name) else {
            if !OTHERS.contains(&name) && !name.starts_with(TESTS) {
                environment.unknown_vars.push(name.to_owned());
            }
            continue;
        };
        if text.is_empty() {
            continue;
        }
        let Ok(text) = text.into_string() else {
            return Err(Error::invalid(
                "reading the configuration",
                format!("{name} is not UTF-8"),
            ));
        };
        environment.values.push(Value {
            key: setting.key,
            // `$(cat file)` keeps both of these from a file saved on Windows.
            text: text
                .trim_start_matches(BYTE_ORDER_MARK)
                .trim_end_matches(['\r', '\n'])
                .to_owned(),
            origin: Origin::Environment(name.to_owned()),
        });
    }
    environment.unknown_vars.sort();
    Ok(environment)
}
