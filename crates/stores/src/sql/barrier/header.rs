//! Converts between a barrier's header and its row.

use sendoff_core::Result;
use sendoff_core::barrier::plain::Header;
use sendoff_core::barrier::{
    BarrierId, BarrierState, Json, OnDeadline, Parent, Policy, Probe, Reason,
};
use sendoff_core::message::Headers;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sql::value::{Fields, Value, corrupt};

/// The columns that [`read`] expects after `no`, and that [`values`] fills.
macro_rules! header_columns {
    () => {
        "tenant, id, incarnation, epoch, state, reason, sealed, digest, continue_with, policy,
         deadline_at, on_deadline, parent_id, parent_member, probe, created_at, completed_at,
         expires_at, continuation_id"
    };
}
pub(crate) use header_columns;

pub(crate) const SET_CONTINUATION_HEADERS: &str =
    "UPDATE sendoff_barrier SET continuation_headers = ? WHERE no = ?";
/// Read by [`continuation_headers`].
pub(crate) const CONTINUATION_HEADERS: &str =
    "SELECT continuation_headers FROM sendoff_barrier WHERE no = ?";

/// Takes [`changes`].
pub(crate) const UPDATE: &str = "UPDATE sendoff_barrier
    SET epoch = ?, state = ?, reason = ?, sealed = ?, deadline_at = ?, completed_at = ?,
        expires_at = ?, continuation_id = ?, parent_id = ?, parent_member = ?
    WHERE no = ?";

pub(crate) fn read(row: &mut Fields) -> Result<Header> {
    Ok(Header {
        no: row.integer()?,
        id: BarrierId::of_tenant(row.text()?, row.text()?)?,
        incarnation: row.text()?,
        epoch: u32::try_from(row.integer()?).map_err(|_| corrupt("invalid epoch"))?,
        state: BarrierState::from_word(&row.text()?).ok_or_else(|| corrupt("invalid state"))?,
        reason: row.maybe_text()?.as_deref().and_then(Reason::from_word),
        sealed: row.bool()?,
        digest: row.text()?,
        continue_with: row.maybe_text()?,
        policy: decode::<Policy>("policy", &row.text()?)?,
        deadline_at: row.maybe_time()?,
        on_deadline: match row.text()?.as_str() {
            CONTINUE => OnDeadline::Continue,
            _ => OnDeadline::Mark,
        },
        parent: parent(row.maybe_text()?, row)?,
        probe: row.maybe_text()?.map(|probe| decode::<Probe>("probe", &probe)).transpose()?,
        created_at: row.time()?,
        completed_at: row.maybe_time()?,
        expires_at: row.time()?,
        continuation_id: row.maybe_text()?,
    })
}

const CONTINUE: &str = "continue";
const MARK: &str = "mark";

fn parent(id: Option<String>, row: &mut Fields) -> Result<Option<Parent>> {
    let member = row.maybe_name()?;
    Ok(id.zip(member).map(|(id, member)| Parent { id, member }))
}

/// The parameters of the statement that inserts a header.
pub(crate) fn values(header: &Header) -> Result<Vec<Value>> {
    let parent = header.parent.as_ref();
    Ok(vec![
        Value::text(header.id.tenant()),
        Value::text(header.id.id()),
        Value::text(&header.incarnation),
        Value::Integer(i64::from(header.epoch)),
        Value::text(header.state.as_str()),
        Value::maybe(header.reason.map(Reason::as_str)),
        Value::bool(header.sealed),
        Value::text(&header.digest),
        Value::maybe(header.continue_with.as_deref()),
        Value::Text(encode("policy", &header.policy)?),
        Value::maybe_time(header.deadline_at),
        Value::text(if header.on_deadline == OnDeadline::Continue { CONTINUE } else { MARK }),
        Value::maybe(parent.map(|parent| parent.id.as_str())),
        parent.map_or(Value::Null, |parent| Value::name(&parent.member)),
        match &header.probe {
            Some(probe) => Value::Text(encode("probe", probe)?),
            None => Value::Null,
        },
        Value::time(header.created_at),
        Value::maybe_time(header.completed_at),
        Value::time(header.expires_at),
        Value::maybe(header.continuation_id.as_deref()),
    ])
}

/// The parameters of [`UPDATE`].
pub(crate) fn changes(header: &Header) -> Vec<Value> {
    vec![
        Value::Integer(i64::from(header.epoch)),
        Value::text(header.state.as_str()),
        Value::maybe(header.reason.map(Reason::as_str)),
        Value::bool(header.sealed),
        Value::maybe_time(header.deadline_at),
        Value::maybe_time(header.completed_at),
        Value::time(header.expires_at),
        Value::maybe(header.continuation_id.as_deref()),
        Value::maybe(header.parent.as_ref().map(|parent| parent.id.as_str())),
        header.parent.as_ref().map_or(Value::Null, |parent| Value::name(&parent.member)),
        Value::Integer(header.no),
    ]
}

pub(crate) fn state_value(mut row: Fields) -> Result<Option<Json>> {
    row.maybe_text()?.map(Json::parse).transpose()
}

pub(crate) fn continuation_headers(mut rows: Vec<Fields>) -> Result<Headers> {
    let json = rows.pop().and_then(|mut row| row.maybe_bytes());
    json.map_or_else(|| Ok(Headers::new()), |json| Headers::from_json(&json))
}

pub(crate) fn decode<T: DeserializeOwned>(what: &str, json: &str) -> Result<T> {
    serde_json::from_str(json)
        .map_err(|error| corrupt(format!("cannot decode the {what}: {error}")))
}

pub(crate) fn encode(what: &str, value: &impl Serialize) -> Result<String> {
    serde_json::to_string(value)
        .map_err(|error| corrupt(format!("cannot encode the {what}: {error}")))
}
