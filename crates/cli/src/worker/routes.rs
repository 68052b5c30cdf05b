//! Routes copies to their subscribers, and every other message through the fan-out.

use std::collections::BTreeMap;
use std::sync::Arc;

use sendoff::message::TopicPattern;
use sendoff::relay::{Hold, PolicyChange, Routes, RoutesBuilder, TARGET_DEFAULT};
use sendoff::{Error, Publisher, Wake};

use super::copy::topics_of;
use super::crashes::Crashes;
use super::dispatch::Dispatcher;
use super::fan_out::{Copier, FanOut, Then, Writer};
use super::protocol::Start;
use super::registry::Registry;
use super::subscriber::{Absent, Subscriber};
use crate::configuration::{Configuration, settings};
use crate::exit::Failure;
use crate::store::Store;
use crate::target::{self, Targets};

/// A subscriber's name has no dot, so it cannot be one of these.
const COPIES: &str = "worker.copies";
const UNSUBSCRIBED: &str = "worker.unsubscribed";
const ABSENT: &str = "worker.absent";

/// What a worker's targets share.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) crashes: Arc<Crashes>,
    pub(crate) registry: Registry,
    pub(crate) wake: Wake,
}

pub(crate) fn has_targets(configuration: &Configuration) -> bool {
    configuration.set(&settings::TO).is_some() || !configuration.routes().targets.is_empty()
}

pub(crate) fn routes(
    configuration: &Configuration,
    store: &Store,
    start: &Start,
    parts: &Parts,
) -> Result<Routes, Failure> {
    let own = start.subscribers.iter().map(|one| Ok((one.name.clone(), one.patterns()?)));
    let own = own.collect::<Result<BTreeMap<_, _>, Error>>()?;
    let copier = Copier::spawn(Writer {
        admin: store.admin(),
        registry: parts.registry.clone(),
        own: own.clone(),
        crashes: Arc::clone(&parts.crashes),
        wake: parts.wake.clone(),
    });
    let fan_out =
        |then| -> Arc<dyn Publisher> { Arc::new(FanOut { copier: Arc::clone(&copier), then }) };

    let mut routes = subscribers(start, parts)?;
    let mut default = None;
    if configuration.set(&settings::TO).is_some() {
        default = Targets::open(configuration)?.routes.sole().map(|(_, target)| target);
    } else {
        routes = target::add_routes(configuration, routes, |target| fan_out(Then::Also(target)))?;
    }
    routes = routes.target(COPIES, fan_out(Then::Done));
    for pattern in own.into_values().flatten() {
        routes = routes.rule(pattern, COPIES);
    }
    routes = match default {
        Some(target) => routes
            .target(TARGET_DEFAULT, fan_out(Then::Otherwise(target)))
            .rule(TopicPattern::any(), TARGET_DEFAULT),
        None => {
            // A topic that no one wants must not hold back its key for those who do.
            let policy = PolicyChange { hold: Some(Hold::None), ..PolicyChange::default() };
            let routes = routes.target_with(UNSUBSCRIBED, fan_out(Then::Quarantine), policy);
            routes.rule(TopicPattern::any(), UNSUBSCRIBED)
        }
    };
    let routes = routes.build()?;
    if routes.targets().any(|(_, address)| target::is_stdout(address)) {
        let what = "a worker's standard output belongs to the application";
        return Err(Error::invalid("opening the target", what).advice("use `file:`").into());
    }
    Ok(routes)
}

fn subscribers(start: &Start, parts: &Parts) -> Result<RoutesBuilder, Error> {
    let mut routes = Routes::builder();
    for (queue, subscription) in start.subscribers.iter().enumerate() {
        let name = &subscription.name;
        let subscriber = Subscriber {
            name: name.clone(),
            address: format!("worker:{name}"),
            topics: subscription.patterns()?,
            queue,
            // The next delivery is ready when a transaction ends.
            in_flight_max: 2 * start.concurrency * subscription.batch_max(),
            dispatcher: Arc::clone(&parts.dispatcher),
            crashes: Arc::clone(&parts.crashes),
            registry: parts.registry.clone(),
        };
        let attempts_max = subscription.attempts_max.map(Some);
        let policy = PolicyChange { attempts_max, ..PolicyChange::default() };
        routes =
            routes.target_with(name, Arc::new(subscriber), policy).rule(topics_of(name)?, name);
    }
    Ok(routes.target(ABSENT, Arc::new(Absent)).rule(topics_of("*")?, ABSENT))
}
