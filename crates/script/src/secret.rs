//! A tenant's secrets, and the placeholders that stand for them in scripts and in the outbox.
//!
//! A placeholder is `secret.NAME.NONCE` or `login.NUMBER.NONCE`. The nonce is random and new for
//! each script call, so text from a partner or a user can never be taken for one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use memchr::memmem;
use sha2::{Digest, Sha256};

/// Maximum size of a secret or token.
pub(crate) const SECRET_BYTES_MAX: usize = 16 << 10;
/// Maximum placeholders in one string, which bounds how much it can grow.
const PLACEHOLDERS_MAX: usize = 100;
const NONCE_BYTES: usize = 32;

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
    if nonce.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    let (mut expanded, mut done) = (Vec::new(), 0);
    for (index, at) in memmem::find_iter(text, nonce).enumerate() {
        if index == PLACEHOLDERS_MAX {
            return Err(format!("a string refers to secrets more than {PLACEHOLDERS_MAX} times"));
        }
        let (before, reference) = Reference::split(&text[done..at])
            .ok_or("a secret's placeholder was altered; use it unchanged")?;
        expanded.extend_from_slice(before);
        expanded.extend_from_slice(value(reference)?.as_bytes());
        done = at + nonce.len();
    }
    if done == 0 {
        return Ok(Cow::Borrowed(text));
    }
    expanded.extend_from_slice(&text[done..]);
    Ok(Cow::Owned(expanded))
}

/// Whether `text` has a placeholder from a call other than the one with `nonce`.
pub(crate) fn has_stale_placeholder(text: &str, nonce: &str) -> bool {
    let parts: Vec<&str> = text.split('.').collect();
    parts.windows(3).any(|parts| {
        let other = parts[2].get(..NONCE_BYTES).filter(|other| *other != nonce);
        (parts[0].ends_with("secret") || parts[0].ends_with("login"))
            && other.is_some_and(|other| other.bytes().all(|byte| byte.is_ascii_hexdigit()))
    })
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
