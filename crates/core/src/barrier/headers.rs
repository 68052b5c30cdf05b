//! The rules for the headers that a plan adds to its continuation.
//!
//! PostgreSQL's `barrier_headers_refusal` has the same rules.

use super::Answer;
use super::refusal::{Refusal, RefusalCode};
use crate::error::ErrorKind;
use crate::message::{Headers, Limits};

pub(super) const BARRIER: &str = "sendoff-barrier";
pub(super) const EPOCH: &str = "sendoff-barrier-epoch";
pub(super) const REASON: &str = "sendoff-barrier-reason";

const RESERVED_PREFIX: &str = "sendoff-";
/// The headers that Sendoff sets on every continuation.
const OWN: [&str; 4] = ["content-type", BARRIER, EPOCH, REASON];

/// Validates the headers, and returns those to store. Sendoff's own are dropped instead of refused, so that
/// a continuation's handler can pass its headers on to the next barrier.
pub(super) fn checked(headers: &Headers) -> Answer<Headers> {
    headers.check(&Limits::default()).map_err(|error| {
        let is_too_large = error.kind() == ErrorKind::TooLarge;
        let code = if is_too_large { RefusalCode::TooLarge } else { RefusalCode::Invalid };
        Refusal::new(code, error.to_string())
    })?;

    let kept: Headers = headers.iter().filter(|(name, _)| !is_own(name)).collect();
    if let Some((name, _)) = kept.iter().find(|(name, _)| is_reserved(name)) {
        return Err(Refusal::new(RefusalCode::Invalid, format!("the header {name:?} is reserved")));
    }
    Ok(kept)
}

fn is_own(name: &str) -> bool {
    OWN.iter().any(|own| name.eq_ignore_ascii_case(own))
}

fn is_reserved(name: &str) -> bool {
    name.get(..RESERVED_PREFIX.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(RESERVED_PREFIX))
}
