//! Finds the message that kills the application, even if the relay dies with it.
//!
//! Before a message is delivered, its fingerprint joins this relay's stored list of open messages.
//! Only a crash leaves a list behind. A message on several such lists runs alone, and is
//! quarantined if the application dies then too. Copies that this relay has just made cannot be on
//! a list, and skip the write.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sendoff::step::ItemAdmin;
use sendoff::{Message, PublishError, Result};
use tokio::sync::RwLock;

use super::batcher::Batcher;
use super::copy::fingerprint;
use super::dispatch::{Dispatcher, Phase};

/// The fingerprints that each relay had open.
const LISTS: &str = "$sendoff.open";
/// How often the application died while a message ran alone, by its fingerprint.
const COUNTS: &str = "$sendoff.crashes";
/// Far longer than an orchestrator waits between restarts.
const TTL: Duration = Duration::from_secs(6 * 3_600);
/// One list is what any kill leaves. Running its messages alone would stall the others for nothing.
const LISTS_SUSPECT: usize = 2;
const ALONE_MAX: u32 = 2;
const REMEMBERED_MAX: usize = 100_000;

#[derive(Debug)]
pub(crate) struct Crashes {
    shared: Arc<Shared>,
    /// Stores the list, and counts the other lists that have a fingerprint.
    lister: Batcher<u64, Result<usize, PublishError>>,
    /// Deliveries share it, and a suspect has it alone.
    turns: RwLock<()>,
}

#[derive(Debug)]
struct Shared {
    items: Arc<dyn ItemAdmin>,
    key: String,
    sets: Mutex<Sets>,
}

#[derive(Debug, Default)]
struct Sets {
    open: HashSet<u64>,
    /// Copies that this relay made and has not delivered.
    fresh: HashSet<u64>,
    /// Suspects that have run alone without a crash.
    cleared: HashSet<u64>,
}

/// Keeps a fingerprint on the list.
struct Open<'a>(&'a Shared, &'a Dispatcher, u64);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        if self.1.phase() != Phase::Crashed {
            self.0.sets().open.remove(&self.2);
        }
    }
}

fn remember(set: &mut HashSet<u64>, fingerprint: u64) {
    if set.len() >= REMEMBERED_MAX {
        set.clear();
    }
    set.insert(fingerprint);
}

impl Crashes {
    pub(crate) fn new(items: Arc<dyn ItemAdmin>) -> Arc<Self> {
        let key = format!("{:032x}", fastrand::u128(..));
        let shared = Arc::new(Shared { items, key, sets: Mutex::default() });
        let listing = Arc::clone(&shared);
        let lister = Batcher::spawn(move |asked: Vec<u64>| {
            let shared = Arc::clone(&listing);
            async move {
                let lists = shared.exchange_lists().await;
                let count = |one| match &lists {
                    Ok(lists) => Ok(lists.iter().filter(|list| list.contains(one)).count()),
                    Err(error) => Err(PublishError::unreachable(error.to_string())),
                };
                asked.iter().map(count).collect()
            }
        });
        Arc::new(Self { shared, lister, turns: RwLock::default() })
    }

    pub(super) fn copied(&self, copies: &[Message]) {
        let mut sets = self.shared.sets();
        copies.iter().for_each(|copy| remember(&mut sets.fresh, fingerprint(copy)));
    }

    /// Awaits the copy's `delivery`, alone if it is a suspect.
    pub(super) async fn watch(
        &self,
        copy: &Message,
        dispatcher: &Dispatcher,
        delivery: impl Future<Output = Result<(), PublishError>>,
    ) -> Result<(), PublishError> {
        let fingerprint = fingerprint(copy);
        let turn = self.turns.read().await;
        if dispatcher.phase() != Phase::Running {
            return delivery.await;
        }
        let open = Open(&self.shared, dispatcher, fingerprint);
        let (is_fresh, is_cleared) = {
            let mut sets = self.shared.sets();
            sets.open.insert(fingerprint);
            (sets.fresh.remove(&fingerprint), sets.cleared.contains(&fingerprint))
        };
        let lists = if is_fresh { Some(Ok(0)) } else { self.lister.ask(fingerprint).await };
        if lists.unwrap_or(Ok(0))? < LISTS_SUSPECT || is_cleared {
            return delivery.await;
        }
        drop((open, turn));
        let _alone = self.turns.write().await;
        if dispatcher.phase() != Phase::Running {
            return delivery.await;
        }
        let result = self.run_alone(fingerprint, dispatcher, delivery).await;
        result.map_err(|error| PublishError::unreachable(error.to_string()))?
    }

    async fn run_alone(
        &self,
        fingerprint: u64,
        dispatcher: &Dispatcher,
        delivery: impl Future<Output = Result<(), PublishError>>,
    ) -> Result<Result<(), PublishError>> {
        let (items, key) = (&self.shared.items, format!("{fingerprint:016x}"));
        let counts = items.list_items(COUNTS).await?;
        let count = counts.iter().find(|(other, _)| *other == key);
        let count: u32 = count.and_then(|(_, count)| count.parse().ok()).unwrap_or(0);
        let result = if count >= ALONE_MAX {
            Err(PublishError::permanent(format!(
                "the process died {count} times while it handled this message and no other"
            )))
        } else {
            items.put_item(COUNTS, &key, &(count + 1).to_string(), Some(TTL)).await?;
            let result = delivery.await;
            if dispatcher.phase() == Phase::Crashed {
                return Ok(result);
            }
            remember(&mut self.shared.sets().cleared, fingerprint);
            result
        };
        items.delete_item(COUNTS, &key).await?;
        Ok(result)
    }

    /// Leaves the list only if the application crashed with open messages.
    pub(crate) async fn end(&self) -> Result<()> {
        if self.shared.sets().open.is_empty() {
            return self.shared.items.delete_item(LISTS, &self.shared.key).await;
        }
        self.shared.store_list().await
    }
}

impl Shared {
    /// Stores this relay's list, and returns the others.
    async fn exchange_lists(&self) -> Result<Vec<HashSet<u64>>> {
        let ((), lists) = tokio::try_join!(self.store_list(), self.items.list_items(LISTS))?;
        let others = lists.iter().filter(|(key, _)| *key != self.key);
        Ok(others.filter_map(|(_, list)| serde_json::from_str(list).ok()).collect())
    }

    async fn store_list(&self) -> Result<()> {
        let list = serde_json::json!(self.sets().open).to_string();
        self.items.put_item(LISTS, &self.key, &list, Some(TTL)).await
    }

    fn sets(&self) -> MutexGuard<'_, Sets> {
        self.sets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
