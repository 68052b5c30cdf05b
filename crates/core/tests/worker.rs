//! Handlers without a transaction, retries in code, giving up, the `around` hook, and fleets of workers.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::consumer::{Handled, HandlerError, Step, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::store::{
    ActionOutcome, MessageAction, MessageRef, PauseAdmin, PauseScope, Which,
};
use sendoff_core::time::Clock;
use sendoff_core::worker::{Completion, Delivery, Handler, Outcome, Subscriber, WorkerBuilder};
use sendoff_core::{Message, PublishError, Worker};
use tokio::time::{Instant, sleep};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct Shop {
    pub(crate) store: Store,
    pub(crate) memory: Arc<MemoryStore>,
    pub(crate) clock: Clock,
    calls: Arc<Mutex<Vec<(Instant, Delivery)>>>,
    commits: Arc<Mutex<Vec<String>>>,
}

impl Shop {
    /// Sends a message for each id, with the part before its dash as the key.
    pub(crate) async fn with(ids: &str) -> Self {
        let clock = Clock::tokio();
        let memory = Arc::new(MemoryStore::with_clock(clock.clone()));
        let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
        store.admin().migrate().await.unwrap();
        let shop = Self { store, memory, clock, calls: Arc::default(), commits: Arc::default() };
        shop.send(ids).await;
        shop
    }

    pub(crate) async fn send(&self, ids: &str) {
        for id in ids.split_whitespace() {
            let message =
                Message::builder("shop", "orders.placed").id(id).key(id.split('-').next().unwrap());
            self.store.admin().send_all(&[message.build().unwrap()]).await.unwrap();
        }
    }

    pub(crate) fn email<F>(
        &self,
        handler: impl Fn(Self, Delivery, Completion) -> F + Send + Sync + 'static,
    ) -> Subscriber
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let shop = self.clone();
        let recorded = move |delivery: Delivery, completion| {
            shop.calls.lock().unwrap().push((Instant::now(), delivery.clone()));
            handler(shop.clone(), delivery, completion)
        };
        Subscriber::without_transaction("email", ["orders.>"], recorded).unwrap()
    }

    pub(crate) fn worker(&self, subscriber: &Subscriber) -> WorkerBuilder {
        Worker::builder(&self.store)
            .unwrap()
            .clock(self.clock.clone())
            .concurrency(1)
            .subscribe(subscriber.clone())
    }

    pub(crate) async fn run(&self, subscriber: &Subscriber, seconds: u32) {
        self.worker(subscriber).build().unwrap().run(sleep(SECOND * seconds)).await;
    }

    /// Each call's id and attempt, with `!` for the last.
    pub(crate) fn calls(&self) -> String {
        let show = |(_, one): &(_, Delivery)| {
            format!(
                "{}/{}{}",
                one.message.id(),
                one.attempt,
                if one.is_last_attempt { "!" } else { "" }
            )
        };
        Vec::from_iter(self.calls.lock().unwrap().iter().map(show)).join(" ")
    }

    pub(crate) fn seconds_between(&self, first: usize, second: usize) -> u64 {
        let calls = self.calls.lock().unwrap();
        (calls[second].0 - calls[first].0).as_secs()
    }
}

#[async_trait::async_trait]
impl Step for Shop {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        if &message.body()[..] == b"slow" {
            sleep(SECOND).await;
        }
        let text = match (Delivery::current().unwrap().give_up, &message.body()[..]) {
            (Some(why), _) => format!("{} {} {}", why.reason, why.attempts, why.error.unwrap()),
            (_, b"bad") => return Err(StepError::Handler(HandlerError::retry("refused"))),
            (_, body) => String::from_utf8_lossy(body).into(),
        };
        self.commits.lock().unwrap().push(text);
        Ok(Handled::First)
    }
}

#[tokio::test(start_paused = true)]
async fn calls_have_their_own_concurrency() {
    let shop = Shop::with(&Vec::from_iter((0..101).map(|n| n.to_string())).join(" ")).await;
    let email = shop.email(async |_, _, _| {
        sleep(SECOND * 3).await;
        Ok(())
    });
    shop.run(&email.concurrency(100), 5).await;
    assert_eq!([99, 100].map(|call| shop.seconds_between(0, call)), [0, 3]);
}

#[tokio::test(start_paused = true)]
async fn calls_take_turns_to_commit() {
    let shop = Shop::with("a b c d e").await;
    let email = shop.email(async |shop, _, completion| completion.body("slow").commit(&shop).await);
    let worker = shop.worker(&email).concurrency(2).build().unwrap();
    worker.run(sleep(SECOND / 2)).await;
    assert_eq!(shop.commits.lock().unwrap().len(), 5);
    assert_eq!(shop.calls.lock().unwrap()[0].0.elapsed().as_secs(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_pause_lasts_up_to_a_day() {
    for (asked, hours) in [(SECOND * 7_200, 2), (Duration::MAX, 24)] {
        let shop = Shop::with("a").await;
        let email =
            shop.email(move |_, _, _| async move { Err(HandlerError::unavailable("429", asked)) });
        shop.run(&email, 2).await;
        sleep(SECOND * (hours * 3_600 - 5)).await;
        shop.run(&email, 10).await;
        assert_eq!(shop.seconds_between(0, 1) / 10, u64::from(hours) * 360);
    }
}

#[tokio::test(start_paused = true)]
async fn only_failures_use_attempts_and_each_quarantine_is_told_once() {
    let shop = Shop::with("a-1 a-2").await;
    let email = shop.email(async |shop, _, _| match shop.calls().as_str() {
        "a-1/1" => Err(HandlerError::retry_after(SECOND * 9)),
        _ => Err(HandlerError::retry("down")),
    });
    let email = email.attempts_max(2).on_give_up(Arc::new(shop.clone()));
    shop.run(&email, 20).await;
    assert_eq!((shop.calls().as_str(), shop.seconds_between(0, 1)), ("a-1/1 a-1/1 a-1/2!", 9));
    assert!((2..=5).contains(&shop.seconds_between(1, 2)));
    shop.store.admin().requeue(&Which::All).await.unwrap();
    shop.run(&email.backoff_first(SECOND / 10), 2).await;
    assert_eq!(*shop.commits.lock().unwrap(), ["attempts 2 down"; 2]);
}

#[tokio::test(start_paused = true)]
async fn the_longest_pause_holds_for_another_worker() {
    let shop = Shop::with("10 20").await;
    let limited = shop.email(async |_, delivery, _| {
        sleep(SECOND).await;
        Err(HandlerError::unavailable("429", SECOND * delivery.message.id().parse()?))
    });
    shop.run(&limited, 2).await;
    shop.send("later").await;
    shop.run(&shop.email(async |_, _, _| Ok(())), 25).await;
    assert_eq!([2, 4].map(|call| shop.seconds_between(0, call)), [21, 21], "{}", shop.calls());
}

#[tokio::test(start_paused = true)]
async fn the_commit_decides_whatever_the_handler_and_the_hook_return() {
    let shop = Shop::with("a").await;
    let email = shop.email(async |shop, delivery, completion| match delivery.attempt {
        1 => completion.body("bad").commit(&shop).await.or(Ok(())),
        2 => Err(HandlerError::retry("hidden by the hook")),
        3 => std::future::pending().await,
        _ => {
            completion.body("receipt").commit(&shop).await.and(Err(HandlerError::retry("too late")))
        }
    });
    let worker =
        shop.worker(&email.timeout(SECOND).backoff_max(SECOND)).around(|delivery, handler| {
            let skips = delivery.attempt == 4;
            Box::pin(async move { if skips { Ok(()) } else { handler.await.or(Ok(())) } })
        });
    worker.build().unwrap().run(sleep(SECOND * 10)).await;
    assert_eq!(shop.calls(), "a/1 a/2 a/3 a/5");
    assert_eq!(*shop.commits.lock().unwrap(), ["receipt"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_blocks_its_thread_keeps_its_key() {
    let shop = Shop::with("a-1 a-2").await;
    let email = shop.email(async |shop, _, _| {
        if shop.calls() == "a-1/1" {
            tokio::task::block_in_place(|| std::thread::sleep(SECOND * 2));
        }
        Ok(())
    });
    let worker = shop.worker(&email.timeout(SECOND / 2).backoff_max(SECOND / 100)).build().unwrap();
    worker
        .run(async {
            while !shop.calls().contains("a-2") {
                sleep(SECOND / 20).await;
            }
        })
        .await;
    assert!(shop.seconds_between(0, 1) >= 2);
}

#[tokio::test(start_paused = true)]
async fn another_worker_takes_what_was_claimed_ahead_of_a_slow_call() {
    let shop = Shop::with("a b c slow d e f g").await;
    let email = shop.email(async |_, delivery, _| {
        sleep(if delivery.message.id() == "slow" { SECOND * 20 } else { SECOND / 1_000 }).await;
        Ok(())
    });
    let email = email.concurrency(1);
    let later = async {
        sleep(SECOND * 2).await;
        shop.run(&email, 3).await;
        shop.calls.lock().unwrap().len()
    };
    assert_eq!(tokio::join!(later, shop.run(&email, 10)).0, 8);
}

fn old_version(shop: &Shop) -> Subscriber {
    let email =
        shop.email(async |_, _, _| Err(HandlerError::undecodable("unknown variant 'REFUNDED'")));
    email.on_give_up(Arc::new(shop.clone()))
}

#[tokio::test(start_paused = true)]
async fn a_body_that_old_replicas_cannot_decode_outlasts_a_rolling_deploy() {
    let shop = Shop::with("a-1 a-2").await;
    let (old, new) = (old_version(&shop), shop.email(async |_, _, _| Ok(())));
    let replica = async |subscriber, from: u32, until: u32| {
        sleep(SECOND * from).await;
        shop.run(subscriber, until - from).await;
    };
    // No worker starts after the last old one has stopped.
    tokio::join!(replica(&old, 0, 20), replica(&old, 5, 60), replica(&new, 40, 80));
    assert_eq!(shop.calls(), "a-1/1 a-1/1 a-1/1 a-2/1");
    assert!(shop.seconds_between(0, 2) >= 59);
    assert_eq!(*shop.commits.lock().unwrap(), ["permanent 1 permanent: unknown variant ..."]);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_no_version_decodes_stays_quarantined() {
    let shop = Shop::with("a").await;
    let counts = || (shop.calls.lock().unwrap().len(), shop.commits.lock().unwrap().len());
    for _ in 0..30 {
        shop.run(&old_version(&shop), 3).await;
        sleep(SECOND * 86_400).await;
    }
    assert_eq!(counts(), (26, 1));
    shop.store.admin().requeue(&Which::All).await.unwrap();
    shop.run(&old_version(&shop), 3).await;
    assert_eq!(counts(), (27, 2));
}

/// A call that ignores its timeout, as one in another process can. Only the message `later` returns.
#[async_trait::async_trait]
impl Handler for Shop {
    fn holds_transaction(&self) -> bool {
        false
    }

    async fn handle(&self, _: &ConsumerName, all: Vec<Delivery>, _: Duration) -> Outcome {
        self.calls.lock().unwrap().push((Instant::now(), all[0].clone()));
        if all[0].message.id() == "later" { Outcome::Applied } else { std::future::pending().await }
    }
}

#[tokio::test(start_paused = true)]
async fn hung_calls_keep_their_keys_but_stop_others_only_at_the_limit() {
    for (concurrency, hung, is_stuck) in
        [(None, 99, false), (None, 100, true), (Some(10), 9, false), (Some(10), 10, true)]
    {
        let shop =
            Shop::with(&Vec::from_iter((0..hung).map(|n| format!("{n}-1 {n}-2"))).join(" ")).await;
        let email = Subscriber::with_handler("email", [">"], Arc::new(shop.clone())).unwrap();
        let email = concurrency.into_iter().fold(email.timeout(SECOND), Subscriber::concurrency);
        let check = async {
            sleep(SECOND * 40).await;
            shop.send("later").await;
            sleep(SECOND * 3).await;
            let all = SubscriberStatus::read(&*shop.store.deliveries().unwrap(), 1).await.unwrap();
            assert_eq!(
                shop.calls.lock().unwrap().len(),
                hung + usize::from(!is_stuck),
                "calls beside {hung} hung ones"
            );
            assert_eq!(all[0].state() == SubscriberState::Stuck, is_stuck);
        };
        shop.worker(&email).stop_timeout(Duration::ZERO).build().unwrap().run(check).await;
    }
}

#[tokio::test(start_paused = true)]
async fn busy_keys_do_not_keep_another_from_its_turn() {
    let ids = (0..17).flat_map(|n| (0..300).map(move |key| format!("{key}-{n}")));
    let shop = Shop::with(&Vec::from_iter(ids).join(" ")).await;
    let email = shop.email(async |_, _, _| {
        sleep(SECOND / 10).await;
        Ok(())
    });
    let traffic = async {
        sleep(SECOND / 2).await;
        shop.send("later").await;
        sleep(SECOND * 9).await;
    };
    shop.worker(&email.concurrency(20)).build().unwrap().run(traffic).await;
    let calls = shop.calls();
    let (before, _) = calls.split_once("later").expect("a key starves");
    assert!(!before.contains("-16/"), "a key starves while another runs 17 deliveries");
}

#[derive(Debug)]
struct Sleeper(Duration, Arc<AtomicUsize>);

#[async_trait::async_trait]
impl Step for Sleeper {
    async fn handle(&self, _: &ConsumerName, _: &Message) -> Result<Handled, StepError> {
        sleep(self.0).await;
        self.1.fetch_add(1, Relaxed);
        Ok(Handled::First)
    }
}

#[tokio::test(start_paused = true)]
async fn a_quick_subscriber_is_not_held_to_the_pace_of_slow_ones() {
    for (places, slow) in [(1, 1), (4, 4), (4, 8)] {
        let shop = Shop::with(&Vec::from_iter((0..300).map(|key| key.to_string())).join(" ")).await;
        let counts = Vec::from_iter((0..=slow).map(|_| Arc::new(AtomicUsize::new(0))));
        let subscriber = |n: usize, ms: u64| {
            let step = Sleeper(Duration::from_millis(ms), Arc::clone(&counts[n]));
            Subscriber::new(&format!("s{n}"), ["orders.>"], Arc::new(step)).unwrap()
        };
        let quick = shop.worker(&subscriber(0, 50)).concurrency(places);
        let all =
            (1..=slow).fold(quick, |all, n| all.subscribe(subscriber(n, 1_900 + 70 * n as u64)));
        all.build().unwrap().run(sleep(SECOND * 30)).await;
        let counts = Vec::from_iter(counts.iter().map(|count| count.load(Relaxed)));
        assert!(
            counts[1..].iter().all(|slow| *slow >= 5 && counts[0] >= 5 * slow),
            "{places} places: {counts:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_many_workers_run_a_relay_and_others_replace_them() {
    let shop = Shop::with("").await;
    let email = shop.email(async |_, _, _| Ok(()));
    let workers = [10, 10, 21, 21, 21, 21].map(|seconds| shop.run(&email, seconds));
    let check = async {
        for id in ["before", "after"] {
            sleep(SECOND * 8).await;
            assert_eq!(
                shop.store.admin().activity().await.unwrap().relays.unwrap().len(),
                2,
                "relays {id} the stop"
            );
            shop.send(id).await;
        }
    };
    tokio::join!(futures_util::future::join_all(workers), check);
    assert_eq!(shop.calls(), "before/1 after/1");
}

#[tokio::test(start_paused = true)]
async fn a_command_on_a_running_delivery_does_not_lengthen_its_throttle() {
    let shop = Shop::with("a").await;
    let limited = shop.email(async |_, _, _| {
        sleep(SECOND * 2).await;
        Err(HandlerError::unavailable("429", SECOND * 3))
    });

    tokio::join!(shop.run(&limited, 7), async {
        sleep(SECOND).await;
        let admin = shop.store.admin();
        let running = MessageRef::of(&admin.find("a", None).await.unwrap().pop().unwrap());
        let result = admin.try_act(MessageAction::Discard, &[running.unwrap()]).await.unwrap();
        assert_eq!(result.outcomes, [ActionOutcome::InFlight]);

        sleep(SECOND * 2).await;
        shop.send("b").await;
    });
    assert!(shop.calls().contains("b/1"), "{}", shop.calls());
}

/// Fails each transaction after five seconds, and records how many messages shared it.
#[derive(Debug, Default)]
struct FailingBatches(Mutex<Vec<usize>>);

#[async_trait::async_trait]
impl Handler for FailingBatches {
    fn batch_max(&self) -> usize {
        10
    }

    async fn handle(&self, _: &ConsumerName, deliveries: Vec<Delivery>, _: Duration) -> Outcome {
        self.0.lock().unwrap().push(deliveries.len());
        sleep(SECOND * 5).await;
        Outcome::Failed(PublishError::failed("down"))
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_stops_the_messages_of_a_failed_shared_transaction() {
    for (paused_at, expected) in [(2, vec![3]), (7, vec![3, 1])] {
        let shop = Shop::with("a b c").await;
        let handler = Arc::new(FailingBatches::default());
        let email = Subscriber::with_handler("email", [">"], handler.clone()).unwrap();

        tokio::join!(shop.run(&email, 30), async {
            sleep(SECOND * paused_at).await;
            shop.memory.pause(&PauseScope::Target("email".to_owned()), "").await.unwrap();
        });
        assert_eq!(*handler.0.lock().unwrap(), expected);
    }
}
