//! What remains of 0.1.3, whose workers kept their subscribers in items and their deliveries as
//! copies in the outbox.
//!
//! Workers still write those items. That makes relays of 0.1.3 refuse to start, and makes workers of
//! 0.1.3 copy messages for new subscribers.
//!
//! An item's value ends with a space once the copies are converted. A worker of 0.1.3 rewrites the value
//! without the space, which sets [`Subscribers::has_copies`].

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use crate::backend::Store;
use crate::error::{Error, Result};
use crate::message::{TopicPattern, split_subscriber};
use crate::relay::Hold;
use crate::store::delivery::{DeliveryState, Original, Release, Subscribers, prefixed};
use crate::store::{
    FailedAttempt, ListedMessage, LiveRelay, MessageFilter, Place, QUARANTINED_BY_OPERATOR, RelayId,
};
use crate::worker::setup::Setup;

/// Each subscriber's topics, by its name.
const SUBSCRIBERS: &str = "$sendoff.subscribers";

/// In the same tenant, all subscribers of a running version of the application.
const VERSION: &str = "version:";

/// Whether each worker has targets, by its id. Workers of 0.1.3 refuse to start beside a relay that is not listed.
const WORKERS: &str = "$sendoff.workers";

/// Every replica writes the items, and only 0.1.3 needs them, so they last long.
const TTL: Option<Duration> = Some(Duration::from_secs(300));

const RENEW_EVERY: Duration = Duration::from_secs(120);

/// A running worker's part in the upgrade.
#[derive(Default)]
pub(in crate::worker) struct Upgrade {
    is_waiting: bool,
    renewed_at: Option<Instant>,
}

impl Upgrade {
    /// Rewrites the items before they expire.
    pub(in crate::worker) async fn renew(&mut self, setup: &Setup) -> Result<()> {
        if self.renewed_at.is_none_or(|at| at.elapsed() >= RENEW_EVERY) {
            register(setup).await?;
            self.renewed_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Returns whether workers of 0.1.3 are running. Once they have stopped, this converts their copies.
    pub(in crate::worker) async fn must_wait(
        &mut self,
        setup: &Setup,
        relays: &[LiveRelay],
        registry: &Subscribers,
    ) -> Result<bool> {
        let has_copies = registry.has_copies || self.is_waiting;
        if relays.iter().any(is_old_worker) || (has_copies && old_worker_returns(setup).await?) {
            if !std::mem::replace(&mut self.is_waiting, true) {
                tracing::warn!(
                    event = "upgrade_waiting",
                    "waiting for the workers of 0.1.3 to stop"
                );
            }
            return Ok(true);
        }
        refuse_old_relays(relays)?;
        if has_copies {
            convert(setup).await?;
        }
        self.is_waiting = false;
        Ok(false)
    }
}

fn parse(value: &str) -> BTreeMap<String, Vec<String>> {
    serde_json::from_str(value).unwrap_or_default()
}

/// The registered subscribers, and those that only workers of 0.1.3 have listed.
pub(in crate::worker) async fn all_subscribers(store: &Store) -> Result<Subscribers> {
    let mut all = store.deliveries()?.subscribers().await?;
    if all.has_copies {
        let items = store.items()?.list_items(SUBSCRIBERS).await?;
        for (name, topics) in items.iter().flat_map(|(_, value)| parse(value)) {
            topics.iter().for_each(|topic| all.add(&name, topic));
        }
    }
    Ok(all)
}

/// Deletes the items that list a subscriber.
pub(in crate::worker) async fn unregister(store: &Store, name: &str) -> Result<()> {
    let Ok(items) = store.items() else { return Ok(()) };

    for (key, value) in items.list_items(SUBSCRIBERS).await? {
        if parse(&value).contains_key(name) {
            items.delete_item(SUBSCRIBERS, &key).await?;
        }
    }
    Ok(())
}

pub(in crate::worker) fn is_old_worker(relay: &LiveRelay) -> bool {
    relay.target.as_ref().is_some_and(|target| target.contains(" (worker:"))
}

/// Gives a recent worker of 0.1.3 time to get a lease. It may be starting, or have lost its lease to
/// an outage or to a handler that kept SQLite's write lock.
async fn old_worker_returns(setup: &Setup) -> Result<bool> {
    let recent = setup.store.items()?.list_items(WORKERS).await?;
    if recent.iter().all(|(id, _)| id.ends_with(RelayId::WORKER_SUFFIX)) {
        return Ok(false);
    }
    // The wait must start when writes succeed again.
    register(setup).await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    Ok(setup.live_relays().await?.iter().any(is_old_worker))
}

pub(in crate::worker) fn refuse_old_relays(relays: &[LiveRelay]) -> Result<()> {
    let is_old = |relay: &&LiveRelay| {
        matches!(relay.version.as_deref(), Some("0.1.0" | "0.1.1" | "0.1.2" | "0.1.3"))
    };
    let Some(relay) = relays.iter().filter(is_old).find(|relay| !is_old_worker(relay)) else {
        return Ok(());
    };
    let what = format!(
        "the running relay {} is too old to know of subscribers, and would take their messages",
        relay.id
    );
    Err(Error::invalid("sharing the outbox", what).advice("upgrade or stop it"))
}

pub(in crate::worker) async fn register(setup: &Setup) -> Result<()> {
    let (Ok(items), own) = (setup.store.items(), setup.own()) else { return Ok(()) };
    let own = BTreeMap::from_iter(
        own.iter()
            .filter(|(name, _)| !own.is_scheduled(name))
            .map(|(name, topics)| (name, Vec::from_iter(topics.iter().map(TopicPattern::as_str)))),
    );
    let all = json!(own).to_string();
    items.put_item(WORKERS, setup.id.as_str(), &setup.routes.is_some().to_string(), TTL).await?;
    items
        .put_item(SUBSCRIBERS, &format!("{VERSION}{:016x}", prefixed::hash(&all)), &all, TTL)
        .await?;
    let stored = BTreeMap::from_iter(items.list_items(SUBSCRIBERS).await?);
    for (name, topics) in own {
        let value = format!("{} ", json!({ name: topics }));
        if stored.get(name).is_none_or(|stored| stored.ends_with(' ') && *stored != value) {
            items.put_item(SUBSCRIBERS, name, &value, None).await?;
        }
    }
    items.delete_expired_items(1_000).await.map(drop)
}

/// Turns the copies into deliveries. It can be repeated, and several workers can do it at once.
async fn convert(setup: &Setup) -> Result<()> {
    let items = setup.store.items()?;
    let all = all_subscribers(&setup.store).await?;
    setup.deliveries.register(&all, Duration::MAX).await?;
    fan_out(setup, &all, |one| split_subscriber(&one.status.topic).is_some()).await?;
    // Messages that are held or retrying come next, since a relay would read later messages of their keys first.
    fan_out(setup, &all, |one| {
        !matches!(one.status.place, Place::Ready | Place::DueLater | Place::Quarantined)
    })
    .await?;
    for (key, value) in items.list_items(SUBSCRIBERS).await? {
        if !key.starts_with(VERSION) && !value.ends_with(' ') {
            items.put_item(SUBSCRIBERS, &key, &format!("{value} "), None).await?;
        }
    }
    tracing::info!(event = "upgraded", "the copies of 0.1.3 are now deliveries");
    Ok(())
}

async fn fan_out(
    setup: &Setup,
    all: &Subscribers,
    is_next: fn(&ListedMessage) -> bool,
) -> Result<()> {
    let mut filter = MessageFilter::default();
    filter.rows_max = 1_000;
    loop {
        let (page, mut originals) = (setup.store.outbox_admin().browse(&filter).await?, Vec::new());
        for message in page.messages.iter().filter(|one| is_next(one)) {
            let Some(seq) = message.status.seq else { continue };
            let failures = failures(setup, seq, message).await?;
            originals.push(Original { failures, ..Original::new(seq, None) });
        }
        setup.deliveries.fan_out(all, &originals).await?;
        let Some(next) = page.next else { return Ok(()) };
        filter.continue_after(next);
    }
}

async fn failures(setup: &Setup, seq: i64, copy: &ListedMessage) -> Result<Option<Box<Release>>> {
    let (ListedMessage { status, reason, .. }, now) = (copy, setup.clock.now());
    let has_failed = status.attempts > 0 || reason.is_some();
    let Some((subscriber, topic)) = split_subscriber(&status.topic).filter(|_| has_failed) else {
        return Ok(None);
    };
    let Some(mut details) = setup.store.outbox_admin().details(seq).await? else { return Ok(None) };
    if details.attempts.is_empty() {
        details
            .attempts
            .extend(status.last_error.as_ref().map(|error| FailedAttempt::new(now, error)));
    }
    let holds = reason.as_deref() != Some(QUARANTINED_BY_OPERATOR)
        && setup.policy(subscriber, topic).hold != Hold::None;
    let retry_at = status.retry_at.filter(|_| status.place == Place::Retrying);
    Ok(Some(Box::new(Release {
        state: Some(if reason.is_some() {
            DeliveryState::Quarantined
        } else {
            DeliveryState::Retrying
        }),
        reason: reason.clone(),
        wait: retry_at.and_then(|at| at.duration_since(now).try_into().ok()).unwrap_or_default(),
        line: (!holds).then_some(None),
        attempts: Some(status.attempts),
        failures: details.attempts.split_first().map(|(last, earlier)| last.prepend_to(earlier)),
        stack: details.response,
        ..Release::default()
    })))
}
