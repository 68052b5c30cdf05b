//! Reads barrier status and outcomes.

use std::collections::BTreeMap;

use sendoff_core::barrier::{
    BarrierId, BarrierState, Evidence, EvidenceKind, Json, MemberName, MemberOutcome, OnDeadline,
    Outcome, Outcomes, Page, Parent, Reason, Status, Which, Why,
};
use serde::Deserialize;

use super::{Call, Executor, Param, call, time, unhex};
use crate::postgres::sql;

/// The maximum page size.
const PAGE_MAX: u32 = 1_000;

/// A barrier's status as the database returns it.
#[derive(Debug, Deserialize)]
pub(super) struct BarrierRow {
    id: String,
    total: u64,
    resolved: u64,
    pending: u64,
    failed: u64,
    missing: u64,
    state: BarrierState,
    overdue: Option<bool>,
    dispatched: Option<bool>,
    reason: Option<Reason>,
    epoch: u32,
    sealed: bool,
    created_at: i64,
    deadline_at: Option<i64>,
    on_deadline: OnDeadline,
    completed_at: Option<i64>,
    last_ack_at: Option<i64>,
    expires_at: i64,
    continue_with: Option<String>,
    handed: Option<String>,
    parent: Option<String>,
    parent_member: Option<String>,
    incarnation: String,
}

impl From<BarrierRow> for Status {
    fn from(is: BarrierRow) -> Self {
        let member = is.parent_member.and_then(|member| MemberName::new(unhex(&member)).ok());
        Self {
            id: is.id,
            total: is.total,
            resolved: is.resolved,
            pending: is.pending,
            failed: is.failed,
            missing: is.missing,
            complete: is.state.is_complete(),
            overdue: is.overdue.unwrap_or(false),
            dispatched: is.dispatched,
            state: is.state,
            reason: is.reason,
            epoch: is.epoch,
            sealed: is.sealed,
            created_at: time(is.created_at),
            deadline_at: is.deadline_at.map(time),
            on_deadline: is.on_deadline,
            completed_at: is.completed_at.map(time),
            last_ack_at: is.last_ack_at.map(time),
            expires_at: time(is.expires_at),
            continue_with: is.continue_with,
            state_value: is.handed.and_then(|text| Json::parse(text).ok()),
            parent: is.parent.zip(member).map(|(id, member)| Parent { id, member }),
            incarnation: is.incarnation,
        }
    }
}

pub(super) async fn status<A: Executor>(
    executor: &mut A,
    id: &BarrierId,
) -> Result<Option<Status>, A::Error> {
    let row: Option<BarrierRow> = executor.ask(call(sql::BARRIER_STATE, id, [])).await?;
    Ok(row.map(Status::from))
}

pub(super) async fn status_without_value<A: Executor>(
    executor: &mut A,
    id: &BarrierId,
) -> Result<Option<Status>, A::Error> {
    let row: Option<BarrierRow> =
        executor.ask(call(sql::BARRIER_STATE_WITHOUT_VALUE, id, [])).await?;
    Ok(row.map(Status::from))
}

pub(super) async fn list<A: Executor>(
    executor: &mut A,
    tenant: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<Vec<Status>, A::Error> {
    let params = vec![Param::Text(Some(tenant)), Param::Text(after), rows(limit)];
    let list: Vec<BarrierRow> = executor.ask(Call { text: sql::BARRIER_LIST, params }).await?;
    Ok(list.into_iter().map(Status::from).collect())
}

fn rows(limit: u32) -> Param<'static> {
    Param::Int(i32::try_from(limit.min(PAGE_MAX)).ok())
}

/// A member's name, resolution time, outcome and channel.
type Row = (String, Option<i64>, Option<String>, String);

pub(super) async fn outcomes<A: Executor>(
    executor: &mut A,
    page: &Page,
) -> Result<Option<Outcomes>, A::Error> {
    let (which, name) = match (&page.only, page.which) {
        (Some(name), _) => ("only", Some(name)),
        (None, Which::Resolved) => ("resolved", page.after.as_ref()),
        (None, Which::Failed) => ("failed", page.after.as_ref()),
        (None, Which::Missing) => ("missing", page.after.as_ref()),
        (None, Which::Pending) => ("pending", page.after.as_ref()),
    };
    let name = name.map_or(&b""[..], MemberName::as_bytes);
    let params = [Param::Text(Some(which)), Param::Bytes(name), rows(page.limit)];
    let found: Option<Vec<Row>> = executor.ask(call(sql::BARRIER_PAGE, &page.id, params)).await?;
    Ok(found.map(|found| {
        let full = page.only.is_none()
            && found.len() >= usize::try_from(page.limit.min(PAGE_MAX)).unwrap_or(0);
        let members: Vec<MemberOutcome> = found
            .into_iter()
            .filter_map(|(name, at, outcome, channel)| {
                Some(MemberOutcome {
                    member: MemberName::new(unhex(&name)).ok()?,
                    outcome: outcome.as_deref().map(Outcome::decode),
                    at: at.map(time),
                    channel,
                })
            })
            .collect();
        let next_after = members.last().filter(|_| full).map(|last| last.member.clone());
        Outcomes { members, next_after }
    }))
}

pub(super) async fn late_outcomes<A: Executor>(
    executor: &mut A,
    id: &BarrierId,
    members: &[MemberName],
) -> Result<BTreeMap<MemberName, Outcome>, A::Error> {
    let names = Param::Names(members.iter().map(MemberName::as_bytes).collect());
    let outcomes: Vec<Option<String>> = executor.ask(call(sql::BARRIER_LATE, id, [names])).await?;

    let late = members.iter().zip(outcomes);
    Ok(late
        .filter_map(|(name, outcome)| Some((name.clone(), Outcome::decode(&outcome?))))
        .collect())
}

#[derive(Debug, Deserialize)]
struct Reasons {
    standing: BarrierRow,
    now: i64,
    waiting_for: Vec<String>,
    recent: u64,
    evidence: Vec<(i64, EvidenceKind, String, Vec<String>, bool, String)>,
}

pub(super) async fn why<A: Executor>(
    executor: &mut A,
    id: &BarrierId,
) -> Result<Option<Why>, A::Error> {
    let found: Option<Reasons> = executor.ask(call(sql::BARRIER_REASONS, id, [])).await?;
    Ok(found.map(|found| {
        let names = |names: Vec<String>| -> Vec<MemberName> {
            names.iter().filter_map(|name| MemberName::new(unhex(name)).ok()).collect()
        };
        let status = Status::from(found.standing);
        let recent = u32::try_from(found.recent).unwrap_or(u32::MAX);
        let acks_per_s = status.last_ack_at.map(|_| f64::from(recent) / 60.0);
        let pending = u32::try_from(status.pending).unwrap_or(u32::MAX);
        let estimated_at = acks_per_s
            .filter(|rate| *rate > 0.0 && pending > 0)
            .and_then(|rate| std::time::Duration::try_from_secs_f64(f64::from(pending) / rate).ok())
            .and_then(|wait| time(found.now).checked_add(wait).ok());
        Why {
            status,
            waiting_for: names(found.waiting_for),
            acks_per_s,
            estimated_at,
            evidence: found
                .evidence
                .into_iter()
                .filter_map(|(at, kind, member, near, ok, channel)| {
                    let member = MemberName::new(unhex(&member)).ok()?;
                    Some(Evidence { at: time(at), kind, member, near: names(near), ok, channel })
                })
                .collect(),
        }
    }))
}
