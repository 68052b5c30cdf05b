//! Guesses which columns make up the message.

use sendoff_stores::ValueKind;
use serde_json::{Map, Value};

use super::super::column::Column;
use super::super::dialect::Dialect;
use super::super::draft::{Draft, Refusal};
use super::super::names::{self, Names, squashed};
use super::{is_text, is_time};

const KEY_WHY: &str = "Messages with the same key keep their order on the broker.";

/// Where a JSON object is: in a column, under these members.
struct Nested<'a> {
    column: &'a Column,
    path: Vec<String>,
    /// Its sampled values.
    objects: Vec<Map<String, Value>>,
}

fn is_document(column: &Column) -> bool {
    matches!(column.kind, ValueKind::Json | ValueKind::Text) && column.labels.is_empty()
}

fn is_scalar(column: &Column) -> bool {
    matches!(column.kind, ValueKind::Text | ValueKind::Uuid) || column.is_integer()
}

/// Whether the column is binary, but every sampled value is text.
fn is_binary_text(column: &Column) -> bool {
    let is_binary = |c: char| c == char::REPLACEMENT_CHARACTER || c.is_control();
    column.kind == ValueKind::Bytes
        && column.present().next().is_some()
        && !column.present().any(|value| value.contains(is_binary))
}

/// Maps a column, and converts it if it has text as bytes.
fn map_text<'a>(draft: &mut Draft<'a>, key: &str, column: &'a Column, why: &str) {
    if is_binary_text(column) && column.type_name != "binary(16)" {
        draft.set(key, format!("({})", draft.survey.dialect.text(column)), why);
    }
    draft.map(key, column, why);
}

pub(super) fn id<'a>(draft: &mut Draft<'a>) -> Result<Option<&'a Column>, Refusal> {
    if draft.given("id").is_some() {
        return Ok(draft.given_column("id"));
    }
    let survey = draft.survey;
    // Only a unique column will do: brokers and inboxes drop a message that repeats an id.
    let unique = |column: &&Column| survey.is_unique(column) && !is_time(column);
    let global = draft.named(names::ID, |one| survey.is_unique(one) && !one.is_integer());
    let primary = survey.columns.iter().find(|one| survey.primary_key() == [one.name.as_str()]);
    if let Some(id) = global.first().copied().or(primary).or(survey.columns.iter().find(unique)) {
        draft.map("id", id, "Unique, so consumers can recognize a repeated message by it.");
        return Ok(Some(id));
    }
    let is_distinct = |column: &Column| column.counts().len() == survey.rows();
    let serial = survey.columns.iter().find(|column| column.is_serial);
    let Some(id) = serial.or(draft.named(names::ID, is_distinct).first().copied()) else {
        return Err(Refusal::new(
            "no single column identifies a row, so the relay could not mark one",
            "add a primary key of one column, and import again",
        ));
    };
    draft.map("id", id, "Must be unique, though no constraint says so.");
    if survey.is_view || survey.indexes.iter().any(|one| one.columns.first() == Some(&id.name)) {
        return Ok(Some(id));
    }
    let unique = if survey.is_partitioned { "" } else { " UNIQUE" };
    let (dialect, table) = (survey.dialect, draft.table());
    let name = draft.index_name("id");
    draft.suggest(
        format!("{} has no index, which the relay needs to mark rows quickly.", id.name),
        format!("CREATE{unique} INDEX {name} ON {table} ({});", dialect.name(&id.name)),
    );
    Ok(Some(id))
}

/// Chooses the body's column. [`fields`] maps it.
pub(super) fn body<'a>(draft: &mut Draft<'a>) -> Result<Option<&'a Column>, Refusal> {
    if draft.given("body").is_some() {
        return Ok(None);
    }
    let advice = "name the body's column with --set body=COLUMN";
    let can_hold = |column: &Column| is_document(column) || column.kind == ValueKind::Bytes;
    let is_short =
        |column: &&Column| column.type_name.contains("char") && column.objects().is_empty();
    let mut named = draft.named(names::BODY, can_hold);
    // A short `event` or `message` may be the event's name.
    named.sort_by_key(|column| is_short(column) && names::EVENT_TYPE.has(&column.name));
    let call = draft.named(names::CALL, can_hold).first().copied().filter(|_| named.is_empty());
    let is_call = |object: &Map<String, Value>| {
        ["classname", "methodname"].iter().all(|name| object.keys().any(|k| squashed(k) == *name))
    };
    let call = call.or(named.first().copied().filter(|one| one.objects().iter().any(is_call)));
    if let Some(call) = call {
        let name = &call.name;
        return Err(Refusal::new(
            format!("{name} holds method calls for the application to run, not messages"),
            format!("keep the application's own worker, or if they are messages, {advice}"),
        ));
    }
    let is_json = |one: &&Column| one.kind == ValueKind::Json || !one.objects().is_empty();
    let mut json = draft.free();
    json.retain(|column| is_json(column) && !names::HEADERS.has(&column.name));
    let body = match (named.first(), json.as_slice()) {
        (Some(body), _) | (None, [body]) => *body,
        (None, _) => return Err(Refusal::new("no column looks like a message's body", advice)),
    };
    draft.take(body);
    Ok(Some(body))
}

/// Maps everything but the id.
pub(super) fn fields<'a>(draft: &mut Draft<'a>, body: Option<&'a Column>) -> Result<(), Refusal> {
    let mut headers = headers(draft);
    if let Some(body) = body {
        refuse_envelope(draft, body)?;
        if headers.is_none() {
            headers = unwrap(draft, body);
        }
        draft.map("body", body, "Published as it is stored.");
        if body.present().any(|value| value.starts_with("O:") && value.contains(":{")) {
            draft.proposal.note("Some bodies are serialized PHP objects, which only PHP can read.");
        }
    }
    topic(draft);
    key(draft);
    draft.pick("source", names::SOURCE, |one| is_text(one) && !one.nullable, "Who sent it.");
    let dialect = draft.survey.dialect;
    let Some(Nested { column, path, objects }) = headers else {
        headers_of_columns(draft);
        return Ok(());
    };
    let mut path: Vec<&str> = path.iter().map(String::as_str).collect();
    if column.kind == ValueKind::Bytes && dialect == Dialect::Postgres {
        draft.take(column);
        let value = format!("({})", dialect.text(column));
        draft.set("headers", value, "A JSON object.");
    } else if path.is_empty() {
        draft.map("headers", column, "A JSON object.");
    } else {
        draft.take(column);
        let value = format!("({})", dialect.member(column, &path, false));
        draft.set("headers", value, format!("Nested in {}.", column.name));
    }
    // JSON functions do not read bytes.
    if let Some(key) = member(names::KEY, &objects).filter(|_| column.kind != ValueKind::Bytes) {
        path.push(&key);
        let value = format!("({})", dialect.member(column, &path, true));
        draft.set("key", value, format!("The header {key}. {KEY_WHY}"));
    }
    Ok(())
}

fn is_key_type(column: &Column) -> bool {
    is_scalar(column) || is_binary_text(column) || column.type_name == "binary(16)"
}

fn may_be_key(draft: &Draft<'_>, column: &Column) -> bool {
    is_key_type(column) && !draft.survey.is_unique(column)
}

/// Maps the column with a key's usual name, or else the only one whose name ends in `key`.
fn key(draft: &mut Draft<'_>) {
    let mut found = draft.named(names::KEY, is_key_type);
    if found.is_empty() {
        found = draft.free();
        found.retain(|column| {
            squashed(&column.name).ends_with("key")
                && !names::OTHER_KEY.has(&column.name)
                && may_be_key(draft, column)
        });
        if found.len() > 1 {
            return;
        }
    }
    let filled = found.iter().find(|column| column.present().next().is_some());
    if let Some(column) = filled.or(found.first()) {
        map_text(draft, "key", column, KEY_WHY);
    }
}

pub(super) fn note_missing_key(draft: &mut Draft<'_>) {
    if draft.given("key").or(draft.value("key")).is_some() {
        return;
    }
    let is_likely = |column: &&Column| {
        let name = squashed(&column.name);
        may_be_key(draft, column) && ["key", "id"].iter().any(|end| name.ends_with(end))
    };
    let likely: Vec<&str> = draft.free().into_iter().filter(is_likely).map(|c| &*c.name).collect();
    let perhaps = match likely.as_slice() {
        [] => String::new(),
        names => format!(", perhaps {}", names.join(" or ")),
    };
    draft.proposal.note(format!(
        "Messages have no key, so a broker with partitions does not keep their order. If that \
         matters, set `key` to the column that groups them{perhaps}."
    ));
}

/// The best member with one of these names, if it can be written in a JSON path.
fn member(names: Names, objects: &[Map<String, Value>]) -> Option<String> {
    let is_plain =
        |key: &&String| key.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let keys = objects.iter().flat_map(Map::keys).filter(is_plain);
    names.ranked(keys, |key| key).first().map(|key| (*key).clone())
}

/// The headers that a column's objects have under one member.
fn nested(column: &Column) -> Option<Nested<'_>> {
    let outer = column.objects();
    let name = member(names::HEADERS, &outer).filter(|name| squashed(name) == "headers")?;
    let objects = outer.iter().filter_map(|object| object.get(&name)?.as_object().cloned());
    Some(Nested { column, objects: objects.collect(), path: vec![name] })
}

fn headers<'a>(draft: &Draft<'a>) -> Option<Nested<'a>> {
    let whole = |column: &'a Column| Nested { column, path: Vec::new(), objects: column.objects() };
    if draft.given("headers").is_some() {
        return draft.given_column("headers").map(whole);
    }
    let is_json = |column: &Column| {
        let mut values = column.present();
        is_document(column) && values.all(|v| v.is_empty() || v.starts_with(['{', '[', '"', 'n']))
    };
    let is_json_bytes = |column: &Column| {
        let objects = column.objects().len();
        column.kind == ValueKind::Bytes && objects > 0 && objects == column.present().count()
    };
    if let Some(column) = draft.named(names::HEADERS, is_json).first().copied() {
        return nested(column).or_else(|| Some(whole(column)));
    }
    let inner = draft.free().into_iter().filter(|column| is_document(column)).find_map(nested);
    inner.or_else(|| draft.named(names::HEADERS, is_json_bytes).first().copied().map(whole))
}

/// Takes the body out of a JSON object that has only headers and a payload.
fn unwrap<'a>(draft: &mut Draft<'a>, column: &'a Column) -> Option<Nested<'a>> {
    let (headers, objects) = (nested(column)?, column.objects());
    let name = member(names::BODY, &objects)?;
    if !objects.iter().all(|object| object.len() == 2 && object.contains_key(&name)) {
        return None;
    }
    let dialect = draft.survey.dialect;
    let is_string = objects.iter().all(|object| object[&name].is_string());
    let inner = dialect.member(column, &[&name], is_string);
    let cast = if dialect == Dialect::Postgres { "::text" } else { "" };
    let why =
        format!("{name}, from a wrapper that also has the headers. Other rows are sent whole.");
    draft.set("body", format!("(coalesce({inner}, {}{cast}))", dialect.name(&column.name)), why);
    Some(headers)
}

/// Refuses a binary body that repeats the row's address: a framework's own storage format.
fn refuse_envelope(draft: &Draft<'_>, body: &Column) -> Result<(), Refusal> {
    let addresses = draft.named(names::TOPIC, is_text);
    let is_envelope = |row: usize| {
        let bytes = body.values[row].as_deref().unwrap_or_default();
        let mut uris = addresses.iter().filter_map(|column| column.values[row].as_deref());
        bytes.contains(|c: char| c == '\u{fffd}' || c < '\t')
            && uris.any(|uri| uri.contains("://") && bytes.contains(uri))
    };
    if !(0..draft.survey.rows()).any(is_envelope) {
        return Ok(());
    }
    Err(Refusal::new(
        format!(
            "{} is a binary envelope with the destination and headers inside, which consumers \
             would receive in place of the payload",
            body.name
        ),
        "keep the application's own relay, or write the payload to a column of its own",
    ))
}

/// The value itself, or the last path segment of a URI.
fn topic_of(value: &str) -> &str {
    let Some((_, rest)) = value.split_once("://") else { return value };
    let path = rest.split('?').next().unwrap_or_default();
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

fn topic(draft: &mut Draft<'_>) {
    let survey = draft.survey;
    let is_filled = |column: &Column| {
        is_binary_text(column)
            || (is_text(column)
                && (survey.rows() == 0 || column.values.iter().any(Option::is_some)))
    };
    // A prefix that does not end in a separator is the whole topic.
    let is_fixed = draft.given("topic_prefix").is_some_and(|p| p.ends_with(char::is_alphanumeric));
    let mut found = draft.named(names::TOPIC, is_filled);
    found.extend(draft.named(names::EVENT_TYPE, is_filled));
    match found.first().filter(|_| !is_fixed && draft.given("topic").is_none()) {
        Some(column) => {
            if column.present().any(|value| value.contains("://")) {
                draft.take(column);
                let value = format!("({})", survey.dialect.last_segment(column));
                draft.set("topic", value, format!("The last part of the URI in {}.", column.name));
            } else {
                map_text(draft, "topic", column, "Set `topic_prefix` to put a prefix before it.");
            }
            let is_odd = |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c);
            if column.present().any(|value| topic_of(value).contains(is_odd)) {
                draft.proposal.note(format!(
                    "Some topics from {} have characters that Kafka refuses.",
                    column.name
                ));
            }
        }
        None if draft.value("topic").or(draft.value("topic_prefix")).is_none() => {
            draft.set("topic_prefix", survey.name.as_str(), "The topic of every message.");
            draft
                .proposal
                .note("No column names a topic, so it is the table's name. Change `topic_prefix`.");
        }
        None => {}
    }
    if let Some(column) = draft.named(names::EVENT_TYPE, is_filled).first() {
        map_text(draft, "event_type", column, "Sent as the header eventType.");
    }
}

fn headers_of_columns(draft: &mut Draft<'_>) {
    let dialect = draft.survey.dialect;
    let pair = |column: &&Column| {
        let is_content_type = squashed(&column.name) == "contenttype";
        let header = if is_content_type { "content-type" } else { &column.name };
        format!("{}, {}", dialect.literal(header), dialect.name(&column.name))
    };
    let pairs: Vec<String> = draft.named(names::HEADER, is_scalar).iter().map(pair).collect();
    if !pairs.is_empty() {
        let value = format!("({}({}))", dialect.json_object(), pairs.join(", "));
        draft.set("headers", value, "One header for each of these columns that is not NULL.");
    }
}
