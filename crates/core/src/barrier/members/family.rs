//! Barriers with their ancestors.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Result;
use crate::store::delivery::{BatchBarrier, BatchMember, BatchStore};

pub(super) struct Family(BTreeMap<String, BatchBarrier>);

impl Family {
    /// Reads one level at a time.
    pub(super) async fn read(store: &dyn BatchStore, ids: &BTreeSet<&str>) -> Result<Self> {
        let mut all = store.barriers("", ids).await?;
        for _ in 1..BatchMember::DEPTH_MAX {
            let mut parents =
                BTreeSet::from_iter(all.values().filter_map(|one| one.parent.as_deref()));
            parents.retain(|id| !all.contains_key(*id));
            let found = store.barriers("", &parents).await?;
            if found.is_empty() {
                break;
            }
            all.extend(found);
        }
        Ok(Self(all))
    }

    /// The barrier, and then its ancestors.
    pub(super) fn upwards(&self, id: &str) -> impl Iterator<Item = (&str, &BatchBarrier)> {
        let own = self.0.get_key_value(id);
        std::iter::successors(own, |(_, child)| self.0.get_key_value(child.parent.as_ref()?))
            .take(BatchMember::DEPTH_MAX)
            .map(|(id, barrier)| (id.as_str(), barrier))
    }
}
