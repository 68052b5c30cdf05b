//! Shows a stored request to a script's author.

use sendoff_core::Message;
use serde_json::{Map, Value, json};

use super::StoredRequest;
use crate::secret::{self, Reference};
use crate::topic::{self, Kind};

/// Describes a script's HTTP request as a JSON object, with `<secret NAME>` and `<token NUMBER>` in
/// place of secrets. Returns `None` for any other message.
#[must_use]
pub fn describe_request(message: &Message) -> Option<Map<String, Value>> {
    if topic::kind(message).1 != Kind::Request {
        return None;
    }
    let StoredRequest { method, url, headers, body, options } =
        StoredRequest::read(message).ok()?;
    let described = json!({
        "method": method,
        "url": url,
        "headers": headers,
        "body": String::from_utf8_lossy(&body),
        "basic": options.basic,
        "sign": options.sign,
        "logins": Some(&options.logins).filter(|logins| !logins.is_empty()),
        "reply": options.reply,
    });
    let Value::Object(mut fields) = labelled(described, &options.nonce) else { return None };
    fields.retain(|_, value| !value.is_null());
    Some(fields)
}

fn labelled(value: Value, nonce: &str) -> Value {
    match value {
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, labelled(value, nonce))).collect()
        }
        Value::String(text) => {
            let label = |reference| match reference {
                Reference::Secret(name) => Ok(format!("<secret {name}>")),
                Reference::Login(number) => Ok(format!("<token {number}>")),
            };
            let shown = secret::expand(text.as_bytes(), nonce, label);
            String::from_utf8_lossy(shown.as_deref().unwrap_or(text.as_bytes())).into()
        }
        other => other,
    }
}
