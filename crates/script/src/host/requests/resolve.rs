//! Turns a stored request into the one that is sent: with secrets, credentials and a signature.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sendoff_core::time::Clock;
use sendoff_core::{Headers, Limits, Message};
use url::form_urlencoded::byte_serialize;
use url::{Position, Url};

use crate::request::{Basic, Escape, Sign, StoredRequest, component, escape_between};
use crate::secret::{self, Reference};

/// What a request's placeholders stand for.
pub(super) type Values = BTreeMap<Reference, String>;

/// Bounds the work of escaping, which reads a whole text for each secret in it.
const EXAMINED_BYTES_MAX: usize = 64 << 20;

pub(super) struct Resolved {
    pub(super) url: String,
    pub(super) message: Message,
    /// The escaped secrets and Basic credentials, as a partner might echo them.
    pub(super) encoded: Vec<String>,
}

/// Replaces a request's placeholders.
struct Filler<'a> {
    nonce: &'a str,
    values: &'a Values,
    encoded: Vec<String>,
    examined: usize,
}

impl Filler<'_> {
    fn value(&self, reference: &Reference) -> Result<String, String> {
        Ok(self.values.get(reference).ok_or("the request refers to an unknown login")?.clone())
    }

    fn verbatim(&self, text: &str) -> Result<String, String> {
        let filled = secret::expand(text.as_bytes(), self.nonce, |one| self.value(&one))?;
        Ok(String::from_utf8_lossy(&filled).into_owned())
    }

    /// Escapes each value for its place. With `is_ascii`, the result must be printable ASCII.
    fn escaped<'t>(
        &mut self,
        text: &'t [u8],
        declared: Escape,
        is_ascii: bool,
    ) -> Result<Cow<'t, [u8]>, String> {
        secret::expand_at(text, self.nonce, |reference, place| {
            let value = self.value(&reference)?;
            // No format escapes such a value.
            if component(value.as_bytes()) == value {
                return Ok(value);
            }
            let refuse = |why: &str| match &reference {
                Reference::Secret(name) => format!("the secret {name} {why}"),
                Reference::Login(_) => format!("the login's token {why}"),
            };
            self.examined += text.len();
            if self.examined > EXAMINED_BYTES_MAX {
                return Err(refuse("is one of too many in a request of this size"));
            }
            let [before, after] =
                [&text[..place.start], &text[place.end..]].map(String::from_utf8_lossy);
            let escaped = escape_between(declared, &before, &after, &value).map_err(refuse)?;
            if is_ascii && escaped.contains(|c| !matches!(c, ' '..='~')) {
                return Err(refuse(
                    "must be printable ASCII in a header, or in a body that is not UTF-8",
                ));
            }
            self.encoded.push(escaped.clone());
            Ok(escaped)
        })
    }

    fn text(&mut self, text: &str, declared: Escape) -> Result<String, String> {
        Ok(String::from_utf8_lossy(&self.escaped(text.as_bytes(), declared, true)?).into_owned())
    }

    fn header(&mut self, name: &str, value: &str) -> Result<String, String> {
        let filled = self.text(value, Escape::Verbatim)?;
        // The client would percent-encode the whole value, and so alter the secret.
        if filled != value
            && (filled.trim() != filled || filled.contains(|c| !matches!(c, ' '..='~')))
        {
            let rule = "must be printable ASCII, with no space at either end";
            return Err(format!("the header {name} has a secret, so it {rule}"));
        }
        Ok(filled)
    }

    fn basic(&mut self, basic: &Basic) -> Result<String, String> {
        let mut parts = [self.verbatim(&basic.user)?, self.verbatim(&basic.password)?];
        if basic.form_encoded {
            parts = parts.map(|part| byte_serialize(part.as_bytes()).collect());
        }
        if parts[0].contains(':') {
            return Err("basic: the user cannot contain a colon".to_owned());
        }
        let encoded = BASE64_STANDARD.encode(parts.join(":"));
        self.encoded.push(encoded.clone());
        Ok(format!("Basic {encoded}"))
    }
}

/// Errors quote no value.
pub(super) fn resolve(
    request: &StoredRequest,
    stored: &Message,
    id: &str,
    values: &Values,
) -> Result<Resolved, String> {
    let nonce = request.options.nonce.as_str();
    let mut filler = Filler { nonce, values, encoded: Vec::new(), examined: 0 };
    let url = if nonce.is_empty() {
        request.url.clone()
    } else {
        // The origin has been checked against the allowed hosts, so nothing is filled in there.
        let url = Url::parse(&request.url).map_err(|_| "invalid URL")?;
        let path = filler.text(url.path(), Escape::Path)?;
        let query =
            filler.text(&url[Position::AfterPath..Position::AfterQuery], Escape::Component)?;
        format!("{}{path}{query}", &url[..Position::BeforePath])
    };
    let content_type = request.header("content-type").unwrap_or_default().to_ascii_lowercase();
    let is_ascii =
        content_type.contains("charset=") && !content_type.replace('-', "").contains("utf8");
    let body =
        match filler.escaped(&request.body, Escape::of_content_type(&content_type), is_ascii)? {
            Cow::Borrowed(_) => request.body.clone(),
            Cow::Owned(body) => body.into(),
        };
    let mut headers = Headers::new();
    for (name, value) in &request.headers {
        headers.set(name, filler.header(name, value)?);
    }
    if let Some(basic) = &request.options.basic {
        headers.set("authorization", filler.basic(basic)?);
    }
    if let Some(Sign { secret, scheme }) = &request.options.sign {
        // The `webhook-id` header. The source's dot is the only character that it encodes.
        let webhook_id = stored.dedup_id().replace('.', "%2E");
        let secret = filler.verbatim(secret)?;
        for (name, value) in scheme.sign(&secret, &webhook_id, &body, Clock::system().now())? {
            headers.set(name, value);
        }
    }
    let message = Message::builder(stored.source(), stored.topic()).id(id);
    let message = message.headers(headers).body(body).limits(Limits::UNBOUNDED).build();
    Ok(Resolved {
        url,
        message: message.map_err(|error| error.to_string())?,
        encoded: filler.encoded,
    })
}
