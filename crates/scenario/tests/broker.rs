//! A broker with one partition. A reader starts at the oldest record that is not acknowledged.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::consumer::{
    BrokerQueue, DeliveryContent, Feed, FeedSubscription, Fetched, Subscription,
};
use sendoff_core::{Error, ErrorKind, Message, Result};
use tokio::time::timeout;

use crate::entries::{Fault, Intake};
use crate::world::World;

#[derive(Debug, Default)]
pub(crate) struct Log {
    records: Vec<Message>,
    unacknowledged: BTreeSet<usize>,
}

impl Log {
    pub(crate) fn first_unacknowledged(&self) -> Option<&Message> {
        self.unacknowledged.first().map(|offset| &self.records[*offset])
    }

    fn append(&mut self, message: Message) {
        self.unacknowledged.insert(self.records.len());
        self.records.push(message);
    }
}

pub(crate) fn publish(world: &World, message: Message) {
    world.broker.update(|log| {
        log.append(message);
        if world.scenario.intake.contains(&Intake::Duplicate) {
            log.append(fastrand::choice(&log.records).unwrap().clone());
        }
    });
}

pub(crate) fn subscribe(world: &Arc<World>) -> Arc<dyn Subscription> {
    Arc::new(FeedSubscription::new(Reader { world: world.clone(), next_offset: Mutex::default() }))
}

struct Reader {
    world: Arc<World>,
    next_offset: Mutex<Option<usize>>,
}

impl Reader {
    fn first_offset(&self) -> usize {
        if self.world.scenario.intake.contains(&Intake::Rewind) {
            return 0;
        }

        let log = self.world.broker.get();
        log.unacknowledged.first().copied().unwrap_or(log.records.len())
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address())
    }
}

#[async_trait]
impl Feed for Reader {
    type Handle = usize;

    fn address(&self) -> &str {
        "scenario:broker"
    }

    fn queues(&self) -> Vec<BrokerQueue> {
        let mut queue = BrokerQueue::new("log".to_owned(), vec!["broker".to_owned()]);
        queue.is_exclusive = !self.divides_keys();
        vec![queue]
    }

    async fn fetch(&self, max: usize) -> Result<Vec<Fetched<usize>>> {
        let start = self.next_offset.lock().unwrap().take().unwrap_or_else(|| self.first_offset());
        if self.world.suffers(Fault::LostReplies) && fastrand::bool() {
            return Err(Error::new(ErrorKind::Unreachable, "calling the broker"));
        }

        let has_more = self.world.broker.until(|log| log.records.len() > start);
        drop(timeout(Duration::from_secs(1), has_more).await);

        let log = self.world.broker.get();
        let end = log.records.len().min(start + max);
        *self.next_offset.lock().unwrap() = Some(end);

        let read = |offset: usize| {
            Fetched::new(offset, DeliveryContent::Message(log.records[offset].clone()))
        };
        Ok((start..end).map(read).collect())
    }

    async fn acknowledge(&self, offset: &usize) -> Result<()> {
        self.world.broker.update(|log| _ = log.unacknowledged.remove(offset));
        Ok(())
    }

    async fn release(&self) -> Result<()> {
        *self.next_offset.lock().unwrap() = None;
        Ok(())
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        Ok(None)
    }

    fn divides_keys(&self) -> bool {
        self.world.scenario.intake.contains(&Intake::SeveralReaders)
    }
}
