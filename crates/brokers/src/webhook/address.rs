//! Parses `https://[user:password@]host[:port]/path[?query]`.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::Uri;
use hyper::header::{HeaderValue, InvalidHeaderValue};
use hyper::http::uri::InvalidUri;
use sendoff_core::{Error, Result};
use sha2::{Digest, Sha256};
use url::{Position, Url};

use crate::percent;

const EXAMPLE: &str = "example: https://shop.example/hooks/orders";

/// A webhook's URL.
///
/// `Display` and `Debug` show only its origin, and a short hash of its path and query.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookAddress {
    url: Url,
    authorization: Option<HeaderValue>,
}

impl WebhookAddress {
    /// Parses a URL.
    ///
    /// ```
    /// use sendoff_brokers::webhook::WebhookAddress;
    /// let address = WebhookAddress::parse("https://me:hush@shop.example/hooks?key=hush")?;
    /// assert_eq!(address.to_string(), "https://shop.example/***17fdad");
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] with the reason and an example. The URL is not quoted.
    pub fn parse(text: &str) -> Result<Self> {
        if !text.starts_with("https://") && !text.starts_with("http://") {
            return Err(refused("it does not begin with https:// or http://"));
        }
        if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Err(refused("whitespace and control characters must be percent-encoded"));
        }
        if text.contains('#') {
            return Err(refused("a `#` has to be percent-encoded (%23): fragments are not sent"));
        }
        let mut url = Url::parse(text).map_err(|error| refused(error.to_string()))?;
        if url.host().is_none() || url.port() == Some(0) {
            return Err(refused("no host, or port 0"));
        }
        if path_and_query(&url).is_err() || host_and_port(&url).is_err() {
            return Err(refused("special characters must be percent-encoded"));
        }
        let authorization = authorization(&url)?;
        // Neither can fail for a URL with a host.
        if url.set_username("").is_err() || url.set_password(None).is_err() {
            return Err(refused("no host"));
        }
        Ok(Self { url, authorization })
    }

    /// Returns the URL without the user and password.
    pub(super) fn url(&self) -> &Url {
        &self.url
    }

    /// Returns the `authorization` header value, which is marked as sensitive.
    pub(super) fn authorization(&self) -> Option<&HeaderValue> {
        self.authorization.as_ref()
    }
}

/// Builds a Basic `authorization` header value if the URL has credentials.
fn authorization(url: &Url) -> Result<Option<HeaderValue>> {
    if url.username().is_empty() && url.password().is_none() {
        return Ok(None);
    }
    let decoded = |part: &str| {
        percent::decode(part)
            .map(std::borrow::Cow::into_owned)
            .ok_or_else(|| refused("invalid percent-encoding in the user or password"))
    };
    let user = decoded(url.username())?;
    if user.contains(':') {
        return Err(refused("the user name cannot contain `:`"));
    }
    let password = decoded(url.password().unwrap_or_default())?;
    let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
    let mut value = HeaderValue::try_from(format!("Basic {encoded}"))
        .map_err(|_| refused("the user or password is not valid in an HTTP header"))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

/// Returns the request target for the request line.
pub(super) fn path_and_query(url: &Url) -> std::result::Result<Uri, InvalidUri> {
    Uri::try_from(&url[Position::BeforePath..Position::AfterQuery])
}

/// Returns the `host` header value.
pub(super) fn host_and_port(url: &Url) -> std::result::Result<HeaderValue, InvalidHeaderValue> {
    HeaderValue::try_from(&url[Position::BeforeHost..Position::AfterPort])
}

/// Formats a URL for logs and errors. Any part of a path or query may be a secret, so a hash replaces
/// them. It tells two webhooks apart, and is too short to reveal a random token.
pub(super) fn shown(url: &Url) -> String {
    const HASH_BYTES: usize = 3;

    match &url[Position::BeforePath..Position::AfterQuery] {
        "/" => format!("{}/", origin(url)),
        hidden => {
            format!("{}/***{}", origin(url), hex::encode(&Sha256::digest(hidden)[..HASH_BYTES]))
        }
    }
}

/// Scheme, host and port.
pub(super) fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

impl fmt::Display for WebhookAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.url))
    }
}

impl fmt::Debug for WebhookAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WebhookAddress({self})")
    }
}

fn refused(reason: impl Into<String>) -> Error {
    Error::invalid("reading a webhook URL", reason).advice(EXAMPLE)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sendoff_core::ErrorKind;

    use super::WebhookAddress;

    #[test]
    fn an_address_is_shown_without_its_secrets() {
        for (url, shown) in [
            ("https://h", "https://h/"),
            ("http://h:80/a", "http://h/***6a50dc"),
            ("https://h:8443/a/b", "https://h:8443/***662b7b"),
            ("https://me:hush@h/a?key=hush", "https://h/***d82419"),
            ("https://hush@h/", "https://h/"),
            ("https://h/hush", "https://h/***1eba81"),
            ("https://h?hush", "https://h/***53f2df"),
            ("http://[::1]:8080/", "http://[::1]:8080/"),
            ("http://0x7f.1/", "http://127.0.0.1/"),
        ] {
            let address = WebhookAddress::parse(url).unwrap();
            assert_eq!(address.to_string(), shown);
            assert!(!format!("{address:?}").contains("hush"), "{address:?}");
        }
    }

    #[test]
    fn user_and_password_become_basic_authorization() {
        let address = WebhookAddress::parse("https://me:h%40sh@h/").unwrap();
        let value = address.authorization().unwrap();
        assert_eq!(value.to_str().unwrap(), "Basic bWU6aEBzaA==");
        assert!(value.is_sensitive());
        assert!(WebhookAddress::parse("https://h/").unwrap().authorization().is_none());
    }

    #[test]
    fn a_malformed_url_is_refused_without_being_quoted() {
        for url in [
            "hush",
            "https:hush.example/",
            "https://",
            "https://:80/hush",
            "https://hush:0/",
            "https://h:99999/hush",
            "https://h/hush#a",
            "https://h/hu sh",
            "https://h/hush\r\nx: y",
            "https://me:hush%@h/",
            "https://%3Ahush:x@h/",
            "ftp://hush/",
        ] {
            let error = WebhookAddress::parse(url).expect_err(url);
            assert_eq!(error.kind(), ErrorKind::Invalid, "{url}");
            let text = error.to_string();
            assert!(!text.contains("hush"), "{text}");
            assert!(text.contains("example: https://"), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn any_text_is_an_address_or_refused(text in "(https?://)?[ -~]{0,40}|\\PC{0,20}") {
            if let Ok(address) = WebhookAddress::parse(&text) {
                prop_assert!(super::path_and_query(address.url()).is_ok());
                // What is shown is an address itself.
                prop_assert!(WebhookAddress::parse(&address.to_string()).is_ok(), "{}", address);
            }
        }

        #[test]
        fn user_password_and_query_are_never_shown(
            user in "[a-z%@:/ ]{0,6}", password in "[ -~]{0,8}", query in "[ -~]{0,8}",
        ) {
            let encode = |text: &str| crate::percent::encode(text, |c| !c.is_ascii_alphanumeric()).into_owned();
            let url = format!("https://{}Q9:{}Q9@h/p?{}Q9", encode(&user), encode(&password), encode(&query));
            if let Ok(address) = WebhookAddress::parse(&url) {
                let shown = address.to_string();
                prop_assert!(shown.starts_with("https://h/***") && !shown.contains("Q9"), "{}", shown);
            }
        }
    }
}
