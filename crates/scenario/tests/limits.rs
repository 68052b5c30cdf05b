//! Draws the limits and groups of some seeds, and the header that puts a message in a group.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use sendoff_core::worker::Limit;

use crate::entries::{Limiting, Load, Setting, Shape};
use crate::ledger::{Call, Ledger};
use crate::load;
use crate::scenario::{Definition, Draft, Event, KEYS, REMOTE, Scenario, TOPICS};
use crate::world::World;

pub(crate) const HEADER: &str = "tenant";

/// On a slow link, how long a place is idle between two handlers: a result is stored, the limit read, and a claim made.
pub(crate) const PLACE_CHANGES_HANDS_IN: Duration = Duration::from_millis(150);

/// Two differ only in case, which a database may ignore. The last is too long to be stored whole.
pub(crate) const TENANTS: [Option<&str>; 4] = [
    Some("acme"),
    None,
    Some("Acme"),
    Some("a-tenant-whose-name-is-far-longer-than-the-sixty-four-bytes-of-a-stored-name"),
];

/// Starts and beats. The first is quick enough to grant several starts at once, and the last is slower than a poll.
const RATES: [(u32, u32); 6] = [(100, 4), (4, 1), (1, 1), (3, 4), (2, 5), (1, 6)];
const SLACK_MAX: Duration = Duration::from_millis(250);

/// A subscriber's options for limits and groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) shared: Option<Bound>,
    pub(crate) has_groups: bool,
    pub(crate) per_group: Option<Bound>,
}

/// One limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bound {
    pub(crate) name: &'static str,
    /// So many starts in so many beats.
    pub(crate) rate: Option<(u32, u32)>,
    pub(crate) running: Option<u32>,
}

/// The times that follow from a rate.
pub(crate) struct Spacing {
    /// The time between two starts.
    pub(crate) interval: Duration,
    /// How late a start may be without delaying the next.
    pub(crate) slack: Duration,
}

impl Limits {
    pub(crate) fn bounds(self) -> impl Iterator<Item = Bound> {
        self.shared.into_iter().chain(self.per_group)
    }

    pub(crate) fn is_limited(self) -> bool {
        self.bounds().next().is_some()
    }

    fn has_name(self, name: &str) -> bool {
        self.bounds().any(|bound| bound.name == name)
    }

    pub(crate) fn shares_with(self, other: Self) -> bool {
        self.bounds().any(|bound| other.has_name(bound.name))
    }
}

impl Bound {
    fn draw(name: &'static str, rates: &[(u32, u32)], rng: &mut Rng) -> Self {
        let rate = rng.choice(rates).copied();
        let running = rng.choice([1, 1, 2, 3]);

        match rng.u8(..3) {
            0 => Self { name, rate, running: None },
            1 => Self { name, rate: None, running },
            _ => Self { name, rate, running },
        }
    }

    pub(crate) fn spacing(self, world: &World) -> Option<Spacing> {
        let (starts, beats) = self.rate?;
        let period = world.beats(beats);
        let slack = (period / 20).min(SLACK_MAX);

        Some(Spacing { interval: (period + slack) / starts, slack })
    }

    pub(crate) fn to_limit(self, world: &World) -> Limit {
        let mut limit = Limit::new(self.name);
        if let Some((starts, beats)) = self.rate {
            limit = limit.rate(starts, world.beats(beats));
        }
        if let Some(handlers) = self.running {
            limit = limit.running(handlers);
        }
        limit
    }
}

pub(crate) fn add(scenario: &mut Scenario, rng: &mut Rng) {
    // Hundreds of messages would take too long at a low rate.
    let is_busy = scenario.loads.iter().any(|load| load::is_busy_key(*load));
    let rates = if is_busy { &RATES[..1] } else { &RATES };

    let mut drawn = Vec::new();
    for version in &mut scenario.versions {
        if drawn.is_empty() || rng.bool() {
            drawn = draw(version, rates, rng);
        }

        for (definition, limits) in version.iter_mut().zip(&drawn) {
            definition.limits = *limits;
            if limits.is_limited() {
                definition.settings.remove(&Setting::BatchMax);
            }
        }
    }

    let shares_transactions = scenario.versions[0][0].has(Setting::BatchMax);
    scenario.loads.retain(|load| *load != Load::BatchBytes || shares_transactions);

    add_tenants(scenario, rng);
    if rng.bool() {
        add_burst(scenario, rng);
    }
}

/// The options of each subscriber. A name stands for the same numbers throughout a version.
fn draw(version: &[Definition], rates: &[(u32, u32)], rng: &mut Rng) -> Vec<Limits> {
    let common = Some(Bound::draw("crm", rates, rng));
    let other = Some(Bound::draw("mail", rates, rng));
    let per_tenant = Bound::draw("crm-tenant", rates, rng);

    let options = |definition: &Definition| {
        let shared = rng.choice([common, common, common, other, None, None]).unwrap();
        let has_groups = !definition.is_schedule() && rng.bool();
        let per_group = (has_groups && rng.bool()).then_some(per_tenant);
        Limits { shared, has_groups, per_group }
    };
    version.iter().map(options).collect()
}

/// Most keys belong to one tenant, but the order within a key must not depend on that.
fn add_tenants(scenario: &mut Scenario, rng: &mut Rng) {
    let mixes_keys = rng.bool();

    for (_, event) in &mut scenario.events {
        let (Event::Send(drafts) | Event::Publish(drafts) | Event::FanOut(_, drafts)) = event
        else {
            continue;
        };

        for draft in drafts {
            let owner = KEYS.iter().position(|key| *key == draft.key).unwrap();
            let is_stray = mixes_keys && rng.u8(..3) == 0;
            draft.tenant = TENANTS[if is_stray { rng.usize(..TENANTS.len()) } else { owner }];
        }
    }
}

/// Only a backlog fills a limit for long, and shows whether others get their turns beside it.
fn add_burst(scenario: &mut Scenario, rng: &mut Rng) {
    let shape = Some(Shape::Keyless);
    let tenant = rng.choice(TENANTS).unwrap();
    let draft = Draft { topic: TOPICS[0], key: KEYS[0], shape, tenant, size: 40 };

    let burst = Event::Send(vec![draft; rng.usize(8..24)]);
    let place = rng.usize(..scenario.events.len());
    scenario.events.insert(place, (1, burst));
}

/// The entries that a subscriber's options are enough for.
fn entries_of(scenario: &Scenario, version: usize, definition: &Definition) -> Vec<Limiting> {
    let limits = definition.limits;
    let is_sharer = |other: &Definition| {
        other.name != definition.name && other.limits.shares_with(definition.limits)
    };
    let mut earlier = scenario.versions[..version].iter().flatten();
    let is_changed = earlier.any(|other| other.name == definition.name && other.limits != limits);

    let mut entries = Vec::from_iter(limits.bounds().map(|bound| match bound {
        Bound { running: None, .. } => Limiting::Rate,
        Bound { rate: None, .. } => Limiting::Running,
        _ => Limiting::RateAndRunning,
    }));
    let conditions = [
        (Limiting::Shared, scenario.versions[version].iter().any(is_sharer)),
        (Limiting::Changed, is_changed),
        (Limiting::OnSchedule, limits.is_limited() && definition.is_schedule()),
        (Limiting::OnBroker, limits.is_limited() && definition.topics == [REMOTE]),
        (Limiting::OnLatest, limits.is_limited() && definition.has(Setting::Latest)),
        (Limiting::Groups, limits.has_groups),
        (Limiting::GroupLimit, limits.per_group.is_some()),
    ];
    entries.extend(conditions.into_iter().filter(|(_, holds)| *holds).map(|(entry, _)| entry));
    entries
}

/// The entries that may take effect.
pub(crate) fn drawn(scenario: &Scenario) -> BTreeSet<Limiting> {
    let has_batch = scenario.events.iter().any(|(_, event)| matches!(event, Event::FanOut(..)));

    let mut entries = BTreeSet::new();
    for (version, definitions) in scenario.versions.iter().enumerate() {
        for definition in definitions {
            entries.extend(entries_of(scenario, version, definition));
            if definition.limits.is_limited() && has_batch {
                entries.insert(Limiting::OnMember);
            }
            if definition.limits.has_groups {
                entries.extend([Limiting::NoHeader, Limiting::MixedKey]);
            }
        }
    }
    entries
}

/// Notes the entries that take effect with this call.
pub(crate) fn reach(
    scenario: &Scenario,
    ledger: &mut Ledger,
    definition: &Definition,
    call: &Call,
) {
    let version = ledger.processes[call.process].version;
    let mut entries = entries_of(scenario, version, definition);

    if definition.limits.is_limited() && call.batch.is_some() {
        entries.push(Limiting::OnMember);
    }

    if definition.limits.has_groups
        && let Some(sent) = ledger.message(&call.job.id)
    {
        let is_in_line = |other: &&Call| {
            call.key.is_some()
                && other.key == call.key
                && other.job.subscriber == call.job.subscriber
        };
        let previous = ledger.calls.iter().rfind(is_in_line);
        let is_mixed = previous.is_some_and(|other| ledger.tenant(&other.job.id) != sent.tenant);

        entries.extend(sent.tenant.is_none().then_some(Limiting::NoHeader));
        entries.extend(is_mixed.then_some(Limiting::MixedKey));
    }

    entries.into_iter().for_each(|entry| ledger.reach(entry));
}
