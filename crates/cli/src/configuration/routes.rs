//! Reads `[target.NAME]` and `[[route]]` from the configuration file.
//!
//! A target has its URL in `to`, and may override the settings that all targets share. Routes apply
//! in file order.

use std::path::Path;

use sendoff_brokers::target_drivers;
use sendoff_core::backend::Setting;
use sendoff_core::message::TopicPattern;
use sendoff_core::{Error, Result};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{Origin, Value, settings};

const OPERATION: &str = "reading the configuration";

/// The failure policy settings that a target may override.
pub(super) const POLICY: [Setting; 5] = [
    settings::RELAY_HOLD,
    settings::RELAY_BACKOFF_FIRST,
    settings::RELAY_BACKOFF_MAX,
    settings::RELAY_ATTEMPTS_MAX,
    settings::RELAY_PUBLISH_TIMEOUT,
];

/// The settings that a target may override.
fn of_one_target() -> Vec<Setting> {
    [&[settings::TO][..], &target_drivers().settings(), &POLICY].concat()
}

/// A `[target.NAME]` table.
#[derive(Debug, Clone)]
pub(crate) struct TargetEntry {
    pub(crate) name: String,
    /// Its URL, under the key `to`, and its own settings.
    pub(crate) values: Vec<Value>,
    pub(crate) origin: Origin,
}

/// A `[[route]]` table.
#[derive(Debug, Clone)]
pub(crate) struct RouteEntry {
    pub(crate) topics: TopicPattern,
    pub(crate) target: String,
    pub(crate) origin: Origin,
}

/// Targets and routes, in file order.
#[derive(Debug, Clone, Default)]
pub(crate) struct RouteTable {
    pub(crate) targets: Vec<TargetEntry>,
    pub(crate) routes: Vec<RouteEntry>,
}

/// The file being read, for locating errors.
pub(super) struct Reader<'a> {
    pub(super) path: &'a Path,
    pub(super) text: &'a str,
}

pub(super) fn line_of(text: &str, at: usize) -> usize {
    let before = &text.as_bytes()[..at.min(text.len())];
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}

impl Reader<'_> {
    fn origin(&self, at: usize) -> Origin {
        Origin::File(self.path.to_path_buf(), line_of(self.text, at))
    }

    fn refuse(&self, at: usize, detail: String, advice: impl Into<String>) -> Error {
        Error::invalid(OPERATION, detail).subject(self.origin(at).to_string()).advice(advice)
    }

    /// Reads the `[target.NAME]` tables.
    pub(super) fn targets(&self, of: &Spanned<DeValue<'_>>) -> Result<Vec<TargetEntry>> {
        let example = "write [target.NAME] and to = \"nats://host:4222/STREAM\" below it";
        let DeValue::Table(tables) = of.get_ref() else {
            return Err(self.refuse(
                of.span().start,
                "`target` is not a table".to_owned(),
                example,
            ));
        };
        let mut targets = Vec::new();
        for (name, table) in tables {
            let at = name.span().start;
            let name = name.get_ref().to_string();
            let DeValue::Table(table) = table.get_ref() else {
                return Err(self.refuse(at, format!("`target.{name}` is not a table"), example));
            };
            let mut values = Vec::new();
            self.settings(&name, "", table, &mut values)?;
            if !values.iter().any(|value| value.key == "to") {
                return Err(self.refuse(at, format!("the target `{name}` has no `to`"), example));
            }
            targets.push(TargetEntry { name, values, origin: self.origin(at) });
        }
        // TOML tables are unordered, but users expect file order.
        targets.sort_by_key(|target| match &target.origin {
            Origin::File(_, line) => *line,
            _ => 0,
        });
        Ok(targets)
    }

    fn settings(
        &self,
        target: &str,
        prefix: &str,
        table: &DeTable<'_>,
        values: &mut Vec<Value>,
    ) -> Result<()> {
        let allowed = of_one_target();
        for (name, value) in table {
            let at = name.span().start;
            let key = format!("{prefix}{}", name.get_ref());
            if let (DeValue::Table(inner), true) =
                (value.get_ref(), settings::is_table(&allowed, &key))
            {
                self.settings(target, &format!("{key}."), inner, values)?;
                continue;
            }
            let Some(setting) = allowed.iter().find(|setting| setting.key == key) else {
                let known = allowed.iter().map(|setting| setting.key);
                return Err(self.refuse(
                    at,
                    format!("`target.{target}.{key}` is not a setting of a target"),
                    format!("its settings are {}", known.collect::<Vec<_>>().join(", ")),
                ));
            };
            let text = self.text(&format!("target.{target}.{key}"), value)?;
            setting.kind.check(&text).map_err(|why| {
                let why = crate::redact::without_value(&why, &text);
                self.refuse(at, format!("target.{target}.{key}: {why}"), "correct it")
            })?;
            values.push(Value { key: setting.key, text, origin: self.origin(at) });
        }
        Ok(())
    }

    pub(super) fn text(&self, key: &str, value: &Spanned<DeValue<'_>>) -> Result<String> {
        match value.get_ref() {
            DeValue::String(text) => Ok(text.to_string()),
            DeValue::Boolean(flag)
                if key.starts_with("debezium.") || key == "layout.delete_published" =>
            {
                Ok(flag.to_string())
            }
            DeValue::Integer(number) if number.radix() == 10 => {
                Ok(number.as_str().replace('_', ""))
            }
            other => Err(self.refuse(
                value.span().start,
                format!("`{key}` is of type {}", other.type_str()),
                "write a quoted string or a decimal number",
            )),
        }
    }

    /// Reads the `[[route]]` tables.
    pub(super) fn routes(&self, of: &Spanned<DeValue<'_>>) -> Result<Vec<RouteEntry>> {
        let example = "write [[route]], and topics = \"orders.>\" and target = \"NAME\" below it";
        let at = of.span().start;
        let DeValue::Array(rules) = of.get_ref() else {
            return Err(self.refuse(at, "`route` is not a list of tables".to_owned(), example));
        };
        let mut routes = Vec::new();
        for rule in rules {
            let at = rule.span().start;
            let DeValue::Table(table) = rule.get_ref() else {
                return Err(self.refuse(at, "`route` is not a list of tables".to_owned(), example));
            };
            let (mut topics, mut target) = (None, None);
            for (name, value) in table {
                let key = name.get_ref().as_ref();
                let place = match key {
                    "topics" => &mut topics,
                    "target" => &mut target,
                    _ => {
                        let detail = format!("`route.{key}` is not a setting of a route");
                        return Err(self.refuse(name.span().start, detail, example));
                    }
                };
                *place = Some((self.text(&format!("route.{key}"), value)?, name.span().start));
            }
            let (Some((topics, topics_at)), Some((target, _))) = (topics, target) else {
                let detail = "a route needs `topics` and `target`".to_owned();
                return Err(self.refuse(at, detail, example));
            };
            let pattern = topics.parse().map_err(|error: Error| {
                error.subject(format!("{}, `{topics}`", self.origin(topics_at)))
            })?;
            routes.push(RouteEntry { topics: pattern, target, origin: self.origin(at) });
        }
        Ok(routes)
    }
}

impl RouteTable {
    /// Runs the checks that need no connection.
    pub(super) fn check(&self) -> Result<()> {
        let refuse = |origin: &Origin, detail: String, advice: String| {
            Err(Error::invalid(OPERATION, detail).subject(origin.to_string()).advice(advice))
        };
        for route in &self.routes {
            if !self.targets.iter().any(|target| target.name == route.target) {
                let known: Vec<&str> =
                    self.targets.iter().map(|target| target.name.as_str()).collect();
                let detail = format!(
                    "the route for `{}` names the target `{}`, which does not exist",
                    route.topics, route.target
                );
                let advice = match known.as_slice() {
                    [] => format!("write [target.{}] with `to`", route.target),
                    known => format!("the targets are {}", known.join(", ")),
                };
                return refuse(&route.origin, detail, advice);
            }
        }
        match self.targets.first() {
            Some(target) if self.routes.is_empty() => refuse(
                &target.origin,
                format!("no route leads to the target `{}`", target.name),
                format!("write [[route]] with topics = \">\" and target = \"{}\"", target.name),
            ),
            _ => Ok(()),
        }
    }
}
