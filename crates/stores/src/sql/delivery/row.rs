//! Selects and decodes a delivery. Both go by the names in [`COLUMNS`], so they cannot drift apart.
//!
//! A value of the wrong type or range marks its row as invalid. The query's other rows are not affected.

use std::time::Duration;

use sendoff_core::store::FailedAttempt;
use sendoff_core::store::delivery::{BatchMember, DeliveryRow, DeliveryState};
use sendoff_core::time::Timestamp;

use crate::sql::value::{Fields, Value};

/// Each column's name, and its expression on the delivery `d`. A query can supply those that are null here.
const COLUMNS: [(&str, &str); 40] = [
    ("seq", "d.seq"),
    ("subscriber", "d.subscriber"),
    ("queue", "d.queue"),
    ("line", "d.line"),
    ("first_seq", "d.first_seq"),
    ("message_seq", "d.message_seq"),
    ("overtaken", "d.overtaken"),
    ("group_name", "d.group_name"),
    ("state", "d.state"),
    ("run_at", "d.run_at"),
    ("claim", "d.claim"),
    ("quarantined_at", "d.quarantined_at"),
    ("quarantine_reason", "d.quarantine_reason"),
    ("attempts", "d.attempts"),
    ("disconnects", "d.disconnects"),
    ("suspicion", "d.suspicion"),
    ("inherited_failures", "d.inherited_failures"),
    ("inherited_since", "d.inherited_since"),
    ("failures", "d.failures"),
    ("stack", "d.stack"),
    ("give_up", "d.give_up"),
    ("sent_at", "d.sent_at"),
    ("created_at", "d.created_at"),
    ("id", "d.id"),
    ("source", "d.source"),
    ("topic", "d.topic"),
    ("key", "d.`key`"),
    ("size", "d.size - octet_length(d.headers)"),
    (
        "member_headers",
        "CASE WHEN d.give_up IS NULL AND d.headers LIKE '%sendoff-batch%' THEN d.headers END",
    ),
    ("headers", "NULL"),
    ("body", "NULL"),
    ("error_detail", "NULL"),
    ("worker", "NULL"),
    ("behind", "NULL"),
    ("is_aborted", "NULL"),
    ("is_repeat", "NULL"),
    ("head_seq", "NULL"),
    ("head_id", "NULL"),
    ("head_state", "NULL"),
    ("now", "NULL"),
];

/// The select list for [`decode`], with these expressions for the named columns.
pub(super) fn select(supplied: &[(&str, &str)]) -> String {
    debug_assert!(supplied.iter().all(|(name, _)| COLUMNS.iter().any(|(known, _)| known == name)));

    let expressions = COLUMNS.map(|(name, usual)| {
        supplied
            .iter()
            .find(|(other, _)| *other == name)
            .map_or(usual, |(_, expression)| expression)
    });
    expressions.join(", ")
}

pub(super) fn in_seq_order(rows: Vec<Fields>) -> Vec<DeliveryRow> {
    let mut rows = Vec::from_iter(rows.into_iter().map(decode));
    rows.sort_unstable_by_key(|row| row.seq);
    rows
}

pub(super) fn decode(fields: Fields) -> DeliveryRow {
    let mut from = Reader { fields, position: 0, invalid_column: None };
    let mut row = DeliveryRow::default();

    row.seq = from.required("seq", number);
    row.subscriber = from.required("subscriber", text);
    row.queue = from.required("queue", text);
    row.line = from.optional("line", number);
    row.first_seq = from.optional("first_seq", number);
    row.message_seq = from.required("message_seq", number);
    if let Some(overtaken) = from.optional("overtaken", number::<u8>) {
        row.is_overtaken = overtaken == 1;
        row.is_belated = overtaken == 0;
    }
    row.group = from.optional("group_name", text);

    row.state = from.required("state", state);
    row.run_at = from.required("run_at", time);
    // A timed-out claim is stored negated, so that it fails the check in every client's transaction.
    let claim = from.optional("claim", number::<i64>);
    row.claim = claim.map(i64::saturating_abs);
    row.has_timed_out = claim.is_some_and(i64::is_negative);
    row.quarantined_at = from.optional("quarantined_at", time);
    row.reason = from.optional("quarantine_reason", text);

    row.attempts = from.required("attempts", number);
    row.disconnects = from.required("disconnects", number);
    row.suspicion = from.required("suspicion", number);
    row.inherited.failures = from.optional("inherited_failures", number).unwrap_or(0);
    row.inherited.since = from.optional("inherited_since", time);
    row.failures = from
        .optional("failures", text)
        .map(|json| FailedAttempt::parse_list(&json))
        .unwrap_or_default();
    row.stack = from.optional("stack", text).filter(|stack| !stack.is_empty());
    row.give_up =
        from.optional("give_up", |value| serde_json::from_slice(&value.into_bytes()?).ok());

    row.sent_at = from.required("sent_at", time);
    row.created_at = from.optional("created_at", time);
    row.names.id = from.required("id", text);
    row.names.source = from.required("source", text);
    row.names.topic = from.required("topic", text);
    row.names.key = from.optional("key", text);
    row.body_bytes = from.required("size", size);
    if let Some(headers) = from.optional("member_headers", Value::into_bytes) {
        row.member = BatchMember::of(&row.names.source, &row.names.id, &headers).map(Box::new);
    }

    row.headers = from.optional("headers", Value::into_bytes).unwrap_or_default();
    row.body = from.optional("body", Value::into_bytes).unwrap_or_default().into();
    row.error_detail = from.optional("error_detail", text).filter(|detail| !detail.is_empty());

    row.worker = from.optional("worker", text);
    row.behind = from.optional("behind", number).unwrap_or(0);
    row.is_aborted = from.optional("is_aborted", number::<i64>).is_some();
    if let Some(is_repeat) = from.optional("is_repeat", number::<u8>) {
        row.is_applied = true;
        row.is_repeat = is_repeat == 1;
    }

    let head_seq = from.optional("head_seq", number).filter(|seq| *seq != row.seq);
    let head_id = from.optional("head_id", text).unwrap_or_default();
    let head_state = from.optional("head_state", state).unwrap_or_default();
    row.ahead = head_seq.map(|seq| (seq, head_id, head_state));

    if let Some(now) = from.optional("now", time) {
        let since = row.inherited.since.unwrap_or(row.sent_at);
        row.age = Duration::try_from(now.duration_since(since)).ok();
    }

    row.invalid_column = from.invalid_column;
    row
}

/// Reads the columns in their order, and remembers the first invalid one.
struct Reader {
    fields: Fields,
    position: usize,
    invalid_column: Option<&'static str>,
}

impl Reader {
    fn optional<T>(&mut self, name: &'static str, parse: fn(Value) -> Option<T>) -> Option<T> {
        debug_assert_eq!(COLUMNS[self.position].0, name);
        self.position += 1;

        let parsed = match self.fields.value() {
            Value::Null => return None,
            value => parse(value),
        };
        if parsed.is_none() {
            self.invalid_column.get_or_insert(name);
        }
        parsed
    }

    fn required<T: Default>(&mut self, name: &'static str, parse: fn(Value) -> Option<T>) -> T {
        self.optional(name, parse).unwrap_or_else(|| {
            self.invalid_column.get_or_insert(name);
            T::default()
        })
    }
}

/// MySQL returns numbers as text.
pub(super) fn number<T: TryFrom<i64>>(value: Value) -> Option<T> {
    let number = match value {
        Value::Integer(number) => number,
        Value::Blob(digits) => str::from_utf8(&digits).ok()?.parse().ok()?,
        Value::Text(_) | Value::Null => return None,
    };
    number.try_into().ok()
}

/// An operator who repairs the headers by hand does not update the size, so the difference can be negative.
fn size(value: Value) -> Option<u64> {
    Some(number::<i64>(value)?.try_into().unwrap_or(0))
}

fn time(value: Value) -> Option<Timestamp> {
    Timestamp::from_microsecond(number(value)?).ok()
}

/// Invalid UTF-8 is replaced, so that an operator can still find the row by its names.
fn text(value: Value) -> Option<String> {
    Some(String::from_utf8_lossy(&value.into_bytes()?).into_owned())
}

fn state(value: Value) -> Option<DeliveryState> {
    let stored = text(value)?;
    DeliveryState::ALL.iter().copied().find(|state| state.as_str() == stored)
}
