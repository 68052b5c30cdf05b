//! Passes the outages of relays and consumers through the store, so that `status` can show them.
//!
//! Only the process that uses a target or broker sees why it is down, or why it may not be used.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::consumer::{ConsumerProgress, ConsumerStatus};
use sendoff_core::relay::Progress;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Each of this tenant's items has a relay's id or a consumer's name as its key.
const TENANT: &str = "$sendoff.outages";
/// A check reads only this process's memory.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const REWRITE_EVERY: Duration = Duration::from_secs(5);
/// A consumer, or a relay that stands by, has no heartbeat. So only this shows that it has stopped.
const EXPIRES_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outages {
    /// The error of each target that is down, by the target's name.
    pub(crate) targets: BTreeMap<String, String>,
    /// Why a relay stands by for one with other targets.
    pub(crate) refusal: Option<String>,
    /// Why each consumer cannot read from its broker, by the consumer's name.
    pub(crate) brokers: BTreeMap<String, String>,
}

/// Keeps a relay's outages in the store until the result is dropped. `targets` are names and addresses.
pub(crate) fn record(
    store: &Store,
    relay: String,
    progress: Progress,
    targets: Vec<(String, String)>,
) -> JoinSet<()> {
    keep_stored(store, relay, move || Outages {
        targets: by_name(progress.outages(), &targets),
        refusal: progress.refusal(),
        ..Outages::default()
    })
}

/// Like [`record`], for a consumer.
pub(crate) fn record_consumer(store: &Store, progress: ConsumerProgress) -> JoinSet<()> {
    keep_stored(store, progress.status().name, move || {
        let ConsumerStatus { name, broker_outage, .. } = progress.status();
        let brokers = BTreeMap::from_iter(broker_outage.map(|error| (name, error)));
        Outages { brokers, ..Outages::default() }
    })
}

fn keep_stored(
    store: &Store,
    key: String,
    current: impl Fn() -> Outages + Send + 'static,
) -> JoinSet<()> {
    let mut task = JoinSet::new();
    let Ok(items) = store.items() else { return task };

    task.spawn(async move {
        let mut stored = Outages::default();
        let mut written_at = Instant::now();
        loop {
            sleep(CHECK_EVERY).await;
            let outages = current();
            let may_expire = outages == Outages::default();
            if outages == stored && (may_expire || written_at.elapsed() < REWRITE_EVERY) {
                continue;
            }

            let value = serde_json::json!(outages).to_string();
            match items.put_item(TENANT, &key, &value, Some(EXPIRES_AFTER)).await {
                Ok(()) => (stored, written_at) = (outages, Instant::now()),
                Err(error) => {
                    tracing::debug!(%error, "failed to store the errors of targets");
                    sleep(REWRITE_EVERY).await;
                }
            }
        }
    });
    task
}

/// A relay names a target by its address, and also by its name if there are several.
fn by_name(
    mut errors: BTreeMap<String, String>,
    targets: &[(String, String)],
) -> BTreeMap<String, String> {
    let named = targets.iter().filter_map(|(name, address)| {
        let error = errors.remove(address).or(errors.remove(&format!("{name} ({address})")))?;
        Some((name.clone(), error))
    });
    named.collect()
}

/// The outages of all processes. There are none if they cannot be read, because they only refine a diagnosis.
pub(crate) async fn read(store: &Store) -> Outages {
    let mut all = Outages::default();
    let Ok(items) = store.items() else { return all };

    let activity = store.admin().activity().await.ok();
    let live = activity.and_then(|activity| activity.relays).unwrap_or_default();

    for (key, value) in items.list_items(TENANT).await.unwrap_or_default() {
        let Outages { targets, refusal, brokers } =
            serde_json::from_str(&value).unwrap_or_default();
        all.brokers.extend(brokers);

        if live.iter().any(|relay| relay.id == key) {
            all.targets.extend(targets);
        } else if refusal.is_some() && !live.is_empty() {
            all.refusal = refusal;
        }
    }
    all
}
