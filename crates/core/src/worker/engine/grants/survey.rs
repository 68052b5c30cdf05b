//! Reads what a grant is decided from: the due groups of some subscribers, and the state of their limits.

use std::collections::{BTreeMap, BTreeSet};

use super::meter::Meter;
use crate::error::Result;
use crate::store::delivery::{GrantStore, Limit, QueueFront, QueueScan};
use crate::worker::setup::Setup;

/// What to read for one subscriber.
pub(super) struct Question {
    pub(super) subscriber: usize,
    pub(super) scans: Vec<QueueScan>,
    /// The groups whose limits are owed a start, and so are read even if nothing of theirs is due.
    pub(super) owed_groups: Vec<String>,
}

pub(in crate::worker::engine) struct Survey {
    /// By subscriber.
    pub(super) fronts: BTreeMap<usize, Vec<(QueueScan, QueueFront)>>,
    /// By the name under which each is stored.
    pub(super) meters: BTreeMap<String, Meter>,
}

/// A limit to read. It has a group if it is one group's.
type Needed<'a> = (&'a Limit, Option<String>);

pub(super) async fn read(
    setup: &Setup,
    store: &dyn GrantStore,
    questions: Vec<Question>,
) -> Result<Survey> {
    let scans = Vec::from_iter(questions.iter().flat_map(|question| question.scans.clone()));
    let mut answers = store.fronts(&scans).await?.into_iter();

    let mut fronts = BTreeMap::new();
    let mut needed = BTreeMap::new();
    for Question { subscriber, scans, owed_groups } in questions {
        let own_fronts = Vec::from_iter(scans.into_iter().zip(&mut answers));
        let limits = &setup.subscribers[subscriber].limits;

        let has_due = own_fronts.iter().any(|(_, front)| front.due_at.is_some());
        if (has_due || !owed_groups.is_empty())
            && let Some((name, limit)) = limits.of_all()
        {
            needed.insert(name, (limit, None));
        }

        let due_groups = own_fronts.iter().flat_map(|(_, front)| &front.groups);
        for group in due_groups.map(|(group, _)| group).chain(&owed_groups) {
            if let Some((name, limit)) = limits.of_group(group) {
                needed.insert(name, (limit, Some(group.clone())));
            }
        }
        fronts.insert(subscriber, own_fronts);
    }

    Ok(Survey { fronts, meters: read_meters(store, needed).await? })
}

async fn read_meters(
    store: &dyn GrantStore,
    needed: BTreeMap<String, Needed<'_>>,
) -> Result<BTreeMap<String, Meter>> {
    if needed.is_empty() {
        return Ok(BTreeMap::new());
    }
    let (now, stored) = store.limits(&Vec::from_iter(needed.keys().cloned())).await?;

    // The holders are read second. A claim that the tickets lack belongs to a later version, which outdates the grant.
    let claims = stored.iter().flat_map(|limit| limit.claims()).map(|(_, claim)| claim);
    let claims = Vec::from_iter(BTreeSet::from_iter(claims));
    let holders = if claims.is_empty() { Vec::new() } else { store.holders(&claims).await? };

    let meters = needed.into_iter().zip(&stored).map(|((name, (limit, group)), stored)| {
        // An update that has superseded another may have no group yet.
        let own_holders = holders
            .iter()
            .filter(|holder| group.is_none() || holder.group.is_none() || holder.group == group);
        (name, Meter::new(limit, stored, own_holders, now))
    });
    Ok(meters.collect())
}
