//! Reads what 0.1.3 stored. Its workers kept their subscribers in items, and their deliveries as
//! copies in the outbox.
//!
//! The first worker converts the copies, and then deletes the items. Until then the registry
//! [has copies](Subscribers::has_copies). A migration cannot do this, because a failed copy holds its
//! key only if its subscriber's options say so.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::backend::Store;
use crate::error::Result;
use crate::message::split_subscriber;
use crate::relay::Hold;
use crate::store::delivery::{DeliveryState, Original, Release, Subscribers};
use crate::store::{FailedAttempt, ListedMessage, MessageFilter, Place, QUARANTINED_BY_OPERATOR};
use crate::worker::setup::Setup;

/// The tenant of the items. Each has the topics of one subscriber, by its name.
const SUBSCRIBERS: &str = "$sendoff.subscribers";

/// The registered subscribers, and those that only the items list.
pub(in crate::worker) async fn all_subscribers(store: &Store) -> Result<Subscribers> {
    let mut all = store.deliveries()?.subscribers().await?;
    if all.has_copies {
        add_listed(&mut all, &store.items()?.list_items(SUBSCRIBERS).await?);
    }
    Ok(all)
}

fn add_listed(all: &mut Subscribers, items: &[(String, String)]) {
    for (_, value) in items {
        let listed: BTreeMap<String, Vec<String>> = serde_json::from_str(value).unwrap_or_default();

        for (name, topics) in listed {
            topics.iter().for_each(|topic| all.add(&name, topic));
        }
    }
}

/// Deletes the item that lists a subscriber.
pub(in crate::worker) async fn unregister(store: &Store, name: &str) -> Result<()> {
    store.items()?.delete_item(SUBSCRIBERS, name).await.map(drop)
}

/// Turns the copies into deliveries. It can be repeated, and several workers can do it at once.
pub(super) async fn convert(setup: &Setup) -> Result<()> {
    // The items are read first, because another worker deletes one only after it has registered it.
    let items = setup.store.items()?.list_items(SUBSCRIBERS).await?;
    let mut all = setup.deliveries.subscribers().await?;
    add_listed(&mut all, &items);
    setup.deliveries.register(&all, Duration::MAX).await?;

    fan_out(setup, &all, |one| split_subscriber(&one.status.topic).is_some()).await?;
    // Messages that are held or retrying come next, since a relay would read later messages of their keys first.
    fan_out(setup, &all, |one| {
        !matches!(one.status.place, Place::Ready | Place::DueLater | Place::Quarantined)
    })
    .await?;

    for (name, _) in &items {
        unregister(&setup.store, name).await?;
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
