//! The inbox suite on the in-memory reference store.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::inbox::{End, OpenTransaction, Store, Subject};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::memory::{MemoryStore, MemoryTransaction};
use sendoff_core::outbox::Transaction;
use sendoff_core::time::Clock;
use sendoff_core::{Message, Result};

struct Memory {
    clock: Clock,
    store: MemoryStore,
}

#[async_trait]
impl Subject for Memory {
    async fn empty() -> Result<Self> {
        let clock = Clock::manual();
        let store = MemoryStore::unmigrated(clock.clone());
        Ok(Self { clock, store })
    }

    async fn open(&self) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(self.store.another()))
    }

    async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
        Ok(Box::new(Open(self.store.begin())))
    }

    async fn age(&self, by: Duration) -> Result<()> {
        self.clock.advance(by);
        Ok(())
    }
}

struct Open(MemoryTransaction);

#[async_trait]
impl OpenTransaction for Open {
    async fn admit(&mut self, consumer: &ConsumerName, message: &Message) -> Result<bool> {
        Inbox::admit(&mut self.0, consumer, message).await
    }

    async fn send(&mut self, message: &Message) -> Result<()> {
        self.0.append(std::slice::from_ref(message)).await
    }

    async fn savepoint(&mut self, name: &str) -> Result<()> {
        self.0.savepoint(name);
        Ok(())
    }

    async fn rollback_to(&mut self, name: &str) -> Result<()> {
        self.0.rollback_to(name)
    }

    async fn end(self: Box<Self>, end: End) -> Result<()> {
        match end {
            End::Commit => self.0.commit().await,
            End::Rollback => {
                self.0.rollback();
                Ok(())
            }
        }
    }
}

sendoff_conformance::inbox_suite!(Memory);

#[tokio::test]
async fn a_checkpoint_is_kept_until_it_expires() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::checkpoint::a_checkpoint_is_kept_until_it_expires::<Memory>().await
}

#[tokio::test]
async fn a_held_entry_waits_for_the_first_of_its_line() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::lines::a_held_entry_waits_for_the_first_of_its_line::<Memory>()
        .await
}
