//! `sendoff config show`: every setting, its value and where it came from. Passwords are masked.

use std::collections::BTreeMap;

use sendoff_core::backend::SettingKind as Kind;
use serde::Serialize;
use serde_json::Value;

use crate::configuration::{Configuration, RouteTable, TargetEntry, settings};
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, shown, table};
use crate::redact::masked;

#[derive(Debug, Serialize)]
struct Shown {
    key: &'static str,
    value: Option<String>,
    from: String,
    variable: String,
}

/// Prints the configuration.
pub(crate) fn show(configuration: &Configuration, format: Format) -> CommandResult {
    // Report conflicting settings, as the relay would.
    if configuration.row_locks()?.is_none() {
        configuration.relay()?;
    }
    let targets = targets(configuration)?;
    let settings: Vec<Shown> = settings::ALL
        .iter()
        .map(|setting| Shown {
            key: setting.key,
            value: configuration.text(setting).map(|text| value_shown(setting.kind, text)),
            from: configuration.origin(setting).to_string(),
            variable: setting.variable(),
        })
        .collect();
    let mut rows: Vec<Vec<String>> = settings
        .iter()
        .map(|setting| {
            vec![
                setting.key.to_owned(),
                setting.value.as_deref().map_or("-".to_owned(), shown),
                setting.from.clone(),
                setting.variable.clone(),
            ]
        })
        .collect();
    let (of_lists, lists) = lists(configuration);
    rows.extend(of_lists);
    let mut text = table(&["setting", "value", "from", "variable"], &rows);
    text.push_str(&targets_text(&targets, configuration.routes()));
    match configuration.file() {
        Some((path, _)) => text.push_str(&format!("\nfile: {}\n", path.display())),
        None => text.push_str("\nfile: none (no sendoff.toml in this folder, no --config)\n"),
    }
    for variable in &configuration.unknown_vars {
        text.push_str(&format!("ignored: {} is not a setting\n", shown(variable)));
    }
    let value = serde_json::json!({
        "settings": settings,
        "lists": lists,
        "targets": targets,
        "routes": configuration.routes().routes.iter().map(|route| serde_json::json!({
            "topics": route.topics.as_str(),
            "target": route.target,
            "from": route.origin.to_string(),
        })).collect::<Vec<_>>(),
        "file": configuration.file().map_or(Value::Null, |(path, _)| path.display().to_string().into()),
        "ignored": configuration.unknown_vars,
    });
    format.answer(&value, &text)?;
    Ok(Exit::Done)
}

/// Formats arrays of tables as rows, such as `relay.override 1 topics`, and as JSON.
fn lists(configuration: &Configuration) -> (Vec<Vec<String>>, Value) {
    let mut rows = Vec::new();
    let mut lists = serde_json::Map::new();
    for list in settings::LISTS {
        let mut tables = Vec::new();
        for (number, item) in (1..).zip(configuration.items(list.key)) {
            let mut table = serde_json::Map::new();
            for value in &item.values {
                let name = list.name_of(value.key);
                let text = masked(&value.text);
                rows.push(vec![
                    format!("{} {number} {name}", list.key),
                    shown(&text),
                    value.origin.to_string(),
                    "-".to_owned(),
                ]);
                table.insert(name.to_owned(), text.into());
            }
            table.insert("from".to_owned(), item.origin.to_string().into());
            tables.push(Value::Object(table));
        }
        lists.insert(list.key.to_owned(), tables.into());
    }
    (rows, Value::Object(lists))
}

fn value_shown(kind: Kind, text: &str) -> String {
    match kind {
        Kind::Secret(_) => "***".to_owned(),
        _ => masked(text),
    }
}

/// A target and its own settings, for display.
#[derive(Debug, Serialize)]
struct TargetShown {
    name: String,
    from: String,
    settings: BTreeMap<&'static str, String>,
}

/// Validates the file's targets and prepares them for display.
fn targets(configuration: &Configuration) -> Result<Vec<TargetShown>, Failure> {
    let shown = |target: &TargetEntry| {
        let own = configuration.of_target(target);
        sendoff_brokers::Target::read(own.text(&settings::TO).unwrap_or_default())
            .map_err(|error| error.subject(format!("{}, `{}`", target.origin, target.name)))?;
        let kind = |key: &str| settings::find(key).map_or(Kind::Text, |setting| setting.kind);
        let settings = target.values.iter();
        Ok(TargetShown {
            name: target.name.clone(),
            from: target.origin.to_string(),
            settings: settings
                .map(|value| (value.key, value_shown(kind(value.key), &value.text)))
                .collect(),
        })
    };
    configuration.routes().targets.iter().map(shown).collect()
}

fn targets_text(targets: &[TargetShown], routes: &RouteTable) -> String {
    if targets.is_empty() {
        return String::new();
    }
    let rows: Vec<Vec<String>> = targets
        .iter()
        .flat_map(|target| {
            target.settings.iter().map(|(key, value)| {
                vec![shown(&target.name), (*key).to_owned(), shown(value), target.from.clone()]
            })
        })
        .collect();
    let rules: Vec<Vec<String>> = routes
        .routes
        .iter()
        .map(|route| {
            vec![shown(route.topics.as_str()), shown(&route.target), route.origin.to_string()]
        })
        .collect();
    format!(
        "\n{}\n{}",
        table(&["target", "setting", "value", "from"], &rows),
        table(&["topics", "target", "from"], &rules)
    )
}
