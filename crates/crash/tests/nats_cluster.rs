//! A relay and a consumer on a three-node NATS cluster, while the only node in their URL fails.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_nats::jetstream::{self, Context};
use async_trait::async_trait;
use sendoff_brokers::nats::{NatsSubscription, SubscriptionOptions};
use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{NatsCluster, NatsConfig, Proxy};
use sendoff_core::consumer::{ConsumerSettings, Handled, Step, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::memory::MemoryStore;
use sendoff_core::{Consumer, Inbox, Message};
use sendoff_crash::environment::{Environment, StoreKind, TargetKind};
use sendoff_crash::ledger::{Arrival, Explained, Ledger};
use sendoff_crash::relays::Relays;
use sendoff_crash::writers::Writers;
use serde_json::{Value, json};

const STREAM_INFO: &str = "STREAM.INFO.CRASH";
const CONSUMER_INFO: &str = "CONSUMER.INFO.CRASH.ledger";

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    /// The node's routes go silent, while its clients stay connected.
    StallRoutes,
    CloseRoutes,
    LameDuck,
}

impl Fault {
    fn inject(self, cluster: &mut NatsCluster, node: usize) {
        match self {
            Self::Kill => cluster.node(node).kill().unwrap(),
            Self::Freeze => cluster.node(node).pause().unwrap(),
            Self::StallRoutes => cluster.routes(node).for_each(Proxy::stall),
            Self::CloseRoutes => cluster.routes(node).for_each(Proxy::refuse),
            Self::LameDuck => cluster.node(node).enter_lame_duck_mode().unwrap(),
        }
    }

    fn heal(self, cluster: &mut NatsCluster, node: usize) {
        match self {
            Self::Kill | Self::LameDuck => cluster.node(node).restart().unwrap(),
            Self::Freeze => cluster.node(node).resume().unwrap(),
            Self::StallRoutes | Self::CloseRoutes => cluster.routes(node).for_each(Proxy::resume),
        }
    }
}

/// The failing node's role in the stream. A leader also leads the durable consumer.
#[derive(Debug, Clone, Copy)]
enum Role {
    Leader,
    Follower,
}

/// A consumer's handler that records what its inbox admits.
#[derive(Debug)]
struct Recorder {
    store: MemoryStore,
    applied: Mutex<Vec<Arrival>>,
}

impl Recorder {
    fn start(env: &Environment, url: &str) -> Arc<Self> {
        let recorder = Arc::new(Self { store: MemoryStore::new(), applied: Mutex::default() });
        let name = ConsumerName::new("ledger").unwrap();
        let source = NatsSubscription::new(url, &name, SubscriptionOptions::default()).unwrap();
        let store = Arc::new(recorder.store.another());
        let settings = ConsumerSettings::default();
        let consumer = Consumer::new(&name, Arc::new(source), store, recorder.clone(), settings);
        env.block_on(async { drop(tokio::spawn(consumer.unwrap().run(std::future::pending()))) });
        recorder
    }

    fn count(&self) -> u64 {
        self.applied.lock().unwrap().len() as u64
    }
}

#[async_trait]
impl Step for Recorder {
    async fn handle(&self, name: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        let mut transaction = self.store.begin();
        if !Inbox::admit(&mut transaction, name, message).await.unwrap() {
            return Ok(Handled::Repeat);
        }
        transaction.commit().await.unwrap();
        self.applied.lock().unwrap().push(Arrival {
            dedup_id: message.dedup_id(),
            key: message.key().map(str::to_owned),
            body: message.body().to_vec(),
        });
        Ok(Handled::First)
    }
}

/// The JetStream API through one node.
struct Api<'a>(&'a Environment, Context);

impl<'a> Api<'a> {
    fn connect(env: &'a Environment, url: &str) -> Self {
        let mut context =
            env.block_on(async { jetstream::new(async_nats::connect(url).await.unwrap()) });
        context.set_timeout(Duration::from_millis(500));
        Self(env, context)
    }

    /// Repeats a request until its group has a leader other than `not`. Returns reply and leader.
    fn led(&self, subject: &'static str, body: &Value, not: Option<usize>) -> (Value, usize) {
        wait_for(subject, || {
            let reply: Value = self.0.block_on(self.1.request(subject, body)).ok()?;
            let leader = reply["cluster"]["leader"].as_str()?.strip_prefix('n')?.parse().ok()?;
            (Some(leader) != not).then_some((reply, leader))
        })
    }

    fn move_consumer_to(&self, node: usize) {
        let placement = json!({ "placement": { "preferred": format!("n{node}") } });
        wait_for("the consumer to move", || {
            if self.led(CONSUMER_INFO, &json!({}), None).1 == node {
                return Some(());
            }
            let request = self.1.request("CONSUMER.LEADER.STEPDOWN.CRASH.ledger", &placement);
            let _: Value = self.0.block_on(request).ok()?;
            None
        });
    }

    fn stored(&self, not: Option<usize>) -> u64 {
        self.led(STREAM_INFO, &json!({}), not).0["state"]["messages"].as_u64().unwrap()
    }
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(begun.elapsed() < Duration::from_secs(60), "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn start_relay(env: &Environment, url: &str) -> Relays {
    let (store, folder) = (env.store_url(), env.folder());
    // This lease gives the default publish timeout of 5 s. The `--healed` path exists, so no
    // message fails permanently.
    let arguments = ["--store", &store, "--to", url, "--lease-ms", "8334", "--healed", "."];
    let program = Path::new(env!("CARGO_BIN_EXE_sendoff-crash"));
    let mut relays = Relays::new(program, arguments.map(str::to_owned).into(), &folder);
    relays.start().unwrap();
    relays
}

fn survives(fault: Fault, role: Role) {
    let mut env =
        Environment::start(StoreKind::Sqlite, TargetKind::File, false, Duration::ZERO).unwrap();
    let mut cluster = env.block_on(NatsCluster::start(NatsConfig::default())).unwrap();
    let config = json!({ "name": "CRASH", "subjects": ["CRASH.>"], "num_replicas": 3, "allow_atomic": true });
    let (_, leader) =
        Api::connect(&env, &cluster.node(0).url()).led("STREAM.CREATE.CRASH", &config, None);
    let victim = (leader + role as usize) % 3;
    let api = Api::connect(&env, &cluster.node(victim + 1).url());
    let url = format!("{}/CRASH", cluster.node(victim).url());
    let recorder = Recorder::start(&env, &url);
    let mut relays = start_relay(&env, &url);
    let writers = Writers::start(&env.database(), 2, 3, scaled(60.0, 200.0), 1).unwrap();
    let applied = |what, count| wait_for(what, || (recorder.count() >= count).then_some(()));
    applied("the first messages", 30);
    if matches!(role, Role::Leader) {
        api.move_consumer_to(victim);
        applied("the consumer's new leader", recorder.count() + 10);
    }

    fault.inject(&mut cluster, victim);
    let failed_at = Instant::now();
    api.led(CONSUMER_INFO, &json!({}), Some(victim));
    let stored = api.stored(Some(victim));
    let healthy_at = Instant::now();
    // More than can have been in flight.
    applied("delivery to resume", stored + 60);
    let (election, pause) = (healthy_at - failed_at, healthy_at.elapsed());
    println!("{fault:?} {role:?}: healthy after {election:.1?}, delivering {pause:.1?} later");

    // The node now releases whatever it had buffered.
    fault.heal(&mut cluster, victim);
    applied("delivery after the node's return", api.stored(None) + 60);
    writers.stop().unwrap();
    wait_for("the outbox to drain", || {
        let left = env.block_on(env.admin().stats()).unwrap();
        (left.pending + left.held + left.quarantined == 0).then_some(())
    });
    relays.stop_all().unwrap();
    applied("the consumer to catch up", api.stored(None));
    drop(api);

    let mut ledger = Ledger::default();
    let committed = env.committed().unwrap();
    ledger.record(committed, &recorder.applied.lock().unwrap(), &Explained::default());
    assert!(ledger.findings().passed(), "{:?}", ledger.findings());
}

#[test]
fn delivery_resumes_in_key_order_while_a_node_is_down() {
    use Fault::{CloseRoutes, Freeze, Kill, LameDuck, StallRoutes};
    use Role::{Follower, Leader};
    let rounds = [
        &[(Kill, Leader), (Freeze, Leader), (StallRoutes, Leader), (CloseRoutes, Follower)][..],
        &[(Kill, Follower), (Freeze, Follower), (StallRoutes, Follower)],
        &[(CloseRoutes, Leader), (LameDuck, Leader), (LameDuck, Follower)],
    ];
    for cases in &rounds[..scaled(1, rounds.len())] {
        // Concurrently, because most of the time is spent waiting for elections.
        std::thread::scope(|scope| {
            for &(fault, role) in *cases {
                let thread = std::thread::Builder::new().name(format!("{fault:?} {role:?}"));
                thread.spawn_scoped(scope, move || survives(fault, role)).unwrap();
            }
        });
    }
}
