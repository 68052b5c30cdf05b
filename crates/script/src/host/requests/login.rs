//! Reads tokens from login responses and keeps them, in memory only.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sendoff_core::PublishError;
use serde_json::Value;
use tokio::time::Instant;

use crate::host::outgoing::HttpResponse;
use crate::request::{Login, TokenSource};
use crate::secret::SECRET_BYTES_MAX;

pub(super) const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// Beyond this many logins of one tenant, the cache starts over.
const SESSIONS_MAX: usize = 256;
/// A token's lifetime in seconds: without `expires_in`, and at most.
const LIFETIME_DEFAULT_S: u64 = 3_600;
const LIFETIME_MAX_S: u64 = 86_400;
/// How long a failed login answers for the requests queued behind it, to avoid a lockout.
const FAILURE_LIFETIME: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Sessions(Mutex<HashMap<String, Arc<tokio::sync::Mutex<Option<Session>>>>>);

struct Session {
    token: Result<String, PublishError>,
    until: Instant,
}

pub(super) struct Token {
    pub(super) value: String,
    pub(super) is_reused: bool,
}

/// Identifies a login across script calls, which differ in their nonce.
pub(super) fn key(login: &Login, nonce: &str) -> String {
    serde_json::json!(login).to_string().replace(nonce, "")
}

impl Sessions {
    /// Returns the current token, or awaits `log_in` if that has expired or is `rejected`.
    /// Concurrent requests share one login.
    pub(super) async fn token(
        &self,
        key: String,
        rejected: Option<&String>,
        log_in: impl Future<Output = Result<(String, Duration), PublishError>>,
    ) -> Result<Token, PublishError> {
        let slot = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() >= SESSIONS_MAX && !all.contains_key(&key) {
                all.clear();
            }
            Arc::clone(all.entry(key).or_default())
        };
        let mut slot = slot.lock().await;
        if let Some(Session { token, until }) = &*slot
            && Instant::now() < *until
            && !token.as_ref().is_ok_and(|token| Some(token) == rejected)
        {
            return token.clone().map(|value| Token { value, is_reused: true });
        }
        let (token, lifetime) = match log_in.await {
            Ok((token, lifetime)) => (Ok(token), lifetime),
            Err(error) => (Err(error), FAILURE_LIFETIME),
        };
        *slot = Some(Session { token: token.clone(), until: Instant::now() + lifetime });
        token.map(|value| Token { value, is_reused: false })
    }
}

/// Returns a response's token and how long to use it. The error quotes nothing of the response.
pub(super) fn read(
    source: &TokenSource,
    response: &HttpResponse,
) -> Result<(String, Duration), String> {
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let (token, place, name) = match source {
        TokenSource::Header(name) => {
            (response.headers.get(name).map(String::as_str), "header", name)
        }
        TokenSource::Field(path) => {
            (path.split('.').fold(&json, |value, name| &value[name]).as_str(), "JSON field", path)
        }
    };
    let token = token.filter(|token| (1..=SECRET_BYTES_MAX).contains(&token.len()));
    let token = token.ok_or_else(|| format!("returned no token in the {place} {name}"))?;
    let expires_in = &json["expires_in"];
    let seconds = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
    let lifetime = Duration::from_secs(seconds.unwrap_or(LIFETIME_DEFAULT_S).min(LIFETIME_MAX_S));
    // Renew early, so that the token does not expire in transit.
    Ok((token.to_owned(), lifetime * 9 / 10))
}
