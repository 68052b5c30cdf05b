//! Bearer token authentication.

use std::fmt;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use hmac::{Hmac, KeyInit, Mac};
use sendoff_core::Result;
use sha2::Sha256;
use utoipa_axum::router::OpenApiRouter;

use crate::openapi::with_problems;
use crate::problem::{Code, Problem};
use crate::secret::{self, Secrets};

pub(crate) const TOKEN_BYTES_MIN: usize = 16;

/// The accepted tokens, stored as keyed hashes and compared in constant time.
#[derive(Clone)]
pub(crate) struct Keys {
    key: Hmac<Sha256>,
    hashes: Arc<[Vec<u8>]>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({} tokens)", self.hashes.len())
    }
}

impl Keys {
    /// Validates and hashes the tokens.
    ///
    /// # Errors
    /// If a token is too short or the system's random number generator fails.
    pub(crate) fn new(tokens: &Secrets) -> Result<Self> {
        Self::of(tokens.checked("bearer token", TOKEN_BYTES_MIN)?)
    }

    /// Hashes credentials of any length.
    pub(crate) fn of(tokens: &[String]) -> Result<Self> {
        // With a random key, comparison timing reveals nothing about a token.
        let mut key = <Hmac<Sha256> as KeyInit>::new(&Default::default());
        key.update(secret::random()?.as_bytes());
        let hash = |token: &String| {
            let mut hash = key.clone();
            hash.update(token.as_bytes());
            hash.finalize().into_bytes().to_vec()
        };
        let hashes = tokens.iter().map(hash).collect();
        Ok(Self { key, hashes })
    }

    /// Whether `token` is accepted.
    pub(crate) fn admit(&self, token: &[u8]) -> bool {
        let mut presented = self.key.clone();
        presented.update(token);
        self.hashes
            .iter()
            .fold(false, |admitted, hash| presented.clone().verify_slice(hash).is_ok() | admitted)
    }
}

/// Extracts a request's bearer token.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    headers
        .get(AUTHORIZATION)
        .and_then(|value| value.as_bytes().split_at_checked("bearer ".len()))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"bearer "))
        .map(|(_, token)| token.trim_ascii())
}

/// The response to a missing or wrong token.
pub(crate) fn no_token() -> Problem {
    Problem::new(Code::Unauthorized, "send the header `Authorization: Bearer TOKEN`")
}

/// Makes these routes require one of the tokens, which is checked before the body is read.
pub(crate) fn require<S>(keys: &Keys, routes: OpenApiRouter<S>) -> OpenApiRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    with_problems(routes, &[Code::Unauthorized])
        .route_layer(from_fn_with_state(keys.clone(), check))
}

async fn check(State(keys): State<Keys>, request: Request, next: Next) -> Response {
    match bearer(request.headers()) {
        Some(token) if keys.admit(token) => next.run(request).await,
        _ => no_token().into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Keys, Secrets};

    #[test]
    fn each_token_is_admitted_and_nothing_else_is() {
        let keys = Keys::new(&Secrets::new(["first-bearer-token", "second-bearer-token"])).unwrap();
        assert!(keys.admit(b"first-bearer-token") && keys.admit(b"second-bearer-token"));
        for other in [
            &b""[..],
            b"first-bearer-toke",
            b"first-bearer-token ",
            b"first-bearer-token,second-bearer-token",
        ] {
            assert!(!keys.admit(other));
        }
        assert!(!Keys::new(&Secrets::default()).unwrap().admit(b""));
        assert!(!format!("{keys:?}").contains("first"));
    }
}
