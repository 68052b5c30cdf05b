//! What workers decide about batches and deadlines as time passes.

#![allow(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::barrier::members::Removal;
use sendoff_core::barrier::{
    Ack, AckBatch, BATCH_HEADER, BarrierAdmin, Barriers, Change, MemberName, OnDeadline, Outcome,
    PlanBuilder, Reason, Which,
};
use sendoff_core::consumer::HandlerError;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::memory::MemoryStore;
use sendoff_core::store::delivery::HistoryOf;
use sendoff_core::store::{ActionOutcome, MessageAction, MessageRef};
use sendoff_core::time::Clock;
use sendoff_core::worker::{self, Delivery, Subscriber, remove_subscriber};
use sendoff_core::{Message, Outbox, PublishError, Worker};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

struct Shop {
    memory: Arc<MemoryStore>,
    store: Store,
    clock: Clock,
}

fn plan() -> PlanBuilder {
    Barriers::new().plan("b").unwrap()
}

fn with_deadline() -> PlanBuilder {
    plan().deadline(SECOND * 5).on_deadline(OnDeadline::Continue)
}

/// Each is its own id, and its topic is the part before the dash. They share a key.
fn messages(ids: &str) -> Vec<Message> {
    ids.split(' ')
        .map(|id| {
            Message::builder("shop", id.split('-').next().unwrap()).id(id).key("k").build().unwrap()
        })
        .collect()
}

impl Shop {
    async fn with(plan: PlanBuilder, members: &[Message]) -> Self {
        let clock = Clock::tokio();
        let memory = Arc::new(MemoryStore::with_clock(clock.clone()));
        let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
        store.admin().migrate().await.unwrap();
        let mut transaction = memory.begin();
        Barriers::new().fan_out(&mut transaction, plan, members).await.unwrap();
        transaction.commit().await.unwrap();
        Self { memory, store, clock }
    }

    /// Runs a subscriber whose handler does what the topic says.
    async fn run(&self, topics: &str, seconds: u32) {
        let memory = Arc::clone(&self.memory);
        let handler = move |Delivery { message, attempt, .. }, _| {
            let mut transaction = memory.begin();
            async move {
                sleep(SECOND).await;
                match message.topic() {
                    "fail" => return Err(HandlerError::retry(format!("attempt {attempt}"))),
                    "wait" => return Err(HandlerError::retry_after(SECOND * 20)),
                    "answer" => drop(
                        Barriers::new()
                            .ack(&mut transaction, "b", message.id(), Outcome::ok())
                            .await?,
                    ),
                    "cancel" => {
                        drop(Barriers::new().change(&mut transaction, "b", &Change::Cancel).await?)
                    }
                    "early" => {
                        let barriers = Barriers::new();
                        barriers.add(&mut transaction, "other", &messages("ok")).await?;
                        let other = barriers.plan("other").unwrap().members(["a"]).build().unwrap();
                        barriers.create(&mut transaction, &other).await?;
                    }
                    "late" => {
                        let ack =
                            Ack { member: MemberName::new("a").unwrap(), outcome: Outcome::ok() };
                        let acks = AckBatch::new(Barriers::new().id("other").unwrap(), vec![ack]);
                        let acked = Barriers::new().ack_all(&mut transaction, &acks).await?;
                        assert_eq!(acked.refused(), 1);
                    }
                    _ => {}
                }
                Ok(transaction.commit().await?)
            }
        };
        let rows = Subscriber::without_transaction("rows", topics.split(' '), handler)
            .unwrap()
            .backoff_max(SECOND);
        let worker =
            Worker::builder(&self.store).unwrap().clock(self.clock.clone()).subscribe(rows);
        worker.build().unwrap().run(sleep(SECOND * seconds)).await;
    }

    async fn reason(&self) -> Option<Reason> {
        self.memory.barrier_status(&Barriers::new().id("b").unwrap()).await.unwrap().unwrap().reason
    }

    async fn errors(&self) -> Vec<String> {
        let failed = Barriers::new()
            .outcomes(&mut self.memory.begin(), "b", Which::Failed, None, 9)
            .await
            .unwrap();
        failed
            .members
            .into_iter()
            .map(|one| one.outcome.unwrap().error().unwrap().to_owned())
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_fails_after_ten_attempts_and_frees_its_key() {
    let shop = Shop::with(plan(), &messages("fail ok")).await;
    shop.run(">", 30).await;
    assert_eq!(
        (shop.reason().await, shop.errors().await),
        (Some(Reason::All), vec!["attempts: attempt 10".into()])
    );
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_five_minutes_for_its_subscriber() {
    let shop = Shop::with(plan(), &messages("new unknown")).await;
    shop.run("old", 280).await;
    assert!(shop.errors().await.is_empty());
    shop.run("new", 35).await;
    assert_eq!(shop.errors().await, ["no_route: no subscriber or target takes this topic"]);
    assert_eq!(shop.reason().await, Some(Reason::All));
}

#[tokio::test(start_paused = true)]
async fn a_member_fails_when_its_subscriber_is_removed() {
    let shop = Shop::with(plan(), &messages("wait")).await;
    shop.run(">", 3).await;
    remove_subscriber(&shop.store, "rows", Removal::Fail).await.unwrap();
    shop.run(">", 3).await;
    assert_eq!(shop.errors().await, ["no_route: its subscriber was removed"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_batch_leaves_nothing_to_retry() {
    let shop = Shop::with(plan(), &messages("cancel fail-1 fail-2")).await;
    // Its acknowledgement comes too late.
    shop.store.admin().send_all(&messages("answer")).await.unwrap();
    shop.run(">", 7).await;
    assert!(shop.store.deliveries().unwrap().count(9).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_deadline_waits_for_earlier_answers() {
    let shop = Shop::with(with_deadline().members(["answer-1", "answer-2"]), &[]).await;
    shop.store.admin().send_all(&messages("answer-1 answer-2")).await.unwrap();
    sleep(SECOND * 3_600).await;
    shop.run(">", 5).await;
    assert_eq!(shop.reason().await, Some(Reason::All));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_waits_five_minutes_at_most_and_not_for_members() {
    let shop = Shop::with(with_deadline(), &messages("wait")).await;
    shop.run(">", 7).await;
    assert_eq!(shop.reason().await, Some(Reason::Deadline));

    let shop = Shop::with(with_deadline().members(["a"]), &[]).await;
    shop.store.admin().send_all(&messages("wait")).await.unwrap();
    // The relay checks again with backoff.
    let before = async {
        sleep(SECOND * 300).await;
        shop.reason().await
    };
    assert_eq!(
        (tokio::join!(before, shop.run(">", 370)).0, shop.reason().await),
        (None, Some(Reason::Deadline))
    );
}

#[tokio::test(start_paused = true)]
async fn a_handler_adds_to_a_batch_that_is_not_created_yet() {
    let shop = Shop::with(plan(), &messages("early")).await;
    shop.run(">", 30).await;
    let other = shop.memory.barrier_status(&Barriers::new().id("other").unwrap()).await;
    assert_eq!(other.unwrap().map(|status| (status.total, status.resolved)), Some((2, 1)));
}

#[tokio::test(start_paused = true)]
async fn a_late_list_of_acknowledgements_does_not_fail_its_handler() {
    let shop = Shop::with(plan(), &messages("late")).await;
    let (barriers, mut transaction) = (Barriers::new(), shop.memory.begin());
    let other = barriers.plan("other").unwrap().members(["a"]).build().unwrap();
    barriers.create(&mut transaction, &other).await.unwrap();
    barriers.change(&mut transaction, "other", &Change::Cancel).await.unwrap();
    transaction.commit().await.unwrap();
    shop.run(">", 30).await;
    assert_eq!((shop.reason().await, shop.errors().await), (Some(Reason::All), vec![]));
}

impl Shop {
    /// Runs a worker until the batch has ended, and returns how long that took.
    async fn time_to_end(&self, subscriber: Subscriber) -> Duration {
        let (id, began) = (Barriers::new().id("b").unwrap(), tokio::time::Instant::now());
        let mut took = Duration::MAX;
        let ended = async {
            while !self.memory.barrier_status(&id).await.unwrap().unwrap().complete {
                assert!(began.elapsed() < SECOND * 400, "the batch does not end");
                sleep(SECOND / 10).await;
            }
            took = began.elapsed();
        };
        self.worker(subscriber).run(ended).await;
        took
    }

    fn worker(&self, subscriber: Subscriber) -> Worker {
        Worker::builder(&self.store)
            .unwrap()
            .clock(self.clock.clone())
            .subscribe(subscriber)
            .build()
            .unwrap()
    }
}

fn polling() -> Subscriber {
    let poll = |_, _| async { Err(HandlerError::retry_after(SECOND * 20)) };
    Subscriber::without_transaction("polls", ["wait"], poll).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_unrelated_retry_delays_only_a_barrier_that_it_could_answer() {
    let other_topic = with_deadline().members(["a"]).answered_by(["answer".parse().unwrap()]);
    for (plan, outage, seconds) in [
        (with_deadline(), 0, 5..7),
        (other_topic, 0, 5..7),
        (with_deadline().members(["a"]), 0, 305..312),
        (with_deadline().members(["a"]), 200, 105..112),
    ] {
        let member = Message::builder("shop", "wait").build().unwrap();
        let shop = Shop::with(plan, &[member]).await;
        shop.store.admin().send_all(&messages("wait-1")).await.unwrap();
        sleep(SECOND * outage).await;
        let took = shop.time_to_end(polling()).await;
        assert!(seconds.contains(&took.as_secs()), "{took:?} is not in {seconds:?}");
    }
}

/// A give-up handler that takes three seconds, and then succeeds or fails.
#[derive(Debug)]
struct SlowGiveUp(bool);

#[async_trait::async_trait]
impl worker::Handler for SlowGiveUp {
    async fn handle(&self, _: &ConsumerName, _: Vec<Delivery>, _: Duration) -> worker::Outcome {
        sleep(SECOND * 3).await;
        if self.0 {
            worker::Outcome::Applied
        } else {
            worker::Outcome::Failed(PublishError::failed("no"))
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_give_up_handlers_but_not_for_ever() {
    for (succeeds, seconds) in [(true, 3..10), (false, 30..38)] {
        let reject = |_, _| async { Err(HandlerError::permanent("never")) };
        let rows = Subscriber::without_transaction("rows", ["row"], reject).unwrap();
        let shop = Shop::with(plan(), &messages("row-1")).await;
        let took =
            shop.time_to_end(rows.on_give_up_with_handler(Arc::new(SlowGiveUp(succeeds)))).await;
        assert!(seconds.contains(&took.as_secs()), "{took:?} is not in {seconds:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_abort_signals_a_running_handler() {
    for (aborts, first) in [(false, "handled"), (true, "skipped")] {
        let handler = |delivery: Delivery, _| async move {
            let _ = tokio::time::timeout(SECOND * 6, delivery.aborted()).await;
            if delivery.is_aborted() { Err(HandlerError::permanent("stopped")) } else { Ok(()) }
        };
        let shop = Shop::with(plan(), &messages("row-1 row-2")).await;
        let cancel = async {
            sleep(SECOND * 3).await;
            let mut transaction = shop.memory.begin();
            Barriers::new().change(&mut transaction, "b", &Change::Cancel).await.unwrap();
            if aborts {
                Barriers::new().abort(&mut transaction, "b").await.unwrap();
            }
            transaction.commit().await.unwrap();
            sleep(SECOND * 20).await;
        };
        shop.worker(Subscriber::without_transaction("rows", ["row"], handler).unwrap())
            .run(cancel)
            .await;
        let mut ended =
            shop.memory.deliveries().history(HistoryOf::All, i64::MAX, 9).await.unwrap();
        ended.sort_by_key(|one| one.seq);
        let outcomes =
            Vec::from_iter(ended.iter().map(|one| (one.outcome.as_str(), one.failed_attempts)));
        assert_eq!(outcomes, [(first, 0), ("skipped", 0)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_ends_the_backoffs_of_its_members_only() {
    // The search reads pages of 200 deliveries.
    for count in [1, 199, 201] {
        let row = |id: usize| Message::builder("shop", "row").id(id.to_string());
        let members = Vec::from_iter((1..=count).map(|id| row(id).build().unwrap()));
        let shop = Shop::with(plan(), &members).await;
        let forwarded = row(0).header("sendoff-batch", "b").build().unwrap();
        shop.store.admin().send_all(&[forwarded]).await.unwrap();

        let cancel = async {
            sleep(SECOND * 3).await;
            let mut transaction = shop.memory.begin();
            Barriers::new().change(&mut transaction, "b", &Change::Cancel).await.unwrap();
            transaction.commit().await.unwrap();
            sleep(SECOND * 14).await;
        };
        let failing = Subscriber::without_transaction("rows", ["row"], async |_, _| {
            Err(HandlerError::retry("down"))
        });
        shop.worker(failing.unwrap().backoff_first(SECOND * 600)).run(cancel).await;

        let admin = shop.store.admin();
        assert_eq!(admin.stats().await.unwrap().retrying, 1);
        assert_eq!(admin.find("0", None).await.unwrap().pop().unwrap().attempts, 1);
    }
}

/// Takes several messages at once, and records their ids and whether the call was signalled.
#[derive(Debug, Default)]
struct SharedCalls(Mutex<Vec<(String, bool)>>);

#[async_trait::async_trait]
impl worker::Handler for SharedCalls {
    fn batch_max(&self) -> usize {
        10
    }

    async fn handle(
        &self,
        _: &ConsumerName,
        deliveries: Vec<Delivery>,
        _: Duration,
    ) -> worker::Outcome {
        sleep(SECOND * 6).await;
        let is_signalled = deliveries.iter().any(Delivery::is_aborted);
        let ids = deliveries.iter().map(|delivery| delivery.message.id().to_owned());
        self.0.lock().unwrap().extend(ids.map(|id| (id, is_signalled)));
        worker::Outcome::Applied
    }
}

#[tokio::test(start_paused = true)]
async fn an_abort_signals_no_other_message() {
    let row = |id| Message::builder("shop", "row").id(id).build().unwrap();
    let barriers = Barriers::new();
    let shop = Shop::with(plan(), &[row("aborted")]).await;
    let mut transaction = shop.memory.begin();
    barriers
        .fan_out(&mut transaction, barriers.plan("other").unwrap(), &[row("member")])
        .await
        .unwrap();
    transaction.commit().await.unwrap();
    shop.store.admin().send_all(&[row("ordinary")]).await.unwrap();

    let abort = async {
        sleep(SECOND * 3).await;
        let mut transaction = shop.memory.begin();
        barriers.abort(&mut transaction, "b").await.unwrap();
        transaction.commit().await.unwrap();
        sleep(SECOND * 30).await;
    };
    let calls = Arc::new(SharedCalls::default());
    shop.worker(Subscriber::with_handler("rows", ["row"], calls.clone()).unwrap()).run(abort).await;

    let mut seen = calls.0.lock().unwrap().clone();
    seen.sort();
    assert_eq!(
        seen,
        [("aborted".into(), true), ("member".into(), false), ("ordinary".into(), false)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_batch_outlasts_an_outage_of_weeks() {
    for (plan, reason) in [(plan(), Reason::All), (with_deadline(), Reason::Deadline)] {
        let shop = Shop::with(plan, &messages("ok-1 ok-2")).await;
        sleep(SECOND * 86_400 * 20).await;
        shop.run(">", 10).await;
        assert_eq!(shop.reason().await, Some(reason));
    }
}

#[tokio::test(start_paused = true)]
async fn latest_supersedes_a_forwarded_header_but_no_member() {
    let shop = Shop::with(plan().unsealed(), &[]).await;
    let admin = shop.store.admin();
    let forwarded = Message::builder("shop", "ok").id("ok-2").key("k").header(BATCH_HEADER, "b");
    admin.send_all(&messages("ok-1")).await.unwrap();
    admin.send_all(&[forwarded.build().unwrap()]).await.unwrap();

    let mut transaction = shop.memory.begin();
    let other = Barriers::new().plan("other").unwrap();
    Barriers::new().fan_out(&mut transaction, other, &messages("ok-3")).await.unwrap();
    transaction.commit().await.unwrap();
    admin.send_all(&messages("ok-4")).await.unwrap();

    let rows = Subscriber::without_transaction("rows", ["ok"], async |_, _| Ok(())).unwrap();
    shop.worker(rows.latest()).run(sleep(SECOND * 5)).await;

    let deliveries = shop.store.deliveries().unwrap();
    let newest_first = deliveries.history(HistoryOf::All, i64::MAX, 9).await.unwrap();
    let outcomes = Vec::from_iter(newest_first.iter().rev().map(|ended| &ended.outcome));
    assert_eq!(outcomes, ["superseded", "handled", "handled", "handled"]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_nearly_due_fails_only_if_its_cancellation_succeeds() {
    let shop = Shop::with(plan().unsealed(), &[]).await;
    let admin = shop.store.admin();
    let member = Message::builder("shop", "ok").id("ok").due_at(shop.clock.now() + SECOND * 5);
    let mut transaction = shop.memory.begin();
    Barriers::new().add(&mut transaction, "b", &[member.build().unwrap()]).await.unwrap();
    transaction.commit().await.unwrap();
    let members = [MessageRef::of(&admin.find("ok", None).await.unwrap()[0]).unwrap()];

    // Another transaction locks the message, and then rolls back.
    let mut locking = shop.memory.begin();
    assert!(Outbox::new("shop").cancel(&mut locking, "ok").await.unwrap());
    let result = admin.try_act(MessageAction::Cancel, &members).await.unwrap();
    assert_eq!(result.outcomes, [ActionOutcome::InFlight]);
    drop(locking);
    shop.run(">", 2).await;
    assert!(shop.errors().await.is_empty());

    admin.try_act(MessageAction::Cancel, &members).await.unwrap();
    shop.run(">", 2).await;
    assert_eq!(shop.errors().await, ["cancelled"]);
}

/// A handler that cannot start before this time, as with a pool that is full.
#[derive(Debug)]
struct StartsAt(tokio::time::Instant);

#[async_trait::async_trait]
impl worker::Handler for StartsAt {
    async fn handle(&self, _: &ConsumerName, _: Vec<Delivery>, _: Duration) -> worker::Outcome {
        match tokio::time::Instant::now() < self.0 {
            true => worker::Outcome::Failed(PublishError::unreachable("no connection is free")),
            false => worker::Outcome::Applied,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn skipped_members_do_not_wait_for_the_backoff_of_an_outage() {
    let row = |id: usize| Message::builder("shop", "row").id(id.to_string()).build().unwrap();
    let shop = Shop::with(plan(), &Vec::from_iter((1..=200).map(row))).await;
    let recovers_after = SECOND * 20;
    let handler = Arc::new(StartsAt(tokio::time::Instant::now() + recovers_after));

    let cancel = async {
        sleep(recovers_after).await;
        let mut transaction = shop.memory.begin();
        Barriers::new().change(&mut transaction, "b", &Change::Cancel).await.unwrap();
        transaction.commit().await.unwrap();

        shop.store.admin().send_all(&[row(0)]).await.unwrap();
        sleep(SECOND * 7).await;
    };
    shop.worker(Subscriber::with_handler("rows", ["row"], handler).unwrap()).run(cancel).await;

    let ended = shop.memory.deliveries().history(HistoryOf::All, i64::MAX, 300).await.unwrap();
    let count = |outcome| ended.iter().filter(|one| one.outcome == outcome).count();
    assert_eq!((count("skipped"), count("handled")), (200, 1));
}
