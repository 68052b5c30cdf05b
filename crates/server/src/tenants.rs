//! `POST /v1/tenants/{tenant}/callbacks/{name}`: calls `on_callback` in a tenant's script.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::{ALLOW, CACHE_CONTROL};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use sendoff_core::barrier::RefusalCode;
use sendoff_script::host::Callbacks;
use sendoff_script::{Answer, Code as ScriptCode, Request as Asked, ScriptError};
use tokio::sync::Semaphore;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme};
use utoipa_axum::{router::OpenApiRouter, routes};

use crate::auth::{self, Keys};
use crate::body::Bodies;
use crate::callback_auth::{CallbackAuth, unauthorized};
use crate::openapi::with_problems;
use crate::problem::{Code, Problem, method_not_allowed};
use crate::secret::Secrets;
use crate::url;

/// Maximum size of a request body.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum requests per tenant that are running or waiting for a turn.
const CONCURRENT_MAX: usize = 64;

/// The tenants whose scripts can be called over HTTP; see [`Api::tenants`](crate::Api::tenants).
#[derive(Debug)]
#[must_use]
pub struct Tenants {
    callbacks: Callbacks,
    tenants: BTreeMap<String, Credentials>,
    timeout: Duration,
}

#[derive(Debug, Default)]
struct Credentials {
    tokens: Secrets,
    by_script: BTreeMap<String, CallbackAuth>,
}

impl Tenants {
    /// The name under which [`Tenants::callback`] covers every script that has no entry of its own.
    pub const EVERY_SCRIPT: &str = "*";

    /// Calls scripts through a host's `callbacks`, waiting up to `timeout` for each, queueing
    /// included. Keep [`Api::request_timeout`](crate::Api::request_timeout) longer than that.
    pub fn new(callbacks: Callbacks, timeout: Duration) -> Self {
        Self { callbacks, tenants: BTreeMap::new(), timeout }
    }

    /// Exposes a tenant's scripts. `tokens` are valid for this tenant only, and may be empty.
    pub fn tenant(
        mut self,
        name: impl Into<String>,
        tokens: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        self.tenants.entry(name.into()).or_default().tokens = Secrets::new(tokens);
        self
    }

    /// Lets a tenant's script be called with `auth`, as well as with a bearer token.
    pub fn callback(mut self, tenant: &str, script: &str, auth: CallbackAuth) -> Self {
        self.tenants
            .entry(tenant.to_owned())
            .or_default()
            .by_script
            .insert(script.to_owned(), auth);
        self
    }

    pub(crate) fn context(self, keys: Keys, bodies: Bodies) -> sendoff_core::Result<Arc<Context>> {
        let Self { callbacks, tenants, timeout } = self;
        let mut access = BTreeMap::new();
        for (name, Credentials { tokens, by_script }) in tenants {
            let permits = Arc::new(Semaphore::new(CONCURRENT_MAX));
            access.insert(name, Access { keys: Keys::new(&tokens)?, by_script, permits });
        }
        Ok(Arc::new(Context { callbacks, keys, access, bodies, timeout }))
    }
}

#[derive(Debug)]
pub(crate) struct Context {
    callbacks: Callbacks,
    /// Tokens valid for every tenant.
    keys: Keys,
    access: BTreeMap<String, Access>,
    bodies: Bodies,
    timeout: Duration,
}

/// One tenant's own credentials and concurrency limit.
#[derive(Debug)]
struct Access {
    keys: Keys,
    by_script: BTreeMap<String, CallbackAuth>,
    permits: Arc<Semaphore>,
}

impl Access {
    fn auth(&self, script: &str) -> Option<&CallbackAuth> {
        self.by_script.get(script).or_else(|| self.by_script.get(Tenants::EVERY_SCRIPT))
    }
}

impl Context {
    /// Checks the token. Only a token for every tenant reveals whether a tenant exists.
    fn admit(&self, tenant: &str, headers: &HeaderMap) -> Result<&Access, Problem> {
        let token = auth::bearer(headers).ok_or_else(unauthorized)?;
        let every = self.keys.admit(token);
        match self.access.get(tenant) {
            Some(access) if every || access.keys.admit(token) => Ok(access),
            None if every => Err(no_callback()),
            _ => Err(unauthorized()),
        }
    }
}

pub(crate) fn routes() -> OpenApiRouter<Arc<Context>> {
    // Only POST is described, because the configuration decides on the other methods.
    let mut routes = OpenApiRouter::default()
        .routes(routes!(call))
        .route("/v1/tenants/{tenant}/callbacks/{name}", axum::routing::any(call));
    let components = routes.get_openapi_mut().components.get_or_insert_default();
    let named = |name: &str, what: &str| {
        let text = format!("{what}. The host's configuration chooses the name");
        ApiKeyValue::with_description(name.to_owned(), text)
    };
    let header = ApiKey::Header(named("X-Signature", "An HMAC signature or a token"));
    let query = ApiKey::Query(named("token", "A token"));
    components.add_security_schemes_from_iter([
        ("callbackBasic", SecurityScheme::Http(Http::new(HttpAuthScheme::Basic))),
        ("callbackHeader", SecurityScheme::ApiKey(header)),
        ("callbackQuery", SecurityScheme::ApiKey(query)),
    ]);
    with_problems(
        routes,
        &[
            Code::Invalid,
            Code::Unauthorized,
            Code::NoCallback,
            Code::TooLarge,
            Code::TooMany,
            Code::ScriptFailed,
            Code::Busy,
            Code::Unavailable,
            Code::Timeout,
        ],
    )
}

fn no_callback() -> Problem {
    Problem::new(Code::NoCallback, "no such tenant, script or on_callback function")
}

/// Call `on_callback` in a tenant's script
///
/// Served by `sendoff host`. The script receives the method, query, body and headers without
/// the credentials, and chooses the response. It runs to the end even if the client disconnects.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/callbacks/{name}", operation_id = "callScript",
    security(("bearer" = []), ("callbackBasic" = []), ("callbackHeader" = []), ("callbackQuery" = [])),
    params(
        ("tenant" = String, Path, description = "The tenant", min_length = 1, max_length = 64),
        ("name" = String, Path, description = "The script", min_length = 1, max_length = 64),
    ),
    request_body(content = Option<Value>, content_type = "*/*"),
    responses(
        (status = 200, description = "The script's response, with any status from 200 to 599",
            body = Value, content_type = "*/*"),
        (status = 204, description = "The script returned nil"),
    ),
)]
async fn call(State(tenants): State<Arc<Context>>, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let mut names = url::segments(head.uri.path()).into_iter().map(String::from_utf8);
    let (Some(Ok(tenant)), Some(Ok(name))) = (names.nth(2), names.nth(1)) else {
        return Err(Problem::new(Code::Invalid, "a name in the path is not UTF-8"));
    };
    let own = tenants.access.get(&tenant).and_then(|access| Some((access, access.auth(&name)?)));
    let allowed = own.map_or_else(|| "POST".to_owned(), |(_, auth)| auth.http_methods.join(", "));
    if !allowed.split(", ").any(|method| method == head.method.as_str()) {
        return Ok(([(ALLOW, allowed)], method_not_allowed(head.method).await).into_response());
    }
    // Without a valid bearer token, the callback's own credentials decide.
    let (access, decides) = match (tenants.admit(&tenant, &head.headers), own) {
        (Ok(access), _) => (access, None),
        (Err(_), Some((access, auth))) => match auth.check_head(&head) {
            Ok(()) => (access, Some(auth)),
            Err(reason) => return Ok(auth.reject(&tenant, &name, &reason)),
        },
        (Err(problem), None) => return Err(problem),
    };
    let place = Arc::clone(&access.permits).try_acquire_owned().map_err(|_| {
        let what = format!("this tenant has {CONCURRENT_MAX} requests in progress; retry later");
        Problem::new(Code::TooMany, what)
    })?;
    let held = tenants.bodies.read(&head.headers, body, BODY_BYTES_MAX).await?;
    let mut asked = Asked {
        name: name.clone(),
        method: head.method.as_str().to_owned(),
        query: head.uri.query().unwrap_or_default().to_owned(),
        headers: headers(&head.headers),
        body: held.bytes.clone(),
    };
    if let Some(auth) = decides
        && let Err(reason) = auth.check_body(&head, &asked)
    {
        return Ok(auth.reject(&tenant, &name, &reason));
    }
    if let Some((_, auth)) = own {
        auth.strip(&mut asked);
    }
    let callbacks = tenants.callbacks.clone();
    let called = tokio::spawn(async move {
        let answer = callbacks.call(&tenant, asked).await;
        drop((place, held));
        answer
    });
    match tokio::time::timeout(tenants.timeout, called).await {
        Ok(Ok(Ok(Some(answer)))) => Ok(answered(answer)),
        Ok(Ok(Ok(None))) => Err(no_callback()),
        Ok(Ok(Err(error))) => Err(failed(&error)),
        Ok(Err(_)) => Err(Problem::new(Code::ScriptFailed, "the call was aborted; see the log")),
        Err(_) => Err(Problem::new(
            Code::Timeout,
            format!(
                "the script {name} timed out after {} s; its changes may have been committed",
                tenants.timeout.as_secs()
            ),
        )),
    }
}

/// Returns the headers for the script, except the token, which may be valid for other tenants.
fn headers(all: &HeaderMap) -> BTreeMap<String, String> {
    Asked::script_headers(all.iter().map(|(name, value)| (name.as_str(), value.as_bytes())))
}

fn answered(answer: Answer) -> Response {
    let Answer { status, headers, body } = answer;
    let mut response = body.into_response();
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
    let of_script = response.headers_mut();
    // Drop axum's default content type: only the script's applies.
    of_script.clear();
    of_script.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    for (name, value) in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            of_script.insert(name, value);
        }
    }
    response
}

/// Logs a script's failure. The client gets the error code, but not the message or location.
fn failed(error: &ScriptError) -> Problem {
    let ScriptError { code, tenant, script, message } = error;
    let word = code.as_str();
    tracing::warn!(tenant, script, code = word, error = message, "a callback failed");
    match code {
        ScriptCode::Unavailable => Problem::new(
            Code::Unavailable,
            "the store or a bucket is unavailable; the script's changes may have been committed",
        ),
        ScriptCode::Conflict | ScriptCode::Barrier(RefusalCode::Busy) => {
            Problem::new(Code::Busy, "repeated write conflicts; nothing was committed, so retry")
        }
        _ => Problem::new(
            Code::ScriptFailed,
            format!(
                "the script {script} failed ({word}); nothing was committed; see the host's log"
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, HeaderValue};

    use super::headers;

    #[test]
    fn a_script_gets_every_header_but_the_token() {
        let mut all = HeaderMap::new();
        all.append("x-a", HeaderValue::from_static("1"));
        all.append("x-a", HeaderValue::from_static("2"));
        all.append("authorization", HeaderValue::from_static("Bearer secret"));
        let given = headers(&all);
        assert_eq!(given.get("x-a").map(String::as_str), Some("1, 2"));
        assert_eq!(given.len(), 1, "{given:?}");
    }
}
