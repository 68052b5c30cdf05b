//! The stages on the memory store, without the engine: a test makes each call and passes its result on.

use std::sync::Arc;

use tokio::time::Instant;

use crate::memory::{MemoryPublisher, MemoryStore};
use crate::message::Message;
use crate::relay::lanes::control::pause::Pauses;
use crate::relay::lanes::control::shutdown::Phase;
use crate::relay::lanes::fetch::{Fetcher, Found, Read};
use crate::relay::lanes::lease::Leases;
use crate::relay::lanes::order::Window;
use crate::relay::lanes::settle::{Settler, Written};
use crate::relay::lanes::sink::Sink;
use crate::relay::lanes::tables::Tables;
use crate::relay::{Parts, Relay, RelaySettings};
use crate::store::OutboxAdmin;
use crate::time::Clock;

pub(super) struct Rig {
    pub(super) parts: Arc<Parts>,
    pub(super) store: MemoryStore,
    pub(super) tables: Tables,
    pub(super) leases: Leases,
    pub(super) fetcher: Fetcher,
    pub(super) settler: Settler,
}

impl Rig {
    pub(super) fn new(store: &MemoryStore, settings: RelaySettings) -> Self {
        let relay = Relay::builder(Arc::new(store.another()), Arc::new(MemoryPublisher::new()));
        let parts = Arc::new(relay.settings(settings).clock(Clock::tokio()).build().unwrap().parts);
        let now = Instant::now();
        Self {
            store: store.another(),
            tables: Tables { window: Window::new(2), ..Tables::new(&parts, Sink::all(&parts)) },
            leases: Leases::new(&parts, now),
            fetcher: Fetcher::new(&parts, now),
            settler: Settler::new(&parts, now),
            parts,
        }
    }

    /// Owns every lane, and has fetched a message for each key. Their seqs count from 1.
    pub(super) async fn with(keys: &[&str], settings: RelaySettings) -> Self {
        let mut rig = Self::new(&MemoryStore::with_clock(Clock::tokio()), settings);
        rig.send(keys).await;
        rig.renew().await;
        rig.fetch().await;
        rig
    }

    pub(super) async fn send(&self, keys: &[&str]) {
        for key in keys {
            let message = Message::builder("test", "t").key(*key).build().unwrap();
            self.store.send_all(&[message]).await.unwrap();
        }
    }

    pub(super) async fn renew(&mut self) {
        let (phase, now) = (Phase::Running, self.leases.deadline().unwrap());
        let leased = self.leases.begin(&mut self.tables, phase, now).unwrap().await;
        self.leases.leased(leased, &mut self.tables, phase, now).unwrap();
    }

    /// Runs a fetch, and a scan if one is due, without buffering anything.
    pub(super) async fn read(&mut self, phase: Phase) -> Vec<Read> {
        self.fetcher.catch_up(&mut self.tables);
        self.fetcher.want();
        let tables = &mut self.tables;
        futures_util::future::join_all(self.fetcher.begin(tables, phase, false, Instant::now()))
            .await
    }

    pub(super) fn buffer(&mut self, reads: Vec<Read>) -> Vec<Found> {
        let now = Instant::now();
        let pauses = Pauses::new(&self.parts, now);
        let end = |read| self.fetcher.ended(read, &mut self.tables, &pauses, now);
        reads.into_iter().map(end).map(Result::unwrap).collect()
    }

    pub(super) async fn fetch(&mut self) {
        let reads = self.read(Phase::Running).await;
        self.buffer(reads);
    }

    pub(super) fn next(&mut self) -> Option<i64> {
        self.tables.window.next(0).map(|(seq, _)| seq)
    }

    pub(super) async fn settle(&mut self) -> Written {
        let now = Instant::now();
        self.settler.add(self.tables.window.take_decided(false), now);
        let settlement = self.settler.begin(&self.tables.window, None, false, now).unwrap().await;
        let written = self.settler.ended(settlement, &mut self.tables, false, now);
        self.fetcher.catch_up(&mut self.tables);
        written.unwrap().unwrap()
    }
}
