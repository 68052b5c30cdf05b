//! `native.barrier.create`.

use std::time::Duration;

use mlua::{Lua, LuaString, Table, Value};
use sendoff_core::barrier::{BarrierId, Json, MemberName, OnDeadline, Plan, Policy, Probe};
use uuid::Uuid;

use super::super::{Arguments, Fields};
use super::digits;
use crate::bucket::PROBE_SCHEME;
use crate::draft::Draft;
use crate::failure::{Code, HostError};
use crate::tenant::{Tenant, check_name};
use crate::topic;
use crate::value::{Halt, encode};

/// Checked before a name is copied for each member.
const GROUP_BYTES_MAX: usize = 255;
/// The options of `barrier.create`.
const OPTIONS: &[&str] = &[
    "id",
    "members",
    "continue_with",
    "state",
    "deadline_s",
    "on_deadline",
    "policy",
    "sealed",
    "strict",
    "parent",
    "probe",
];

pub(super) fn create(
    lua: &Lua,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<(String, Table), Halt> {
    let options = arguments.options(0, OPTIONS)?;
    if let Value::Table(parent) = options.value("parent")? {
        Fields::new("barrier.create: parent", parent, &["id", "member"])?;
    }
    let id = options.text("id")?.unwrap_or_else(|| Uuid::now_v7().to_string());
    let plan = plan(lua, draft, &options, id)?;
    let created = draft.create(plan)??;
    let answer = lua.create_table()?;
    answer.raw_set("existing", created.existing)?;
    answer.raw_set("differs", created.differs)?;
    answer.raw_set("complete", created.complete)?;
    Ok((created.id, answer))
}

fn plan(lua: &Lua, draft: &Draft, options: &Fields, id: String) -> Result<Plan, Halt> {
    let tenant = draft.tenant.name();
    let mut plan = Plan::builder(BarrierId::of_tenant(tenant, id)?).new_run();
    match options.value("members")? {
        Value::Nil => {
            return Err(invalid("members is nil; pass an empty table to complete immediately"));
        }
        value => {
            for (group, names) in groups(draft, "barrier.create", &value)? {
                plan = plan.group(group, names);
            }
        }
    }
    if let Some(script) = options.text("continue_with")? {
        check_name("script", &script)?;
        if !draft.tenant.queue {
            let what = "barrier.create: continue_with needs a queue (queue = true in the tenant's \
                        configuration)";
            return Err(HostError::new(Code::Denied, what).into());
        }
        plan = plan.continue_with(topic::script(tenant, &script));
    }
    let state = options.data("state")?;
    if !state.is_nil() {
        plan = plan.state(Json::parse(encode(lua, &state)?)?);
    }
    if let Some(deadline) =
        options.seconds("deadline_s", 1, Duration::from_secs(u32::MAX.into()))?
    {
        plan = plan.deadline(deadline);
    }
    let on_deadline = options.text("on_deadline")?;
    match on_deadline.as_deref() {
        None | Some("mark") => {}
        Some("continue") => plan = plan.on_deadline(OnDeadline::Continue),
        Some(_) => return Err(invalid("on_deadline must be \"mark\" or \"continue\"")),
    }
    plan = plan.policy(policy(lua, &options.value("policy")?)?);
    if options.flag("sealed")? == Some(false) {
        plan = plan.unsealed();
    }
    if options.flag("strict")? == Some(true) {
        plan = plan.strict();
    }
    if let Some(text) = options.text("probe")? {
        if on_deadline.as_deref() != Some("continue") {
            return Err(invalid("probe needs deadline_s and on_deadline = \"continue\""));
        }
        plan = plan.probe(probe(&draft.tenant, &text)?);
    }
    match options.value("parent")? {
        Value::Nil => {}
        Value::Table(parent) => {
            let (id, member): (Option<String>, Option<LuaString>) =
                (parent.raw_get("id")?, parent.raw_get("member")?);
            let (Some(id), Some(member)) = (id, member) else {
                return Err(invalid("parent must be a table with an id and a member"));
            };
            plan = plan.member_of(id, MemberName::new(member.as_bytes())?);
        }
        _ => return Err(invalid("parent must be a table with an id and a member")),
    }
    Ok(plan.build()?)
}

fn invalid(what: &str) -> Halt {
    HostError::invalid(format!("barrier.create: {what}")).into()
}

fn policy(lua: &Lua, value: &Value) -> Result<Policy, Halt> {
    match value {
        Value::Nil => Ok(Policy::all()),
        Value::String(word) if word.as_bytes().as_ref() == b"first_failure" => {
            Ok(Policy::all().or_first_failure())
        }
        Value::Table(_) => serde_json::from_str(&encode(lua, value)?)
            .map_err(|error| invalid(&format!("policy: {error}"))),
        _ => Err(invalid("policy must be \"first_failure\" or a table with groups")),
    }
}

/// Resolves `BUCKET/PREFIX`, where the bucket is one of the tenant's, by name or by address.
fn probe(tenant: &Tenant, text: &str) -> Result<Probe, Halt> {
    let below = |bucket: &str| match text.strip_prefix(bucket.trim_end_matches('/'))? {
        "" => Some(""),
        rest => rest.strip_prefix('/'),
    };
    let found = tenant.buckets.iter().find_map(|(name, bucket)| {
        below(name).or_else(|| below(bucket.address())).map(|prefix| (name, bucket, prefix))
    });
    let Some((name, bucket, prefix)) = found else {
        let what = "barrier.create: probe must be BUCKET/PREFIX with one of this tenant's buckets, \
                    such as \"Acks/batch-7/\"";
        return Err(HostError::new(Code::Denied, what).into());
    };
    // A prefix is valid if a key can begin with it.
    bucket.check_key(&format!("{prefix}x"))?;
    Ok(Probe::Keys(format!("{PROBE_SCHEME}{name}/{prefix}")))
}

/// Reads a list of members, or a table with one list per group.
pub(super) fn groups(
    draft: &Draft,
    function: &'static str,
    value: &Value,
) -> Result<Vec<(String, Vec<MemberName>)>, Halt> {
    let table = match value {
        Value::Table(table) if table.raw_len() == 0 && !table.is_empty() => table,
        list => return Ok(vec![(String::new(), names(draft, function, list)?)]),
    };
    let mut groups = Vec::new();
    for pair in table.pairs::<Value, Value>() {
        let (group, list) = pair?;
        let group = group.as_string().filter(|group| group.as_bytes().len() <= GROUP_BYTES_MAX);
        let Some(group) = group else {
            let what = format!("{function}: members must be a list of strings, or named groups");
            return Err(HostError::invalid(what).into());
        };
        groups.push((group.to_string_lossy(), names(draft, function, &list)?));
    }
    // A rerun must list the members in the same order.
    groups.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    Ok(groups)
}

/// Reads a list of member names and charges one backend call, plus one per member. It charges
/// before copying, because a list can repeat one long string a million times.
pub(super) fn names(
    draft: &Draft,
    function: &'static str,
    value: &Value,
) -> Result<Vec<MemberName>, Halt> {
    let no_list = || {
        let what = format!("{function}: members must be a list of strings or integers");
        Halt::from(HostError::invalid(what))
    };
    let Value::Table(table) = value else { return Err(no_list()) };
    draft.guard.charge(function, 1 + table.raw_len())?;
    let mut names = Vec::with_capacity(table.raw_len());
    for pair in table.pairs::<Value, Value>() {
        names.push(match pair? {
            (Value::Integer(_), Value::String(name)) => MemberName::new(name.as_bytes())?,
            (Value::Integer(_), other) => MemberName::new(digits(&other).ok_or_else(no_list)?)?,
            _ => return Err(no_list()),
        });
    }
    if names.len() != table.raw_len() {
        return Err(no_list());
    }
    Ok(names)
}
