//! The routes that need an operator token.

use axum::Json;
use axum::extract::Request;
use sendoff_core::barrier::{Change, MemberName};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::{Call, Routes, TenantParameter, schema};
use crate::admin::Result;
use crate::admin::actions::{Action, Done, PauseSelection, QuarantineSelection, Resent};
use crate::barriers::IdParameter;
use crate::openapi::with_problems;
use crate::operations::barriers::{Reconciled, Retried};
use crate::operations::quarantine::Resolution;
use crate::operations::resend::Selection;
use crate::operations::subscribers::QueuedTick;
use crate::problem::Code;
use crate::schema::{Name, Names};

pub(super) fn routes() -> Routes {
    let quarantine = Routes::default().routes(routes!(requeue)).routes(routes!(discard));
    let barriers = Routes::default()
        .routes(routes!(reconcile))
        .routes(routes!(exclude))
        .routes(routes!(reopen))
        .routes(routes!(retry_batch))
        .routes(routes!(abort_batch))
        .routes(routes!(cancel));
    let schedules = Routes::default().routes(routes!(run_schedule));
    let refusals = [Code::Conflict, Code::Cancelled, Code::Expired, Code::UnknownMember];
    let all = Routes::default()
        .routes(routes!(pause))
        .routes(routes!(resume))
        .routes(routes!(resend))
        .merge(with_problems(quarantine, &[Code::CountChanged]))
        .merge(with_problems(schedules, &[Code::Conflict]))
        .merge(with_problems(barriers, &refusals));
    with_problems(all, &[Code::ReadOnly, Code::DiskFull])
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Exclude {
    #[schema(value_type = Name)]
    member: MemberName,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Reopen {
    /// By default, every failed and missing member.
    #[serde(default)]
    #[schema(value_type = Names)]
    members: Vec<MemberName>,
}

/// Publish quarantined messages again, in key order
#[utoipa::path(
    post, path = "/v1/quarantine/requeue", operation_id = "requeue", tag = "admin",
    request_body = QuarantineSelection,
    responses((status = 200, description = "Success", body = schema::QuarantineChanged)),
)]
async fn requeue(call: Call, request: Request) -> Result<Json<Done>> {
    let which = call.body(request, r#"{"id":"order-7"}"#).await?;
    call.apply(Action::Resolve(Resolution::Requeue, which)).await
}

/// Delete quarantined messages and release those held behind them
#[utoipa::path(
    post, path = "/v1/quarantine/discard", operation_id = "discard", tag = "admin",
    request_body = QuarantineSelection,
    responses((status = 200, description = "Success", body = schema::QuarantineChanged)),
)]
async fn discard(call: Call, request: Request) -> Result<Json<Done>> {
    let which = call.body(request, r#"{"reason":"too_large"}"#).await?;
    call.apply(Action::Resolve(Resolution::Discard, which)).await
}

/// Pause a topic, key or target
#[utoipa::path(
    post, path = "/v1/pauses", operation_id = "pause", tag = "admin",
    request_body = PauseSelection,
    responses((status = 200, description = "Success", body = schema::PausesChanged)),
)]
async fn pause(call: Call, request: Request) -> Result<Json<Done>> {
    let which = call.body(request, r#"{"kind":"topic","name":"orders.>"}"#).await?;
    call.apply(Action::Pause(which)).await
}

/// End a pause
#[utoipa::path(
    post, path = "/v1/pauses/resume", operation_id = "resume", tag = "admin",
    request_body = PauseSelection,
    responses((status = 200, description = "Success", body = schema::PausesChanged)),
)]
async fn resume(call: Call, request: Request) -> Result<Json<Done>> {
    let which = call.body(request, r#"{"kind":"topic","name":"orders.>"}"#).await?;
    call.apply(Action::Resume(which)).await
}

/// Send retained messages again
#[utoipa::path(
    post, path = "/v1/resend", operation_id = "resend", tag = "admin",
    request_body = Selection,
    responses((status = 200, description = "Success", body = Resent)),
)]
async fn resend(call: Call, request: Request) -> Result<Json<Done>> {
    let which = call.body(request, r#"{"from":"2h","topic":"orders.>"}"#).await?;
    call.apply(Action::Resend(which)).await
}

/// Run a schedule now
#[utoipa::path(
    post, path = "/v1/subscribers/{name}/run", operation_id = "runSchedule", tag = "admin",
    params(("name" = String, Path, description = "The schedule's name")),
    responses((status = 200, description = "Success", body = QueuedTick)),
)]
async fn run_schedule(call: Call) -> Result<Json<Done>> {
    let name = crate::url::segments(call.uri.path()).into_iter().nth_back(1).unwrap_or_default();
    call.apply(Action::RunSchedule(String::from_utf8_lossy(&name).into_owned())).await
}

/// Run a barrier's probe to find lost acknowledgements
#[utoipa::path(
    post, path = "/v1/barriers/{id}/reconcile", operation_id = "reconcileBarrier", tag = "admin",
    params(IdParameter, TenantParameter),
    responses((status = 200, description = "Success", body = Reconciled)),
)]
async fn reconcile(call: Call) -> Result<Json<Done>> {
    call.apply(Action::Reconcile(call.barrier()?)).await
}

/// Stop waiting for a pending member
#[utoipa::path(
    post, path = "/v1/barriers/{id}/exclude", operation_id = "excludeMember", tag = "admin",
    params(IdParameter, TenantParameter),
    request_body = Exclude,
    responses((status = 200, description = "Success", body = schema::BarrierChanged)),
)]
async fn exclude(call: Call, request: Request) -> Result<Json<Done>> {
    let Exclude { member } = call.body(request, r#"{"member":"a.xml"}"#).await?;
    call.apply(Action::Barrier(call.barrier()?, Change::Exclude(member))).await
}

/// Make failed and missing members pending again
#[utoipa::path(
    post, path = "/v1/barriers/{id}/reopen", operation_id = "reopenBarrier", tag = "admin",
    params(IdParameter, TenantParameter),
    request_body = Reopen,
    responses((status = 200, description = "Success", body = schema::BarrierChanged)),
)]
async fn reopen(call: Call, request: Request) -> Result<Json<Done>> {
    let Reopen { members } = call.body(request, r#"{"members":["a.xml"]} or {}"#).await?;
    call.apply(Action::Barrier(call.barrier()?, Change::Reopen(members))).await
}

/// Cancel a barrier
#[utoipa::path(
    post, path = "/v1/barriers/{id}/cancel", operation_id = "cancelBarrier", tag = "admin",
    params(IdParameter, TenantParameter),
    responses((status = 200, description = "Success", body = schema::BarrierChanged)),
)]
async fn cancel(call: Call) -> Result<Json<Done>> {
    call.apply(Action::Barrier(call.barrier()?, Change::Cancel)).await
}

/// Reopen an ended batch, and run its failed members again
#[utoipa::path(
    post, path = "/v1/barriers/{id}/retry", operation_id = "retryBatch", tag = "admin",
    params(IdParameter),
    responses((status = 200, description = "Success", body = Retried)),
)]
async fn retry_batch(call: Call) -> Result<Json<Done>> {
    call.apply(Action::RetryBatch(call.barrier()?)).await
}

/// Cancel a batch, and signal its running handlers
#[utoipa::path(
    post, path = "/v1/barriers/{id}/abort", operation_id = "abortBatch", tag = "admin",
    params(IdParameter),
    responses((status = 200, description = "Success", body = schema::BarrierChanged)),
)]
async fn abort_batch(call: Call) -> Result<Json<Done>> {
    call.apply(Action::AbortBatch(call.barrier()?)).await
}
