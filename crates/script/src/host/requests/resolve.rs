//! Turns a stored request into the one that is sent: with secrets, credentials and a signature.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sendoff_core::time::Clock;
use sendoff_core::{Headers, Limits, Message};
use url::{Position, Url};

use crate::request::{Basic, Escape, Sign, StoredRequest};
use crate::secret::{self, Reference};

/// What a request's placeholders stand for.
pub(super) type Values = BTreeMap<Reference, String>;

pub(super) struct Resolved {
    pub(super) url: String,
    pub(super) message: Message,
    /// The Base64 form of its Basic credentials.
    pub(super) basic: Option<String>,
}

/// Errors quote no value.
pub(super) fn resolve(
    request: &StoredRequest,
    stored: &Message,
    id: &str,
    values: &Values,
) -> Result<Resolved, String> {
    let nonce = request.options.nonce.as_str();
    let value = |reference: Reference, escape: Escape| -> Result<String, String> {
        Ok(escape.apply(values.get(&reference).ok_or("the request refers to an unknown login")?))
    };
    let text = |text: &str, escape: Escape| -> Result<String, String> {
        let filled = secret::expand(text.as_bytes(), nonce, |reference| value(reference, escape))?;
        Ok(String::from_utf8_lossy(&filled).into_owned())
    };
    let url = if nonce.is_empty() {
        request.url.clone()
    } else {
        // The origin has been checked against the allowed hosts, so nothing is filled in there.
        let url = Url::parse(&request.url).map_err(|_| "invalid URL")?;
        let path = text(url.path(), Escape::Path)?;
        let query = text(&url[Position::AfterPath..Position::AfterQuery], Escape::Component)?;
        format!("{}{path}{query}", &url[..Position::BeforePath])
    };
    let escape = Escape::of_content_type(request.header("content-type").unwrap_or_default());
    let body = match secret::expand(&request.body, nonce, |reference| value(reference, escape))? {
        Cow::Borrowed(_) => request.body.clone(),
        Cow::Owned(body) => body.into(),
    };
    let mut headers = Headers::new();
    for (name, value) in &request.headers {
        headers.set(name, text(value, Escape::Verbatim)?);
    }
    let mut basic = None;
    if let Some(Basic { user, password }) = &request.options.basic {
        let encoded =
            BASE64_STANDARD.encode(text(&format!("{user}:{password}"), Escape::Verbatim)?);
        headers.set("authorization", format!("Basic {encoded}"));
        basic = Some(encoded);
    }
    if let Some(Sign { secret, scheme }) = &request.options.sign {
        // The `webhook-id` header. The source's dot is the only character that it encodes.
        let webhook_id = stored.dedup_id().replace('.', "%2E");
        let secret = text(secret, Escape::Verbatim)?;
        for (name, value) in scheme.sign(&secret, &webhook_id, &body, Clock::system().now())? {
            headers.set(name, value);
        }
    }
    let message = Message::builder(stored.source(), stored.topic()).id(id);
    let message = message.headers(headers).body(body).limits(Limits::UNBOUNDED).build();
    Ok(Resolved { url, message: message.map_err(|error| error.to_string())?, basic })
}
