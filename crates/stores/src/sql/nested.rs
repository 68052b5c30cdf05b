//! Lets nested barriers report before a deadline closes their ancestor. A relay that was down or
//! behind may reach the deadline before their own tasks.
//!
//! Stores find them through the index on expiry: a nested barrier expires with its parent, or when
//! the parent would have expired had it not been reopened.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use sendoff_core::Result;
use sendoff_core::barrier::{BarrierAdmin, InternalTask, TaskKind};
use serde::Deserialize;

/// Well below the relay's publish timeout. The next run continues with what is left.
const TIME_BUDGET: Duration = Duration::from_secs(1);

/// A barrier whose member in its open parent is pending.
#[derive(Debug, Deserialize)]
pub(crate) struct Nested {
    pub(crate) id: String,
    pub(crate) parent: String,
    pub(crate) incarnation: String,
    pub(crate) epoch: u32,
    /// Its outcome is decided.
    pub(crate) has_ended: bool,
    /// Its deadline continues, and is no later than the ancestor's.
    pub(crate) is_overdue: bool,
}

/// Returns the descendants of `ancestor`, parents first.
pub(crate) fn descendants(ancestor: &str, barriers: Vec<Nested>) -> Vec<Nested> {
    let mut children = HashMap::<_, Vec<_>>::new();
    barriers.into_iter().for_each(|one| children.entry(one.parent.clone()).or_default().push(one));
    let (mut found, mut next) = (children.remove(ancestor).unwrap_or_default(), 0);
    while let Some(parent) = found.get(next) {
        let more = children.remove(&parent.id).into_iter().flatten();
        found.extend(more.filter(|one| one.id != ancestor));
        next += 1;
    }
    found
}

/// Runs the descendants' tasks, children first. Returns `false` if some are left.
pub(crate) async fn report(
    store: &impl BarrierAdmin,
    tenant: &str,
    descendants: Vec<Nested>,
) -> Result<bool> {
    let (begun, mut acknowledged) = (Instant::now(), HashSet::new());
    for one in descendants.into_iter().rev() {
        if !(one.has_ended || one.is_overdue || acknowledged.contains(&one.id)) {
            continue;
        }
        if begun.elapsed() > TIME_BUDGET {
            return Ok(false);
        }
        let deadline = one.is_overdue.then_some(TaskKind::Deadline);
        for act in [Some(TaskKind::FirstFailure), deadline, Some(TaskKind::Ascend)] {
            let Some(act) = act else { continue };
            let task = InternalTask {
                tenant: tenant.to_owned(),
                barrier: one.id.clone(),
                incarnation: one.incarnation.clone(),
                epoch: one.epoch,
                act,
            };
            if !store.run_errand(&task).await? {
                return Ok(false);
            }
        }
        acknowledged.insert(one.parent);
    }
    Ok(true)
}
