//! A relay's process, which can be frozen, stopped or killed.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use sendoff_core::Relay;
use sendoff_core::relay::{RelayCounters, Report, Routes, RowLockRelay};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::client::Client;
use crate::link::{Link, LinkFault};
use crate::trace::note;
use crate::world::{Mode, World};

/// A relay polled this often at one instant is in a busy loop, which would stop virtual time.
const POLLS_MAX: u32 = 20_000;

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) world: Arc<World>,
    pub(crate) number: usize,
    /// Its place in the fleet, which a successor takes.
    pub(crate) place: usize,
    pub(crate) faults: Mutex<Vec<LinkFault>>,
    /// When its lease ends, as far as it knows.
    pub(crate) leased_until: Mutex<Option<Instant>>,
    /// When it last dropped its requests to a broker, by a reset or by ending.
    pub(crate) cut_off_at: Mutex<Option<Instant>>,
    /// While it is frozen, the tasks to wake afterwards.
    frozen: Mutex<Option<Vec<Waker>>>,
    stop: Notify,
    kill: Notify,
    ended: Notify,
}

impl Process {
    pub(crate) fn start(world: &Arc<World>, number: usize) -> Arc<Self> {
        Self::start_at(world, number, number)
    }

    pub(crate) fn start_at(world: &Arc<World>, number: usize, place: usize) -> Arc<Self> {
        note!("r{number} starts");
        let process = Arc::new(Self {
            world: Arc::clone(world),
            number,
            place,
            faults: Mutex::default(),
            leased_until: Mutex::default(),
            cut_off_at: Mutex::default(),
            frozen: Mutex::default(),
            stop: Notify::new(),
            kill: Notify::new(),
            ended: Notify::new(),
        });
        tokio::spawn(Arc::clone(&process).live());
        process
    }

    async fn live(self: Arc<Self>) {
        let mut relay = std::panic::AssertUnwindSafe(self.relay()).catch_unwind();
        let (mut instant, mut polls) = (Instant::now(), 0);
        let running = poll_fn(|context| {
            std::task::ready!(self.poll_awake(context));
            polls = if instant == Instant::now() { polls + 1 } else { 0 };
            instant = Instant::now();
            if polls > POLLS_MAX {
                return Poll::Ready(Some("is in a busy loop"));
            }
            relay.poll_unpin(context).map(|ended| ended.err().map(|_| "panicked"))
        });
        tokio::select! {
            biased;
            () = self.kill.notified() => {}
            failure = running => if let Some(failure) = failure {
                self.world.ledger().violations.push(format!("crash: r{} {failure}", self.number));
            }
        }
        note!("r{} has ended", self.number);
        self.world.audit().workers.remove(&self.number);
        self.cut_off();
        self.ended.notify_one();
    }

    fn relay(self: &Arc<Self>) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let (store, routes) = (Arc::new(Link::new(self)), self.routes());
        let number = self.number;
        let report = move |report: &Report| note!("r{number} reports {report:?}");
        let is_worker = self
            .world
            .setup
            .application
            .as_ref()
            .is_some_and(|one| self.place < one.replicas.len());
        match self.world.setup.mode.clone() {
            Mode::Lanes(settings) if is_worker => {
                Box::pin(crate::workers::run(self, settings, routes, self.stop.notified()))
            }
            Mode::Lanes(settings) => {
                let relay = Relay::routed(store, routes).settings(settings).report(report);
                let relay = relay.clock(self.world.clock.clone()).build().unwrap();
                let progress = relay.progress();
                let mut running = Box::pin(relay.run(self.stop.notified()));
                Box::pin(poll_fn(move |context| {
                    self.check_memory(&progress.tally());
                    running.poll_unpin(context).map(drop)
                }))
            }
            Mode::RowLocks(settings, hold) => {
                let relay = RowLockRelay::routed(store, routes).settings(settings).report(report);
                Box::pin(relay.hold(hold).build().unwrap().run(self.stop.notified()).map(drop))
            }
        }
    }

    /// A read returns its first row whatever the limits, and an operator's request takes a row.
    fn check_memory(&self, used: &RelayCounters) {
        let Mode::Lanes(settings) = &self.world.setup.mode else { return };
        let mut ledger = self.world.ledger();
        let (rows, bytes) = (used.window_rows, used.window_bytes);
        let message = ledger.messages.first().map_or(0, |first| first.draft.bytes);
        // The window also counts each message's names, which a store's limit does not.
        let bytes_max = (settings.window_bytes + message) as u64 + rows * 32;
        if rows > (settings.window_rows + 1 + ledger.requested.len()) as u64 || bytes > bytes_max {
            ledger
                .violations
                .push(format!("memory: r{} has {rows} rows of {bytes} bytes", self.number));
        }
    }

    fn routes(self: &Arc<Self>) -> Routes {
        if self.world.brokers.len() == 1 {
            return Routes::single(Client::new(self, 0));
        }
        let routes = Routes::builder().target("a", Client::new(self, 0));
        let routes = routes.target("b", Client::new(self, 1)).rule("b".parse().unwrap(), "b");
        routes.rule(">".parse().unwrap(), "a").build().unwrap()
    }

    fn poll_awake(&self, context: &Context<'_>) -> Poll<()> {
        let mut frozen = self.frozen.lock().unwrap();
        let Some(wakers) = frozen.as_mut() else { return Poll::Ready(()) };
        wakers.push(context.waker().clone());
        Poll::Pending
    }

    /// Waits while the process is frozen.
    pub(crate) async fn awake(&self) {
        poll_fn(|context| self.poll_awake(context)).await;
    }

    pub(crate) fn cut_off(&self) {
        *self.cut_off_at.lock().unwrap() = Some(Instant::now());
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.frozen.lock().unwrap().is_none() && self.faults.lock().unwrap().is_empty()
    }

    pub(crate) fn freeze(&self) {
        self.frozen.lock().unwrap().get_or_insert_default();
    }

    pub(crate) fn thaw(&self) {
        self.frozen.lock().unwrap().take().into_iter().flatten().for_each(Waker::wake);
    }

    pub(crate) async fn stop(&self) {
        self.stop.notify_one();
        self.ended.notified().await;
    }

    pub(crate) async fn kill(&self) {
        self.kill.notify_one();
        self.ended.notified().await;
    }
}
