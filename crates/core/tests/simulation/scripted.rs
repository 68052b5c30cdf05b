//! What the scripted scenarios share.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::relay::{Hold, RelaySettings, RowLockSettings};

use crate::broker::{Bandwidth, BrokerFault, BrokerModel};
use crate::ledger::{Draft, Ledger, Order};
use crate::link::LinkModel;
use crate::process::Process;
use crate::world::{Mode, Setup, World, millis, seconds, simulate};

/// How long a measurement waits.
pub(crate) const PATIENCE: Duration = seconds(120);

pub(crate) const LINK: LinkModel = LinkModel {
    latency: millis(2),
    row_cost: Duration::from_micros(10),
    bandwidth: None,
    connections: None,
    notifies: true,
};

pub(crate) const WEBHOOK: BrokerModel = BrokerModel {
    latency: millis(100),
    slots: 64,
    bandwidth: Bandwidth::Unlimited,
    batches: false,
    runs: false,
};

pub(crate) const STREAM: BrokerModel =
    BrokerModel { latency: millis(4), slots: 2_000, batches: true, runs: true, ..WEBHOOK };

pub(crate) fn lanes() -> Mode {
    Mode::Lanes(RelaySettings::default())
}

pub(crate) fn window(window_rows: usize) -> Mode {
    let in_flight_max = window_rows / 3;
    Mode::Lanes(RelaySettings { window_rows, in_flight_max, ..RelaySettings::default() })
}

pub(crate) fn row_locks() -> Mode {
    Mode::RowLocks(RowLockSettings { batch: 1_000, ..RowLockSettings::default() }, Hold::Key)
}

pub(crate) fn setup(mode: Mode, broker: BrokerModel) -> Setup {
    Setup {
        mode,
        order: Order::Key,
        link: LINK,
        seq_gap: 0,
        bounds: usize::MAX,
        brokers: vec![broker],
        application: None,
    }
}

pub(crate) fn draft(key: impl Into<String>) -> Draft {
    Draft { topic: "a", key: Some(key.into()), bytes: 100, delay: None }
}

/// One message for each of `count` keys.
pub(crate) fn spread(prefix: &str, count: usize) -> impl Iterator<Item = Draft> {
    (0..count).map(move |number| draft(format!("{prefix}{number}")))
}

/// Runs `script` beside one relay, and checks that the guarantees held.
pub(crate) fn with_relay<T>(setup: Setup, script: impl AsyncFnOnce(&Arc<World>) -> T) -> T {
    simulate(1, setup, false, async |world| {
        Process::start(world, 0);
        let result = script(world).await;
        assert_eq!(world.ledger().violations.first(), None);
        result
    })
}

pub(crate) fn break_broker(world: &World, fault: BrokerFault) {
    world.brokers[0].faults.lock().unwrap().push(fault);
}

/// The time until all of these messages have arrived, or [`PATIENCE`].
pub(crate) async fn arrival(world: &World, ids: Range<usize>) -> Duration {
    let have_arrived =
        |ledger: &Ledger| ledger.messages[ids.clone()].iter().all(|one| one.delivered_at.is_some());
    world.until(PATIENCE, have_arrived).await.unwrap_or(PATIENCE)
}

pub(crate) async fn assert_drains(world: &World, limit: Duration) {
    let took = world.drained(limit).await;
    let ledger = world.ledger();
    let (left, duplicates) = (ledger.pending.len(), ledger.duplicates.len());
    assert!(took.is_some(), "after {limit:?}, {left} are left, with {duplicates} duplicates");
}
