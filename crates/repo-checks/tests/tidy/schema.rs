//! Checks that PostgreSQL statements written for the schema `sendoff` can be rewritten for the
//! configured schema, and that they keep no session state.

use sendoff_repo_checks::{Tree, Violations};

const STORE: &str = "crates/stores/src/postgres/";

/// Prefixes of string literals that are values rather than object names.
const VALUES: [&str; 4] =
    ["'sendoff.barrier'", "'sendoff-barrier", "'sendoff-batch'", "'sendoff', 'sql'"];
/// SQL functions that take an object name as a string.
const TAKE_NAMES: [&str; 5] =
    ["to_regclass(", "to_regnamespace(", "to_regproc(", "to_regrole(", "nextval("];
/// Driver calls that run SQL verbatim.
const RUN: [&str; 12] = [
    ".batch_execute(",
    ".execute(",
    ".execute_typed(",
    ".prepare(",
    ".prepare_typed(",
    ".query_one(",
    ".query_opt(",
    ".query_raw(",
    ".query_typed(",
    ".query_typed_one(",
    ".simple_query(",
    "sql_query(",
];
/// Statements that name no schema object.
const NAMELESS: [&str; 8] = [
    "BEGIN",
    "BEGIN_COMMITTED",
    "COMMIT",
    "DEALLOCATIONS",
    "HEARTBEAT",
    "IS_IN_TRANSACTION",
    "ROLLBACK",
    "STEP_SETTINGS",
];

/// Strips Rust and SQL comments from a line.
fn code(line: &str) -> &str {
    let line = line.trim_start();
    if line.starts_with("//") { "" } else { line.split("-- ").next().unwrap_or_default() }
}

#[test]
fn every_sql_name_follows_the_configured_schema() {
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    for file in tree.files().filter(|file| file.path.starts_with(STORE)) {
        let is_sql = file.path.contains("/sql/") || file.path.contains("/migrations/");
        if !is_sql {
            continue;
        }
        for (index, line) in file.text.lines().enumerate() {
            let line = code(line);
            let mut violation = |what: &str| violations.add(&file.path, index + 1, what);
            for (at, _) in line.match_indices("'sendoff") {
                let takes = TAKE_NAMES.iter().any(|function| line[..at].ends_with(function));
                let is_value = VALUES.iter().any(|value| line[at..].starts_with(value));
                if !takes && !is_value {
                    violation(
                        "in a string it is a name only within to_regclass(), to_regnamespace(), \
                           to_regproc() or nextval()",
                    );
                }
            }
            let is_word = |rest: &str| rest.starts_with(|c: char| c.is_ascii_lowercase());
            let words = line.match_indices("sendoff_").map(|(at, word)| &line[at + word.len()..]);
            if !file.path.ends_with("/roles.rs") && words.into_iter().any(is_word) {
                violation("sendoff_... is the same name in every schema");
            }
            if line.contains("\"sendoff\"") || line.contains("\\\"sendoff") {
                violation("write sendoff without quotation marks");
            }
        }
    }
    violations.check("SQL names the schema as `sendoff.` and by nothing else");
}

#[test]
fn sql_uses_no_session_state_and_per_schema_locks_and_channels() {
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    for file in tree.files().filter(|file| file.path.starts_with(STORE)) {
        if file.path.contains("/tests/") {
            continue;
        }
        for (index, line) in file.text.lines().enumerate() {
            let line = code(line);
            let mut violation = |what: &str| violations.add(&file.path, index + 1, what);
            if line.contains("pg_advisory") && !line.contains("schema.lock(") {
                violation("the key of an advisory lock comes from SchemaName::lock");
            }
            if ["pg_advisory_lock", "pg_try_advisory_lock"].iter().any(|lock| line.contains(lock)) {
                violation("a pooler gives the session away: pg_advisory_xact_lock");
            }
            let channel_calls = ["\"LISTEN ", "\"NOTIFY ", "pg_notify("];
            // SQL that is the same for every schema appends the suffix to the schema's name.
            let channels =
                [".channel()", "(TG_TABLE_SCHEMA || '_outbox'", "($1::text || '_outbox'"];
            let is_per_schema = channels.iter().any(|channel| line.contains(channel));
            if channel_calls.iter().any(|word| line.contains(word)) && !is_per_schema {
                violation("the channel is the schema's own: SchemaName::channel");
            }
            // A handler's cursor fails the commit that it would outlive.
            let is_held = line.contains("WITH HOLD") && !line.contains("DECLARE inbox_handler");
            if line.contains("CREATE TEMP") || is_held {
                violation("a pooler gives the session away");
            }
        }
    }
    violations.check("the PostgreSQL store works behind a pooler and beside other schemas");
}

#[test]
fn every_statement_is_rewritten_for_its_schema() {
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    for file in tree.ending(".rs").filter(|file| file.path.starts_with(STORE)) {
        if file.path.contains("/sql/") || file.path.contains("/tests/") {
            continue;
        }
        let text = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for call in RUN {
            for (at, _) in text.match_indices(call) {
                let argument = text[at + call.len()..].trim_start().trim_start_matches('&');
                let Some(name) = argument.strip_prefix("sql::") else { continue };
                let end = name.find(|c: char| !c.is_ascii_uppercase() && c != '_');
                let name = &name[..end.unwrap_or(name.len())];
                if !name.is_empty() && !NAMELESS.contains(&name) {
                    let line = text[..at].lines().count();
                    violations.add(&file.path, line, "goes round SchemaName::sql");
                }
            }
        }
        for (index, line) in text.lines().enumerate() {
            let line = code(line);
            for (at, word) in line.match_indices("sendoff.") {
                let name = &line[at + word.len()..];
                if name.starts_with(|c: char| c.is_ascii_lowercase()) {
                    violations.add(&file.path, index + 1, "SQL belongs in the sql folder");
                }
            }
        }
    }
    violations.check("every statement goes through SchemaName::sql");
}
