//! Dependency rules for crates and modules. ARCHITECTURE.md explains them.

use std::collections::BTreeSet;

use sendoff_repo_checks::{Tree, Violations};

/// Each crate, the workspace crates it may depend on, and the additional ones its tests may use.
///
/// `conformance` is for tests: nothing that users run may depend on it.
const CRATES: [(&str, &[&str], &[&str]); 19] = [
    ("crates/core", &[], &[]),
    ("crates/amazon", &["core"], &["conformance"]),
    ("crates/stores", &["core", "amazon"], &["conformance"]),
    ("crates/brokers", &["core", "amazon", "formats"], &["conformance"]),
    ("crates/formats", &["core"], &[]),
    ("crates/script", &["core", "amazon"], &["stores", "brokers", "conformance"]),
    ("crates/server", &["core", "script"], &[]),
    (
        "crates/sendoff",
        &["core", "amazon", "stores", "brokers", "formats", "server"],
        &["conformance"],
    ),
    ("crates/conformance", &["core"], &[]),
    (
        "crates/cli",
        &["core", "amazon", "stores", "brokers", "formats", "script", "server"],
        &["conformance"],
    ),
    ("crates/crash", &["core", "stores", "brokers", "conformance"], &[]),
    ("crates/compat", &[], &["sendoff", "core", "amazon", "stores", "brokers", "conformance"]),
    ("crates/scenario", &[], &["core", "stores", "conformance"]),
    ("crates/repo-checks", &[], &[]),
    (
        "bench",
        &["sendoff", "server", "core", "stores", "brokers", "formats", "script", "conformance"],
        &[],
    ),
    ("examples", &["sendoff"], &["conformance", "core"]),
    ("fuzz", &["core", "stores", "brokers", "formats", "script"], &[]),
    ("fuzz/libfuzzer", &["fuzz"], &[]),
    ("crates/repo-checks/luau-types", &[], &[]),
];

/// Dependencies forbidden in core: database, broker, web and command-line libraries.
const DRIVERS: [&str; 7] =
    ["tokio-postgres", "rusqlite", "sqlx", "async-nats", "axum", "clap", "toml"];

/// The layers of core. A module may use only modules of its own rank or lower.
const CORE_RANKS: &[(&str, u8)] = &[
    ("error", 0),
    ("platform", 0),
    ("text", 0),
    ("time", 0),
    ("lane", 0),
    ("message", 1),
    ("backoff", 1),
    ("schedule", 1),
    ("store", 2),
    ("publisher", 2),
    ("outbox", 3),
    ("barrier", 3),
    ("step", 3),
    ("inbox", 3),
    ("relay", 4),
    ("memory", 4),
    ("consumer", 5),
    ("backend", 6),
    ("worker", 7),
];

fn workspace_dependencies(manifest: &toml::Table, section: &str) -> BTreeSet<String> {
    manifest
        .get(section)
        .and_then(toml::Value::as_table)
        .into_iter()
        .flatten()
        .filter_map(|(name, _)| match name.strip_prefix("sendoff") {
            Some("") => Some("sendoff".to_owned()),
            Some(rest) => Some(rest.trim_start_matches('-').to_owned()),
            None => None,
        })
        .collect()
}

#[test]
fn crates_use_only_allowed_dependencies() {
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    for file in tree.ending("Cargo.toml").filter(|file| file.path != "Cargo.toml") {
        let krate = file.path.trim_end_matches("/Cargo.toml");
        let manifest: toml::Table = file.text.parse().unwrap();
        let Some((_, product, tests)) = CRATES.iter().find(|(name, _, _)| *name == krate) else {
            violations.add(
                &file.path,
                0,
                "a new crate: list its dependencies in layers.rs and ARCHITECTURE.md",
            );
            continue;
        };
        for used in workspace_dependencies(&manifest, "dependencies") {
            if !product.contains(&used.as_str()) {
                violations.add(&file.path, 0, format!("{krate} may not use {used}"));
            }
        }
        for used in workspace_dependencies(&manifest, "dev-dependencies") {
            if !product.contains(&used.as_str()) && !tests.contains(&used.as_str()) {
                violations.add(&file.path, 0, format!("the tests of {krate} may not use {used}"));
            }
        }
    }
    violations.check("everything points at core; stores and brokers never import each other");
}

#[test]
fn core_depends_on_no_driver() {
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    let path = "crates/core/Cargo.toml";
    let manifest: toml::Table = tree.text(path).unwrap().parse().unwrap();
    for section in ["dependencies", "dev-dependencies"] {
        for driver in DRIVERS {
            let named = manifest.get(section).and_then(|table| table.get(driver));
            if named.is_some() {
                violations.add(path, 0, format!("core may not use {driver}"));
            }
        }
    }
    violations.check("core has no database driver, broker client or command line");
}

#[test]
fn core_modules_use_no_higher_layer() {
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    let rank =
        |name: &str| CORE_RANKS.iter().find(|(module, _)| *module == name).map(|(_, rank)| *rank);
    for file in tree.files().filter(|file| file.path.starts_with("crates/core/src/")) {
        let inner = file.path.trim_start_matches("crates/core/src/");
        let module = inner.split(['/', '.']).next().unwrap_or_default();
        if module == "lib" || inner.ends_with("tests.rs") || inner.contains("/tests/") {
            continue;
        }
        let Some(own) = rank(module) else {
            violations.add(&file.path, 0, "a new module of core: give it a rank in layers.rs");
            continue;
        };
        let product = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (index, line) in product.lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            for (at, prefix) in code.match_indices("crate::") {
                let used = code[at + prefix.len()..]
                    .split(|c: char| !(c.is_alphanumeric() || c == '_'))
                    .next()
                    .unwrap_or_default();
                // `memory` is an ordinary store: it may use the ports but not the relay.
                let sideways = own == 4 && module != used;
                if rank(used).is_some_and(|used| used > own || (used == 4 && sideways)) {
                    violations.add(
                        &file.path,
                        index + 1,
                        format!("`{module}` may not use `{used}`"),
                    );
                }
            }
        }
    }
    violations.check("each module of core uses only its own layer and lower ones");
}

#[test]
fn sql_appears_only_in_sql_modules() {
    const KEYWORDS: [&str; 8] = [
        "\"SELECT ",
        "\"INSERT ",
        "\"UPDATE ",
        "\"DELETE ",
        "\"CREATE ",
        "\"ALTER ",
        "\"DROP ",
        "\"WITH ",
    ];
    let tree = Tree::read().unwrap();
    let mut violations = Violations::default();
    for file in tree.ending(".rs") {
        let may = |part: &str| file.path.contains(part);
        let product = [
            "crates/core/src/",
            "crates/stores/src/",
            "crates/brokers/src/",
            "crates/formats/src/",
            "crates/script/src/",
            "crates/sendoff/src/",
        ]
        .iter()
        .any(|krate| file.path.starts_with(krate));
        if !product || may("/sql.rs") || may("/sql/") || may("/tests") {
            continue;
        }
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (index, line) in code.lines().enumerate() {
            if !line.trim_start().starts_with("//")
                && KEYWORDS.iter().any(|keyword| line.contains(keyword))
            {
                violations.add(&file.path, index + 1, "SQL belongs in the store's sql.rs");
            }
        }
    }
    violations.check("all SQL of the product is in the stores' sql modules");
}
