//! Retries a request that has a reply script, then sends that script the outcome.
//!
//! The relay would quarantine a request after its last attempt and tell no script, so these
//! requests are postponed instead, and their attempts are counted in an item of the host's.
//! The outcome is a message of its own: a failing reply script does not repeat the request.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::publisher::PublishClass;
use sendoff_core::relay::Backoff;
use sendoff_core::step::{ItemWrite, LIVES_DEFAULT, Step, StepStore};
use sendoff_core::{Error, ErrorKind, Limits, Message, PublishError};

use super::status;
use crate::host::outages::postponed;
use crate::host::outgoing::HttpResponse;
use crate::host::records::{self, HOST};
use crate::request::{Reply, Response, StoredRequest};
use crate::topic;

const BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(300) };
/// Maximum size of the response's headers as JSON. With the context, they must fit in one header.
const HEADERS_BYTES_MAX: usize = 32 << 10;

fn counter(request: &Message) -> Vec<u8> {
    format!("request\0{}", request.dedup_id()).into_bytes()
}

/// Whether the store would refuse the same write again.
fn is_refusal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Invalid | ErrorKind::TooLarge)
}

#[expect(clippy::needless_pass_by_value, reason = "it is handed to `map_err`")]
fn store_error(error: Error) -> PublishError {
    let class =
        if is_refusal(&error) { PublishClass::Permanent } else { PublishClass::Unreachable };
    PublishError::new(class, error.to_string())
}

/// Returns how many attempts at a request have failed.
pub(super) async fn attempts(
    store: &dyn StepStore,
    request: &Message,
) -> Result<u32, PublishError> {
    let count = records::get(store, &counter(request)).await.map_err(store_error)?;
    Ok(count.and_then(|count| count.parse().ok()).unwrap_or(0))
}

/// Sends the reply script the outcome of attempt `number`, or postpones the request.
pub(super) async fn conclude(
    store: &dyn StepStore,
    request: &Message,
    reply: &Reply,
    number: u32,
    stored: &StoredRequest,
    outcome: Result<HttpResponse, PublishError>,
) -> Result<(), PublishError> {
    let (tenant, id) = (topic::kind(request).0, request.id());
    let (label, is_idempotent) =
        (super::label(stored), !matches!(&*stored.method, "POST" | "PATCH"));
    let failure = match &outcome {
        Ok(response) if status::is_success(response.status) => {
            response.flaw.map(|flaw| status::incomplete(&label, flaw, is_idempotent))
        }
        Ok(response) => Some(status::failure(&label, response)),
        Err(error) => Some(error.clone()),
    };
    let is_temporary = |error: &&PublishError| error.quarantine_reason().is_none();
    if let Some(error) = failure.as_ref().filter(is_temporary).filter(|_| number < reply.attempts) {
        if number == 1 {
            tracing::warn!(
                tenant,
                id,
                error = error.detail(),
                "a request failed; it will be retried"
            );
        }
        return Err(postpone(store, request, reply, number, error).await);
    }
    let mut response = Response {
        id: id.to_owned(),
        error: failure.map(|error| error.detail().to_owned()),
        attempts: number,
        context: reply.context.clone(),
        ..Response::default()
    };
    let mut body = Vec::new();
    if let Ok(received) = outcome {
        (response.status, response.truncated) = (Some(received.status), received.truncated);
        (response.headers, body) = (bounded(received.headers), received.body);
    }
    let mut committed = commit(store, request, reply, &response, body).await;
    if committed.as_ref().is_err_and(is_refusal) {
        // The script must still learn the outcome.
        (response.headers, response.truncated) = (BTreeMap::new(), true);
        response
            .error
            .get_or_insert_with(|| format!("the response to {label} is too large to store"));
        committed = commit(store, request, reply, &response, Vec::new()).await;
    }
    match committed {
        // An earlier attempt got this far before its host stopped. Its outcome stands.
        Err(error) if error.kind() == ErrorKind::Duplicate => return Ok(()),
        committed => committed.map_err(store_error)?,
    }
    if let Some(error) = response.error {
        let script = reply.script.as_str();
        tracing::warn!(tenant, id, script, error, "a request failed; its reply script is called");
    }
    Ok(())
}

/// Stores the reply and deletes the count of attempts.
async fn commit(
    store: &dyn StepStore,
    request: &Message,
    reply: &Reply,
    response: &Response,
    body: Vec<u8>,
) -> Result<(), Error> {
    let items = (response.attempts > 1).then(|| ItemWrite::Delete { key: counter(request) });
    let (items, messages) =
        (items.into_iter().collect(), vec![message(request, reply, response, body)?]);
    let step = Step { tenant: HOST.to_owned(), items, messages, ..Step::default() };
    store.commit(&step).await.map(drop)
}

/// Counts a failed attempt, and returns the result that makes the relay try again later.
async fn postpone(
    store: &dyn StepStore,
    request: &Message,
    reply: &Reply,
    number: u32,
    error: &PublishError,
) -> PublishError {
    let counted = records::put(store, counter(request), number.to_string(), LIVES_DEFAULT).await;
    if let Err(error) = counted {
        return store_error(error);
    }
    let wait = match error.class() {
        PublishClass::Throttled { wait } => wait.max(BACKOFF.wait_with_jitter(number)),
        _ => BACKOFF.wait_with_jitter(number),
    };
    postponed(wait, &format!("attempt {number} of {}: {}", reply.attempts, error.detail()))
        .with_response(error.response().unwrap_or_default().as_bytes())
}

/// Builds the reply. Its id follows from the request's, so that the script's effects are applied
/// once however often the request is sent.
fn message(
    request: &Message,
    reply: &Reply,
    response: &Response,
    body: Vec<u8>,
) -> Result<Message, Error> {
    let json = serde_json::to_string(response)
        .map_err(|error| Error::invalid("storing a response", error.to_string()))?;
    let topic = topic::script(topic::kind(request).0, &reply.script);
    let mut message = Message::builder(request.source(), topic)
        .id(format!("{}.reply", request.id()))
        .header(Response::HEADER, json)
        .body(body);
    if let Some(key) = request.key() {
        // Replies keep their requests' order, but a failing one does not hold later requests.
        const SUFFIX: &str = "/$reply";
        let key = &key[..key.floor_char_boundary(Limits::KEY_BYTES_MAX - SUFFIX.len())];
        message = message.key(format!("{key}{SUFFIX}"));
    }
    message.build()
}

/// Drops the headers that do not fit.
fn bounded(mut headers: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut left = HEADERS_BYTES_MAX;
    headers.retain(|name, value| {
        let rest = left.checked_sub(serde_json::json!([name, value]).to_string().len());
        left = rest.unwrap_or(left);
        rest.is_some()
    });
    headers
}
