//! The health and metrics routes.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa::openapi::{ObjectBuilder, Type};
use utoipa_axum::{router::OpenApiRouter, routes};

use super::exposition;
use super::health::Reason;
use super::state::Monitor;
use crate::auth::{self, Keys};
use crate::openapi::public;

/// `/metrics` requires one of `metrics_keys`, if given.
pub(crate) fn routes(metrics_keys: Option<&Keys>) -> OpenApiRouter<Monitor> {
    let checks = OpenApiRouter::default()
        .routes(routes!(health))
        .routes(routes!(live))
        .routes(routes!(ready));
    let scrape = OpenApiRouter::default().routes(routes!(metrics));
    public(checks).merge(match metrics_keys {
        Some(keys) => auth::require(keys, scrape),
        None => public(scrape),
    })
}

fn always<const VALUE: bool>() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::Boolean).enum_values(Some([VALUE]))
}

fn always_up() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["up"]))
}

#[derive(Serialize, ToSchema)]
struct Health {
    #[schema(schema_with = always_up)]
    status: &'static str,
}

/// Check that the process responds
#[utoipa::path(
    get, path = "/healthz",
    responses((status = 200, description = "The process responds", body = inline(Health))),
)]
async fn health() -> Json<Health> {
    Json(Health { status: "up" })
}

#[derive(Serialize, ToSchema)]
struct Live {
    #[schema(schema_with = always::<true>)]
    live: bool,
}

/// Check liveness
#[utoipa::path(
    get, path = "/health/live",
    responses((status = 200, description = "The process responds", body = inline(Live))),
)]
async fn live() -> Json<Live> {
    Json(Live { live: true })
}

#[derive(Serialize, ToSchema)]
struct Ready {
    #[schema(schema_with = always::<true>)]
    ready: bool,
}

#[derive(Serialize, ToSchema)]
struct NotReady {
    #[schema(schema_with = always::<false>)]
    ready: bool,
    #[schema(inline)]
    reason: Reason,
    detail: &'static str,
}

/// Check readiness
///
/// The process is ready while its store responds. A relay stays ready when its target is down.
#[utoipa::path(
    get, path = "/health/ready",
    responses(
        (status = 200, description = "Ready", body = inline(Ready)),
        (status = 503, description = "Not ready", body = inline(NotReady)),
    ),
)]
async fn ready(State(monitor): State<Monitor>) -> Response {
    let Err(reason) = monitor.ready().await else {
        return Json(Ready { ready: true }).into_response();
    };
    let detail = match reason {
        Reason::Starting => "the relay has not reached the store yet; see the log",
        Reason::Store => "the store is not responding; see the log",
        Reason::Schema => "the store's schema does not match this version of Sendoff",
        Reason::Consumer => {
            "the consumer is starting, or cannot use its broker or store; see the log"
        }
    };
    let body = Json(NotReady { ready: false, reason, detail });
    (StatusCode::SERVICE_UNAVAILABLE, body).into_response()
}

/// Get metrics in the Prometheus text format
#[utoipa::path(
    get, path = "/metrics",
    responses(
        (status = 200, description = "The metrics", body = String, content_type = exposition::CONTENT),
    ),
)]
async fn metrics(State(monitor): State<Monitor>) -> Response {
    ([(CONTENT_TYPE, exposition::CONTENT)], monitor.metrics().await).into_response()
}
