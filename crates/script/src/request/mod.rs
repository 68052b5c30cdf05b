//! A script's HTTP request as it is stored in the outbox, with placeholders instead of secrets.
//!
//! A POST without options has only the `sendoff-url` header besides its own.

mod allow;
mod describe;
mod escape;
mod nesting;
mod response;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sendoff_core::{Headers, Message};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::secret::{self, Reference};
use crate::signature::Signature;
use crate::topic;

pub use allow::check_allowed_host;
pub(crate) use allow::check_url;
pub use describe::describe_request;
pub(crate) use escape::{Escape, component};
pub(crate) use nesting::escape_between;
pub(crate) use response::Response;

const METHOD: &str = "sendoff-method";
const OPTIONS: &str = "sendoff-request";

#[derive(Clone)]
pub(crate) struct StoredRequest {
    pub(crate) method: String,
    pub(crate) url: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Bytes,
    pub(crate) options: Options,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Options {
    /// The nonce of the request's placeholders; empty if it has none.
    pub(crate) nonce: String,
    pub(crate) basic: Option<Basic>,
    pub(crate) sign: Option<Sign>,
    /// The logins whose tokens it uses, by number.
    pub(crate) logins: BTreeMap<String, Login>,
    pub(crate) reply: Option<Reply>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Basic {
    pub(crate) user: String,
    #[serde(default)]
    pub(crate) password: String,
    /// Encodes both as in a form, which RFC 6749 asks of OAuth clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) form_encoded: bool,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sign {
    pub(crate) secret: String,
    pub(crate) scheme: Signature,
}

/// The script that receives the outcome.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) script: String,
    pub(crate) context: Option<Box<RawValue>>,
    pub(crate) attempts: u32,
}

/// A POST whose response has a token.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Login {
    pub(crate) url: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
    pub(crate) basic: Option<Basic>,
    pub(crate) token: TokenSource,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TokenSource {
    /// A path of JSON fields, separated by dots.
    Field(String),
    Header(String),
}

impl Login {
    pub(crate) fn request(&self, nonce: &str) -> StoredRequest {
        let basic = self.basic.clone();
        StoredRequest {
            method: "POST".to_owned(),
            url: self.url.clone(),
            headers: self.headers.clone(),
            body: self.body.clone().into(),
            options: Options { nonce: nonce.to_owned(), basic, ..Options::default() },
        }
    }
}

impl StoredRequest {
    pub(crate) fn read(message: &Message) -> Result<Self, String> {
        let header = |name| message.headers().get(name);
        let options = header(OPTIONS).map(serde_json::from_str::<Options>).transpose();
        let own = message.headers().iter();
        let own = own.filter(|(name, _)| ![topic::URL, METHOD, OPTIONS].contains(name));
        Ok(Self {
            method: header(METHOD).unwrap_or("POST").to_owned(),
            url: header(topic::URL).ok_or("the request has no URL")?.to_owned(),
            headers: own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: message.body().clone(),
            options: options.map_err(|_| format!("invalid {OPTIONS} header"))?.unwrap_or_default(),
        })
    }

    /// Returns the headers of the outbox message.
    pub(crate) fn stored_headers(&self) -> Result<Headers, String> {
        let mut headers = Headers::new();
        for (name, value) in &self.headers {
            headers.set(name, value);
        }
        headers.set(topic::URL, &self.url);
        if !self.is_plain_post() {
            headers.set(METHOD, &self.method);
            headers.set(OPTIONS, serde_json::to_string(&self.options).map_err(|e| e.to_string())?);
        }
        Ok(headers)
    }

    pub(crate) fn is_plain_post(&self) -> bool {
        let Options { nonce, basic, sign, reply, .. } = &self.options;
        let has_options = basic.is_some() || sign.is_some() || reply.is_some();
        self.method == "POST" && nonce.is_empty() && !has_options
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the strings that usually carry credentials: all but the URL and the body.
    pub(crate) fn credentials(&self) -> impl Iterator<Item = &String> {
        let basic = self.options.basic.iter().flat_map(|basic| [&basic.user, &basic.password]);
        self.headers.values().chain(basic).chain(self.options.sign.iter().map(|sign| &sign.secret))
    }

    /// Returns what its placeholders stand for.
    pub(crate) fn references(&self) -> Result<BTreeSet<Reference>, String> {
        let mut found = BTreeSet::new();
        let texts = self.credentials().chain([&self.url]).map(String::as_bytes);
        for text in texts.chain([&self.body[..]]) {
            secret::expand(text, &self.options.nonce, |reference| {
                found.insert(reference);
                Ok(String::new())
            })?;
        }
        Ok(found)
    }
}
