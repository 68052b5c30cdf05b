//! Authenticates script callbacks from partners that cannot send a bearer token of ours.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sendoff_core::time::Clock;
use sendoff_core::{Error, Result};
use sendoff_script::{Request, Signature};

use crate::auth::{self, Keys, TOKEN_BYTES_MIN};
use crate::problem::{Code, Problem};
use crate::secret::Secrets;
use crate::url;

const OPERATION: &str = "configuring a callback";
const HTTP_METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
/// Anyone can cause a rejection, so each callback logs one at most this often.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The credentials that a script's callback accepts besides bearer tokens; see
/// [`Tenants::callback`](crate::Tenants::callback).
///
/// Each constructor takes several secrets and accepts any of them, which allows rotation.
#[derive(Debug)]
pub struct CallbackAuth {
    method: Method,
    /// The HTTP methods that reach the script.
    pub(crate) http_methods: Vec<String>,
    logged_at: Mutex<Option<Instant>>,
}

#[derive(Debug)]
enum Method {
    Signature(Box<Signature>, Secrets),
    Basic(Keys),
    Query(String, Keys),
    Header(HeaderName, Keys),
}

impl CallbackAuth {
    /// Accepts a request whose body is signed.
    ///
    /// # Errors
    /// If there is no secret, or one does not suit the signature.
    pub fn signature(signature: Signature, secrets: &[String]) -> Result<Self> {
        let secrets = checked(secrets, 1)?;
        secrets.iter().try_for_each(|secret| signature.check_secret(secret))?;
        Ok(Self::new(Method::Signature(Box::new(signature), Secrets::new(secrets))))
    }

    /// Accepts Basic credentials.
    ///
    /// # Errors
    /// If there is no password, one is empty, or the user has a colon.
    pub fn basic(user: &str, passwords: &[String]) -> Result<Self> {
        if user.contains(':') {
            return Err(Error::invalid(OPERATION, "the user cannot contain a colon"));
        }
        let logins = checked(passwords, 1)?.iter().map(|password| format!("{user}:{password}"));
        Ok(Self::new(Method::Basic(Keys::of(&logins.collect::<Vec<_>>())?)))
    }

    /// Accepts a token in a parameter of the URL's query.
    ///
    /// # Errors
    /// If the name is empty, there is no token, or one is shorter than 16 bytes.
    pub fn query(parameter: &str, tokens: &[String]) -> Result<Self> {
        if parameter.is_empty() {
            return Err(Error::invalid(OPERATION, "the query parameter has no name"));
        }
        let keys = Keys::of(checked(tokens, TOKEN_BYTES_MIN)?)?;
        Ok(Self::new(Method::Query(parameter.to_owned(), keys)))
    }

    /// Accepts a token in a header. In `Authorization` it may follow `Bearer`.
    ///
    /// # Errors
    /// If the name is invalid, there is no token, or one is shorter than 16 bytes.
    pub fn header(name: &str, tokens: &[String]) -> Result<Self> {
        let name = name.parse().map_err(|_| Error::invalid(OPERATION, "invalid header name"))?;
        Ok(Self::new(Method::Header(name, Keys::of(checked(tokens, TOKEN_BYTES_MIN)?)?)))
    }

    /// Sets the HTTP methods that reach the script. Default: `POST`.
    ///
    /// # Errors
    /// If there is none, or one is not `GET`, `HEAD`, `POST`, `PUT`, `PATCH`, `DELETE` or `OPTIONS`.
    pub fn methods(self, methods: &[String]) -> Result<Self> {
        if methods.is_empty() || !methods.iter().all(|name| HTTP_METHODS.contains(&name.as_str())) {
            let what = format!("methods must list some of {}", HTTP_METHODS.join(", "));
            return Err(Error::invalid(OPERATION, what));
        }
        Ok(Self { http_methods: methods.to_vec(), ..self })
    }

    fn new(method: Method) -> Self {
        Self { method, http_methods: vec!["POST".to_owned()], logged_at: Mutex::default() }
    }

    /// Checks all that can be checked before the body is read. The error is for the log.
    pub(crate) fn check_head(&self, head: &Parts) -> Result<(), String> {
        let header = |name: &str| head.headers.get(name).map(HeaderValue::as_bytes);
        let (admitted, what) = match &self.method {
            Method::Signature(signature, _) => (
                signature.headers().find_map(header).map(|_| true),
                format!("header {}", signature.header()),
            ),
            Method::Basic(keys) => {
                let login = header("authorization")
                    .and_then(|value| value.split_at_checked("basic ".len()))
                    .filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"basic "))
                    .and_then(|(_, encoded)| BASE64_STANDARD.decode(encoded.trim_ascii()).ok());
                (login.map(|login| keys.admit(&login)), "Basic login".to_owned())
            }
            Method::Query(name, keys) => {
                // A token that is pasted into a URL keeps its plus signs.
                let query = head.uri.query().unwrap_or_default().replace('+', "%2B");
                let found = url::parameters(&query).into_iter().find(|(other, _)| other == name);
                let token = found.and_then(|(_, token)| token);
                (token.map(|token| keys.admit(&token)), format!("query parameter {name}"))
            }
            Method::Header(name, keys) => {
                let bearer = auth::bearer(&head.headers).filter(|_| *name == AUTHORIZATION);
                let token = bearer.or_else(|| header(name.as_str()));
                (token.map(|token| keys.admit(token)), format!("header {name}"))
            }
        };
        match admitted {
            Some(true) => Ok(()),
            Some(false) => Err(format!("the {what} is wrong")),
            None => Err(format!("the {what} is missing")),
        }
    }

    /// Completes [`Self::check_head`].
    pub(crate) fn check_body(&self, head: &Parts, request: &Request) -> Result<(), String> {
        let Method::Signature(signature, secrets) = &self.method else { return Ok(()) };
        // The script's copy lacks this header, which some partners sign in.
        let mut headers = request.headers.clone();
        let authorization = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        headers.extend(authorization.map(|value| (AUTHORIZATION.to_string(), value.to_owned())));
        let verified =
            signature.verify(secrets.all(), &headers, &request.body, Clock::system().now());
        verified.map_err(|error| error.to_string())
    }

    /// Removes the credentials from what the script sees.
    pub fn strip(&self, request: &mut Request) {
        match &self.method {
            Method::Basic(_) => {}
            Method::Signature(signature, _) => {
                request.headers.retain(|name, _| signature.headers().all(|own| own != name));
            }
            Method::Header(name, _) => drop(request.headers.remove(name.as_str())),
            Method::Query(name, _) => {
                let (tokens, rest): (Vec<&str>, Vec<&str>) = (request.query.split('&'))
                    .partition(|part| url::parameters(part).iter().any(|(other, _)| other == name));
                // Proxies repeat the URL in headers such as `X-Original-URI`.
                request
                    .headers
                    .retain(|_, value| !tokens.iter().any(|token| value.contains(token)));
                request.query = rest.join("&");
            }
        }
    }

    /// Logs why a request was rejected, and returns a response that does not say.
    pub(crate) fn reject(&self, tenant: &str, script: &str, reason: &str) -> Response {
        let mut logged_at = self.logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged_at = Some(Instant::now());
            let script = &script[..script.floor_char_boundary(64)];
            tracing::warn!(tenant, script, reason, "a callback was rejected");
        }
        let mut response = unauthorized().into_response();
        if matches!(self.method, Method::Basic(_)) {
            // Many clients send their login only when challenged.
            let challenge = HeaderValue::from_static("Basic realm=\"sendoff\", charset=\"UTF-8\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// The response to missing or wrong credentials, whether or not the callback exists.
pub(crate) fn unauthorized() -> Problem {
    let what = "send the header `Authorization: Bearer TOKEN`, or this callback's own credentials";
    Problem::new(Code::Unauthorized, what)
}

fn checked(secrets: &[String], bytes_min: usize) -> Result<&[String]> {
    if secrets.is_empty() {
        return Err(Error::invalid(OPERATION, "it has no secret"));
    }
    Secrets::new(secrets).checked("secret", bytes_min)?;
    Ok(secrets)
}
