//! Counts the timeout of a call that has not returned, while that call keeps its key.
//!
//! 1. The failed attempt is stored, and the claim becomes a *timed-out* claim. It still keeps other workers
//!    from the key, but no transaction can commit with it.
//! 2. If that was the last attempt, the next heartbeat quarantines the delivery under the same claim. It first
//!    reads the inbox, because the call may have committed before it hung.
//! 3. The claim ends with the call, or with its process. Only then does the backoff begin, or the key go on.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::attempt::AttemptResult;
use super::decide::{self, Decision};
use super::results::Results;
use super::slots::{Run, Slots};
use crate::store::QuarantineReason;
use crate::store::delivery::{DeliveryRow, DeliveryState, Failure, Order, Transition};
use crate::worker::setup::Setup;
use crate::worker::suspects;

/// How far the failure of each hung call has been recorded, by seq and claim.
#[derive(Default)]
pub(super) struct HungCalls(BTreeMap<(i64, Option<i64>), Recorded>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Recorded {
    Attempt,
    Quarantine,
}

impl HungCalls {
    pub(super) fn count_attempts(
        &mut self,
        setup: &Setup,
        slots: &Slots,
        results: &mut Results,
        now: Instant,
    ) {
        if !setup.deliveries.has_timed_out_claims() {
            return;
        }

        for job in slots.runs().filter(|run| run.is_hung(setup, now)).flat_map(|run| &run.jobs) {
            self.0.entry((job.row.seq, job.row.claim)).or_insert_with(|| {
                results.add(&job.row, Transition::TimeOut(failure(setup, &job.row)), now);
                Recorded::Attempt
            });
        }
    }

    /// Quarantines a hung call's delivery if `stored`, which a heartbeat has read, shows that this is due.
    pub(super) fn give_up(
        &mut self,
        setup: &Setup,
        slots: &Slots,
        stored: &DeliveryRow,
        results: &mut Results,
        now: Instant,
    ) {
        let claim = (stored.seq, stored.claim);
        if !stored.has_timed_out
            || !stored.awaits_quarantine()
            || stored.is_applied
            || self.0.get(&claim) != Some(&Recorded::Attempt)
        {
            return;
        }

        let mut jobs = slots.runs().flat_map(|run| &run.jobs);
        let Some(job) = jobs.find(|job| (job.row.seq, job.row.claim) == claim) else { return };

        // The job's row has the message and its membership, and the attempts before this one.
        let row = DeliveryRow { state: stored.state, ..job.row.clone() };
        let error = decide::hung_error(setup, &row);
        let mut decision =
            decide::quarantine(setup, &row, QuarantineReason::Attempts, &error, true);
        if let Transition::Quarantine(quarantine) = &mut decision.transition {
            quarantine.keeps_claim = true;
        }

        results.add(&row, decision, now);
        self.0.insert(claim, Recorded::Quarantine);
    }

    /// Decides what follows any call. A call that never returned has still used its attempt.
    pub(super) fn after_call(
        &mut self,
        setup: &Setup,
        run: &Run,
        row: &DeliveryRow,
        result: &AttemptResult,
        results: &mut Results,
        now: Instant,
    ) -> Decision {
        let recorded = self.0.remove(&(row.seq, row.claim));
        if recorded == Some(Recorded::Quarantine) {
            return end_quarantined_claim(setup, row, results, now);
        }

        let is_abandoned = match result {
            AttemptResult::Applied
            | AttemptResult::Duplicate
            | AttemptResult::Failed(_)
            | AttemptResult::Aborted(_)
            | AttemptResult::Rejected(..) => false,
            AttemptResult::Cancelled | AttemptResult::Crashed => run.is_overdue(setup, now),
            _ => recorded.is_some(),
        };
        if !is_abandoned {
            return decide::after_handler(setup, row, result);
        }

        setup.progress.failed(1);
        let failure = failure(setup, row);
        let failures = row.failures_in_a_row().saturating_add(1);
        let (wait, order) = next_turn(setup, row, failures, failure.attempt.is_last_timeout);

        // A handler that freezes its process must still be found, even without a limit on attempts.
        let suspicion = match result {
            AttemptResult::Crashed => suspects::after_crash(row),
            _ => Some(0),
        };
        Transition::Abandon { failure, wait, order, suspicion }.into()
    }
}

/// Decides what follows a timed-out claim whose worker has died.
pub(super) fn after_takeover(
    setup: &Setup,
    row: &DeliveryRow,
    results: &mut Results,
    now: Instant,
) -> Decision {
    let (wait, order) = match row.state {
        DeliveryState::Quarantined => return end_quarantined_claim(setup, row, results, now),
        DeliveryState::Retrying => {
            next_turn(setup, row, row.failures_in_a_row(), row.awaits_quarantine())
        }
        // An operator has requeued it.
        DeliveryState::Waiting | DeliveryState::Parked => (Duration::ZERO, Order::HoldsKey),
    };
    Transition::Unblock { wait, order, if_quarantined: false }.into()
}

/// An operator may requeue the delivery at any moment, and it must then keep its place in its line.
/// So the key goes on in an update of its own, which applies only to a quarantined delivery.
fn end_quarantined_claim(
    setup: &Setup,
    row: &DeliveryRow,
    results: &mut Results,
    now: Instant,
) -> Decision {
    let wait = Duration::ZERO;
    let order = decide::order_in_quarantine(setup, row);
    if order != Order::HoldsKey {
        results.add(row, Transition::Unblock { wait, order, if_quarantined: true }, now);
    }
    Transition::Unblock { wait, order: Order::HoldsKey, if_quarantined: false }.into()
}

/// After a last attempt, the next claim comes at once. It reads the inbox, and then quarantines the delivery.
fn next_turn(setup: &Setup, row: &DeliveryRow, failures: u32, is_last: bool) -> (Duration, Order) {
    if is_last {
        return (Duration::ZERO, Order::HoldsKey);
    }
    (decide::backoff(setup, row, failures), decide::order(setup, row))
}

fn failure(setup: &Setup, row: &DeliveryRow) -> Failure {
    let mut failure = decide::failure(setup, row, &decide::hung_error(setup, row));
    failure.attempt.is_last_timeout = setup.is_last_attempt(row);
    failure
}
