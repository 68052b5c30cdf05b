//! A backlog that stays in place, and the traffic that is measured beside it.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::consumer::Step;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::delivery::Incoming;
use sendoff_core::worker::{Subscriber, message_details, message_status};
use sendoff_core::{PublishError, Relay, Worker};
use tokio::sync::{Barrier, Semaphore};
use tokio::time::{sleep, timeout};

use super::application::{HOUR, connect, delayed, member, message};
use super::meter::{self, Costs};
use super::unswept::Stores;
use crate::tests::database::{Database, Kind, Session};
use crate::tests::running::{Running, settings, within};

/// PostgreSQL considers a generic plan from a statement's sixth run.
pub(super) const ROUNDS: usize = 6;
const SWEEP_ROWS: u32 = 5;
const LIMIT: Duration = Duration::from_secs(200);

/// The topic of a relay's busy keys. A key's first failure holds its later messages, which is a cost per message
/// and not per statement. `busy_key` checks that cost.
const NEVER_FAILS: &str = "busy";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The backlog is in the deliveries, their history, the inbox and the barriers.
    Worker,
    /// The backlog is in the outbox, ready to be published.
    Relay,
}

pub(super) struct Workload<'a> {
    database: &'a Database,
    role: Role,
    session: Session,
    stores: Stores,
    step: Arc<dyn Step>,
    /// The members of the latest wide barrier that are still pending, as keys for `work.start`.
    pending: Vec<String>,
}

impl<'a> Workload<'a> {
    pub(super) async fn new(database: &'a Database, role: Role) -> Self {
        let (stores, step) = connect(database).await;
        Self {
            database,
            role,
            session: database.session().await,
            stores,
            step,
            pending: Vec::new(),
        }
    }

    pub(super) async fn reconnect(&mut self) {
        (self.stores, self.step) = connect(self.database).await;
    }

    /// Adds `size` ready messages, a third of them with one key, and as many delayed messages.
    pub(super) async fn add_backlog(&mut self, size: usize) {
        let busy_topic = if self.role == Role::Relay { NEVER_FAILS } else { "backlog" };
        let ready = |n| match n % 3 {
            0 => message(busy_topic, "key-0"),
            _ => message("backlog", &format!("key-{n}")),
        };
        for chunk in Vec::from_iter((0..size).flat_map(|n| [ready(n), delayed()])).chunks(1_000) {
            self.stores.whole.admin().send_all(chunk).await.unwrap();
        }
        if self.role == Role::Relay {
            return;
        }
        let (worker, ..) = self.start_worker().await;
        let unsent = "sendoff_outbox WHERE topic = 'backlog'";
        assert!(within(LIMIT, async || self.session.count(unsent).await == 0).await);
        worker.stop().await;

        let fill = message("fill", &size.to_string());
        self.step.handle(&ConsumerName::new("fill").unwrap(), &fill).await.unwrap();
        self.pending = (0..size).rev().map(|n| format!("{} {}", fill.id(), member(n))).collect();
        // Handling this many messages would take too long, so their traces are inserted directly.
        for insert in [
            "sendoff_inbox (consumer, source, id) SELECT 'work', 'history', id",
            "sendoff_barrier_result SELECT id, id, 'work', '1'",
            "sendoff_outbox_result SELECT -seq, sent_at, sent_at, id, source, 'work', '1'",
            "sendoff_outbox_abort (id, source, sent_at, requested_at, settled_at, message_seq, is_deleted, topic)
             SELECT id, 'history', sent_at, sent_at, sent_at, 0, 0, topic",
            "sendoff_outbox_outcome (seq, ended_at, sent_at, attempts, outcome, subscriber, id, source, topic)
             SELECT -seq, sent_at, sent_at, 1, 'handled', 'work', id, source, topic",
        ] {
            let newest = format!("sendoff_outbox_delivery ORDER BY seq DESC LIMIT {size}");
            self.session.run(&format!("INSERT INTO {insert} FROM {newest}")).await;
        }
    }

    pub(super) async fn measure(&mut self) -> Costs {
        self.retire_last_traffic().await;
        meter::start(&mut self.session).await;
        match self.role {
            Role::Worker => timeout(LIMIT, Box::pin(self.run_worker())).await.unwrap(),
            Role::Relay => timeout(LIMIT, Box::pin(self.run_relay())).await.unwrap(),
        }

        for _ in 0..ROUNDS {
            self.stores.whole.outbox().sweep(SWEEP_ROWS).await.unwrap();
            self.stores.whole.inbox().unwrap().sweep_inbox(SWEEP_ROWS).await.unwrap();
        }
        meter::finish(&mut self.session).await
    }

    /// Gives the sweeps rows to delete, and keeps the quarantine from growing with each measurement.
    async fn retire_last_traffic(&mut self) {
        let long_ago = if self.database.kind == Kind::Postgres { "'epoch'" } else { "1" };
        for sql in [
            &format!("UPDATE sendoff_barrier SET expires_at = {long_ago} WHERE state <> 'open'"),
            &format!("UPDATE sendoff_inbox SET handled_at = {long_ago} WHERE source = 'shop'"),
            "DELETE FROM sendoff_outbox_delivery WHERE state = 'quarantined'",
        ] {
            self.session.run(sql).await;
        }
    }

    /// The backlog's handler waits at the returned barrier. Each finished batch adds a permit to the
    /// returned semaphore.
    async fn start_worker(&self) -> (Running, Arc<Barrier>, Arc<Semaphore>) {
        let (gate, finished) = (Arc::new(Barrier::new(2)), Arc::new(Semaphore::new(0)));
        let (handler_gate, handler_finished) = (Arc::clone(&gate), Arc::clone(&finished));
        let backlog = Subscriber::without_transaction("backlog", ["backlog"], move |_, _| {
            let gate = Arc::clone(&handler_gate);
            async move {
                // For a quick handler, the worker would claim a varying number of rows ahead.
                sleep(Duration::from_millis(60)).await;
                gate.wait().await;
                Ok(())
            }
        });
        let done = Subscriber::without_transaction("done", ["done"], move |_, _| {
            handler_finished.add_permits(1);
            async { Ok(()) }
        });
        let builder = Worker::builder(&self.stores.unswept)
            .unwrap()
            .settings(RelaySettings { poll: Duration::from_millis(25), ..RelaySettings::default() })
            .concurrency(1)
            .stop_timeout(Duration::from_millis(10))
            .subscribe(backlog.unwrap().concurrency(1).timeout(HOUR))
            .subscribe(done.unwrap());
        let work = Subscriber::new("work", ["work.>"], Arc::clone(&self.step)).unwrap();
        let builder = builder.subscribe(work.backoff_first(Duration::from_millis(1)));
        (Running::start(builder).await, gate, finished)
    }

    /// Rounds run one at a time, so that a statement gets as many rows in every measurement.
    async fn run_worker(&mut self) {
        let (worker, gate, finished) = self.start_worker().await;
        for _ in 0..ROUNDS {
            let start = message("work.start", &self.pending.pop().unwrap());
            self.stores.whole.admin().send_all(std::slice::from_ref(&start)).await.unwrap();
            gate.wait().await;
            finished.acquire().await.unwrap().forget();

            for id in [start.id(), "never-sent"] {
                message_status(&self.stores.whole, "shop", id).await.unwrap();
                message_details(&self.stores.whole, "shop", id, true).await.unwrap();
            }
        }
        worker.stop().await;
        self.take_in().await;
    }

    async fn take_in(&self) {
        let deliveries = self.stores.whole.deliveries().unwrap();
        let intake = deliveries.intake().unwrap();

        for _ in 0..ROUNDS {
            let incoming = Incoming::new("remote", Arc::new(message("remote", "ada")));
            intake.take_in("remote", &[incoming]).await.unwrap();
            intake.pending("remote", 1).await.unwrap();
        }
    }

    /// The window is small, so that the small backlog fills it too.
    async fn run_relay(&mut self) {
        for _ in 0..4 * ROUNDS {
            self.stores.whole.admin().send_all(&[message(NEVER_FAILS, "live")]).await.unwrap();
        }
        let publisher = Arc::new(MemoryPublisher::new());
        let refusal = Act::Refuse(PublishError::failed("the attempt fails"));
        publisher.next(2, On::Topic("backlog".to_owned()), refusal);
        let settings =
            RelaySettings { window_rows: 4, in_flight_max: 1, settle_rows_max: 1, ..settings() };
        let relay =
            Relay::builder(self.stores.unswept.outbox(), publisher.clone()).settings(settings);
        Box::pin(relay.build().unwrap().run(publisher.delivered(4 * ROUNDS))).await;
    }
}
