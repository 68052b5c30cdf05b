//! Points a filter that matched nothing at the subscribers' copies.

use sendoff::message::SUBSCRIBER_PREFIX;

use crate::arguments::FilterArguments;
use crate::output::shown;
use crate::store::{Store, quoted};
use crate::worker::Registry;

pub(super) async fn hint(store: &Store, filter: &FilterArguments) {
    let flags = [("topic", &filter.topic), ("key", &filter.key), ("source", &filter.source)];
    let given = flags.into_iter().filter_map(|(flag, value)| Some((flag, value.as_deref()?)));
    let plain = Vec::from_iter(given.filter(|(_, value)| !value.starts_with(SUBSCRIBER_PREFIX)));
    if plain.is_empty() {
        return;
    }
    let Ok(registry) = Registry::of(store) else { return };
    // The operator's role may not read the subscribers.
    let subscribers = registry.load().await.unwrap_or_default();
    if subscribers.is_empty() {
        return;
    }
    let filter_of = |name: &str| {
        let flags = plain.iter().map(|(flag, value)| {
            format!("--{flag} {}", quoted(&shown(&format!("{SUBSCRIBER_PREFIX}{name}.{value}"))))
        });
        Vec::from_iter(flags).join(" ")
    };
    // Only a topic takes a wildcard.
    let filters = match plain[..] {
        [("topic", _)] => filter_of("*"),
        _ => Vec::from_iter(subscribers.keys().map(|name| filter_of(name))).join(", or "),
    };
    tracing::warn!("subscribers' copies have a prefix; to select them, use {filters}");
}
