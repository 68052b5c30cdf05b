//! The routes that any admin token may call.

use axum::Json;
use sendoff_core::store::Grade;
use serde_json::{Value, json};
use utoipa_axum::routes;

use super::{Call, Routes, TenantParameter, schema};
use crate::admin::barriers::BarrierQuery;
use crate::admin::inbox::{InboxQuarantine, InboxQuery};
use crate::admin::paging::Paging;
use crate::admin::status::OutboxStatus;
use crate::admin::{Result, query};
use crate::barriers::IdParameter;
use crate::json::StatusWithState;
use crate::operations::COUNT_MAX;
use crate::operations::pauses::is_capped;
use crate::operations::quarantine::Groups;
use crate::operations::subscribers::{Subscriber, SubscriberDetails};
use crate::operations::why::{Diagnosis, Explained};

pub(super) fn routes() -> Routes {
    let routes = Routes::default();
    #[cfg(feature = "script")]
    let routes = routes.routes(routes!(tenants));
    routes
        .routes(routes!(status))
        .routes(routes!(relays))
        .routes(routes!(workers))
        .routes(routes!(subscribers))
        .routes(routes!(subscriber))
        .routes(routes!(groups))
        .routes(routes!(inbox))
        .routes(routes!(pauses))
        .routes(routes!(barriers))
        .routes(routes!(why))
        .routes(routes!(doctor))
}

/// Get the outbox's health, counts and targets
#[utoipa::path(
    get, path = "/v1/status", operation_id = "getStatus", tag = "admin",
    responses((status = 200, description = "Success", body = OutboxStatus)),
)]
async fn status(call: Call) -> Result<Json<OutboxStatus>> {
    call.service.status().await.map(Json)
}

/// List the live relays that lease lanes
#[utoipa::path(
    get, path = "/v1/relays", operation_id = "listRelays", tag = "admin",
    params(Paging),
    responses((status = 200, description = "Success", body = schema::Relays)),
)]
async fn relays(call: Call) -> Result<Json<Value>> {
    let all = call.service.counts().await?.relays.unwrap_or_default();
    let (relays, next_after) = query::<Paging>(&call.uri)?.of(all)?;
    Ok(Json(json!({ "relays": relays, "next_after": next_after })))
}

/// List the live worker processes
#[utoipa::path(
    get, path = "/v1/workers", operation_id = "listWorkers", tag = "admin", params(Paging),
    responses((status = 200, description = "Success", body = schema::Workers)),
)]
async fn workers(call: Call) -> Result<Json<Value>> {
    let (workers, next_after) = query::<Paging>(&call.uri)?.of(call.service.workers().await?)?;
    Ok(Json(json!({ "workers": workers, "next_after": next_after })))
}

/// List the subscribers, over all workers
#[utoipa::path(
    get, path = "/v1/subscribers", operation_id = "listSubscribers", tag = "admin", params(Paging),
    responses((status = 200, description = "Success", body = schema::Subscribers)),
)]
async fn subscribers(call: Call) -> Result<Json<Value>> {
    let (page, next_after) = query::<Paging>(&call.uri)?.of(call.service.subscribers().await?)?;
    let subscribers = Vec::from_iter(page.iter().map(Subscriber::from));
    Ok(Json(
        json!({ "subscribers": subscribers, "count_max": COUNT_MAX, "next_after": next_after }),
    ))
}

/// Get a subscriber with its running deliveries and its errors
#[utoipa::path(
    get, path = "/v1/subscribers/{name}", operation_id = "getSubscriber", tag = "admin",
    params(("name" = String, Path, description = "The subscriber's name")),
    responses((status = 200, description = "Success", body = SubscriberDetails)),
)]
async fn subscriber(call: Call) -> Result<Json<SubscriberDetails>> {
    let name = crate::url::segments(call.uri.path()).pop().unwrap_or_default();
    Ok(Json(call.service.subscriber(&String::from_utf8_lossy(&name)).await?.1))
}

/// Count the oldest 2,000 quarantined messages by reason
#[utoipa::path(
    get, path = "/v1/quarantine/groups", operation_id = "countQuarantine", tag = "admin",
    responses((status = 200, description = "Success", body = schema::QuarantineGroups)),
)]
async fn groups(call: Call) -> Result<Json<Groups>> {
    call.service.groups().await.map(Json)
}

/// List the messages that consumers have quarantined
#[utoipa::path(
    get, path = "/v1/inbox/quarantine", operation_id = "listInboxQuarantine", tag = "admin",
    params(InboxQuery),
    responses((status = 200, description = "Success", body = InboxQuarantine)),
)]
async fn inbox(call: Call) -> Result<Json<InboxQuarantine>> {
    call.service.inbox_quarantine(query(&call.uri)?).await.map(Json)
}

/// List the active pauses
#[utoipa::path(
    get, path = "/v1/pauses", operation_id = "listPauses", tag = "admin",
    params(Paging),
    responses((status = 200, description = "Success", body = schema::Pauses)),
)]
async fn pauses(call: Call) -> Result<Json<Value>> {
    let (pauses, next_after) = query::<Paging>(&call.uri)?.of(call.service.pauses().await?)?;
    let pauses = pauses.iter().map(|pause| {
        let mut value = json!(pause);
        value["capped"] = is_capped(pause).into();
        value
    });
    Ok(Json(json!({ "pauses": pauses.collect::<Vec<_>>(), "next_after": next_after })))
}

/// List barriers in id order
#[utoipa::path(
    get, path = "/v1/barriers", operation_id = "listBarriers", tag = "admin",
    params(BarrierQuery),
    responses((status = 200, description = "Success", body = schema::Barriers)),
)]
async fn barriers(call: Call) -> Result<Json<Value>> {
    let (barriers, next_after) = call.service.barriers(&query(&call.uri)?).await?;
    let barriers: Vec<_> = barriers.into_iter().map(StatusWithState::from).collect();
    Ok(Json(json!({ "barriers": barriers, "next_after": next_after })))
}

/// Explain what a barrier is waiting for
#[utoipa::path(
    get, path = "/v1/barriers/{id}/why", operation_id = "explainBarrier", tag = "admin",
    params(IdParameter, TenantParameter),
    responses((status = 200, description = "Success", body = schema::Why)),
)]
async fn why(call: Call) -> Result<Json<Value>> {
    let Diagnosis {
        explained: Explained { why, messages, .. },
        subscribers_without_worker,
        skips_members,
        deadline_waits_for,
        failed_continuations,
    } = call.service.why(&call.barrier()?).await?;
    Ok(Json(json!({
        "status": StatusWithState::from(why.status), "waiting_for": why.waiting_for,
        "acks_per_s": why.acks_per_s, "estimated_at": why.estimated_at, "evidence": why.evidence,
        "messages": messages, "subscribers_without_worker": subscribers_without_worker,
        "deadline_waits_for": deadline_waits_for, "skips_members": skips_members,
        "failed_continuations": failed_continuations,
    })))
}

/// Run the diagnostic checks
#[utoipa::path(
    get, path = "/v1/doctor", operation_id = "runDoctor", tag = "admin",
    responses((status = 200, description = "Success", body = schema::Findings)),
)]
async fn doctor(call: Call) -> Result<Json<Value>> {
    let (at, findings) = call.service.findings().await?;
    let worst = findings.first().map_or(Grade::Ok, |finding| finding.grade);
    Ok(Json(json!({ "checked_at": at, "worst": worst, "findings": findings })))
}

/// List this host's tenants with their calls and failures
#[cfg(feature = "script")]
#[utoipa::path(
    get, path = "/v1/tenants", operation_id = "listTenants", tag = "admin",
    params(Paging),
    responses((status = 200, description = "Success", body = schema::Tenants)),
)]
async fn tenants(call: Call) -> Result<Json<Value>> {
    let all = call.service.config.tenants.as_ref().map_or_else(Vec::new, |stats| stats());
    let (tenants, next_after) = query::<Paging>(&call.uri)?.of(all)?;
    Ok(Json(json!({ "tenants": tenants, "next_after": next_after })))
}
