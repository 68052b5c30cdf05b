//! The faults of a random scenario, and how each begins and ends.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_core::store::{OutboxAdmin, PauseAdmin, PauseScope, Which};
use tokio::time::sleep;

use crate::broker::BrokerFault;
use crate::link::LinkFault;
use crate::process::Process;
use crate::trace::note;
use crate::world::World;

/// A number is the index of a relay or broker.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// A new relay takes its place afterwards.
    Kill(usize),
    /// Like `Kill`, but graceful.
    Stop(usize),
    Freeze(usize),
    Link(usize, LinkFault),
    /// The database crashes, and is down for all relays.
    Crash,
    /// The database's clock is set back by the fault's duration.
    ClockStep,
    /// Afterwards an operator requeues whatever is in quarantine.
    Broker(usize, BrokerFault),
    Pause(PauseScope),
    /// The broker rejects these keys for good. Afterwards an operator discards the quarantine.
    Discard(usize, &'static str),
}

impl Fault {
    pub(crate) fn excuses_duplicates(&self) -> bool {
        match self {
            Self::Kill(_) | Self::Freeze(_) | Self::Link(..) | Self::Crash => true,
            Self::Broker(_, fault) => {
                matches!(fault, BrokerFault::Silent | BrokerFault::LosesConfirmations)
            }
            Self::Stop(_) | Self::Pause(_) | Self::Discard(..) | Self::ClockStep => false,
        }
    }
}

/// The relays of a run.
pub(crate) struct Fleet {
    world: Arc<World>,
    /// `None` while a relay is being replaced.
    places: Mutex<Vec<Option<Arc<Process>>>>,
    started: AtomicUsize,
}

impl Fleet {
    pub(crate) fn start(world: &Arc<World>, relays: usize) -> Self {
        let places = (0..relays).map(|number| Some(Process::start(world, number))).collect();
        Self { world: Arc::clone(world), places: Mutex::new(places), started: relays.into() }
    }

    pub(crate) fn healthy(&self) -> Vec<usize> {
        let places = self.places.lock().unwrap();
        places.iter().flatten().filter(|one| one.is_healthy()).map(|one| one.number).collect()
    }

    /// Applies a fault, waits for `lasts` and ends it.
    pub(crate) async fn suffer(&self, fault: &Fault, lasts: Duration) {
        let world = &self.world;
        let relay = |place: &usize| self.places.lock().unwrap()[*place].clone();
        note!("begin {fault:?}");
        match fault {
            Fault::Kill(place) | Fault::Stop(place) => {
                let Some(process) = self.places.lock().unwrap()[*place].take() else { return };
                match fault {
                    Fault::Kill(_) => process.kill().await,
                    _ => process.stop().await,
                }
                sleep(lasts).await;
                let number = self.started.fetch_add(1, Ordering::Relaxed);
                self.places.lock().unwrap()[*place] =
                    Some(Process::start_at(world, number, *place));
            }
            Fault::Freeze(place) => {
                let Some(process) = relay(place) else { return };
                process.freeze();
                sleep(lasts).await;
                process.thaw();
            }
            Fault::Link(place, fault) => {
                let Some(process) = relay(place) else { return };
                list_for(&process.faults, *fault, lasts).await;
            }
            Fault::Crash => {
                world.crash();
                let relays: Vec<_> =
                    self.places.lock().unwrap().iter().flatten().cloned().collect();
                join_all(relays.iter().map(|one| list_for(&one.faults, LinkFault::Down, lasts)))
                    .await;
            }
            Fault::ClockStep => {
                world.store.set_time(world.clock.now() - lasts);
                sleep(lasts).await;
            }
            Fault::Broker(target, fault) => {
                list_for(&world.brokers[*target].faults, *fault, lasts).await;
                world.requeue_all().await;
            }
            Fault::Discard(target, keys) => {
                let fault = BrokerFault::RejectsForGood(keys);
                list_for(&world.brokers[*target].faults, fault, lasts).await;
                for message in world.store.quarantined(0, u32::MAX).await.unwrap() {
                    note!("discard seq {}", message.seq);
                    world.ledger().discarded(message.seq);
                }
                world.store.discard(&Which::All).await.unwrap();
            }
            Fault::Pause(scope) => {
                world.store.pause(scope, "").await.unwrap();
                sleep(lasts).await;
                world.store.resume(Some(scope)).await.unwrap();
            }
        }
        note!("end {fault:?}");
    }
}

async fn list_for<F: Copy + PartialEq>(faults: &Mutex<Vec<F>>, fault: F, lasts: Duration) {
    faults.lock().unwrap().push(fault);
    sleep(lasts).await;
    let mut faults = faults.lock().unwrap();
    let index = faults.iter().position(|listed| *listed == fault).unwrap();
    faults.remove(index);
}
