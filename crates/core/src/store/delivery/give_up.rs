//! Tells a subscriber that one of its deliveries was quarantined. The write that quarantines it also makes
//! a *give-up delivery*, which is then claimed, retried and applied once like any other.

use serde::{Deserialize, Serialize};

/// Why a delivery was quarantined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GiveUp {
    /// The quarantine's reason, such as `attempts`, `permanent` or `operator`.
    pub reason: String,
    /// The last error, if there was one.
    pub error: Option<String>,
    /// The failed attempts.
    pub attempts: u32,
}

impl GiveUp {
    /// A subscriber gets give-up deliveries while it has this topic registered.
    pub const TOPIC: &str = "$sendoff.give-up";
    /// Follows the subscriber's name in its give-up deliveries.
    pub const SUFFIX: &str = ":give-up";

    /// The name under which a subscriber's give-up deliveries are stored.
    pub(crate) fn subscriber_for(owner: &str) -> String {
        format!("{owner}{}", Self::SUFFIX)
    }

    /// The application's own name for a stored subscriber, which may be one for give-up deliveries.
    pub(crate) fn owner(subscriber: &str) -> &str {
        subscriber.strip_suffix(Self::SUFFIX).unwrap_or(subscriber)
    }
}
