//! A worker's part in batches, besides the reports that the store sends with its results.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::setup::Setup;
use crate::barrier::LIVES;
use crate::error::Result;
use crate::relay::subscribers::NO_SUBSCRIBER;
use crate::store::QuarantineReason;
use crate::store::delivery::{
    BatchCommand, Change, DeliveryFilter, DeliveryStore, UndeliveredMember, Update,
    quarantine_error,
};

/// How long a member waits for a deploy to bring its subscriber.
const SUBSCRIBER_GRACE: Duration = Duration::from_secs(300);
const SWEEP_EVERY: Duration = Duration::from_secs(10);

/// Logs the members that were skipped, and wakes the relay for any reports.
pub(super) fn stored(setup: &Setup, updates: &[Update]) {
    let mut skipped = BTreeMap::new();
    for member in updates
        .iter()
        .filter(|one| one.change == Change::Skip)
        .filter_map(|one| one.member.as_ref())
    {
        skipped.entry(&member.batch).or_insert((0_usize, &member.id)).0 += 1;
    }
    for (barrier, (deliveries, first_id)) in skipped {
        tracing::warn!(
            event = "members_skipped",
            barrier,
            deliveries,
            first_id,
            "skipped members of a cancelled batch"
        );
    }
    if updates.iter().any(|one| one.member.is_some()) {
        setup.wake.wake();
    }
}

/// Fails the members that wait for a subscriber which was removed.
pub(super) async fn abandon(store: &dyn DeliveryStore, subscriber: &str) -> Result<()> {
    let error =
        quarantine_error(QuarantineReason::NoRoute.as_str(), Some("its subscriber was removed"));
    let mut page =
        DeliveryFilter { subscriber: Some(subscriber.to_owned()), ..DeliveryFilter::first(1_000) };
    loop {
        let rows = store.list(&page).await?;
        let Some(last) = rows.last() else { return Ok(()) };
        page.after = last.seq;
        let failed =
            Vec::from_iter(rows.into_iter().filter_map(|row| Some((*row.member?, error.clone()))));
        store.fail(&failed).await?;
    }
}

/// Fails the members that are quarantined in the outbox, where no delivery reports them.
#[derive(Default)]
pub(super) struct Sweep {
    after: i64,
    began: Option<Instant>,
    /// When the last whole pass began. That pass has reported every earlier failure.
    last_began: Option<Instant>,
}

impl Sweep {
    /// Reads the next page of the quarantine, unless a pass has ended recently.
    pub(super) async fn step(&mut self, store: &dyn DeliveryStore) -> Result<()> {
        if self.last_began.is_some_and(|at| at.elapsed() < SWEEP_EVERY) {
            return Ok(());
        }
        self.began.get_or_insert_with(Instant::now);
        let seqs = store.quarantined_seqs(self.after, BatchCommand::MEMBERS_MAX).await?;
        let found = store.members(&seqs).await?;
        // The margin covers a quarantine that committed after the last pass had read its page.
        let within = self.last_began.map_or(LIVES, |at| at.elapsed() + SWEEP_EVERY);
        let failure = |one: UndeliveredMember| {
            let (grace, reason) = match one.error.as_deref() {
                Some(NO_SUBSCRIBER) => (SUBSCRIBER_GRACE, QuarantineReason::NoRoute.as_str()),
                _ => (Duration::ZERO, one.reason.as_str()),
            };
            let error = quarantine_error(reason, one.error.as_deref());
            (one.quarantined_for?.checked_sub(grace)? < within).then_some((one.member, error))
        };
        let failed = Vec::from_iter(found.into_iter().filter_map(failure));
        store.fail(&failed).await?;
        match seqs.get(BatchCommand::MEMBERS_MAX - 1) {
            Some(last) => self.after = *last,
            None => *self = Self { last_began: self.began, ..Self::default() },
        }
        Ok(())
    }
}
