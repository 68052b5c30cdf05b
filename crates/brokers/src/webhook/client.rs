//! Sends single HTTP requests whose method, URL and headers a caller chooses.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Method, Request};
use sendoff_core::publisher::PublishClass;
use sendoff_core::time::Clock;
use sendoff_core::{Message, PublishError};
use tokio::time::{Instant, timeout_at};
use url::Url;

use super::address::{host_and_port, origin, path_and_query};
use super::connection::{BODY_BYTES_MAX, BODY_WAIT, Connection, Dial, Failure};
use super::headers::{WEBHOOK_ID, is_reserved, render_with};
use super::publisher::AGENT;
use super::tls::Tls;
use crate::tls::TlsFiles;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Headers that a relayed message may not set, but the author of a request may.
const SETTABLE: [&str; 7] = [
    "authorization",
    "content-encoding",
    "cookie",
    "user-agent",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
];

/// Sends a message as one request, on a connection of its own. Redirects are not followed.
///
/// The request has the headers of a [webhook](crate::webhook), and the message's own keep their
/// names unless they frame or route a request. Errors name only the URL's origin.
#[derive(Default)]
pub struct HttpClient {
    tls: OnceLock<Tls>,
}

/// The limits of one [`HttpClient::send`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct HttpLimits {
    /// The time for the whole exchange.
    pub timeout: Duration,
    /// Whether the host may have a [private](super::Private) address. Default: no.
    pub private: bool,
    /// How much of the response body to read. Default: only what arrives promptly, up to 64 KiB.
    pub body_bytes_max: Option<usize>,
}

impl HttpLimits {
    /// Creates the default limits with a timeout.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, private: false, body_bytes_max: None }
    }
}

/// A response of any status. `Debug` shows only that.
#[non_exhaustive]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The headers by lowercase name. Repeated headers are joined with commas.
    pub headers: BTreeMap<String, String>,
    /// The body, or its beginning.
    pub body: Vec<u8>,
    /// Whether the body was too large, too slow or cut off.
    pub truncated: bool,
}

impl HttpClient {
    /// Sends a request and returns its response.
    ///
    /// # Errors
    /// `Permanent` for an invalid request, `Failed` for a forbidden address or a TLS error,
    /// `Unreachable` if there is no connection, and `Lost` or `TimedOut` if there is no response.
    pub async fn send(
        &self,
        method: &str,
        url: &str,
        message: &Message,
        limits: HttpLimits,
    ) -> Result<HttpResponse, PublishError> {
        let deadline = Instant::now() + limits.timeout;
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| PublishError::permanent("invalid HTTP URL"))?;
        let request = request(method, &url, message)?;
        let dial = Dial {
            tls: if url.scheme() == "https" { Some(self.tls()?) } else { None },
            proxy: None,
            public_only: !limits.private,
            timeout: CONNECT_TIMEOUT.min(limits.timeout),
            one_message: true,
        };
        let mut connection = Connection::open(&url, dial).await?;
        let unknown = |class, why: &str| {
            let detail =
                format!("{}: {why}; it is unknown whether the request arrived", origin(&url));
            PublishError::new(class, detail)
        };
        let response = match timeout_at(deadline, connection.exchange(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(Failure::Lost(why))) => return Err(unknown(PublishClass::Lost, &why)),
            Ok(Err(Failure::Refused(why))) => return Err(dial.refused(&url, why)),
            Ok(Err(Failure::NotSent(_))) => {
                let detail = format!("the connection to {} ended before the request", origin(&url));
                return Err(PublishError::unreachable(detail));
            }
            Err(_) => {
                let why = format!("no response within {:.1?}", limits.timeout);
                return Err(unknown(PublishClass::TimedOut, &why));
            }
        };
        let (status, headers) = (response.status().as_u16(), joined(response.headers()));
        let (bytes_max, deadline) = match limits.body_bytes_max {
            Some(bytes_max) => (bytes_max, deadline),
            None => (BODY_BYTES_MAX, deadline.min(Instant::now() + BODY_WAIT)),
        };
        let mut body = Vec::new();
        let read = timeout_at(deadline, connection.read(response, bytes_max, &mut body)).await;
        Ok(HttpResponse { status, headers, body, truncated: !read.unwrap_or(false) })
    }

    fn tls(&self) -> Result<&Tls, PublishError> {
        if let Some(tls) = self.tls.get() {
            return Ok(tls);
        }
        let tls = Tls::new(TlsFiles { ca: None, client: None });
        let tls = tls.map_err(|error| PublishError::permanent(error.to_string()))?;
        Ok(self.tls.get_or_init(|| tls))
    }
}

fn keeps_name(name: &str) -> bool {
    let is_settable =
        SETTABLE.contains(&name) || name.starts_with("webhook-") && name != WEBHOOK_ID;
    HeaderName::try_from(name).is_ok() && (is_settable || !is_reserved(name))
}

fn request(
    method: &str,
    url: &Url,
    message: &Message,
) -> Result<Request<Full<Bytes>>, PublishError> {
    let (Ok(method), Ok(path), Ok(host)) =
        (Method::try_from(method), path_and_query(url), host_and_port(url))
    else {
        let what = "invalid method, or special characters in the URL are not percent-encoded";
        return Err(PublishError::permanent(what));
    };
    let mut headers = render_with(message, None, keeps_name)?;
    headers.insert(HOST, host);
    headers.entry(USER_AGENT).or_insert(AGENT);
    let now = HeaderValue::from(Clock::system().now().as_second());
    headers.entry(HeaderName::from_static("webhook-timestamp")).or_insert(now);
    let body = message.body().clone();
    if !body.is_empty() || [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
        headers.insert(CONTENT_LENGTH, body.len().into());
    } else if !message.headers().iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type")) {
        headers.remove(CONTENT_TYPE);
    }
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = path;
    *request.headers_mut() = headers;
    Ok(request)
}

fn joined(all: &HeaderMap) -> BTreeMap<String, String> {
    let values = |name: &HeaderName| {
        let values =
            all.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        values.collect::<Vec<_>>().join(", ")
    };
    all.keys().map(|name| (name.to_string(), values(name))).collect()
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClient").finish_non_exhaustive()
    }
}

impl fmt::Debug for HttpResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpResponse").field("status", &self.status).finish_non_exhaustive()
    }
}
