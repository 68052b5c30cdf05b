//! The processes that share an outbox.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Subscribers;
use crate::store::LiveRelay;

/// The result of [`super::DeliveryStore::peers`]. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Peers {
    /// The subscribers of each live worker, by the worker's id.
    pub workers: BTreeMap<String, BTreeSet<String>>,
    /// The id and target of each live relay. With `None`, the worker asks the outbox for them.
    pub relays: Option<Vec<LiveRelay>>,
    /// Whether a request to abort a message is pending. Asking here saves an idle worker a query.
    #[doc(hidden)]
    pub has_aborts: bool,
    /// The subscribers, if the same query has read them.
    #[doc(hidden)]
    pub registry: Option<Subscribers>,
    /// How long ago each pair of subscriber and topic in `registry` was last registered.
    #[doc(hidden)]
    pub registered_ago: BTreeMap<(String, String), Duration>,
}
