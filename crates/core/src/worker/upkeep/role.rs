//! Decides whether a worker runs a lane relay. Every worker runs handlers, whatever its role.

use crate::relay::subscribers::NO_TARGET;
use crate::store::delivery::Subscribers;
use crate::store::{LiveRelay, RelayId};
use crate::worker::setup::Setup;

/// A relay costs far more idle statements and connections than the rest of a worker. With two, one takes
/// the other's lanes as soon as that one stops.
const RELAYING_WORKERS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// This worker has no target, so it leaves the lanes to the relays that have one.
    Yielding,
    /// Enough other workers run a relay.
    StandingBy,
    /// The relay restarts when `has_targets` changes, which ends the outage of targets that were removed.
    Relaying { has_targets: bool },
}

impl Role {
    pub(super) fn among(relays: &[LiveRelay], setup: &Setup, registry: &Subscribers) -> Self {
        let has_target = |relay: &LiveRelay| relay.target.as_deref() != Some(NO_TARGET);
        if setup.routes.is_none() && relays.iter().any(has_target) {
            return Self::Yielding;
        }
        let own = relays.iter().find(|relay| relay.id == setup.id.as_str());
        // Workers that start together all begin to relay. Those with the lowest ids go on.
        let goes_first = |other: &&LiveRelay| {
            other.id.ends_with(RelayId::WORKER_SUFFIX)
                && has_target(other) == setup.routes.is_some()
                && own.is_none_or(|own| other.id < own.id)
        };
        if relays.iter().filter(goes_first).count() >= RELAYING_WORKERS {
            return Self::StandingBy;
        }
        Self::Relaying { has_targets: registry.has_targets() }
    }
}
