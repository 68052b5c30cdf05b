//! Refuses, at the call, a request that could not be sent as written.

use std::collections::BTreeSet;

use crate::failure::{Code, HostError};
use crate::request::{StoredRequest, check_url};
use crate::secret::{MASK, Reference, has_stale_placeholder};
use crate::signature::is_header_name;
use crate::tenant::Tenant;

/// Headers that frame or route a request, or say who sent it.
const RESERVED: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "forwarded",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "webhook-id",
    "x-real-ip",
];
const RESERVED_PREFIXES: [&str; 3] = ["proxy-", "sendoff-", "x-forwarded-"];

const MASKED_URL: &str = "the URL has ***, which masks a secret in a response; put the secret's \
                          placeholder there, or write an asterisk as %2A";

/// Returns a warning about text that is sent, but probably not as it was meant.
pub(super) fn warning(request: &StoredRequest) -> Option<&'static str> {
    let is_stale = |text: &[u8]| has_stale_placeholder(text, &request.options.nonce);
    if is_stale(request.url.as_bytes()) || is_stale(&request.body) {
        return Some("a placeholder from another call is sent as text; call native.secret again");
    }
    if request.headers.values().any(|value| value.contains(char::REPLACEMENT_CHARACTER)) {
        return Some("a header's bytes that are not UTF-8 are replaced; use native.base64.encode");
    }
    request.url.contains(MASK).then_some(MASKED_URL)
}

/// Checks the URL and the placeholders, and returns what those stand for.
pub(super) fn references(
    tenant: &Tenant,
    request: &StoredRequest,
) -> Result<BTreeSet<Reference>, HostError> {
    let nonce = request.options.nonce.as_str();
    let url = check_url(&tenant.http_hosts, &request.url)?;
    if !nonce.is_empty() && url.host_str().is_some_and(|host| host.contains(nonce)) {
        return Err(HostError::invalid("the URL's host cannot be a secret"));
    }
    if request.credentials().any(|text| has_stale_placeholder(text.as_bytes(), nonce)) {
        let what = "a placeholder is valid only in the call that made it; call native.secret or \
                    native.http.login again";
        return Err(HostError::invalid(what));
    }
    // A plain POST with such a URL worked in earlier releases.
    if request.url.contains(MASK) && !request.is_plain_post() {
        return Err(HostError::invalid(MASKED_URL));
    }
    let references = request.references().map_err(HostError::invalid)?;
    for reference in &references {
        if let Reference::Secret(name) = reference {
            tenant.secrets.get(name).map_err(|why| HostError::new(Code::Denied, why))?;
        }
    }
    Ok(references)
}

/// Checks that every header can arrive under its name, including those that options add.
pub(super) fn headers(request: &StoredRequest) -> Result<(), String> {
    let basic = request.options.basic.iter().map(|_| "authorization");
    let signed = request.options.sign.iter().flat_map(|sign| sign.scheme.header_names());
    let mut seen = BTreeSet::new();
    for name in request.headers.keys().map(String::as_str).chain(basic).chain(signed) {
        let name = name.to_ascii_lowercase();
        if !is_header_name(&name) {
            return Err(format!(
                "{:?} is not a header name",
                &name[..name.floor_char_boundary(64)]
            ));
        }
        if RESERVED.contains(&name.as_str())
            || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        {
            return Err(format!("the header {name} cannot be set"));
        }
        if let Some(name) = seen.replace(name) {
            return Err(format!("the header {name} is set twice"));
        }
    }
    Ok(())
}
