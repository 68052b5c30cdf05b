//! Passes the errors of unavailable targets through the store, so that `status` can show them.
//!
//! Only the process that publishes sees why a target is down, or why it may not be used.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff::backend::Store;
use sendoff::relay::Progress;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Each of this tenant's items has a relay's id as its key.
const TENANT: &str = "$sendoff.outages";
/// A check reads only this process's memory.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const REWRITE_EVERY: Duration = Duration::from_secs(30);
const EXPIRES_AFTER: Duration = Duration::from_secs(90);

/// The error of each target that is down, by the target's name.
type Outages = BTreeMap<String, String>;

/// Keeps a relay's outages in the store until the result is dropped. `targets` are names and addresses.
pub(crate) fn record(
    store: &Store,
    relay: String,
    progress: Progress,
    targets: Vec<(String, String)>,
) -> JoinSet<()> {
    let mut task = JoinSet::new();
    let Ok(items) = store.items() else { return task };

    task.spawn(async move {
        let mut stored = Outages::new();
        let mut written_at = Instant::now();
        loop {
            sleep(CHECK_EVERY).await;
            let outages = by_name(progress.outages(), &targets);
            if outages == stored && (outages.is_empty() || written_at.elapsed() < REWRITE_EVERY) {
                continue;
            }

            let value = serde_json::json!(outages).to_string();
            match items.put_item(TENANT, &relay, &value, Some(EXPIRES_AFTER)).await {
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
fn by_name(mut outages: BTreeMap<String, String>, targets: &[(String, String)]) -> Outages {
    let named = targets.iter().filter_map(|(name, address)| {
        let error = outages.remove(address).or(outages.remove(&format!("{name} ({address})")))?;
        Some((name.clone(), error))
    });
    named.collect()
}

/// The name and error of each target that a live relay cannot publish to. Empty if they cannot be
/// read, because they only refine a diagnosis.
pub(crate) async fn read(store: &Store) -> Vec<(String, String)> {
    let Ok(items) = store.items() else { return Vec::new() };
    let activity = store.admin().activity().await.ok();
    let live = activity.and_then(|activity| activity.relays).unwrap_or_default();
    if live.is_empty() {
        return Vec::new();
    }

    let recorded = items.list_items(TENANT).await.unwrap_or_default();
    let current = recorded.iter().filter(|(id, _)| live.iter().any(|relay| relay.id == *id));
    let all =
        current.flat_map(|(_, value)| serde_json::from_str::<Outages>(value).unwrap_or_default());
    Vec::from_iter(all.collect::<Outages>())
}
