//! Finds a message's target, and asks whether it would accept the message, without publishing.

use std::sync::Arc;

use sendoff_brokers::target_drivers;
use sendoff_core::message::TopicPattern;
use sendoff_core::publisher::Publisher;
use sendoff_core::relay::TARGET_DEFAULT;
use sendoff_core::{Error, Message};

use crate::configuration::{Configuration, Origin, settings};
use crate::target::conflicting_targets;

/// The configured targets. A dry run needs none.
pub(super) struct Routing {
    targets: Vec<Target>,
    rules: Vec<(TopicPattern, String)>,
}

pub(super) struct Target {
    pub(super) name: String,
    /// The URL, without a password.
    pub(super) address: String,
    /// `None` for a file, which opening would create and lock.
    publisher: Option<Arc<dyn Publisher>>,
}

impl Routing {
    pub(super) fn open(configuration: &Configuration) -> Result<Self, Error> {
        let table = configuration.routes();
        let Some(to) = configuration.set(&settings::TO) else {
            let targets = table.targets.iter();
            let targets = targets.map(|one| Target::open(&one.name, &configuration.of_target(one)));
            let rules = table.routes.iter().map(|rule| (rule.topics.clone(), rule.target.clone()));
            return Ok(Self {
                targets: targets.collect::<Result<_, _>>()?,
                rules: rules.collect(),
            });
        };
        if !table.targets.is_empty() && matches!(to.origin, Origin::File(..)) {
            return Err(conflicting_targets(&to.origin));
        }
        Ok(Self {
            targets: vec![Target::open(TARGET_DEFAULT, configuration)?],
            rules: vec![(TopicPattern::any(), TARGET_DEFAULT.to_owned())],
        })
    }

    /// Returns the message's target, or `None` if no target is configured.
    pub(super) fn route(&self, message: &Message) -> Result<Option<&Target>, String> {
        match self.rules.iter().find(|(topics, _)| topics.matches(message.topic())) {
            Some((_, name)) => Ok(self.targets.iter().find(|target| target.name == *name)),
            None if self.targets.is_empty() => Ok(None),
            None => Err(format!("no route matches the topic {}", message.topic())),
        }
    }
}

impl Target {
    fn open(name: &str, configuration: &Configuration) -> Result<Self, Error> {
        let (drivers, url) =
            (target_drivers(), configuration.text(&settings::TO).unwrap_or_default());
        let address = drivers.driver(url)?.address(url)?;
        let publisher = match address.starts_with("file:") {
            true => None,
            false => Some(drivers.open(url, &configuration.options())?),
        };
        Ok(Self { name: name.to_owned(), address, publisher })
    }

    /// The topic, subject or stream that it publishes the message to.
    pub(super) fn destination(&self, message: &Message) -> Option<String> {
        self.publisher.as_ref().map(|publisher| publisher.destination(message))
    }

    /// Applies the checks that a relay makes before it publishes.
    pub(super) fn check(&self, message: &Message) -> Result<(), String> {
        let Some(publisher) = &self.publisher else { return Ok(()) };
        let (size, max) = (message.body().len(), publisher.limits().body_bytes_max);
        if size > max {
            return Err(format!("the body has {size} bytes, the target's limit is {max}"));
        }
        publisher.check(message).map_err(|error| error.detail().to_owned())
    }
}
