//! Schemas of the responses that are built from core's types, checked like [`crate::schema`].

#![allow(dead_code, reason = "these types are only described, never constructed")]

use std::collections::BTreeMap;

use utoipa::ToSchema;

use crate::schema::{Name, Status};

#[derive(ToSchema)]
pub(super) struct Relays {
    relays: Vec<Relay>,
    next_after: Option<u64>,
}

#[derive(ToSchema)]
pub(super) struct Relay {
    id: String,
    lanes: u64,
    #[schema(format = DateTime)]
    started_at: Option<String>,
    version: Option<String>,
    target: Option<String>,
}

#[derive(ToSchema)]
pub(super) struct Workers {
    workers: Vec<crate::operations::workers::Worker>,
    next_after: Option<u64>,
}

#[derive(ToSchema)]
pub(super) struct Subscribers {
    subscribers: Vec<crate::operations::subscribers::Subscriber>,
    /// A count that reaches this is a lower bound.
    count_max: u32,
    next_after: Option<u64>,
}

#[derive(ToSchema)]
pub(super) struct MessageCounts {
    /// The counts that are not zero, by topic.
    groups: Vec<TopicCount>,
    /// The states whose scan reached its bound. Their counts are lower bounds.
    capped: Vec<String>,
}

#[derive(ToSchema)]
pub(super) struct TopicCount {
    topic: String,
    state: String,
    messages: u64,
}

#[derive(ToSchema)]
pub(super) struct QuarantineGroups {
    groups: Vec<QuarantineGroup>,
    /// Whether only the oldest messages were counted. Newer ones may have other reasons.
    capped: bool,
    /// Whether each `held` is a lower bound.
    held_capped: bool,
}

#[derive(ToSchema)]
pub(super) struct QuarantineGroup {
    reason: String,
    messages: u64,
    held: u64,
    first_seq: i64,
}

#[derive(ToSchema)]
pub(super) struct QuarantineChanged {
    messages: u64,
    released: u64,
}

#[derive(ToSchema)]
pub(super) struct Pauses {
    pauses: Vec<Pause>,
    next_after: Option<u64>,
}

#[derive(ToSchema)]
pub(super) struct Pause {
    kind: String,
    name: String,
    reason: String,
    #[schema(format = DateTime)]
    paused_at: String,
    parked: u64,
    held: u64,
    /// Whether `parked` and `held` are lower bounds.
    capped: bool,
}

#[derive(ToSchema)]
pub(super) struct PausesChanged {
    pauses: u64,
}

#[derive(ToSchema)]
pub(super) struct Barriers {
    barriers: Vec<Status>,
    next_after: Option<String>,
}

#[derive(ToSchema)]
pub(super) struct Why {
    status: Status,
    waiting_for: Vec<Name>,
    acks_per_s: Option<f64>,
    #[schema(format = DateTime)]
    estimated_at: Option<String>,
    evidence: Vec<RejectedAck>,
    messages: Vec<crate::operations::why::MemberMessage>,
    /// The subscribers in `messages` that no worker runs
    subscribers_without_worker: Vec<String>,
    /// The batch or one of its ancestors is cancelled
    skips_members: bool,
    deadline_waits_for: Option<crate::operations::why::AwaitedMessage>,
    failed_continuations: Vec<crate::operations::why::FailedContinuation>,
}

#[derive(ToSchema)]
pub(super) struct RejectedAck {
    #[schema(format = DateTime)]
    at: String,
    kind: String,
    detail: Option<String>,
    member: Name,
    near: Vec<Name>,
    ok: bool,
    channel: String,
}

#[derive(ToSchema)]
pub(super) struct BarrierChanged {
    id: String,
    members: u64,
    complete: bool,
    epoch: u32,
}

#[derive(ToSchema)]
pub(super) struct Findings {
    #[schema(format = DateTime)]
    checked_at: String,
    worst: String,
    findings: Vec<Finding>,
}

#[derive(ToSchema)]
pub(super) struct Finding {
    check: String,
    grade: String,
    found: String,
    next: Option<String>,
}

#[derive(ToSchema)]
pub(super) struct Tenants {
    tenants: Vec<Tenant>,
    next_after: Option<u64>,
}

#[derive(ToSchema)]
pub(super) struct Tenant {
    tenant: String,
    calls: u64,
    failures: u64,
    limits: BTreeMap<String, u64>,
    recent_failures: Vec<ScriptFailure>,
}

#[derive(ToSchema)]
pub(super) struct ScriptFailure {
    script: String,
    line: Option<u32>,
    code: String,
    message: String,
    #[schema(format = DateTime)]
    at: String,
    count: u64,
}
