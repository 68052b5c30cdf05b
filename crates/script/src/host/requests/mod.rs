//! Sends one tenant's HTTP requests.

mod decompress;
mod login;
mod redact;
mod reply;
mod resolve;
mod status;

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::publisher::PublishClass;
use sendoff_core::step::StepStore;
use sendoff_core::{Message, PublishError, Wake};
use tokio::time::{Instant, timeout_at};
use url::Url;

use super::outgoing::{Flaw, HttpRequest, HttpResponse, Outgoing};
use crate::request::{Login, StoredRequest, check_url};
use crate::secret::Reference;
use crate::tenant::Tenant;
use login::Sessions;
use redact::Redactor;
use resolve::{Values, resolve};

/// How much of a response body a reply script gets.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// How much is decompressed for an error's excerpt, if there is no reply script.
const EXCERPT_BYTES_MAX: usize = 64 << 10;
/// Lets `Outgoing` report its own timeout, or return the part of a body that has arrived.
const GRACE: Duration = Duration::from_millis(200);

pub(super) struct Requests {
    tenant: Arc<Tenant>,
    outgoing: Arc<dyn Outgoing>,
    store: Arc<dyn StepStore>,
    wake: Wake,
    /// The time for one attempt, including its logins.
    timeout: Duration,
    sessions: Sessions,
}

/// One attempt at a stored request.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    message: &'a Message,
    request: &'a StoredRequest,
    deadline: Instant,
}

impl Requests {
    pub(super) fn new(
        tenant: &Arc<Tenant>,
        outgoing: &Arc<dyn Outgoing>,
        store: &Arc<dyn StepStore>,
        wake: &Wake,
        default_timeout: Duration,
    ) -> Self {
        Self {
            tenant: Arc::clone(tenant),
            outgoing: Arc::clone(outgoing),
            store: Arc::clone(store),
            wake: wake.clone(),
            timeout: tenant.http_timeout.unwrap_or(default_timeout),
            sessions: Sessions::default(),
        }
    }

    /// Makes one attempt at a request. `Ok` removes it from the outbox.
    pub(super) async fn handle(&self, message: &Message) -> Result<(), PublishError> {
        let request = StoredRequest::read(message).map_err(PublishError::permanent)?;
        let deadline = Instant::now() + self.timeout;
        let attempt = Attempt { message, request: &request, deadline };
        let Some(reply) = &request.options.reply else {
            return status::check(&label(&request), &self.attempt(attempt).await?);
        };
        let number = reply::attempts(&*self.store, message).await? + 1;
        let outcome = self.attempt(attempt).await;
        reply::conclude(&*self.store, message, reply, number, &request, outcome).await?;
        self.wake.wake();
        Ok(())
    }

    /// Returns the response or the reason that there is none, both without secrets.
    async fn attempt(&self, attempt: Attempt<'_>) -> Result<HttpResponse, PublishError> {
        let sending = Box::pin(self.send_with_tokens(attempt));
        timeout_at(attempt.deadline + GRACE, sending).await.unwrap_or_else(|_| {
            let detail = format!("timed out after {:?}; the outcome is unknown", self.timeout);
            Err(PublishError::new(PublishClass::TimedOut, detail))
        })
    }

    /// Sends the request, and again with new tokens if it is refused with reused ones.
    async fn send_with_tokens(&self, attempt: Attempt<'_>) -> Result<HttpResponse, PublishError> {
        let options = &attempt.request.options;
        let wanted = options.reply.as_ref().map(|_| RESPONSE_BYTES_MAX);
        let mut rejected = Values::new();
        loop {
            let (mut tokens, mut is_reused, mut is_trusted) = (Values::new(), false, true);
            for (number, login) in &options.logins {
                let reference = Reference::Login(number.clone());
                let log_in = Box::pin(self.log_in(attempt, login));
                let key = login::key(login, &options.nonce);
                let token = self.sessions.token(key, rejected.get(&reference), log_in).await?;
                is_reused |= token.is_reused;
                is_trusted &= token.is_trusted;
                tokens.insert(reference, token.value);
            }
            let (response, redactor) =
                self.send(attempt, attempt.message.id(), tokens.clone(), wanted).await?;
            let is_forbidden = status::may_end_session(response.status);
            if is_forbidden && !rejected.is_empty() {
                let keys = options.logins.values().map(|login| login::key(login, &options.nonce));
                keys.for_each(|key| self.sessions.trust(&key));
            }
            let is_stale = (response.status == 401 && is_reused) || (is_forbidden && !is_trusted);
            if !is_stale || !rejected.is_empty() {
                return Ok(redactor.response(response));
            }
            rejected = tokens;
        }
    }

    /// Returns a new token and how long to use it.
    async fn log_in(
        &self,
        attempt: Attempt<'_>,
        login: &Login,
    ) -> Result<(String, Duration), PublishError> {
        let request = login.request(&attempt.request.options.nonce);
        let (id, wanted) = (uuid::Uuid::now_v7().to_string(), Some(login::RESPONSE_BYTES_MAX));
        let (response, redactor) =
            self.send(Attempt { request: &request, ..attempt }, &id, Values::new(), wanted).await?;
        let label = format!("the login at {}", origin(&request.url));
        let reason = login::reason(&response, &redactor);
        if status::is_success(response.status) {
            let flawed = |flaw| status::incomplete(&label, flaw, true);
            let missing = |why| PublishError::permanent(format!("{label} {why}{reason}"));
            let token = login::read(&login.token, &response);
            return token.map_err(|why| response.flaw.map_or_else(|| missing(why), flawed));
        }
        let response = redactor.response(response);
        let error = status::failure(&label, &response);
        Err(PublishError::new(error.class(), format!("{}{reason}", error.detail()))
            .with_response(&response.body))
    }

    /// Fills in the secrets and sends once. The caller redacts the response.
    async fn send(
        &self,
        attempt: Attempt<'_>,
        id: &str,
        mut values: Values,
        response_bytes_max: Option<usize>,
    ) -> Result<(HttpResponse, Redactor), PublishError> {
        let Attempt { message, request, deadline } = attempt;
        // The configuration may have changed since the request was stored.
        check_url(&self.tenant.http_hosts, &request.url)
            .map_err(|error| PublishError::permanent(error.message))?;
        for reference in request.references().map_err(PublishError::permanent)? {
            if let Reference::Secret(name) = &reference {
                let value = self.tenant.secrets.get(name).map_err(PublishError::permanent)?;
                values.insert(reference, value.to_owned());
            }
        }
        let resolved = resolve(request, message, id, &values).map_err(PublishError::permanent)?;
        let used = values.into_values().chain(resolved.encoded);
        let redactor = Redactor::new(used, &self.tenant.secrets);
        let request = HttpRequest {
            method: request.method.clone(),
            url: resolved.url,
            private: self.tenant.http_private,
            message: resolved.message,
            response_bytes_max,
            timeout: deadline.saturating_duration_since(Instant::now()),
        };
        let sent = self.outgoing.send(&request).await;
        let mut response = sent.map_err(|error| redactor.error(self.advise(error)))?;
        let bytes_max = response_bytes_max.unwrap_or(EXCERPT_BYTES_MAX);
        if response.truncated {
            response.flaw = Some(if response.body.len() >= bytes_max {
                Flaw::TooLarge
            } else if Instant::now() >= deadline {
                Flaw::TimedOut
            } else {
                Flaw::EndedEarly
            });
        }
        decompress::decompress(&mut response, bytes_max);
        Ok((response, redactor))
    }

    /// Names the tenant's setting, which the HTTP client does not know.
    fn advise(&self, error: PublishError) -> PublishError {
        if !error.detail().contains("its address is private") {
            return error;
        }
        let advice = format!("to allow it, set tenant.{}.http.private = true", self.tenant.name());
        PublishError::new(error.class(), format!("{}; {advice}", error.detail()))
    }
}

/// Sends a request's reply script `outcome` as that of its only attempt. For the simulator.
pub(super) async fn conclude_with(
    store: &dyn StepStore,
    message: &Message,
    outcome: Result<HttpResponse, PublishError>,
) -> Result<(), PublishError> {
    let mut request = StoredRequest::read(message).map_err(PublishError::permanent)?;
    let Some(mut reply) = request.options.reply.take() else { return Ok(()) };
    reply.attempts = 1;
    reply::conclude(store, message, &reply, 1, &request, outcome).await
}

/// Names a request in errors. Its path and query may have credentials.
fn label(request: &StoredRequest) -> String {
    format!("{} {}", request.method, origin(&request.url))
}

fn origin(url: &str) -> String {
    Url::parse(url).map(|url| url.origin().ascii_serialization()).unwrap_or_default()
}
