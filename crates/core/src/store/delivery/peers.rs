//! The processes that share an outbox.

use std::collections::{BTreeMap, BTreeSet};

use crate::store::LiveRelay;

/// The result of [`super::DeliveryStore::peers`]. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Peers {
    /// The subscribers of each live worker, by the worker's id.
    pub workers: BTreeMap<String, BTreeSet<String>>,
    /// The id, version and target of each live relay. With `None`, the worker asks the outbox for them.
    pub relays: Option<Vec<LiveRelay>>,
}
