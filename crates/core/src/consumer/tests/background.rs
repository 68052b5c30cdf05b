//! Inbox sweeps keep up with admissions, and polls find every key's requeued messages.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::{PAGE_ROWS, SWEEP_EVERY, SWEEP_ROWS, Worker};
use crate::inbox::{ConsumerName, INBOX_KEEP_DEFAULT, Inbox, InboxAdmin, QuarantineEntry};
use crate::memory::MemoryStore;
use crate::message::Message;
use crate::store::QuarantineReason;
use crate::time::Clock;

fn worker(name: &ConsumerName, store: &MemoryStore, clock: Clock) -> Worker {
    Worker {
        name: name.clone(),
        consumers: Box::new(Default::default),
        store: Arc::new(store.another()),
        clock,
        lease: None,
        lease_duration: Duration::from_secs(15),
        poll: Duration::from_secs(1),
        until: watch::channel(Duration::ZERO).0,
    }
}

#[tokio::test]
async fn a_key_that_fills_a_page_does_not_hide_the_others() {
    let (store, name) = (MemoryStore::new(), ConsumerName::new("billing").unwrap());
    let long_line = (0..2 * PAGE_ROWS).map(|id| (id.to_string(), 1));

    for (id, line) in long_line.chain([("other".to_owned(), 2)]) {
        let entry = QuarantineEntry {
            consumer: name.clone(),
            message: Message::builder("shop", "t").id(id).build().unwrap(),
            reason: QuarantineReason::Attempts,
            error: String::new(),
            attempts: 0,
        };
        store.set_aside(&entry).await.unwrap();
        store.put_in_line(&entry, line, true).await.unwrap();
    }

    let requeued = worker(&name, &store, Clock::system()).read_requeued(&name).await.unwrap();
    assert_eq!(requeued.len(), PAGE_ROWS as usize + 1);
    assert_eq!(requeued.last().unwrap().message.id(), "other");
}

#[tokio::test(start_paused = true)]
async fn a_full_sweep_is_repeated_at_once() {
    let clock = Clock::manual();
    let store = MemoryStore::with_clock(clock.clone());
    let name = ConsumerName::new("billing").unwrap();
    let mut transaction = store.begin();
    for id in 0..=2 * SWEEP_ROWS {
        let message = Message::builder("shop", "t").id(id.to_string()).build().unwrap();
        assert!(Inbox::admit(&mut transaction, &name, &message).await.unwrap());
    }
    transaction.commit().await.unwrap();
    clock.advance(INBOX_KEEP_DEFAULT * 2);
    let mut worker = worker(&name, &store, clock);
    let (found, _requeued) = mpsc::channel(1);
    let result = tokio::time::timeout(SWEEP_EVERY / 2, worker.run_loop(found)).await;
    assert!(result.is_err(), "it goes on until it is dropped");
    assert_eq!(store.sweep_inbox(1).await.unwrap(), 0, "nothing was left");
}
