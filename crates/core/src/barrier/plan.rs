//! A barrier's definition and its builder.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::json::Json;
use super::name::{BarrierId, MemberName, check, digest};
use super::policy::Policy;
use super::refusal::{Refusal, RefusalCode};
use super::{Answer, LAST_ACK_BEFORE, LIVES, MEMBERS_MAX, STATE_BYTES_MAX};
use crate::message::{Headers, Message, TopicPattern};

/// The maximum size of a probe, in bytes.
const PROBE_BYTES_MAX: usize = 16_384;
const ANSWER_TOPICS_MAX: usize = 100;

/// The definition of a new barrier. It is always valid: only [`PlanBuilder::build`] can make one.
///
/// ```
/// use sendoff_core::barrier::{BarrierId, Plan};
/// let plan = Plan::builder(BarrierId::new("batch-7")?)
///     .members(["a.xml", "b.xml"])
///     .continue_with("batches.done")
///     .build()?;
/// assert_eq!(plan.members().len(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Plan {
    id: BarrierId,
    members: Vec<Member>,
    continue_with: Option<String>,
    headers: Headers,
    state: Option<Json>,
    deadline: Option<Duration>,
    on_deadline: OnDeadline,
    answered_by: Vec<TopicPattern>,
    policy: Policy,
    sealed: bool,
    parent: Option<Parent>,
    probe: Option<Probe>,
    strict: bool,
    run: Option<String>,
}

/// A member's name and group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Member {
    /// The name that acknowledgements use.
    pub name: MemberName,
    /// The group's name, usually empty.
    pub group: String,
}

/// What happens at the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDeadline {
    /// The status reports `overdue`. Nothing else changes.
    #[default]
    Mark,
    /// Pending members are marked as missing, and the continuation is sent with the reason
    /// `deadline`.
    Continue,
}

/// A barrier's membership in a parent barrier. When the child ends, it acknowledges that member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// The parent's id, in the same tenant.
    pub id: String,
    /// The child's member name in the parent.
    pub member: MemberName,
}

/// Finds lost acknowledgements. It runs before a deadline closes the barrier, and on demand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// A query that returns rows of (member, ok, error, result). Only the first column is required.
    /// It runs read-only, with the privileges of the relay or of the caller who requested it.
    Sql(String),
    /// A key prefix, listed by a [`super::KeySource`]. The rest of each key is a member's name.
    Keys(String),
}

impl Plan {
    /// Returns a builder for the barrier `id`.
    pub fn builder(id: BarrierId) -> PlanBuilder {
        PlanBuilder {
            plan: Self {
                id,
                members: Vec::new(),
                continue_with: None,
                headers: Headers::new(),
                state: None,
                deadline: None,
                on_deadline: OnDeadline::Mark,
                answered_by: Vec::new(),
                policy: Policy::all(),
                sealed: true,
                parent: None,
                probe: None,
                strict: false,
                run: None,
            },
            given: None,
        }
    }

    /// Returns a builder with this plan's members and options.
    pub fn into_builder(mut self) -> PlanBuilder {
        let given =
            self.members.drain(..).map(|one| (one.name.as_bytes().to_vec(), one.group)).collect();
        PlanBuilder { plan: self, given: Some(given) }
    }

    /// The barrier's id.
    #[must_use]
    pub fn id(&self) -> &BarrierId {
        &self.id
    }

    /// Its members, as they were given.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The topic of the continuation; without one the barrier is a plain work list.
    #[must_use]
    pub fn continue_with(&self) -> Option<&str> {
        self.continue_with.as_deref()
    }

    /// The headers that the continuation has in addition to Sendoff's own.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// The state to pass to the continuation.
    #[must_use]
    pub fn state(&self) -> Option<&Json> {
        self.state.as_ref()
    }

    /// The time from the creation to the deadline.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    /// The action at the deadline.
    #[must_use]
    pub fn on_deadline(&self) -> OnDeadline {
        self.on_deadline
    }

    /// The topics that its deadline waits for. Without any, it waits for all topics.
    #[must_use]
    pub fn answered_by(&self) -> &[TopicPattern] {
        &self.answered_by
    }

    /// The completion policy.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Whether the member list is final. An unsealed barrier can grow and cannot complete.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.sealed
    }

    /// The parent barrier.
    #[must_use]
    pub fn parent(&self) -> Option<&Parent> {
        self.parent.as_ref()
    }

    /// The probe that finds lost acknowledgements.
    #[must_use]
    pub fn probe(&self) -> Option<&Probe> {
        self.probe.as_ref()
    }

    /// Returns an order-independent hash of the member names. Stores use it to report `differs`.
    #[must_use]
    pub fn digest(&self) -> String {
        digest(self.members.iter().map(|m| &m.name))
    }

    /// The run chosen by [`PlanBuilder::new_run`]. Without one the store generates it.
    #[must_use]
    pub fn run(&self) -> Option<&str> {
        self.run.as_deref()
    }

    /// Whether creation is refused if the barrier already exists with other members or options.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.strict
    }
}

/// Builds a [`Plan`]. Nothing is checked before [`PlanBuilder::build`].
#[derive(Debug, Clone)]
#[must_use = "a plan is built by `build` and created by `Barriers::create`"]
pub struct PlanBuilder {
    plan: Plan,
    /// `None` if no list was given, which differs from an empty list.
    given: Option<Vec<(Vec<u8>, String)>>,
}

impl PlanBuilder {
    /// Adds members to the list. An empty list completes at once; no list at all is an error.
    pub fn members<N: AsRef<[u8]>>(self, names: impl IntoIterator<Item = N>) -> Self {
        self.group("", names)
    }

    /// Adds members of a group.
    pub fn group<N: AsRef<[u8]>>(
        mut self,
        group: impl Into<String>,
        names: impl IntoIterator<Item = N>,
    ) -> Self {
        let group = group.into();
        let given = self.given.get_or_insert_default();
        given.extend(names.into_iter().map(|name| (name.as_ref().to_vec(), group.clone())));
        self
    }

    /// Sets the topic of the continuation.
    pub fn continue_with(mut self, topic: impl Into<String>) -> Self {
        self.plan.continue_with = Some(topic.into());
        self
    }

    /// Sets a header of the continuation; an earlier value of the same name is replaced.
    ///
    /// The default limits of a message's headers apply. A header that Sendoff sets on the continuation is
    /// ignored, and any other name that starts with `sendoff-` is refused.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.plan.headers.set(name, value);
        self
    }

    /// Sets all of the continuation's headers at once. See [`Self::header`].
    pub fn headers(mut self, headers: Headers) -> Self {
        self.plan.headers = headers;
        self
    }

    /// Sets the state to pass to the continuation.
    pub fn state(mut self, state: Json) -> Self {
        self.plan.state = Some(state);
        self
    }

    /// Sets the deadline, relative to creation. On its own, it only sets `overdue` in the status.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.plan.deadline = Some(deadline);
        self
    }

    /// Sets the action at the deadline.
    pub fn on_deadline(mut self, on_deadline: OnDeadline) -> Self {
        self.plan.on_deadline = on_deadline;
        self
    }

    /// Names the topics whose handlers acknowledge the members, at most 100. The deadline then waits only
    /// for earlier messages of these topics.
    pub fn answered_by(mut self, topics: impl IntoIterator<Item = TopicPattern>) -> Self {
        self.plan.answered_by = topics.into_iter().collect();
        self
    }

    /// Sets the completion policy. By default, every member must be resolved.
    pub fn policy(mut self, policy: Policy) -> Self {
        self.plan.policy = policy;
        self
    }

    /// Leaves the member list open, so it can grow. The barrier cannot complete until it is sealed.
    pub fn unsealed(mut self) -> Self {
        self.plan.sealed = false;
        self
    }

    /// Makes it a member of another barrier.
    pub fn member_of(mut self, id: impl Into<String>, member: MemberName) -> Self {
        self.plan.parent = Some(Parent { id: id.into(), member });
        self
    }

    /// Sets the probe that finds lost acknowledgements.
    pub fn probe(mut self, probe: Probe) -> Self {
        self.plan.probe = Some(probe);
        self
    }

    /// Refuses creation if the barrier already exists with other members or options.
    pub fn strict(mut self) -> Self {
        self.plan.strict = true;
        self
    }

    /// Generates the run now, for a step that needs it before its commit. Do not keep such a plan
    /// to create the barrier again after it has expired.
    pub fn new_run(mut self) -> Self {
        self.plan.run = Some(uuid::Uuid::now_v7().to_string());
        self
    }

    /// Validates and builds the plan.
    ///
    /// # Errors
    /// A [`Refusal`] that identifies the problem: `duplicate_name`, `too_large` or `invalid`.
    pub fn build(self) -> Answer<Plan> {
        let Self { mut plan, given } = self;
        let given = given.ok_or_else(|| {
            invalid("no members were given; give an empty list to complete at once")
        })?;
        plan.members = members(given)?;
        if plan.state.as_ref().is_some_and(|state| state.as_str().len() > STATE_BYTES_MAX) {
            plan.state = plan.state.map(Json::compact);
        }
        plan.headers = super::headers::checked(&plan.headers)?;
        plan.check()?;
        Ok(plan)
    }
}

fn invalid(detail: impl Into<String>) -> Refusal {
    Refusal::new(RefusalCode::Invalid, detail)
}

/// Validates a list of names with their groups.
pub(super) fn members(given: Vec<(Vec<u8>, String)>) -> Answer<Vec<Member>> {
    if given.len() > MEMBERS_MAX {
        return Err(Refusal::new(
            RefusalCode::TooLarge,
            format!("{} members are over the limit of {MEMBERS_MAX} a barrier", given.len()),
        ));
    }
    let mut members = Vec::with_capacity(given.len());
    let mut seen = HashSet::with_capacity(given.len());
    for (index, (name, group)) in given.into_iter().enumerate() {
        let name = MemberName::new(&name)
            .map_err(|error| invalid(format!("member {}: {error}", index + 1)))?;
        if !seen.insert(name.clone()) {
            return Err(Refusal::new(
                RefusalCode::DuplicateName,
                format!("the name {name:?} appears twice in the list of members"),
            ));
        }
        members.push(Member { name, group });
    }
    Ok(members)
}

impl Plan {
    fn check(&self) -> Answer<()> {
        let mut groups: BTreeMap<&str, u64> = BTreeMap::new();
        for member in &self.members {
            check("group", &member.group).map_err(|error| invalid(error.to_string()))?;
            *groups.entry(&member.group).or_default() += 1;
        }
        self.policy
            .check_against(&groups, self.sealed)
            .map_err(|error| invalid(error.to_string()))?;
        if let Some(topic) = &self.continue_with {
            Message::builder("barrier", topic.as_str())
                .build()
                .map_err(|error| invalid(format!("continue_with: {error}")))?;
        }
        if let Some(state) = &self.state
            && state.as_str().len() > STATE_BYTES_MAX
        {
            return Err(Refusal::new(
                RefusalCode::TooLarge,
                format!(
                    "the state has {} bytes, the limit is {STATE_BYTES_MAX}",
                    state.as_str().len()
                ),
            ));
        }
        if let Some(state) = &self.state {
            state.check("state")?;
        }
        self.check_deadline()?;
        if self.answered_by.len() > ANSWER_TOPICS_MAX {
            return Err(invalid(format!("answered_by has more than {ANSWER_TOPICS_MAX} topics")));
        }
        if let Some(parent) = &self.parent {
            BarrierId::of_tenant(self.id.tenant(), parent.id.as_str())
                .map_err(|error| invalid(format!("the parent: {error}")))?;
            if parent.id == self.id.id() {
                return Err(invalid("a barrier cannot be a member of itself"));
            }
        }
        if let Some(Probe::Sql(text) | Probe::Keys(text)) = &self.probe
            && (text.is_empty() || text.len() > PROBE_BYTES_MAX || text.contains('\0'))
        {
            return Err(invalid("the probe is empty, has a NUL, or is too long"));
        }
        Ok(())
    }

    fn check_deadline(&self) -> Answer<()> {
        let last = LIVES.saturating_sub(LAST_ACK_BEFORE);
        match self.deadline {
            None if self.on_deadline == OnDeadline::Continue => {
                Err(invalid("on_deadline is given without a deadline"))
            }
            Some(deadline) if deadline.is_zero() => {
                Err(invalid("the deadline must be in the future"))
            }
            Some(deadline) if deadline > last => Err(invalid(format!(
                "the deadline is {} s away, but acknowledgements are accepted for only {} s",
                deadline.as_secs(),
                last.as_secs()
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{BarrierId, OnDeadline, Plan, PlanBuilder, RefusalCode};
    use crate::barrier::LIVES;

    fn plan() -> PlanBuilder {
        Plan::builder(BarrierId::new("b").unwrap())
    }

    #[test]
    fn members_are_required_but_may_be_empty() {
        assert_eq!(plan().build().unwrap_err().code(), RefusalCode::Invalid);
        assert!(plan().members(Vec::<&str>::new()).build().unwrap().members().is_empty());
    }

    #[test]
    fn a_duplicate_member_is_named_in_the_error() {
        let refusal = plan().members(["a", "b", "a"]).build().unwrap_err();
        assert_eq!(refusal.code(), RefusalCode::DuplicateName);
        assert!(refusal.to_string().contains("\"a\""), "{refusal}");
    }

    #[test]
    fn a_deadline_lies_before_the_last_acknowledgement() {
        let deadline = |by| plan().members(["a"]).deadline(by).build();
        assert!(deadline(Duration::from_secs(60)).is_ok());
        assert!(deadline(LIVES).is_err());
        assert!(deadline(Duration::ZERO).is_err());
        assert!(plan().members(["a"]).on_deadline(OnDeadline::Continue).build().is_err());
    }

    #[test]
    fn a_topic_is_checked_before_anything_is_written() {
        assert!(plan().members(["a"]).continue_with("").build().is_err());
    }
}
