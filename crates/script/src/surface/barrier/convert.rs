//! Converts barrier results to Luau tables. Times are Unix seconds.

use mlua::{Lua, Table, Value};
use sendoff_core::barrier::{Acked, Changed, Json, Reason, Status, Winner};
use sendoff_core::time::Timestamp;

use super::super::time::seconds;
use crate::draft::Member;
use crate::failure::Code;
use crate::topic;
use crate::value::{Halt, Integers, decode};

/// Decodes a result or state. Other producers may send integers above 2^53, which become strings.
fn json(lua: &Lua, json: Option<&Json>) -> Result<Value, Halt> {
    let Some(json) = json else { return Ok(Value::Nil) };
    match decode(lua, json.as_str().as_bytes(), Integers::Text) {
        // Earlier versions stored values that scripts cannot decode. Those arrive as JSON text.
        Err(Halt::Host(error)) if error.code == Code::Json => {
            Ok(Value::String(lua.create_string(json.as_str())?))
        }
        decoded => decoded,
    }
}

fn time(at: Option<Timestamp>) -> Option<f64> {
    at.map(seconds)
}

pub(super) fn outcome(lua: &Lua, winner: Option<&Winner>) -> Result<Table, Halt> {
    let table = lua.create_table()?;
    if let Some(winner) = winner {
        table.raw_set("ok", winner.ok)?;
        table.raw_set("error", winner.error.as_deref())?;
        table.raw_set("result", json(lua, winner.result.as_ref())?)?;
        table.raw_set("at", seconds(winner.at))?;
        table.raw_set("channel", winner.channel.as_str())?;
    }
    Ok(table)
}

/// Returns a member's outcome, if any, and the name of its state.
pub(super) fn member(
    lua: &Lua,
    member: &Member,
) -> Result<(Option<Table>, Option<&'static str>), Halt> {
    Ok(match member {
        Member::Unknown => (None, None),
        Member::Pending => (None, Some("pending")),
        Member::Missing => (None, Some("missing")),
        Member::Resolved(winner) => (Some(outcome(lua, Some(winner))?), Some("resolved")),
    })
}

pub(super) fn acked(lua: &Lua, acked: &Acked) -> Result<Table, Halt> {
    let table = lua.create_table()?;
    table.raw_set("duplicate", acked.duplicate)?;
    table.raw_set("complete", acked.complete)?;
    table.raw_set("remaining", acked.remaining)?;
    table.raw_set("conflict", acked.conflict)?;
    if let Some(winner) = &acked.winner {
        table.raw_set("winner", outcome(lua, Some(winner))?)?;
    }
    Ok(table)
}

pub(super) fn changed(lua: &Lua, changed: &Changed) -> Result<Table, Halt> {
    let table = lua.create_table()?;
    table.raw_set("members", changed.members)?;
    table.raw_set("complete", changed.complete)?;
    table.raw_set("epoch", changed.epoch)?;
    Ok(table)
}

pub(super) fn status(lua: &Lua, tenant: &str, status: &Status) -> Result<Table, Halt> {
    let table = lua.create_table()?;
    table.raw_set("id", status.id.as_str())?;
    table.raw_set("total", status.total)?;
    table.raw_set("resolved", status.resolved)?;
    table.raw_set("pending", status.pending)?;
    table.raw_set("failed", status.failed)?;
    table.raw_set("missing", status.missing)?;
    table.raw_set("complete", status.complete)?;
    table.raw_set("overdue", status.overdue)?;
    table.raw_set("dispatched", status.dispatched)?;
    table.raw_set("state", status.state.as_str())?;
    table.raw_set("reason", status.reason.map(Reason::as_str))?;
    table.raw_set("epoch", status.epoch)?;
    table.raw_set("run", status.incarnation.as_str())?;
    table.raw_set("sealed", status.sealed)?;
    table.raw_set("created_at", seconds(status.created_at))?;
    table.raw_set("deadline_at", time(status.deadline_at))?;
    table.raw_set("completed_at", time(status.completed_at))?;
    table.raw_set("last_ack_at", time(status.last_ack_at))?;
    table.raw_set("expires_at", seconds(status.expires_at))?;
    let script = status.continue_with.as_deref();
    let script = script.map(|topic| topic::script_of(tenant, topic).unwrap_or(topic));
    table.raw_set("continue_with", script)?;
    Ok(table)
}

/// Describes an ended barrier. The prelude adds the methods that read its outcomes.
pub(super) fn result(lua: &Lua, status: &Status) -> Result<Table, Halt> {
    let table = lua.create_table()?;
    table.raw_set("id", status.id.as_str())?;
    table.raw_set("state", json(lua, status.state_value.as_ref())?)?;
    table.raw_set("ended", status.state.as_str())?;
    table.raw_set("reason", status.reason.map(Reason::as_str))?;
    table.raw_set("epoch", status.epoch)?;
    table.raw_set("total", status.total)?;
    table.raw_set("ok_count", status.resolved.saturating_sub(status.failed))?;
    table.raw_set("failed_count", status.failed)?;
    table.raw_set("missing_count", status.missing)?;
    table.raw_set("created_at", seconds(status.created_at))?;
    table.raw_set("completed_at", time(status.completed_at))?;
    Ok(table)
}
