//! Checks that no worker idles beside a delivery that it could take.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::store::delivery::{DeliveryFilter, DeliveryRow, DeliveryState};
use tokio::time::{Instant, sleep};

use super::Application;
use super::audit::{Audit, Job, Replica, job};
use super::store::is_paused;
use crate::faults::Fleet;
use crate::ledger::Ledger;
use crate::link::CALL_TIMEOUT;
use crate::world::{Mode, World, millis, seconds};

/// A poll, a release and a few slow round trips.
const IDLE_MAX: Duration = seconds(3);

/// Runs until the first violation.
pub(super) async fn watch(world: &World, fleet: &Fleet, lease: Duration) {
    let (store, application) = (world.store.deliveries(), world.application());
    let mut waiting = BTreeMap::<(Job, u32), Instant>::new();
    let mut fan_out = FanOut { since: Instant::now(), owed: Vec::new() };
    while world.audit().violations.is_empty() {
        sleep(millis(500)).await;
        let (rows, pauses) = (
            store.list(&DeliveryFilter::first(u32::MAX)).await.unwrap(),
            store.queues().await.unwrap().pauses,
        );
        let (mut audit, ledger, now, healthy) =
            (world.audit(), world.ledger(), Instant::now(), fleet.healthy());
        for (_, worker) in audit.workers.iter_mut().filter(|(number, _)| !healthy.contains(number))
        {
            worker.disturbed_at = Some(now + lease * 2);
        }
        let before = std::mem::take(&mut waiting);
        for row in &rows {
            audit.saw(row);
            let is_throttled = audit.throttled_at[job(row).0]
                .is_some_and(|at| now < at + seconds(1) + application.clock_error);
            let is_locked = audit.locked.contains(&row.seq);
            let record = audit.of(job(row));
            // A suspect starts alone, so its worker's other claims wait.
            let has_suspect =
                || rows.iter().any(|one| one.worker == row.worker && one.suspicion >= 2);
            let is_free = row.claim.is_none()
                || (application.is_gentle && application.batch_max == 1 && !has_suspect());
            let is_due = !is_locked
                && row.ahead.is_none()
                && row.state != DeliveryState::Quarantined
                && row.run_at + application.clock_error <= world.clock.now();
            if is_free && is_due && !is_throttled && record.running == 0 && !is_paused(&pauses, row)
            {
                let attempt = (job(row), record.starts);
                let since =
                    *waiting.entry(attempt).or_insert(before.get(&attempt).copied().unwrap_or(now));
                let has_taker = audit.workers.values().any(|one| could_take(one, row, application));
                audit.forbid(
                    since.elapsed() > IDLE_MAX && has_taker,
                    job(row),
                    "waits beside an idle worker",
                );
            }
        }

        fan_out.check(world, &mut audit, &ledger);
    }
}

/// The fan-out must go on whatever handlers and brokers do.
struct FanOut {
    since: Instant,
    owed: Vec<Job>,
}

impl FanOut {
    fn check(&mut self, world: &World, audit: &mut Audit, ledger: &Ledger) {
        let Mode::Lanes(settings) = &world.setup.mode else { return };
        let (mut owed, now) = (audit.open(ledger), Instant::now());
        owed.retain(|job| audit.of(*job).seq.is_none() && ledger.messages[job.1].due_at <= now);
        let is_excused = audit.workers.is_empty() || !world.application().is_gentle;
        if is_excused || self.owed.is_empty() || !self.owed.iter().all(|job| owed.contains(job)) {
            (self.since, self.owed) = (now, owed);
        } else {
            // On a slow link, a new relay's fetch has to time out before it shrinks.
            let shrinking = CALL_TIMEOUT * u32::from(world.setup.link.bandwidth.is_some());
            audit.forbid(
                now > self.since + IDLE_MAX + settings.lease * 2 + shrinking,
                owed[0],
                "not fanned out",
            );
        }
    }
}

/// Whether it has had a free handler for a while. One is reserved for its other subscriber.
fn could_take(worker: &Replica, row: &DeliveryRow, application: &Application) -> bool {
    let subscriber = job(row).0;
    let reserved = usize::from(worker.running[subscriber] > 0 && application.calls.is_none());
    let (used, limit) = application.load(worker.running, subscriber);
    worker.subscribers.contains(&subscriber)
        && !(worker.is_old && row.names.topic == "b")
        && used + reserved < limit
        && application.own_limit(subscriber).is_none_or(|own| worker.running[subscriber] < own)
        && worker.last_end.elapsed() > IDLE_MAX
        && worker.disturbed_at.is_none_or(|at| at.elapsed() > CALL_TIMEOUT + IDLE_MAX)
}
