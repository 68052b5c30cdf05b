//! Receiver-specific settings: credentials, fixed headers, a content type and a proxy.

use std::fmt;
use std::path::PathBuf;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use sendoff_core::{Error, Result};

use super::address::WebhookAddress;
use super::headers::is_reserved;

/// Reserved headers that the configuration may set, although messages may not.
const CONFIGURABLE: [&str; 3] = ["authorization", "cookie", "user-agent"];

/// Optional settings for [`WebhookPublisher::with_extras`](super::WebhookPublisher::with_extras).
///
/// Headers and the client certificate go to the target's origin only, never to another one that it
/// redirects to. Errors and `Debug` show no values.
#[derive(Clone, Default)]
pub struct WebhookExtras {
    pub(super) headers: HeaderMap,
    pub(super) content_type: Option<HeaderValue>,
    pub(super) client_certificate: Option<(PathBuf, PathBuf)>,
    pub(super) proxy: Option<WebhookAddress>,
    /// The relay's publish timeout was set explicitly, even if to its default.
    pub(super) keeps_relay_timeout: bool,
    /// The number of concurrent requests follows the receiver's pace.
    pub(super) is_paced: bool,
}

impl WebhookExtras {
    /// Sends `Authorization: Bearer TOKEN`.
    ///
    /// # Errors
    /// The token is not visible ASCII, or the header is already set.
    pub fn bearer_token(self, token: &str) -> Result<Self> {
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid("the token must be visible ASCII, without the word Bearer"));
        }
        self.header("authorization", &format!("Bearer {token}"))
    }

    /// Sends a header with every request, replacing a message's header of that name.
    ///
    /// # Errors
    /// The header is malformed, reserved or already set.
    pub fn header(mut self, name: &str, value: &str) -> Result<Self> {
        let name = HeaderName::try_from(name).map_err(|_| invalid("invalid header name"))?;
        if is_reserved(name.as_str()) && !CONFIGURABLE.contains(&name.as_str()) {
            return Err(invalid("headers that frame, route or sign a request cannot be set"));
        }
        let mut value = header_value(value)?;
        value.set_sensitive(true);
        match self.headers.try_insert(name, value) {
            Ok(None) => Ok(self),
            Ok(Some(_)) => Err(invalid("a header is set twice; a bearer token sets Authorization")),
            Err(_) => Err(invalid("too many headers")),
        }
    }

    /// Adds a [header](Self::header) for each `Name: value` line.
    ///
    /// # Errors
    /// A line has no colon, or its header is invalid.
    pub fn header_lines(self, lines: &str) -> Result<Self> {
        lines.lines().filter(|line| !line.trim().is_empty()).try_fold(self, |extras, line| {
            let header = line.split_once(':');
            let (name, value) =
                header.ok_or_else(|| invalid("write one `Name: value` per line"))?;
            extras.header(name.trim(), value)
        })
    }

    /// Sets the content type of messages that have none.
    ///
    /// # Errors
    /// It is not a media type.
    pub fn content_type(self, media_type: &str) -> Result<Self> {
        if !media_type.contains('/') {
            return Err(invalid("write a media type such as application/json"));
        }
        Ok(Self { content_type: Some(header_value(media_type)?), ..self })
    }

    /// Presents a TLS client certificate. Both files are PEM, and may be the same file.
    #[must_use]
    pub fn client_certificate(self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { client_certificate: Some((chain.into(), key.into())), ..self }
    }

    /// Connects through the proxy at `http://[user:password@]host[:port]`.
    ///
    /// # Errors
    /// The URL has another form.
    pub fn proxy(self, url: &str) -> Result<Self> {
        let proxy = WebhookAddress::parse(url).ok().filter(|proxy| {
            let url = proxy.url();
            url.scheme() == "http" && url.path() == "/" && url.query().is_none()
        });
        let proxy =
            proxy.ok_or_else(|| invalid("write the proxy as http://[user:password@]host:port"))?;
        Ok(Self { proxy: Some(proxy), ..self })
    }
}

fn header_value(text: &str) -> Result<HeaderValue> {
    let value = HeaderValue::try_from(text.trim()).ok().filter(|_| text.is_ascii());
    value.ok_or_else(|| invalid("a header value must be printable ASCII"))
}

fn invalid(detail: &str) -> Error {
    Error::invalid("preparing a webhook", detail)
}

impl fmt::Debug for WebhookExtras {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookExtras")
            .field("headers", &self.headers.len())
            .finish_non_exhaustive()
    }
}
