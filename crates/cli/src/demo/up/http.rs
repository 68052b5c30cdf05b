//! The demo's JSON API for orders, imports, uploads and counters.

use std::sync::Arc;

use axum::Json;
use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use sendoff_core::{Error, ErrorKind};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::metrics::Metrics;
use crate::demo::shop::{NewOrder, NewUpload, OrderOutcome};

/// The largest request body.
const BODY_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone)]
struct App {
    metrics: Arc<Metrics>,
    urls: Value,
}

/// The shop's own routes.
pub(super) fn routes(metrics: Arc<Metrics>, urls: Value) -> Router {
    Router::new()
        .route("/", get(root))
        .route("/status", get(status))
        .route("/orders", post(place))
        .route("/orders/{id}", get(find))
        .route("/imports", post(start_import))
        .route("/uploads", post(send_upload))
        .route("/batches/{id}", get(barrier))
        .method_not_allowed_fallback(wrong_method)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(App { metrics, urls })
        .fallback(not_found)
}

/// An error response.
struct Refusal(StatusCode, Value);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

impl Refusal {
    fn new(status: StatusCode, kind: &str, message: impl Into<String>) -> Self {
        Self(status, json!({ "kind": kind, "message": message.into() }))
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        let status = match error.kind() {
            ErrorKind::Invalid => StatusCode::BAD_REQUEST,
            ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            ErrorKind::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.kind().as_str(), error.to_string())
    }
}

async fn root(State(app): State<App>) -> Result<Json<Value>, Refusal> {
    let metrics = app.metrics.read().await?;
    Ok(Json(json!({ "urls": app.urls, "figures": metrics })))
}

async fn status(State(app): State<App>) -> Result<Response, Refusal> {
    Ok(Json(app.metrics.stats().await?).into_response())
}

/// Records an order and its message. A client that disconnects does not affect the transaction.
async fn place(
    State(app): State<App>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let order: NewOrder = read(
        body,
        "an order",
        r#"{"customer":"ada","item":"tea","quantity":2}, all fields are optional"#,
    )?;
    match app.metrics.place(order).await? {
        OrderOutcome::Committed(order) => {
            let place = format!("/orders/{}", order.id);
            Ok((StatusCode::CREATED, [("location", place)], Json(order)).into_response())
        }
        OrderOutcome::RolledBack(order) => Err(Refusal(
            StatusCode::CONFLICT,
            json!({
                "kind": "rejected",
                "message": "the transaction rolled back as requested; neither the order nor its message was stored",
                "id": order.id,
            }),
        )),
    }
}

/// Parses a JSON body. An empty body gives the default value.
fn read<T: DeserializeOwned + Default>(
    body: Result<Bytes, BytesRejection>,
    what: &str,
    example: &str,
) -> Result<T, Refusal> {
    let body = body.map_err(|rejection| {
        let status = rejection.status();
        let kind = match status {
            StatusCode::PAYLOAD_TOO_LARGE => "too_large",
            _ => "invalid",
        };
        let why = format!(
            "the body cannot be read (at most {BODY_BYTES_MAX} bytes): {}",
            rejection.body_text()
        );
        Refusal::new(status, kind, why)
    })?;
    if body.is_empty() {
        return Ok(T::default());
    }
    serde_json::from_slice(&body).map_err(|error| {
        let why = format!("the body is not {what}: {error}; example: {example}");
        Refusal::new(StatusCode::BAD_REQUEST, "invalid", why)
    })
}

async fn start_import(State(app): State<App>) -> Result<Response, Refusal> {
    let id = app.metrics.start_import().await?;
    let place = format!("/batches/{id}");
    Ok((StatusCode::CREATED, [("location", place)], Json(json!({ "id": id }))).into_response())
}

/// Commits an upload of documents for the partner.
async fn send_upload(
    State(app): State<App>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let asked: NewUpload =
        read(body, "an upload", r#"{"documents":1000,"deadline_s":30}, all fields are optional"#)?;
    let upload = app.metrics.send_upload(asked).await?;
    let place = format!("/batches/{}", upload.id);
    Ok((StatusCode::CREATED, [("location", place)], Json(upload)).into_response())
}

async fn barrier(State(app): State<App>, Path(id): Path<String>) -> Result<Response, Refusal> {
    match app.metrics.barrier(&id).await? {
        Some(status) => Ok(Json(status).into_response()),
        None => Err(Refusal::new(
            StatusCode::NOT_FOUND,
            "not_found",
            "no import or upload with this id has committed",
        )),
    }
}

async fn find(State(app): State<App>, Path(id): Path<String>) -> Result<Response, Refusal> {
    match app.metrics.find(id).await? {
        Some((order, statuses)) => {
            // The store finds nothing once the id has expired from the deduplication table.
            let place = statuses.first().map_or(json!("gone"), |s| json!(s.place));
            Ok(Json(json!({ "order": order, "message": place })).into_response())
        }
        None => Err(Refusal::new(
            StatusCode::NOT_FOUND,
            "not_found",
            "no order with this id has committed",
        )),
    }
}

async fn not_found(uri: Uri) -> Response {
    if uri.path().starts_with("/v1/") {
        return sendoff_server::not_found().await;
    }
    Refusal::new(StatusCode::NOT_FOUND, "not_found", "no such route; GET / lists the URLs")
        .into_response()
}

async fn wrong_method() -> Refusal {
    Refusal::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        "method not allowed; POST /orders places an order",
    )
}
