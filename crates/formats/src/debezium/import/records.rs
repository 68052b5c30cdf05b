//! Imports what determines the records: the table, the event router and the converters.

use std::collections::BTreeMap;

use sendoff_core::backend::SettingKind;

use super::draft::{Draft, UNKNOWN};
use crate::debezium::settings::{self, Field, Place};
use crate::debezium::topic::{Pattern, Route};

/// The router's options and their settings.
const ROUTER: [(&str, &str); 13] = [
    ("table.field.event.id", "layout.id"),
    ("table.field.event.key", "layout.key"),
    ("table.field.event.payload", "layout.body"),
    ("route.by.field", "layout.topic"),
    ("route.topic.regex", "debezium.topic_regex"),
    ("route.topic.replacement", "debezium.topic_replacement"),
    ("route.tombstone.on.empty.payload", "debezium.tombstones"),
    ("table.field.event.timestamp", "debezium.timestamp"),
    ("table.fields.additional.placement", "debezium.additional_fields"),
    ("table.field.additional.missing", "debezium.missing_fields"),
    ("table.expand.json.payload", "debezium.expand_json"),
    ("table.json.payload.null.behavior", "debezium.json_nulls"),
    ("table.json.payload.empty.array.behavior", "debezium.json_empty_arrays"),
];

pub(super) fn translate(draft: &mut Draft) {
    draft.set("layout.name", "debezium");
    let table = table(draft);
    let prefix = draft.connector.0.remove("topic.prefix").filter(|it| !it.contains("${"));
    // The topic that a change event has before it is routed.
    let origin = prefix.map(|prefix| format!("{prefix}.{table}"));
    converter(draft, "key.converter", "debezium.key_converter");
    converter(draft, "value.converter", "debezium.value_converter");
    converter(draft, "header.converter", "debezium.header_converter");

    let mut found = false;
    let aliases = draft.take("transforms").unwrap_or_default();
    for alias in aliases.split_terminator(',').map(str::trim) {
        let prefix = format!("transforms.{alias}.");
        let option = format!("{prefix}type");
        let class = draft.take(&option).unwrap_or_default();
        if !found && class.trim_start_matches("io.debezium.transforms.outbox.") == "EventRouter" {
            found = true;
            predicate(draft, &prefix, origin.as_deref());
            router(draft, &prefix, origin.as_deref());
        } else {
            draft.connector.take_prefixed(&prefix);
            draft.refuse(&option, "the only supported transform is a single EventRouter");
        }
    }
    if !found {
        draft.refuse("transforms", "must include io.debezium.transforms.outbox.EventRouter");
    }
}

fn table(draft: &mut Draft) -> String {
    let pattern = draft.take("table.include.list").unwrap_or_default();
    let table = pattern.trim_start_matches('^').trim_end_matches('$');
    let table = table.replace("\\.", ".").replace("[.]", ".");
    let is_name =
        |it: &str| !it.is_empty() && it.chars().all(|c| c.is_alphanumeric() || "_-".contains(c));
    if !table.split_once('.').is_some_and(|(schema, name)| is_name(schema) && is_name(name)) {
        draft.refuse("table.include.list", "must name one table, as SCHEMA.TABLE");
    }
    draft.set("layout.table", &table);
    table
}

/// Accepts the usual predicate, which only keeps heartbeats away from the router.
fn predicate(draft: &mut Draft, prefix: &str, origin: Option<&str>) {
    let option = format!("{prefix}predicate");
    let negate =
        draft.take(&format!("{prefix}negate")).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let Some(alias) = draft.take(&option) else { return };
    let [class, pattern] =
        ["type", "pattern"].map(|it| draft.take(&format!("predicates.{alias}.{it}")));
    let by_topic = class.is_some_and(|class| class.ends_with(".predicates.TopicNameMatches"));
    let matches = pattern.and_then(|it| Some(Pattern::parse(&it).ok()?.matches(origin?)));
    if !by_topic || matches != Some(!negate) {
        draft.refuse(&option, "must be a TopicNameMatches that selects the outbox table");
    }
}

fn router(draft: &mut Draft, prefix: &str, origin: Option<&str>) {
    let option = |name: &str| format!("{prefix}{name}");
    for (name, key) in ROUTER {
        let Some((mut value, setting)) = draft.take(&option(name)).zip(settings::find(key)) else {
            continue;
        };
        if let SettingKind::Word(_) = setting.kind {
            value.make_ascii_lowercase();
        } else if value == "none" && key.starts_with("layout.") {
            draft.refuse(&option(name), "a column named `none` cannot be mapped");
        }
        match setting.kind.check(&value) {
            Ok(()) => draft.set(key, value),
            Err(reason) => draft.refuse(&option(name), &reason),
        }
    }
    let text = |key| draft.setting(key).or_else(|| settings::find(key)?.default).unwrap_or("");
    let has_schema = text("debezium.value_converter").ends_with("json-with-schema");
    let fields = Field::parse_list(text("debezium.additional_fields"));
    let pattern = Pattern::parse(text("debezium.topic_regex"));
    match pattern.map(|pattern| Route::new(pattern, text("debezium.topic_replacement"))) {
        Err(reason) => draft.refuse(&option("route.topic.regex"), &reason),
        Ok(Err(reason)) => draft.refuse(&option("route.topic.replacement"), &reason),
        Ok(Ok(_)) => {}
    }
    if let Err(reason) = &fields {
        draft.refuse(&option("table.fields.additional.placement"), reason);
    }
    let is_named = has_schema && fields.iter().flatten().any(|it| it.place == Place::Envelope);
    match origin {
        Some(origin) if is_named => draft.set("debezium.schema_prefix", origin),
        None if is_named => draft.refuse("topic.prefix", "is needed to name the envelope's schema"),
        _ => {}
    }
    for (name, value) in draft.connector.take_prefixed(prefix) {
        let option = option(&name);
        match (name.as_str(), value.to_ascii_lowercase().as_str()) {
            ("table.field.event.type", _) | ("table.op.invalid.behavior", "warn" | "error") => {
                draft.ignore(option)
            }
            ("table.field.event.schema.version", _) if !is_named => draft.ignore(option),
            ("table.op.invalid.behavior", _) => draft.refuse(&option, "updates are always skipped"),
            (name, _) if name.starts_with("tracing.") => {
                draft.refuse(&option, "is not supported; map a `traceparent` column to a header");
            }
            _ => draft.refuse(&option, UNKNOWN),
        }
    }
}

fn converter(draft: &mut Draft, option: &str, key: &'static str) {
    let prefix = format!("{option}.");
    let is_header = option == "header.converter";
    let mut options = draft.connector.take_prefixed(&prefix);
    let mut class = draft.take(option);
    // Connect takes a converter's options only from the file that names its class.
    if class.is_none() {
        for name in options.keys() {
            draft.note(format!(
                "{prefix}{name} has no effect without {option}, as in Kafka Connect."
            ));
        }
        options = draft.worker.take_prefixed(&prefix);
        class = draft.worker.0.remove(option);
    }
    let Some(class) = class else {
        if !is_header {
            draft.refuse(
                option,
                "is not set: add it, or pass the worker's properties with --worker",
            );
        }
        return;
    };
    let kind = settings::find(key).map_or(SettingKind::Text, |setting| setting.kind);
    match converter_name(&class, "", &mut options).filter(|name| kind.check(name).is_ok()) {
        Some(name) => draft.set(key, name),
        None if is_header => draft.refuse(option, "must be the simple, String or JSON converter"),
        None => draft.refuse(
            option,
            "must be the String, JSON or byte-array converter; \
             Avro, Protobuf and schema registries are not supported",
        ),
    }
    for (name, value) in options {
        match (name.trim_start_matches("delegate.converter.type."), &*value.to_ascii_lowercase()) {
            // The router has already replaced nulls when the converter sees them.
            ("schemas.cache.size" | "decimal.format" | "replace.null.with.default", _)
            | ("schemas.enable", "true" | "false")
            | ("encoding" | "converter.encoding", "utf8" | "utf-8") => {}
            ("schemas.enable", _) => {
                draft.refuse(&format!("{prefix}{name}"), "must be true or false")
            }
            _ => draft.refuse(&format!("{prefix}{name}"), UNKNOWN),
        }
    }
}

fn converter_name(
    class: &str,
    prefix: &str,
    options: &mut BTreeMap<String, String>,
) -> Option<String> {
    let schemas = options.get(&format!("{prefix}schemas.enable"));
    let schemas = schemas.is_none_or(|it| it.eq_ignore_ascii_case("true"));
    let name = match class.trim_start_matches("org.apache.kafka.connect.") {
        "storage.SimpleHeaderConverter" | "SimpleHeaderConverter" => "simple",
        "storage.StringConverter" | "StringConverter" => "string",
        "json.JsonConverter" | "JsonConverter" if schemas => "json-with-schema",
        "json.JsonConverter" | "JsonConverter" => "json",
        "converters.ByteArrayConverter" => "bytes",
        "io.debezium.converters.BinaryDataConverter"
        | "io.debezium.converters.ByteArrayConverter" => {
            let Some(delegate) = options.remove("delegate.converter.type") else {
                return Some("bytes".to_owned());
            };
            let delegate = converter_name(&delegate, "delegate.converter.type.", options)?;
            return Some(format!("bytes-or-{delegate}"));
        }
        _ => return None,
    };
    Some(name.to_owned())
}
