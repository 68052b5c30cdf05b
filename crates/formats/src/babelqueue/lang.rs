//! The language that envelopes and dead letters name.

/// The `meta.lang` of envelopes created by this crate. The producer schema lists only the languages
/// of the published SDKs, but consumers accept any.
pub const LANG: &str = "rust";
