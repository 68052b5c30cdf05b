//! A tenant's secrets, and the placeholders that stand for them in scripts and in the outbox.
//!
//! A placeholder is `secret.NAME.NONCE` or `login.NUMBER.NONCE`. The nonce is random and new for
//! each script call, so text from a partner or a user can never be taken for one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use memchr::memmem;
use sha2::{Digest, Sha256};

/// Maximum size of a secret or token.
pub(crate) const SECRET_BYTES_MAX: usize = 16 << 10;
/// Maximum placeholders in one string, which bounds how much it can grow.
const PLACEHOLDERS_MAX: usize = 100;
const NONCE_BYTES: usize = 32;
/// Enough of a nonce to recognise what is left of an altered placeholder.
const NONCE_START_BYTES: usize = 12;
const ALTERED: &str = "a secret's placeholder was altered; use it unchanged";
/// What replaces a secret in a response.
pub(crate) const MASK: &str = "***";

/// Values by name. `Debug` shows only the names.
#[derive(Clone, Default)]
pub(crate) struct Secrets(pub(crate) BTreeMap<String, String>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Secrets {
    pub(crate) fn get(&self, name: &str) -> Result<&str, String> {
        let shown = &name[..name.floor_char_boundary(64)];
        let missing =
            || format!("this tenant has no secret {shown} (secrets in its configuration)");
        self.0.get(name).map(String::as_str).ok_or_else(missing)
    }
}

/// What a placeholder stands for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reference {
    /// The tenant's secret of this name.
    Secret(String),
    /// The token from the call's login of this number.
    Login(String),
}

impl Reference {
    pub(crate) fn placeholder(&self, nonce: &str) -> String {
        match self {
            Self::Secret(name) => format!("secret.{name}.{nonce}"),
            Self::Login(number) => format!("login.{number}.{nonce}"),
        }
    }

    /// Splits the text before a nonce into the reference at its end and what precedes that.
    fn split(before: &[u8]) -> Option<(&[u8], Self)> {
        let before = before.strip_suffix(b".")?;
        let dot = memchr::memrchr(b'.', before)?;
        let name = std::str::from_utf8(&before[dot + 1..]).ok()?.to_owned();
        match before[..dot].strip_suffix(b"secret") {
            Some(rest) => Some((rest, Self::Secret(name))),
            None => Some((before[..dot].strip_suffix(b"login")?, Self::Login(name))),
        }
    }
}

pub(crate) fn new_nonce() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Replaces each placeholder with its value. An empty nonce means that there are none.
pub(crate) fn expand<'a>(
    text: &'a [u8],
    nonce: &str,
    mut value: impl FnMut(Reference) -> Result<String, String>,
) -> Result<Cow<'a, [u8]>, String> {
    expand_at(text, nonce, |reference, _| value(reference))
}

/// Like [`expand`], and passes each placeholder's position.
pub(crate) fn expand_at<'a>(
    text: &'a [u8],
    nonce: &str,
    mut value: impl FnMut(Reference, Range<usize>) -> Result<String, String>,
) -> Result<Cow<'a, [u8]>, String> {
    if nonce.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    if has_altered_nonce(text, nonce) {
        return Err(ALTERED.to_owned());
    }
    let (mut expanded, mut done) = (Vec::new(), 0);
    for (index, at) in memmem::find_iter(text, nonce).enumerate() {
        if index == PLACEHOLDERS_MAX {
            return Err(format!("a string refers to secrets more than {PLACEHOLDERS_MAX} times"));
        }
        let (before, reference) = Reference::split(&text[done..at]).ok_or(ALTERED)?;
        let place = done + before.len()..at + nonce.len();
        done = place.end;
        expanded.extend_from_slice(before);
        expanded.extend_from_slice(value(reference, place)?.as_bytes());
    }
    if done == 0 {
        return Ok(Cow::Borrowed(text));
    }
    expanded.extend_from_slice(&text[done..]);
    Ok(Cow::Owned(expanded))
}

/// Whether `text` has the nonce cut short, in upper case or in UTF-16.
fn has_altered_nonce(text: &[u8], nonce: &str) -> bool {
    let count = |part: &[u8]| memmem::find_iter(text, part).count();
    let start = &nonce.as_bytes()[..NONCE_START_BYTES.min(nonce.len())];
    let upper = start.to_ascii_uppercase();
    let wide: Vec<u8> = start.iter().flat_map(|byte| [0, *byte]).skip(1).collect();
    count(start) > count(nonce.as_bytes())
        || (upper != start && count(&upper) > 0)
        || count(&wide) > 0
}

/// Whether `text` has a placeholder from a call other than the one with `nonce`.
pub(crate) fn has_stale_placeholder(text: &[u8], nonce: &str) -> bool {
    let is_stale = |name_at: usize| {
        let other = text[name_at..].splitn(2, |byte| *byte == b'.').nth(1)?.get(..NONCE_BYTES)?;
        Some(other != nonce.as_bytes() && other.iter().all(u8::is_ascii_hexdigit))
    };
    ["secret.", "login."]
        .into_iter()
        .any(|kind| memmem::find_iter(text, kind).any(|at| is_stale(at + kind.len()) == Some(true)))
}

/// Compares digests under a random key, so that timing does not reveal where the inputs differ.
pub(crate) fn same(one: &[u8], other: &[u8]) -> bool {
    let key = uuid::Uuid::new_v4();
    let tag = |data: &[u8]| {
        let mut hash = Sha256::new();
        hash.update(key.as_bytes());
        hash.update(data);
        hash.finalize()
    };
    let (one_tag, other_tag) = (tag(one), tag(other));
    let differs = one_tag.iter().zip(&other_tag).fold(0_u8, |all, (a, b)| all | (a ^ b));
    differs == 0 && one.len() == other.len()
}
