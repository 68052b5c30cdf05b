//! What an operator's retry and a new subscriber do to the order of deliveries.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::store::delivery::{Original, Subscribers};
use sendoff_core::store::{ActionOutcome, MessageAction, MessageRef};
use sendoff_core::worker::Subscriber;

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::replacements::on_each_database;
use crate::schedules::{Database, migrated, until, worker};

/// The ids that a subscriber has handled, in order.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<Vec<String>>>);

impl Handled {
    fn subscriber(&self, topic: &str) -> Subscriber {
        let handled = self.clone();
        let subscriber = Subscriber::without_transaction(topic, [topic], move |delivery, _| {
            handled.0.lock().unwrap().push(delivery.message.id().to_owned());
            ready(Ok(()))
        });
        subscriber.unwrap().concurrency(1)
    }

    fn ids(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

/// No relay has run, so the message is also still in the outbox, under its own topic.
async fn retry(store: &Store, id: &str) {
    let found = store.admin().find(id, None).await.unwrap();
    let deliveries = found.iter().filter(|status| status.topic != "mail");
    let messages = Vec::from_iter(deliveries.filter_map(MessageRef::of));

    let result = store.admin().act(MessageAction::Retry, &messages, Duration::ZERO).await.unwrap();
    assert_eq!(result.outcomes, [ActionOutcome::Done]);
}

async fn a_retry_keeps_the_place_of_a_delivery_that_is_due<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    let mail = Subscribers::one("mail", vec!["mail".parse().unwrap()]);

    for (id, key) in [("a", "a"), ("b", "b"), ("c", "c"), ("d", "d"), ("a2", "a")] {
        let message = Message::builder("shop", "mail").id(id).key(key).build().unwrap();
        store.admin().send_all(&[message]).await.unwrap();

        let seq = store.admin().find(id, None).await.unwrap()[0].seq.unwrap();
        deliveries.fan_out(&mail, &[Original::new(seq, None)]).await.unwrap();
    }
    for id in ["b", "a", "a2"] {
        retry(&store, id).await;
    }

    let handled = Handled::default();
    let has_handled_all = || ready(handled.ids().len() == 5);
    worker(&store, &[handled.subscriber("mail")]).run(until(has_handled_all)).await;
    assert_eq!(handled.ids(), ["a", "b", "c", "d", "a2"]);
}

async fn a_new_subscriber_gets_every_page_of_the_messages_that_waited_for_it<S: Database>() {
    // The search reads pages of 500 messages.
    for count in [499, 501] {
        let (_database, store) = migrated::<S>().await;
        let admin = store.admin();
        let handled = Handled::default();

        let ids = Vec::from_iter((0..count).map(|number| number.to_string()));
        let update = |id| Message::builder("shop", "search").id(id).key("k").build().unwrap();
        let mut messages = Vec::from_iter(ids.iter().map(update));
        messages.push(Message::builder("shop", "unwanted").build().unwrap());
        admin.send_all(&messages).await.unwrap();

        let has_quarantined = async |expected| {
            let stats = admin.relay_stats().await.unwrap();
            stats.pending == 0 && stats.quarantined == expected
        };
        let old = worker(&store, &[handled.subscriber("mail")]);
        old.run(until(|| has_quarantined(count + 1))).await;

        let is_done = || async { handled.ids().len() >= ids.len() && has_quarantined(1).await };
        worker(&store, &[handled.subscriber("search")]).run(until(is_done)).await;
        assert_eq!(handled.ids(), ids);
    }
}

on_each_database!(
    a_retry_keeps_the_place_of_a_delivery_that_is_due,
    a_new_subscriber_gets_every_page_of_the_messages_that_waited_for_it
);
