//! `native.barrier`.
//!
//! Calls are charged the same number of backend calls on every store. Creating a barrier costs one,
//! plus one per member. An acknowledgement costs three (record the outcome, remove the pending
//! member, check for others), and three more if it completes the barrier.

mod convert;
mod create;
mod outcome;

use mlua::{Lua, Value};
use sendoff_core::barrier::{
    BarrierId, BarrierState, Change, MemberName, Page, RefusalCode, Which,
};

use super::{Arguments, Binder};
use crate::draft::Draft;
use crate::failure::{Code, HostError};
use crate::value::Halt;

/// The cost of an acknowledgement, and the extra cost if it completes the barrier.
const ACK_OPS: usize = 3;
/// Members per page of outcomes.
const PAGE: u32 = 500;

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("barrier.create", create::create)?;
    binder.function("barrier.ack", ack)?;
    binder.function("barrier.status", |lua, draft, arguments| {
        let id = id(draft, arguments)?;
        draft.guard.charge("barrier.status", 1)?;
        let tenant = draft.tenant.name().to_owned();
        draft.status(&id)?.map(|status| convert::status(lua, &tenant, &status)).transpose()
    })?;
    binder.function("barrier.hydrate", hydrate)?;
    binder.function("barrier._page", page)?;
    binder.function("barrier._has_room", |_, draft, _| Ok(draft.has_room_for_operation()))?;
    binder.function("barrier._member", |lua, draft, arguments| {
        let (id, name) = (id(draft, arguments)?, member(arguments, 1)?);
        draft.guard.charge("barrier.get", 1)?;
        convert::member(lua, &draft.member(&id, &name)?)
    })?;
    binder.function("barrier.grow", |lua, draft, arguments| {
        let id = id(draft, arguments)?;
        arguments.no_options(2)?;
        let mut members = Vec::new();
        for (group, names) in create::groups(draft, "barrier.grow", &arguments.value(1))? {
            if let Change::Grow(added) = Change::grow(&group, names)? {
                members.extend(added);
            }
        }
        change(lua, draft, &id, Change::Grow(members))
    })?;
    binder.function("barrier.seal", |lua, draft, arguments| {
        let id = id(draft, arguments)?;
        draft.guard.charge("barrier.seal", ACK_OPS)?;
        change(lua, draft, &id, Change::Seal)
    })?;
    binder.function("barrier.cancel", |lua, draft, arguments| {
        let id = id(draft, arguments)?;
        draft.guard.charge("barrier.cancel", 1)?;
        change(lua, draft, &id, Change::Cancel)
    })?;
    binder.function("barrier.exclude", |lua, draft, arguments| {
        let (id, name) = (id(draft, arguments)?, member(arguments, 1)?);
        arguments.no_options(2)?;
        draft.guard.charge("barrier.exclude", ACK_OPS)?;
        change(lua, draft, &id, Change::Exclude(name))
    })?;
    binder.function("barrier.reopen", |lua, draft, arguments| {
        let id = id(draft, arguments)?;
        arguments.no_options(2)?;
        let names = match arguments.optional(1) {
            none if none.is_nil() || arguments.is_second_result(1) => {
                draft.guard.charge("barrier.reopen", 1).map(|()| Vec::new())?
            }
            value => create::names(draft, "barrier.reopen", &value)?,
        };
        change(lua, draft, &id, Change::Reopen(names))
    })
}

fn id(draft: &Draft, arguments: &Arguments) -> Result<BarrierId, Halt> {
    let id = arguments.text(0, "the barrier's id")?;
    Ok(BarrierId::of_tenant(draft.tenant.name(), id)?)
}

fn member(arguments: &Arguments, position: usize) -> Result<MemberName, Halt> {
    Ok(MemberName::new(match digits(&arguments.value(position)) {
        Some(digits) => digits.into_bytes(),
        None => arguments.bytes(position, "the member's name")?,
    })?)
}

/// Returns the digits of an integer, unless it is so large that it may have been rounded.
fn digits(value: &Value) -> Option<String> {
    const EXACT_BELOW: u64 = 1 << 53;
    let digits = match value {
        Value::Integer(number) => number.to_string(),
        Value::Number(number) => number.to_string(),
        _ => return None,
    };
    let number = digits.parse::<i64>().ok()?;
    (number.unsigned_abs() < EXACT_BELOW).then(|| number.to_string())
}

fn ack(lua: &Lua, draft: &mut Draft, arguments: &Arguments) -> Result<mlua::Table, Halt> {
    let (id, name) = (id(draft, arguments)?, member(arguments, 1)?);
    let outcome = outcome::read(lua, &arguments.options(2, outcome::OPTIONS)?)?;
    draft.guard.charge("barrier.ack", ACK_OPS)?;
    let answer = draft.ack(&id, name, outcome)?.map_err(|refusal| {
        // The specified error text for a completion that another call is about to send.
        if refusal.code() == RefusalCode::Busy {
            let text = "barrier completion is being dispatched by another call; retry";
            return HostError::new(Code::Barrier(RefusalCode::Busy), text);
        }
        HostError::from(refusal)
    })?;
    if answer.complete && !answer.duplicate {
        draft.guard.charge("barrier.ack", ACK_OPS)?;
    }
    convert::acked(lua, &answer)
}

fn hydrate(
    lua: &Lua,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<Option<mlua::Table>, Halt> {
    let event = match arguments.value(0) {
        Value::Table(event) => event,
        other => return Err(arguments.wrong("the event", "a table with a barrier", &other)),
    };
    let Value::String(barrier) = event.raw_get("barrier")? else {
        let what = "barrier.hydrate: the event names no barrier";
        return Err(HostError::invalid(what).into());
    };
    let epoch: Option<u32> = event.raw_get("epoch")?;
    let id = BarrierId::of_tenant(draft.tenant.name(), barrier.to_string_lossy())?;
    draft.guard.charge("barrier.hydrate", 1)?;
    let status = draft.status(&id)?;
    let ended = status.filter(|status| {
        status.complete
            && status.state != BarrierState::Expired
            && epoch.is_none_or(|epoch| epoch == status.epoch)
    });
    let Some(status) = ended else { return Ok(None) };
    convert::result(lua, &status).map(Some)
}

fn page(
    lua: &Lua,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<(mlua::Table, Option<mlua::LuaString>), Halt> {
    let id = id(draft, arguments)?;
    let which = match arguments.text(2, "which")?.as_str() {
        "failed" => Which::Failed,
        "missing" => Which::Missing,
        "pending" => Which::Pending,
        _ => Which::Resolved,
    };
    let after = match arguments.value(3) {
        Value::Nil => None,
        _ => Some(member(arguments, 3)?),
    };
    draft.guard.charge("barrier.results", 1)?;
    let (found, next) = draft.members(Page { id, which, after, limit: PAGE, only: None })?;
    let members = lua.create_table()?;
    for (name, winner) in found {
        let entry = lua.create_table()?;
        entry.raw_set("member", lua.create_string(name.as_bytes())?)?;
        entry.raw_set("outcome", convert::outcome(lua, winner.as_ref())?)?;
        members.raw_push(entry)?;
    }
    Ok((members, next.map(|next| lua.create_string(next.as_bytes())).transpose()?))
}

fn change(
    lua: &Lua,
    draft: &mut Draft,
    id: &BarrierId,
    change: Change,
) -> Result<mlua::Table, Halt> {
    let answer = draft.change(id, change)??;
    convert::changed(lua, &answer)
}
