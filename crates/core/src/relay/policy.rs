//! Retry policies for a relay, a target or a set of topics.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::backoff::Backoff;
use crate::error::{Error, Result};
use crate::message::{RESERVED_PREFIX, TopicPattern};
use crate::publisher::Publisher;

const CHECKING: &str = "checking the relay's settings";

pub(super) const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The publisher's own timeout, unless the relay's was changed from its default.
pub(super) fn timeout_for(publisher: &dyn Publisher, configured: Duration) -> Duration {
    let applies = configured == PUBLISH_TIMEOUT || publisher.keeps_default_timeout();
    let own = publisher.default_timeout().filter(|_| applies);
    own.map_or(configured, |own| own.clamp(PUBLISH_TIMEOUT, Duration::from_secs(3_600)))
}

/// What a message that failed holds back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Hold {
    /// Later messages with the same key, until it is published or discarded. This preserves the
    /// order of first deliveries within each key.
    #[default]
    Key,
    /// All later messages, until it is published or quarantined. One relay owns every lane and
    /// publishes in global order; other relays stand by.
    All,
    /// Nothing, not even messages with the same key.
    None,
}

impl Hold {
    /// The name used in settings and logs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::All => "all",
            Self::None => "none",
        }
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Hold {
    type Err = Error;

    /// # Errors
    /// [`crate::ErrorKind::Invalid`] for anything but `key`, `all` and `none`.
    fn from_str(word: &str) -> Result<Self> {
        [Self::Key, Self::All, Self::None]
            .into_iter()
            .find(|hold| hold.as_str() == word)
            .ok_or_else(|| Error::invalid("parsing the hold policy", "write key, all or none"))
    }
}

/// How a failed message is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// What it holds back.
    pub hold: Hold,
    /// How long it waits before its next attempt.
    pub backoff: Backoff,
    /// Quarantine it after this many failed attempts; `None` means never.
    pub attempts_max: Option<u32>,
    /// Timeout for one publish. Must be shorter than the lease.
    pub publish_timeout: Duration,
}

impl Policy {
    /// Checks every value, and the timeout against the relay's lease.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`] names the first value that is out of range, and the range.
    pub fn check(&self, lease: Duration) -> Result<()> {
        let refuse = |what: &str| Err(Error::invalid(CHECKING, what));
        if self.publish_timeout < Duration::from_millis(1) {
            return refuse("the publish timeout must be at least 1 ms");
        }
        if self.publish_timeout >= lease {
            // A publish that outlives the lease would overlap with the next owner's.
            return refuse("the publish timeout must be shorter than the lease");
        }
        if self.attempts_max == Some(0) {
            return refuse("the limit on attempts must be at least 1");
        }
        self.backoff.check()
    }
}

/// A partial [`Policy`]. Fields left as `None` are inherited.
///
/// ```
/// use sendoff_core::relay::{Hold, PolicyChange};
///
/// let change = PolicyChange { hold: Some(Hold::None), ..PolicyChange::default() };
/// assert_eq!(change.attempts_max, None);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PolicyChange {
    /// What a message that fails holds back: [`Hold::Key`] or [`Hold::None`].
    pub hold: Option<Hold>,
    /// The retry delay.
    pub backoff: Option<Backoff>,
    /// The attempt limit; `Some(None)` removes an inherited one.
    pub attempts_max: Option<Option<u32>>,
    /// How long one publish may take.
    pub publish_timeout: Option<Duration>,
}

impl PolicyChange {
    pub(crate) fn over(&self, base: &Policy) -> Policy {
        Policy {
            hold: self.hold.unwrap_or(base.hold),
            backoff: self.backoff.unwrap_or(base.backoff),
            attempts_max: self.attempts_max.unwrap_or(base.attempts_max),
            publish_timeout: self.publish_timeout.unwrap_or(base.publish_timeout),
        }
    }

    /// Validates this change against the relay's policy and lease.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`], naming the first invalid value.
    pub fn check(&self, base: &Policy, lease: Duration) -> Result<()> {
        let refuse = |what: &str| Err(Error::invalid(CHECKING, what));
        if self.hold == Some(Hold::All) {
            return refuse(
                "`hold = all` is for the whole relay, not for some topics or one target",
            );
        }
        if self.hold.is_some() && base.hold == Hold::All {
            return refuse("`hold = all` applies to every message, so nothing else can set hold");
        }
        self.over(base).check(lease)
    }
}

/// A policy for the topics that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Override {
    /// For messages to these topics.
    pub topics: TopicPattern,
    /// Takes precedence over the target's policy. Topics with their own publish timeout are not
    /// batched.
    pub change: PolicyChange,
}

impl Override {
    /// An override for these topics.
    #[must_use]
    pub fn new(topics: TopicPattern, change: PolicyChange) -> Self {
        Self { topics, change }
    }
}

/// The policy of each message: by its topic, and by its target.
///
/// Each field comes from the first matching override, otherwise from the target, otherwise from the
/// relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policies {
    base: Policy,
    /// In route order. Targets not listed use `base`.
    targets: Vec<Policy>,
    overrides: Vec<Override>,
}

impl Policies {
    /// Combines `base` with `overrides`, of which the first match applies.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Invalid`], naming the first invalid value and its topics.
    ///
    /// ```
    /// use std::time::Duration;
    /// use sendoff_core::relay::{Hold, Override, Policies, PolicyChange, RelaySettings};
    ///
    /// let base = RelaySettings::default().policy();
    /// let lets_go = PolicyChange { hold: Some(Hold::None), ..PolicyChange::default() };
    /// let metrics = Override::new("metrics.>".parse()?, lets_go);
    /// let policies = Policies::new(base, &[metrics], Duration::from_secs(10))?;
    /// assert_eq!(policies.policy_of("metrics.cpu").hold, Hold::None);
    /// assert_eq!(policies.policy_of("orders.placed").hold, Hold::Key);
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    pub fn new(base: Policy, overrides: &[Override], lease: Duration) -> Result<Self> {
        base.check(lease)?;
        for one in overrides {
            one.change
                .check(&base, lease)
                .map_err(|error| error.subject(format!("the override for {}", one.topics)))?;
        }
        Ok(Self { base, targets: Vec::new(), overrides: overrides.to_vec() })
    }

    /// One policy for every message.
    pub(crate) fn same(base: Policy) -> Self {
        Self { base, targets: Vec::new(), overrides: Vec::new() }
    }

    /// Adds the policy of the next target, in route order.
    pub(super) fn add_target(
        &mut self,
        change: &PolicyChange,
        publisher: &dyn Publisher,
        lease: Duration,
    ) -> Result<()> {
        change.check(&self.base, lease)?;
        let publish_timeout = timeout_for(publisher, self.base.publish_timeout);
        self.targets.push(change.over(&Policy { publish_timeout, ..self.base }));
        Ok(())
    }

    /// The policy for a topic, ignoring per-target policies. Reserved topics use the base policy.
    #[must_use]
    pub fn policy_of(&self, topic: &str) -> Policy {
        self.policy_at(topic, None)
    }

    /// The policy for a topic at the target with this index.
    pub(super) fn policy_at(&self, topic: &str, place: Option<usize>) -> Policy {
        if topic.starts_with(RESERVED_PREFIX) {
            // Barrier commands depend on their order, whatever the application's messages need.
            let hold = if self.base.hold == Hold::None { Hold::Key } else { self.base.hold };
            return Policy { hold, ..self.base };
        }
        let target = self.of_target(place);
        let matching = self.overrides.iter().find(|one| one.topics.matches(topic));
        matching.map_or(*target, |one| one.change.over(target))
    }

    /// A target's policy before overrides.
    pub(super) fn of_target(&self, place: Option<usize>) -> &Policy {
        place.and_then(|place| self.targets.get(place)).unwrap_or(&self.base)
    }

    /// The longest publish timeout that fits in one lease. Longer ones span renewals.
    pub(super) fn longest_timeout(&self, lease: Duration) -> Duration {
        let overrides = self.overrides.iter().filter_map(|one| one.change.publish_timeout);
        let targets = self.targets.iter().map(|target| target.publish_timeout);
        overrides
            .chain(targets)
            .filter(|timeout| *timeout < lease)
            .fold(self.base.publish_timeout, Duration::max)
    }

    /// The policy of the whole relay, and of rows whose topic is not known.
    #[must_use]
    pub fn base(&self) -> &Policy {
        &self.base
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::memory::{MemoryPublisher, MemoryStore};
    use crate::relay::{Relay, RelaySettings, Routes};

    const LEASE: Duration = Duration::from_secs(10);
    const SECOND: Duration = Duration::from_secs(1);

    fn nothing() -> PolicyChange {
        PolicyChange::default()
    }

    fn of(topics: &str, change: PolicyChange) -> Override {
        Override::new(topics.parse().unwrap(), change)
    }

    fn attempts(most: u32) -> PolicyChange {
        PolicyChange { attempts_max: Some(Some(most)), ..nothing() }
    }

    fn holds_none() -> PolicyChange {
        PolicyChange { hold: Some(Hold::None), ..nothing() }
    }

    fn at_mail(change: PolicyChange) -> Routes {
        Routes::builder()
            .target("events", Arc::new(MemoryPublisher::new()))
            .target_with("mail", Arc::new(MemoryPublisher::new()), change)
            .rule("mail.>".parse().unwrap(), "mail")
            .rule(">".parse().unwrap(), "events")
            .build()
            .unwrap()
    }

    #[test]
    fn the_first_override_that_matches_decides() {
        let base = RelaySettings::default().policy();
        let overrides =
            [of("orders.placed", attempts(5)), of("orders.>", holds_none()), of(">", attempts(9))];
        let policies = Policies::new(base, &overrides, LEASE).unwrap();
        let placed = policies.policy_of("orders.placed");
        assert_eq!((placed.attempts_max, placed.hold), (Some(5), Hold::Key));
        let other = policies.policy_of("orders.paid");
        assert_eq!((other.attempts_max, other.hold), (None, Hold::None));
        assert_eq!(policies.policy_of("x").attempts_max, Some(9));
        assert_eq!(
            policies.policy_of("$sendoff.barrier"),
            base,
            "an internal task is the relay's own"
        );
    }

    #[test]
    fn internal_tasks_keep_their_order_when_messages_do_not() {
        let base = Policy { hold: Hold::None, ..RelaySettings::default().policy() };
        let policies = Policies::new(base, &[], LEASE).unwrap();
        assert_eq!(policies.policy_of("$sendoff.barrier.ack").hold, Hold::Key);
    }

    #[test]
    fn a_topics_override_wins_over_its_targets_and_that_one_over_the_relays() {
        let target = PolicyChange { publish_timeout: Some(SECOND), ..attempts(3) };
        let settings = RelaySettings {
            attempts_max: Some(20),
            overrides: vec![of(
                "mail.bulk",
                PolicyChange { hold: Some(Hold::None), ..attempts(1) },
            )],
            ..RelaySettings::default()
        };
        let policies = Policies::routed(&settings, &at_mail(target)).unwrap();
        let seen = |topic, place| {
            let policy = policies.policy_at(topic, Some(place));
            (policy.hold, policy.attempts_max, policy.publish_timeout.as_secs())
        };
        assert_eq!(seen("orders", 0), (Hold::Key, Some(20), 5), "the relay's");
        assert_eq!(seen("mail.welcome", 1), (Hold::Key, Some(3), 1), "its target's");
        // Fields that the override leaves unset come from the target.
        assert_eq!(seen("mail.bulk", 1), (Hold::None, Some(1), 1), "its own, and its target's");
        assert_eq!(seen("mail.bulk", 0), (Hold::None, Some(1), 5), "its own, and the relay's");
        assert_eq!(seen("$sendoff.barrier", 2), (Hold::Key, Some(20), 5), "an internal task");
    }

    #[test]
    fn an_invalid_policy_names_its_topics_or_target() {
        let key = RelaySettings::default();
        let all = RelaySettings { hold: Hold::All, ..RelaySettings::default() };
        let holds_all = PolicyChange { hold: Some(Hold::All), ..nothing() };
        let too_long = PolicyChange { publish_timeout: Some(LEASE), ..nothing() };
        let backoff = Some(Backoff { first: SECOND, max: Duration::ZERO });
        for (settings, bad, why) in [
            (&key, holds_all, "is for the whole relay"),
            (&all, holds_none(), "nothing else can set hold"),
            (&key, too_long, "shorter than the lease"),
            (&key, attempts(0), "at least 1"),
            (&key, PolicyChange { backoff, ..nothing() }, "backoff"),
        ] {
            let overrides = vec![of("b", nothing()), of("a", bad)];
            let error = RelaySettings { overrides, ..settings.clone() }.check().unwrap_err();
            let text = error.to_string();
            assert!(text.contains(why) && text.contains("the override for a"), "{text}");
            let relay = Relay::routed(Arc::new(MemoryStore::new()), at_mail(bad));
            let text = relay.settings(settings.clone()).build().unwrap_err().to_string();
            assert!(text.contains(why) && text.contains("the target mail"), "{text}");
        }
    }

    #[test]
    fn hold_round_trips_through_text() {
        for hold in [Hold::Key, Hold::All, Hold::None] {
            assert_eq!(hold.to_string().parse::<Hold>().unwrap(), hold);
        }
        assert!("lane".parse::<Hold>().is_err());
    }
}
