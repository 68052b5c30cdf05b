//! Routes: which target a message goes to, by its topic.
//!
//! The first rule whose pattern matches selects the target. An unmatched message is quarantined as
//! `no_route`.
//!
//! `lanes::sink` handles unavailable targets.

use std::fmt;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::message::{Limits, TopicPattern};
use crate::publisher::Publisher;
use crate::relay::policy::PolicyChange;
use crate::store::ParkedFor;
use crate::store::clean_error;

/// The target name of a relay without routes, as used by pauses.
pub const TARGET_DEFAULT: &str = "default";

/// Maximum targets per relay. Each gets a share of its memory.
pub const TARGETS_MAX: usize = 256;

/// Where messages go: named targets, and the rules that pick one of them.
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::memory::{MemoryPublisher, MemoryStore};
/// use sendoff_core::relay::{Relay, Routes};
///
/// let routes = Routes::builder()
///     .target("mail", Arc::new(MemoryPublisher::new()))
///     .target("events", Arc::new(MemoryPublisher::new()))
///     .rule("mail.>".parse()?, "mail")
///     .rule("orders.>".parse()?, "events")
///     .build()?;
/// let relay = Relay::routed(Arc::new(MemoryStore::new()), routes).build()?;
/// # drop(relay);
/// # Ok::<(), sendoff_core::Error>(())
/// ```
#[derive(Clone)]
pub struct Routes {
    targets: Vec<Target>,
    rules: Vec<(TopicPattern, usize)>,
    /// Set if the first rule matches every topic, to skip matching.
    takes_all: Option<usize>,
    /// The topics that are published even if they have a subscriber.
    pub(super) shared: Vec<TopicPattern>,
    pub(super) resolves_members: bool,
}

/// A named target and its settings.
#[derive(Clone)]
pub(crate) struct Target {
    name: Box<str>,
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) policy: PolicyChange,
    /// The mark of rows parked for it.
    pub(crate) mark: Arc<str>,
    /// The mark of its parked rows that have already failed.
    pub(super) retry_mark: Arc<str>,
}

impl Target {
    fn new(name: &str, publisher: Arc<dyn Publisher>, policy: PolicyChange) -> Self {
        let mark = ParkedFor::Target(name.to_owned()).mark().into();
        let retry_name = format!("{name}{}", ParkedFor::RETRY_SUFFIX);
        let retry_mark = ParkedFor::Target(retry_name).mark().into();
        Self { name: name.into(), publisher, policy, mark, retry_mark }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}

impl Routes {
    /// Returns a builder.
    #[must_use = "routes are built by `build`"]
    pub fn builder() -> RoutesBuilder {
        RoutesBuilder { targets: Vec::new(), rules: Vec::new() }
    }

    /// One target for every topic. Its name is [`TARGET_DEFAULT`].
    #[must_use]
    pub fn single(publisher: Arc<dyn Publisher>) -> Self {
        Self {
            targets: vec![Target::new(TARGET_DEFAULT, publisher, PolicyChange::default())],
            rules: vec![(TopicPattern::any(), 0)],
            takes_all: Some(0),
            shared: vec![TopicPattern::any()],
            resolves_members: false,
        }
    }

    /// Leaves the topics that have a [subscriber](crate::worker) to the subscribers alone. A topic that
    /// was published before it had a subscriber is still published.
    #[must_use]
    pub fn unless_subscribed(self) -> Self {
        self.sharing(Vec::new())
    }

    /// Like [`Self::unless_subscribed`], except for these topics, which the targets get too.
    #[must_use]
    pub fn sharing(self, topics: Vec<TopicPattern>) -> Self {
        Self { shared: topics, ..self }
    }

    /// Lets a confirmed publish resolve a batch's member that no subscriber takes. Otherwise such a member
    /// waits for an acknowledgement. This needs lanes.
    #[must_use]
    pub fn resolving_members(self) -> Self {
        Self { resolves_members: true, ..self }
    }

    /// The name of the topic's target, or `None` if no rule matches.
    #[must_use]
    pub fn target_of(&self, topic: &str) -> Option<&str> {
        self.place_of(topic).map(|place| self.targets[place].name())
    }

    /// The name and publisher, if a single target receives every topic.
    #[must_use]
    pub fn sole(&self) -> Option<(&str, Arc<dyn Publisher>)> {
        match self.targets.as_slice() {
            [target] if self.rules.iter().any(|(topics, _)| *topics == TopicPattern::any()) => {
                Some((target.name(), Arc::clone(&target.publisher)))
            }
            _ => None,
        }
    }

    /// Each target's name and display address.
    pub fn targets(&self) -> impl Iterator<Item = (&str, &str)> {
        self.targets.iter().map(|target| (target.name(), target.publisher.address()))
    }

    pub(crate) fn list(&self) -> &[Target] {
        &self.targets
    }

    pub(crate) fn place_of(&self, topic: &str) -> Option<usize> {
        if self.takes_all.is_some() {
            return self.takes_all;
        }
        let rule = self.rules.iter().find(|(pattern, _)| pattern.matches(topic));
        rule.map(|(_, place)| *place)
    }

    /// Publishes that the targets dropped as duplicates.
    pub(crate) fn duplicates(&self) -> u64 {
        self.targets.iter().map(|target| target.publisher.duplicates()).sum()
    }

    /// All targets, as stored with the relay's heartbeat.
    pub(crate) fn shown_all(&self) -> String {
        // MySQL's column has 64 KiB.
        const CHARS_MAX: usize = 16_000;

        let all =
            Vec::from_iter((0..self.targets.len()).map(|place| clean_error(&self.shown(place))));
        all.join(", ").chars().take(CHARS_MAX).collect()
    }

    /// The target's address, with its name if there are several.
    pub(crate) fn shown(&self, place: usize) -> String {
        let Some(target) = self.targets.get(place) else {
            return String::new();
        };
        match self.targets.len() {
            1 => target.publisher.address().to_owned(),
            _ => format!("{} ({})", target.name, target.publisher.address()),
        }
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = self.rules.iter().map(|(pattern, place)| (pattern, &self.targets[*place].name));
        f.debug_struct("Routes")
            .field("targets", &self.targets().collect::<Vec<_>>())
            .field("rules", &rules.collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// Builds [`Routes`].
#[derive(Debug)]
#[must_use = "routes are built by `build`"]
pub struct RoutesBuilder {
    targets: Vec<(String, Arc<dyn Publisher>, PolicyChange)>,
    rules: Vec<(TopicPattern, String)>,
}

impl RoutesBuilder {
    /// Adds a target under a name.
    pub fn target(self, name: impl Into<String>, publisher: Arc<dyn Publisher>) -> Self {
        self.target_with(name, publisher, PolicyChange::default())
    }

    /// Adds a named target with its own retry policy, which is validated when the relay is built. A
    /// topic's [`crate::relay::Override`] takes precedence.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::time::Duration;
    /// use sendoff_core::memory::MemoryPublisher;
    /// use sendoff_core::relay::{Hold, PolicyChange, Routes};
    ///
    /// let slow = PolicyChange {
    ///     publish_timeout: Some(Duration::from_secs(9)),
    ///     hold: Some(Hold::None),
    ///     ..PolicyChange::default()
    /// };
    /// let routes = Routes::builder()
    ///     .target_with("partner", Arc::new(MemoryPublisher::new()), slow)
    ///     .rule("partner.>".parse()?, "partner")
    ///     .build()?;
    /// # drop(routes);
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    pub fn target_with(
        mut self,
        name: impl Into<String>,
        publisher: Arc<dyn Publisher>,
        policy: PolicyChange,
    ) -> Self {
        self.targets.push((name.into(), publisher, policy));
        self
    }

    /// Appends a rule that sends matching topics to the named target.
    pub fn rule(mut self, topics: TopicPattern, target: impl Into<String>) -> Self {
        self.rules.push((topics, target.into()));
        self
    }

    /// Validates and builds the routes.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for no targets, no rules, more than [`TARGETS_MAX`] targets, a
    /// duplicate name, or a rule for an unknown target. Names must be 1 to 255 letters, digits,
    /// `-`, `_` or `.`.
    pub fn build(self) -> Result<Routes> {
        let Self { targets, rules } = self;
        if targets.is_empty() {
            return Err(refused("there is no target"));
        }
        if targets.len() > TARGETS_MAX {
            let count = targets.len();
            return Err(refused(format!("there are {count} targets, the limit is {TARGETS_MAX}")));
        }
        for (place, (name, ..)) in targets.iter().enumerate() {
            check_name(name)?;
            if targets[..place].iter().any(|(earlier, ..)| earlier == name) {
                return Err(refused(format!("two targets are called `{name}`")));
            }
        }
        if rules.is_empty() {
            return Err(refused("there is no rule, so no message would be published"));
        }
        let rules = rules
            .into_iter()
            .map(|(topics, target)| {
                let place = targets.iter().position(|(name, ..)| *name == target);
                let place = place.ok_or_else(|| unknown(&topics, &target, &targets))?;
                Ok((topics, place))
            })
            .collect::<Result<Vec<_>>>()?;

        let takes_all = rules.first().filter(|(topics, _)| *topics == TopicPattern::any());
        Ok(Routes {
            resolves_members: false,
            shared: rules.iter().map(|(topics, _)| topics.clone()).collect(),
            takes_all: takes_all.map(|(_, place)| *place),
            targets: targets
                .into_iter()
                .map(|(name, publisher, policy)| Target::new(&name, publisher, policy))
                .collect(),
            rules,
        })
    }
}

fn check_name(name: &str) -> Result<()> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name.len() > Limits::NAME_BYTES_MAX || !name.chars().all(plain) {
        return Err(refused(format!(
            "the target's name `{name}` must be 1 to 255 letters, digits, `-`, `_` and `.`"
        )));
    }
    Ok(())
}

fn unknown(
    topics: &TopicPattern,
    target: &str,
    targets: &[(String, Arc<dyn Publisher>, PolicyChange)],
) -> Error {
    let known: Vec<&str> = targets.iter().map(|(name, ..)| name.as_str()).collect();
    refused(format!("the rule for `{topics}` names the target `{target}`, which is not defined"))
        .advice(format!("the targets are {}", known.join(", ")))
}

fn refused(what: impl Into<String>) -> Error {
    Error::invalid("building the routes", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryPublisher;

    fn two() -> RoutesBuilder {
        Routes::builder()
            .target("mail", Arc::new(MemoryPublisher::new()))
            .target("events", Arc::new(MemoryPublisher::new()))
    }

    fn topics(text: &str) -> TopicPattern {
        text.parse().unwrap()
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let routes = two()
            .rule(topics("mail.bulk.>"), "events")
            .rule(topics("mail.>"), "mail")
            .rule(topics("*.placed"), "events")
            .build()
            .unwrap();
        for (topic, target) in [
            ("mail.bulk.news", Some("events")),
            ("mail.welcome", Some("mail")),
            ("orders.placed", Some("events")),
            ("orders.eu.placed", None),
            ("mail", None),
        ] {
            assert_eq!(routes.target_of(topic), target, "{topic}");
        }
    }

    #[test]
    fn a_rule_for_everything_takes_everything_only_where_it_is_reached() {
        let first = two().rule(topics(">"), "mail").rule(topics("a"), "events").build().unwrap();
        assert_eq!(first.target_of("a"), Some("mail"));
        let last = two().rule(topics("a"), "events").rule(topics(">"), "mail").build().unwrap();
        assert_eq!((last.target_of("a"), last.target_of("b")), (Some("events"), Some("mail")));
        let single = Routes::single(Arc::new(MemoryPublisher::new()));
        assert_eq!(single.target_of("whatever"), Some(TARGET_DEFAULT));
    }

    #[test]
    fn invalid_routes_are_refused_by_name() {
        let publisher = || Arc::new(MemoryPublisher::new());
        for (builder, words) in [
            (Routes::builder().rule(topics(">"), "mail"), "no target"),
            (two(), "no rule"),
            (
                two().target("mail", publisher()).rule(topics(">"), "mail"),
                "two targets are called `mail`",
            ),
            (two().rule(topics("a.>"), "post"), "the rule for `a.>` names the target `post`"),
            (two().target("a b", publisher()).rule(topics(">"), "mail"), "the target's name `a b`"),
            (two().target("", publisher()).rule(topics(">"), "mail"), "the target's name ``"),
        ] {
            let error = builder.build().unwrap_err().to_string();
            assert!(error.contains(words), "{words}: {error}");
        }
        let many = (0..=TARGETS_MAX)
            .fold(Routes::builder(), |routes, n| routes.target(format!("t{n}"), publisher()));
        let error = many.rule(topics(">"), "t0").build().unwrap_err().to_string();
        assert!(error.contains("257 targets"), "{error}");
    }
}
