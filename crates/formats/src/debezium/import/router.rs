//! Imports the event router's options.

use super::draft::{Draft, UNSUPPORTED, sample};
use crate::debezium::placeholder::placeholder;
use crate::debezium::settings::{Field, Place};
use crate::debezium::topic::{Pattern, Route};

pub(super) const NO_TRACING: &str =
    "No tracing span is created. To pass a trace on, map a `traceparent` column to a header.";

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

/// `origin` is the topic that a change event has before it is routed.
pub(super) fn translate(draft: &mut Draft, prefix: &str, origin: Option<&str>) {
    let option = |name: &str| format!("{prefix}{name}");
    let (key, fallback) = (option("table.field.event.key"), option("table.field.event.payload.id"));
    if draft.is_version_1 && draft.connector.get(&key).is_none() {
        draft.translate(&fallback, "layout.key");
    } else if draft.is_version_1
        && draft.connector.get(&fallback).is_some_and(|it| Some(it) != draft.connector.get(&key))
    {
        draft.note(format!("A null key stays null, where Debezium 1.x falls back to {fallback}."));
    }
    if draft.polls && draft.take_text(&option("table.field.event.timestamp")).is_some() {
        draft.note("A record's timestamp is the time of its publish, not that in its row.");
    }
    for (name, key) in ROUTER {
        draft.translate(&option(name), key);
    }
    let text = |key| sample(draft.setting(key));
    let has_schema = text("debezium.value_converter").ends_with("json-with-schema");
    let fields = Field::parse_list(&text("debezium.additional_fields"));
    let pattern = Pattern::parse(&text("debezium.topic_regex"));
    match pattern.map(|pattern| Route::new(pattern, &text("debezium.topic_replacement"))) {
        Err(reason) => draft.refuse(&option("route.topic.regex"), &reason),
        Ok(Err(reason)) => draft.refuse(&option("route.topic.replacement"), &reason),
        Ok(Ok(_)) => {}
    }
    if let Err(reason) = &fields {
        draft.refuse(&option("table.fields.additional.placement"), reason);
    }
    let is_named = has_schema && fields.iter().flatten().any(|it| it.place == Place::Envelope);
    if is_named {
        schema_prefix(draft, origin);
    }
    if draft.setting("debezium.expand_json") != "false" {
        expansion(draft);
    }
    for (name, value) in draft.connector.take_prefixed(prefix) {
        let option = option(&name);
        match (name.as_str(), value.to_ascii_lowercase().as_str()) {
            ("table.field.event.schema.version", _) if is_named => {
                draft.refuse(&option, UNSUPPORTED)
            }
            ("field.name.adjustment.mode", mode) if mode != "none" => {
                draft.refuse(&option, UNSUPPORTED)
            }
            ("table.op.invalid.behavior" | "debezium.op.invalid.behavior", "fatal") => {
                draft.note("An update to the table is skipped, and does not stop the relay.");
            }
            (name, _) if name.starts_with("tracing.") => draft.note(NO_TRACING),
            _ => draft.ignore(option),
        }
    }
}

fn schema_prefix(draft: &mut Draft, origin: Option<&str>) {
    let mode = draft.take("schema.name.adjustment.mode").map(|mode| mode.to_ascii_lowercase());
    let Some(origin) = origin else {
        return draft.set("debezium.schema_prefix", placeholder("PREFIX_SCHEMA_TABLE"));
    };
    let is_avro = |c: char| c.is_ascii_alphanumeric() || "._<>".contains(c);
    match mode.as_deref().unwrap_or(if draft.is_version_1 { "avro" } else { "none" }) {
        "none" => draft.set("debezium.schema_prefix", origin),
        "avro" => draft.set("debezium.schema_prefix", origin.replace(|c| !is_avro(c), "_")),
        _ => draft.refuse("schema.name.adjustment.mode", "must be none or avro"),
    }
}

fn expansion(draft: &mut Draft) {
    draft.set("debezium.json_shapes", "merge");
    let kinds = [("debezium.json_nulls", "nulls"), ("debezium.json_empty_arrays", "empty arrays")];
    let dropped = kinds.iter().filter(|(key, _)| draft.setting(key) == "ignore").map(|it| it.1);
    let dropped = dropped.collect::<Vec<_>>().join(" and ");
    if !dropped.is_empty() {
        draft.note(format!(
            "JSON expansion drops {dropped}, as in Debezium. The relay logs each such field."
        ));
    }
}
