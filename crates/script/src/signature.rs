//! HMAC signatures of HTTP requests: made for scripts' requests, and verified for callbacks.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sendoff_core::Error;
use sendoff_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha1::Sha1;
use sha2::{Sha256, Sha512};

use crate::secret::same;

const STANDARD_WEBHOOKS: &str = "standard-webhooks";
const ID_HEADER: &str = "webhook-id";
const TOLERANCE_S: u32 = 300;
/// Maximum signatures examined in one header.
const CANDIDATES_MAX: usize = 16;

/// How a request is signed. It deserializes from a preset's name, such as `"github"`, or from a
/// table with `header` and optionally `algorithm`, `encoding`, `prefix`, `payload`,
/// `timestamp_header`, `timestamp_prefix` and `tolerance_s`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub struct Signature {
    written: Value,
    scheme: Scheme,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Scheme {
    header: String,
    #[serde(default)]
    algorithm: Algorithm,
    #[serde(default)]
    encoding: Encoding,
    #[serde(default)]
    prefix: String,
    payload: Option<String>,
    timestamp_header: Option<String>,
    /// Introduces the timestamp inside the signature's own header.
    timestamp_prefix: Option<String>,
    tolerance_s: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Algorithm {
    Sha1,
    #[default]
    Sha256,
    Sha512,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Hex,
    Base64,
}

fn preset(name: &str) -> Option<Value> {
    Some(match name {
        "github" => json!({ "header": "x-hub-signature-256", "prefix": "sha256=" }),
        "shopify" => json!({ "header": "x-shopify-hmac-sha256", "encoding": "base64" }),
        "slack" => json!({
            "header": "x-slack-signature", "prefix": "v0=",
            "timestamp_header": "x-slack-request-timestamp", "payload": "v0:{timestamp}:{body}",
        }),
        "stripe" => {
            json!({ "header": "stripe-signature", "prefix": "v1=", "timestamp_prefix": "t=" })
        }
        STANDARD_WEBHOOKS => json!({
            "header": "webhook-signature", "prefix": "v1,", "encoding": "base64",
            "timestamp_header": "webhook-timestamp", "payload": "{id}.{timestamp}.{body}",
        }),
        _ => return None,
    })
}

impl TryFrom<Value> for Signature {
    type Error = String;

    fn try_from(written: Value) -> Result<Self, String> {
        let table = match &written {
            Value::String(name) => preset(name),
            table => table.is_object().then(|| table.clone()),
        };
        let table = table.ok_or(
            "a signature is github, shopify, slack, stripe, standard-webhooks or a table with a header",
        )?;
        let mut scheme =
            Scheme::deserialize(table).map_err(|error| format!("signature: {error}"))?;
        scheme.header.make_ascii_lowercase();
        scheme.timestamp_header = scheme.timestamp_header.map(|name| name.to_ascii_lowercase());
        scheme.check().map_err(|why| format!("signature: {why}"))?;
        Ok(Self { written, scheme })
    }
}

impl From<Signature> for Value {
    fn from(signature: Signature) -> Self {
        signature.written
    }
}

impl Scheme {
    fn has_timestamp(&self) -> bool {
        self.timestamp_header.is_some() || self.timestamp_prefix.is_some()
    }

    fn payload(&self) -> &str {
        let default = if self.has_timestamp() { "{timestamp}.{body}" } else { "{body}" };
        self.payload.as_deref().unwrap_or(default)
    }

    fn header_names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.header.as_str()).chain(self.timestamp_header.as_deref())
    }

    fn check(&self) -> Result<(), &'static str> {
        let payload = self.payload();
        let literal = payload.replace("{body}", "").replace("{timestamp}", "").replace("{id}", "");
        let mut prefixes = self.timestamp_prefix.iter().chain([&self.prefix]);
        if !self.header_names().all(is_header_name) {
            Err("invalid header name")
        } else if prefixes.any(|prefix| prefix.contains(|c| !matches!(c, ' '..='~'))) {
            Err("a prefix must be printable ASCII")
        } else if payload.matches("{body}").count() != 1 || literal.contains('{') {
            Err("payload must have {body} once, and no fields but {timestamp} and {id}")
        } else if self.timestamp_header.is_some() && self.timestamp_prefix.is_some() {
            Err("set timestamp_header or timestamp_prefix, not both")
        } else if self.has_timestamp() != payload.contains("{timestamp}") {
            Err("{timestamp} in payload goes with timestamp_header or timestamp_prefix")
        } else if self.tolerance_s.is_some_and(|seconds| seconds == 0 || !self.has_timestamp()) {
            Err("tolerance_s must be at least 1, and needs timestamp_header or timestamp_prefix")
        } else {
            Ok(())
        }
    }
}

impl Signature {
    /// Returns the lowercase name of the header that carries the signature.
    #[must_use]
    pub fn header(&self) -> &str {
        &self.scheme.header
    }

    /// Returns [`Self::header`], and any other header in which the same senders put a signature.
    pub fn headers(&self) -> impl Iterator<Item = &str> {
        let other = match self.written.as_str() {
            Some("github") => Some("x-hub-signature"),
            Some(STANDARD_WEBHOOKS) => Some("svix-signature"),
            _ => None,
        };
        std::iter::once(self.header()).chain(other)
    }

    /// Returns the names of all headers that signing sets.
    pub(crate) fn header_names(&self) -> impl Iterator<Item = &str> {
        self.scheme.header_names()
    }

    /// Checks that a secret can be used as this signature's key.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`], without quoting the secret.
    pub fn check_secret(&self, secret: &str) -> sendoff_core::Result<()> {
        self.key(secret).map(drop).map_err(|why| Error::invalid("checking a signing secret", why))
    }

    /// Checks that a request was signed with one of `secrets`. Header names are lowercase.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] with the reason, which quotes nothing of the request.
    pub fn verify(
        &self,
        secrets: &[String],
        headers: &BTreeMap<String, String>,
        body: &[u8],
        now: Timestamp,
    ) -> sendoff_core::Result<()> {
        let wrong = |why: &str| Error::invalid("verifying a signature", why);
        // Svix sends Standard Webhooks under its own prefix.
        let is_svix = self.written == STANDARD_WEBHOOKS && !headers.contains_key(self.header());
        let header = |name: &str| {
            let name = if is_svix { name.replace("webhook-", "svix-") } else { name.to_owned() };
            headers.get(&name).map_or("", String::as_str)
        };
        let scheme = &self.scheme;
        let value = header(&scheme.header);
        let timestamp = match (&scheme.timestamp_header, &scheme.timestamp_prefix) {
            (Some(name), _) => header(name),
            (None, Some(prefix)) => fields(value, prefix).next().unwrap_or_default(),
            (None, None) => "",
        };
        if scheme.has_timestamp() {
            let sent: i64 = timestamp.parse().map_err(|_| wrong("it has no timestamp"))?;
            if sent.abs_diff(now.as_second()) > scheme.tolerance_s.unwrap_or(TOLERANCE_S).into() {
                return Err(wrong("its timestamp is outside the tolerance; check both clocks"));
            }
        }
        let mut matches = false;
        for secret in secrets {
            let expected =
                self.digest(secret, header(ID_HEADER), timestamp, body).map_err(wrong)?;
            for given in fields(value, &scheme.prefix) {
                matches |= match scheme.encoding {
                    Encoding::Hex => {
                        same(given.to_ascii_lowercase().as_bytes(), expected.as_bytes())
                    }
                    Encoding::Base64 => same(given.as_bytes(), expected.as_bytes()),
                };
            }
        }
        if matches { Ok(()) } else { Err(wrong("it matches none of the secrets")) }
    }

    /// Returns the headers that sign a request whose `webhook-id` is `id`.
    pub(crate) fn sign(
        &self,
        secret: &str,
        id: &str,
        body: &[u8],
        now: Timestamp,
    ) -> Result<Vec<(String, String)>, &'static str> {
        let (scheme, timestamp) = (&self.scheme, now.as_second().to_string());
        let mut value = format!("{}{}", scheme.prefix, self.digest(secret, id, &timestamp, body)?);
        if let Some(prefix) = &scheme.timestamp_prefix {
            value = format!("{prefix}{timestamp},{value}");
        }
        let mut headers = vec![(scheme.header.clone(), value)];
        headers.extend(scheme.timestamp_header.clone().map(|name| (name, timestamp)));
        Ok(headers)
    }

    fn key(&self, secret: &str) -> Result<Vec<u8>, &'static str> {
        // Stripe's secrets also begin with `whsec_`, but are used as they are.
        if self.written != STANDARD_WEBHOOKS {
            return Ok(secret.as_bytes().to_vec());
        }
        let key = BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret));
        key.ok().filter(|key| !key.is_empty()).ok_or("the secret must be whsec_ followed by Base64")
    }

    fn digest(
        &self,
        secret: &str,
        id: &str,
        timestamp: &str,
        body: &[u8],
    ) -> Result<String, &'static str> {
        let fill = |text: &str| text.replace("{timestamp}", timestamp).replace("{id}", id);
        let (before, after) = self.scheme.payload().split_once("{body}").unwrap_or_default();
        let (key, before, after) = (self.key(secret)?, fill(before), fill(after));
        let parts = [before.as_bytes(), body, after.as_bytes()];
        let digest = match self.scheme.algorithm {
            Algorithm::Sha1 => mac::<Hmac<Sha1>>(&key, parts),
            Algorithm::Sha256 => mac::<Hmac<Sha256>>(&key, parts),
            Algorithm::Sha512 => mac::<Hmac<Sha512>>(&key, parts),
        }?;
        Ok(match self.scheme.encoding {
            Encoding::Hex => hex::encode(digest),
            Encoding::Base64 => BASE64_STANDARD.encode(digest),
        })
    }
}

fn mac<M: Mac + KeyInit>(key: &[u8], parts: [&[u8]; 3]) -> Result<Vec<u8>, &'static str> {
    let mut mac = <M as KeyInit>::new_from_slice(key).map_err(|_| "invalid key length")?;
    for part in parts {
        Mac::update(&mut mac, part);
    }
    Ok(mac.finalize().into_bytes().to_vec())
}

/// Returns what follows `prefix` in a list such as `t=1,v1=a,v1=b` or `v1,a v1,b`.
fn fields<'a>(value: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    const SEPARATORS: [char; 3] = [',', ';', ' '];
    std::iter::once(0)
        .chain(value.match_indices(SEPARATORS).map(|(at, _)| at + 1))
        .filter_map(move |at| value[at..].strip_prefix(prefix)?.split(SEPARATORS).next())
        .take(CANDIDATES_MAX)
}

/// Whether `name` is a token, as HTTP requires of a header's name.
pub(crate) fn is_header_name(name: &str) -> bool {
    let valid = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    (1..=256).contains(&name.len()) && name.chars().all(valid)
}
