//! A subscriber that reads from a broker, in virtual time.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::inbox::DeliveryQuery;
use sendoff_core::memory::MemoryStore;
use sendoff_core::schedule::Tick;
use sendoff_core::store::PauseScope;
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::time::Clock;
use sendoff_core::worker::{Subscriber, WorkerBuilder};
use sendoff_core::{Message, Worker};
use tokio::time::sleep;

use crate::consumer::Broker;

const A_WHILE: Duration = Duration::from_secs(20);

struct Fixture {
    store: Store,
    memory: Arc<MemoryStore>,
    clock: Clock,
    broker: Arc<Broker>,
    handled: Arc<Mutex<Vec<Message>>>,
}

fn message(topic: &str, id: usize) -> Message {
    Message::builder("shop", topic).id(id.to_string()).key("ada").build().unwrap()
}

impl Fixture {
    async fn new() -> Self {
        let clock = Clock::tokio();
        let memory = Arc::new(MemoryStore::with_clock(clock.clone()));
        let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
        let store = store.with_inbox(memory.clone()).with_pauses(memory.clone());

        store.admin().migrate().await.unwrap();
        Self { store, memory, clock, broker: Arc::default(), handled: Arc::default() }
    }

    fn worker(&self, topics: &[&str]) -> WorkerBuilder {
        let handled = Arc::clone(&self.handled);
        let billing = Subscriber::without_transaction("billing", topics, move |delivery, _| {
            handled.lock().unwrap().push(Message::clone(&delivery.message));
            async { Ok(()) }
        });

        let billing = billing.unwrap().broker(self.broker.clone());
        Worker::builder(&self.store).unwrap().clock(self.clock.clone()).subscribe(billing)
    }

    fn ids(&self) -> Vec<usize> {
        self.handled.lock().unwrap().iter().map(|message| message.id().parse().unwrap()).collect()
    }

    async fn status(&self) -> SubscriberStatus {
        SubscriberStatus::read(&*self.store.deliveries().unwrap(), 1_000).await.unwrap().remove(0)
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_test_gives_it_the_outboxs_messages() {
    for (is_test, expected) in [(false, 1), (true, 2)] {
        let fixture = Fixture::new().await;
        fixture.broker.send(message("orders", 1));
        fixture.store.admin().send_all(&[message("orders", 2)]).await.unwrap();

        let builder = fixture.worker(&["orders"]);
        let builder = if is_test { builder.without_timers() } else { builder };
        builder.build().unwrap().run(sleep(A_WHILE)).await;
        assert_eq!(fixture.ids(), [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_outboxs_own_message_comes_back_with_its_stored_source() {
    let fixture = Fixture::new().await;
    let own = format!("app-{}", fixture.store.outbox_id().await.unwrap().unwrap());
    for source in [own.as_str(), "app-0123456789abcdef"] {
        fixture
            .broker
            .send(Message::builder(source, "orders").id("17").key("ada").build().unwrap());
    }

    fixture.worker(&["orders"]).build().unwrap().run(sleep(A_WHILE)).await;
    let handled = fixture.handled.lock().unwrap();
    assert_eq!(
        Vec::from_iter(handled.iter().map(Message::source)),
        ["app", "app-0123456789abcdef"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_record_is_no_command_tick_or_member() {
    let fixture = Fixture::new().await;
    let member =
        Message::builder("shop", "orders").id("1").key("ada").header("Sendoff-Batch", "import");
    fixture.broker.send(member.build().unwrap());
    fixture.broker.send(message("_subscriber.email.orders", 2));

    let now = fixture.clock.now();
    fixture.broker.send(Tick::new(now, now).test_message("billing").unwrap());

    fixture.worker(&[">"]).build().unwrap().run(sleep(A_WHILE)).await;
    assert_eq!(fixture.ids(), [1, 2]);
    assert_eq!(fixture.broker.counts(), (0, 0));
    assert_eq!(
        fixture.handled.lock().unwrap()[0].headers().to_json(),
        r#"{"sendoff-sender-batch":"import"}"#
    );
}

#[tokio::test(start_paused = true)]
async fn a_record_whose_write_fails_is_stored_later() {
    let fixture = Fixture::new().await;
    let moment = Duration::from_millis(300);
    let outage = async {
        sleep(A_WHILE).await;
        // Just after this record, the reader stores the next without asking the database for room.
        fixture.broker.send(message("orders", 1));
        sleep(moment).await;

        fixture.memory.set_schema_version(0, None);
        fixture.broker.send(message("orders", 2));
        sleep(moment).await;
        assert_ne!(fixture.broker.counts(), (0, 0), "it was acknowledged");

        fixture.store.admin().migrate().await.unwrap();
        sleep(A_WHILE).await;
    };

    fixture.worker(&["orders"]).build().unwrap().run(outage).await;
    assert_eq!(fixture.ids(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_bad_record_is_quarantined_alone() {
    let fixture = Fixture::new().await;
    for (id, topic) in ["orders", "orders", "undecodable:orders", "orders"].into_iter().enumerate()
    {
        fixture.broker.send(message(topic, id));
    }

    fixture.worker(&["orders"]).build().unwrap().run(sleep(A_WHILE)).await;
    assert_eq!(fixture.ids(), [0, 1, 3]);

    let query = DeliveryQuery { rows_max: 10, ..DeliveryQuery::default() };
    let quarantined = fixture.store.inbox().unwrap().quarantined_deliveries(&query).await.unwrap();
    assert_eq!(Vec::from_iter(quarantined.iter().map(|entry| entry.id.as_str())), ["2"]);
}

#[tokio::test(start_paused = true)]
async fn an_old_reader_keeps_the_topic_that_a_deploy_adds() {
    let fixture = Fixture::new().await;
    let publish = async {
        sleep(A_WHILE).await;
        for (id, topic) in ["refunds", "unwanted", "orders"].into_iter().enumerate() {
            fixture.broker.send(message(topic, id));
        }

        sleep(A_WHILE).await;
        assert_eq!(fixture.status().await.intake.unwrap().ignored, 1);
    };
    let deploy = async {
        sleep(A_WHILE).await;
        fixture.worker(&["orders", "refunds"]).build().unwrap().run(publish).await;
    };

    fixture.worker(&["orders"]).build().unwrap().run(deploy).await;
    assert_eq!(fixture.ids(), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_status_has_the_messages_that_the_broker_deleted() {
    let fixture = Fixture::new().await;
    fixture.broker.delete_unread(3);

    let check = async {
        sleep(A_WHILE).await;
        assert_eq!(fixture.status().await.intake.unwrap().deleted, 3);
    };
    fixture.worker(&["orders"]).build().unwrap().run(check).await;
}

#[tokio::test(start_paused = true)]
async fn deletions_that_the_broker_does_not_reveal_are_unknown() {
    let fixture = Fixture::new().await;
    let check = async {
        sleep(A_WHILE).await;
        assert_eq!(fixture.status().await.intake.unwrap().known_deleted(), None);

        fixture.broker.delete_unread(3);
        sleep(A_WHILE).await;
        assert_eq!(fixture.status().await.intake.unwrap().known_deleted(), Some(3));
    };
    fixture.worker(&["orders"]).build().unwrap().run(check).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_query_that_keeps_failing_is_not_ok() {
    let fixture = Fixture::new().await;
    let check = async {
        sleep(A_WHILE).await;
        fixture.broker.hide_backlog(true);
        sleep(Duration::from_secs(9)).await;
        assert_eq!(fixture.status().await.state(), SubscriberState::Ok);

        sleep(A_WHILE).await;
        let status = fixture.status().await;
        assert_eq!(status.state(), SubscriberState::NotReading);
        assert!(status.intake.unwrap().error.unwrap().contains("describing the queue"));

        fixture.broker.hide_backlog(false);
        sleep(A_WHILE).await;
        assert_eq!(fixture.status().await.state(), SubscriberState::Ok);
    };
    fixture.worker(&["orders"]).build().unwrap().run(check).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_or_paused_subscriber_holds_no_message_of_the_broker() {
    // The limit is exceeded by the window of 1,000 messages that the reader has received.
    for (scope, state, stored) in [
        (PauseScope::Key("ada".into()), SubscriberState::Full, 1_000..=1_020),
        (PauseScope::Target("billing".into()), SubscriberState::Paused, 0..=0),
    ] {
        let fixture = Fixture::new().await;
        let pauses = fixture.store.pauses().unwrap();
        pauses.pause(&scope, "").await.unwrap();
        (0..1_100).for_each(|id| fixture.broker.send(message("orders", id)));

        let steps = async {
            sleep(A_WHILE).await;
            let (waiting, held) = fixture.broker.counts();
            assert!(stored.contains(&(1_100 - waiting)) && held == 0, "{waiting}, {held}");
            assert_eq!(fixture.broker.most_deliveries(), Some(0));
            assert_eq!(fixture.status().await.state(), state);

            pauses.resume(Some(&scope)).await.unwrap();
            sleep(A_WHILE).await;
            assert_eq!(fixture.status().await.state(), SubscriberState::Ok);
        };
        fixture.worker(&["orders"]).intake_backlog_max(20).build().unwrap().run(steps).await;
        assert_eq!(fixture.ids(), Vec::from_iter(0..1_100));
    }
}

#[tokio::test(start_paused = true)]
async fn deploys_use_no_deliveries_while_a_subscriber_is_full_or_paused() {
    for scope in [PauseScope::Key("ada".into()), PauseScope::Target("billing".into())] {
        let fixture = Fixture::new().await;
        fixture.store.pauses().unwrap().pause(&scope, "").await.unwrap();
        (0..1_100).for_each(|id| fixture.broker.send(message("orders", id)));

        for _ in 0..3 {
            let worker = fixture.worker(&["orders"]).intake_backlog_max(20);
            worker.build().unwrap().run(sleep(A_WHILE)).await;
        }
        assert_eq!(fixture.broker.most_deliveries(), Some(0));
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_pauses_return_no_message() {
    let fixture = Fixture::new().await;
    let pauses = fixture.store.pauses().unwrap();
    let scope = PauseScope::Target("billing".into());

    let steps = async {
        for id in 0..3 {
            sleep(A_WHILE).await;
            pauses.pause(&scope, "").await.unwrap();
            fixture.broker.send(message("orders", id));

            sleep(A_WHILE).await;
            assert_eq!(fixture.broker.counts(), (0, 0));
            assert_eq!(fixture.ids().len(), id);
            pauses.resume(Some(&scope)).await.unwrap();
        }
        sleep(A_WHILE).await;
    };
    fixture.worker(&["orders"]).build().unwrap().run(steps).await;
    assert_eq!(fixture.ids(), [0, 1, 2]);
}
