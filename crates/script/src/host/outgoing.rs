//! The interface through which the embedding program sends scripts' HTTP requests.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::{Message, PublishError};

/// Sends the requests of scripts.
#[async_trait]
pub trait Outgoing: fmt::Debug + Send + Sync + 'static {
    /// Posts a message's body and headers to a URL. Private addresses are allowed only if `private`
    /// is true. The host calls it only through the default [`Outgoing::send`].
    ///
    /// # Errors
    /// A [`PublishError`] whose class decides whether the request is retried.
    async fn post(&self, url: &str, private: bool, message: &Message) -> Result<(), PublishError>;

    /// Sends a request once and returns the response, whatever its status. It must not follow
    /// redirects. The default supports only a POST whose response is not needed.
    ///
    /// # Errors
    /// If there is no response. The error's class decides whether the request is retried.
    async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, PublishError> {
        if request.method != "POST" || request.response_bytes_max.is_some() {
            let what = "this program's Outgoing implements only `post`; implement `send`";
            return Err(PublishError::permanent(what));
        }
        self.post(&request.url, request.private, &request.message).await?;
        Ok(HttpResponse::new(204))
    }
}

/// A request that is ready to be sent. It may contain secrets, so `Debug` shows only the method.
#[non_exhaustive]
pub struct HttpRequest {
    /// The method, in upper case.
    pub method: String,
    /// The URL.
    pub url: String,
    /// Whether the host may have a private address.
    pub private: bool,
    /// The headers and body, and the id by which a receiver deduplicates.
    pub message: Message,
    /// How much of the response body to read. With `None`, an excerpt for errors is enough.
    pub response_bytes_max: Option<usize>,
    /// The time left for the whole exchange.
    pub timeout: Duration,
}

impl fmt::Debug for HttpRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpRequest").field("method", &self.method).finish_non_exhaustive()
    }
}

/// A response. It may contain secrets, so `Debug` shows only the status.
#[non_exhaustive]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The headers by lowercase name. Repeated headers are joined with commas.
    pub headers: BTreeMap<String, String>,
    /// The body, or its beginning. The host undoes its `Content-Encoding`.
    pub body: Vec<u8>,
    /// Whether the body was too large or ended early.
    pub truncated: bool,
    /// Why the body is incomplete, as the host has determined.
    pub(super) flaw: Option<Flaw>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Flaw {
    TooLarge,
    TimedOut,
    EndedEarly,
    Undecodable,
    HidesSecret,
}

impl HttpResponse {
    /// Creates a response without headers or a body.
    #[must_use]
    pub fn new(status: u16) -> Self {
        Self { status, headers: BTreeMap::new(), body: Vec::new(), truncated: false, flaw: None }
    }

    pub(super) fn drop_body(&mut self, flaw: Flaw) {
        (self.body, self.truncated, self.flaw) = (Vec::new(), true, Some(flaw));
    }
}

impl fmt::Debug for HttpResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpResponse").field("status", &self.status).finish_non_exhaustive()
    }
}
