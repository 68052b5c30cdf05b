//! Records a worker's subscribers and targets in the store's registry.

use std::time::Duration;

use crate::error::Result;
use crate::message::TopicPattern;
use crate::relay::subscribers::listing;
use crate::store::delivery::{Listing, Peers, Subscribers, TargetsOf};
use crate::store::{LiveRelay, RelayId};
use crate::worker::setup::Setup;
use crate::worker::ticks::Ticker;

pub(in crate::worker) async fn at_start(setup: &Setup) -> Result<()> {
    let relays = setup.live_relays().await?;
    let mut registry = setup.deliveries.subscribers().await?;
    guess_relays(setup, &relays, &mut registry).await?;
    keep_published_topics(setup, &registry).await?;

    renew(setup, Duration::MAX).await?;
    if let Some(mut ticker) = Ticker::new(setup) {
        ticker.check().await?;
    }
    Ok(())
}

/// Also forgets the subscribers' other topics, if no worker has renewed those within `keep`.
pub(in crate::worker) async fn renew(setup: &Setup, keep: Duration) -> Result<()> {
    setup.deliveries.register(&registration(setup), keep).await
}

/// Whether [`renew`] would only repeat what another replica has written `within` this time.
pub(in crate::worker) fn is_fresh(
    setup: &Setup,
    peers: &Peers,
    within: Duration,
    keep: Duration,
) -> bool {
    let own = registration(setup);

    let is_renewed = |name: &String, topic: &TopicPattern| {
        let ago = peers.registered_ago.get(&(name.clone(), topic.as_str().to_owned()));
        ago.is_some_and(|ago| *ago < within)
    };
    let has_expired_topic = peers
        .registered_ago
        .iter()
        .any(|((name, _), ago)| own.topics.contains_key(name) && *ago >= keep);

    !has_expired_topic
        && own
            .topics
            .iter()
            .all(|(name, topics)| topics.iter().all(|topic| is_renewed(name, topic)))
}

fn registration(setup: &Setup) -> Subscribers {
    let mut own = setup.own();
    own.list_queues();
    for one in setup.subscribers.iter().filter(|one| one.on_give_up.is_some()) {
        own.add_give_up_handler(one.name.as_str());
    }
    if let Some(targets) = setup.routes.as_ref().and_then(listing) {
        own.list(TargetsOf::Workers, targets);
    }
    own
}

/// Whether the relay runs outside a worker.
fn is_plain(relay: &LiveRelay) -> bool {
    !relay.id.ends_with(RelayId::WORKER_SUFFIX)
}

/// Lists a relay that is idle, and so has not noticed the subscribers yet. The relay corrects the guess later.
pub(in crate::worker) async fn guess_relays(
    setup: &Setup,
    relays: &[LiveRelay],
    registry: &mut Subscribers,
) -> Result<()> {
    if relays.iter().any(is_plain) && !registry.is_listed(TargetsOf::Relays) {
        registry.topics.extend(register_guess(setup).await?.topics);
    }
    Ok(())
}

/// Lists a relay that takes all topics, and returns that listing.
async fn register_guess(setup: &Setup) -> Result<Subscribers> {
    let guess = Subscribers::listing(TargetsOf::Relays, Listing::Guessed);
    setup.deliveries.register(&guess, Duration::MAX).await?;
    Ok(guess)
}

/// Keeps a new subscriber from taking a target's topics. `registry` must have been read before this worker registered.
pub(in crate::worker) async fn keep_published_topics(
    setup: &Setup,
    registry: &Subscribers,
) -> Result<()> {
    let targets = setup.routes.as_ref().and_then(listing);
    let follows_relay = follows_relay(setup, registry).await?;

    // That relay may only be down, or run from cron.
    if follows_relay && targets.is_none() {
        return register_guess(setup).await.map(drop);
    }

    let replaces_relay = follows_relay && matches!(targets, Some(Listing::Unsubscribed));
    if !replaces_relay && !registry.has_unrecorded_target() {
        return Ok(());
    }

    match registry.presume_published(&setup.own()) {
        Some(records) => setup.deliveries.register(&records, Duration::MAX).await,
        None => Ok(()),
    }
}

/// Whether this is the first worker of an outbox from which a relay has published. A relay lists itself
/// and its topics only once there is a subscriber.
async fn follows_relay(setup: &Setup, registry: &Subscribers) -> Result<bool> {
    if !registry.is_empty() || registry.has_copies {
        return Ok(false);
    }

    let activity = setup.store.outbox_admin().activity().await?;
    Ok(activity.published.is_some_and(|count| count > 0))
}
