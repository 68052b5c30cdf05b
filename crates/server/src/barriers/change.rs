//! `POST /v1/barriers/{id}/members`, `/seal` and `/cancellation`. The admin API has `/cancel`.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::Uri;
use sendoff_core::barrier::{BarrierId, Change};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::context::{Context, IdParameter, barrier};
use crate::body::CREATE_BYTES_MAX;
use crate::json::Members;
use crate::openapi::with_problems;
use crate::problem::{Code, Problem};
use crate::schema;

/// Members to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Grow {
    #[schema(schema_with = schema::members, required)]
    members: Members,
}

#[derive(Debug, Serialize, ToSchema)]
struct Changed {
    id: String,
    /// How many members were added.
    members: u64,
    complete: bool,
    epoch: u32,
}

pub(super) fn routes() -> OpenApiRouter<Arc<Context>> {
    let growing = OpenApiRouter::default().routes(routes!(grow));
    let growing = with_problems(growing, &[Code::TooLarge, Code::DuplicateName]);
    with_problems(
        growing.routes(routes!(seal)).routes(routes!(cancel)),
        &[Code::Conflict, Code::Cancelled, Code::Expired, Code::DiskFull],
    )
}

/// Add members to an unsealed barrier; existing members are unchanged
#[utoipa::path(
    post, path = "/v1/barriers/{id}/members", operation_id = "growBarrier",
    params(IdParameter),
    request_body = Grow,
    responses((status = 200, description = "The members were added", body = Changed)),
)]
async fn grow(State(api): State<Arc<Context>>, request: Request) -> Result<Json<Changed>, Problem> {
    let (head, body) = request.into_parts();
    let id = barrier(head.uri.path())?;
    let held = api.bodies.read(&head.headers, body, CREATE_BYTES_MAX).await?;
    let Grow { members } = held.json(r#"{"members":["c.xml"]}"#).await?;
    let change = tokio::task::spawn_blocking(move || members.growth())
        .await
        .map_err(|_| Problem::new(Code::Unavailable, "checking the members failed"))??;
    apply(&api, &id, &change).await
}

/// Make the member list final; the barrier completes if its policy is already met
#[utoipa::path(
    post, path = "/v1/barriers/{id}/seal", operation_id = "sealBarrier",
    params(IdParameter),
    responses((status = 200, description = "The barrier is sealed", body = Changed)),
)]
async fn seal(State(api): State<Arc<Context>>, uri: Uri) -> Result<Json<Changed>, Problem> {
    apply(&api, &barrier(uri.path())?, &Change::Seal).await
}

/// End a barrier without a continuation
#[utoipa::path(
    post, path = "/v1/barriers/{id}/cancellation", operation_id = "createCancellation",
    params(IdParameter),
    responses((status = 200, description = "The barrier was cancelled", body = Changed)),
)]
async fn cancel(State(api): State<Arc<Context>>, uri: Uri) -> Result<Json<Changed>, Problem> {
    apply(&api, &barrier(uri.path())?, &Change::Cancel).await
}

async fn apply(api: &Context, id: &BarrierId, change: &Change) -> Result<Json<Changed>, Problem> {
    let changed = api.admin.change_barrier(id, change).await??;
    api.wake.wake();
    let (members, complete, epoch) = (changed.members, changed.complete, changed.epoch);
    Ok(Json(Changed { id: changed.id, members, complete, epoch }))
}
