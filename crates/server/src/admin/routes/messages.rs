//! The routes that find messages and act on them.

use axum::Json;
use axum::extract::Request;
use sendoff_core::store::{MessageAction, MessageCounts, Place};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::{Call, Routes, schema};
use crate::admin::actions::{Action, Done};
use crate::admin::{Failure, Result, query};
use crate::openapi::with_problems;
use crate::operations::messages::{Changed, MessageQuery, Messages, Selection};
use crate::problem::Code;

pub(super) fn routes() -> Routes {
    let changes = Routes::default()
        .routes(routes!(retry))
        .routes(routes!(quarantine))
        .routes(routes!(discard))
        .routes(routes!(cancel));
    Routes::default()
        .routes(routes!(list))
        .routes(routes!(counts))
        .routes(routes!(list_quarantine))
        .merge(with_problems(changes, &[Code::ReadOnly, Code::DiskFull]))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct CountQuery {
    /// Only this source
    source: Option<String>,
    /// Only this subscriber's deliveries
    subscriber: Option<String>,
    /// Only this state
    state: Option<String>,
    /// Only topics that match this pattern, such as `orders.*`
    topic: Option<String>,
    /// Only this key
    key: Option<String>,
    /// Only messages whose last error contains this text, in any case
    error: Option<String>,
    /// Only this quarantine reason
    reason: Option<String>,
    /// The most rows to scan in each state
    #[param(minimum = 1, maximum = 1000000, default = 1000)]
    scan: Option<u32>,
}

/// Look up a message by id, or list messages by state, topic, key or error
#[utoipa::path(
    get, path = "/v1/messages", operation_id = "listMessages", tag = "admin",
    params(MessageQuery),
    responses((status = 200, description = "Success", body = Messages)),
)]
async fn list(call: Call) -> Result<Json<Messages>> {
    call.service.messages(&call.user, query(&call.uri)?).await.map(Json)
}

/// List quarantined messages
#[utoipa::path(
    get, path = "/v1/quarantine", operation_id = "listQuarantine", tag = "admin",
    params(MessageQuery),
    responses((status = 200, description = "Success", body = Messages)),
)]
async fn list_quarantine(call: Call) -> Result<Json<Messages>> {
    let (mut query, state) = (query::<MessageQuery>(&call.uri)?, Place::Quarantined.as_str());
    if query.state.get_or_insert_with(|| state.to_owned()) != state {
        return Err(Failure::invalid("other states are listed by /v1/messages"));
    }
    let mut page = call.service.messages(&call.user, query).await?;
    page.messages.retain(|message| message.state == Place::Quarantined);
    Ok(Json(page))
}

/// Count unpublished messages by topic and state
#[utoipa::path(
    get, path = "/v1/messages/counts", operation_id = "countMessages", tag = "admin",
    params(CountQuery),
    responses((status = 200, description = "Success", body = schema::MessageCounts)),
)]
async fn counts(call: Call) -> Result<Json<MessageCounts>> {
    let CountQuery { source, subscriber, state, topic, key, error, reason, scan } =
        query(&call.uri)?;
    let query = MessageQuery {
        source,
        subscriber,
        state,
        topic,
        key,
        error,
        reason,
        scan,
        ..Default::default()
    };
    call.service.message_counts(&query).await.map(Json)
}

/// Publish waiting or quarantined messages now, in key order
#[utoipa::path(
    post, path = "/v1/messages/retry", operation_id = "retryMessages", tag = "admin",
    request_body = Selection,
    responses((status = 200, description = "Success", body = Changed)),
)]
async fn retry(call: Call, request: Request) -> Result<Json<Done>> {
    change(&call, request, MessageAction::Retry).await
}

/// Move messages to the quarantine; their keys continue without them
#[utoipa::path(
    post, path = "/v1/messages/quarantine", operation_id = "quarantineMessages", tag = "admin",
    request_body = Selection,
    responses((status = 200, description = "Success", body = Changed)),
)]
async fn quarantine(call: Call, request: Request) -> Result<Json<Done>> {
    change(&call, request, MessageAction::Quarantine).await
}

/// Delete unpublished messages, named by `id` or `seqs`
#[utoipa::path(
    post, path = "/v1/messages/discard", operation_id = "discardMessages", tag = "admin",
    request_body = Selection,
    responses((status = 200, description = "Success", body = Changed)),
)]
async fn discard(call: Call, request: Request) -> Result<Json<Done>> {
    change(&call, request, MessageAction::Discard).await
}

/// Delete messages that are still delayed, named by `id` or `seqs`
#[utoipa::path(
    post, path = "/v1/messages/cancel", operation_id = "cancelMessages", tag = "admin",
    request_body = Selection,
    responses((status = 200, description = "Success", body = Changed)),
)]
async fn cancel(call: Call, request: Request) -> Result<Json<Done>> {
    change(&call, request, MessageAction::Cancel).await
}

async fn change(call: &Call, request: Request, action: MessageAction) -> Result<Json<Done>> {
    let example = r#"{"id":"order-7"} or {"state":"retrying","dry_run":true}"#;
    let selection: Selection = call.body(request, example).await?;
    // A larger result could not be confirmed in one request.
    if selection.limit > Some(Selection::LIMIT_DEFAULT) {
        return Err(Failure::invalid("limit must be a number from 1 to 10000"));
    }
    call.apply(Action::Change(action, selection)).await
}
