//! Decides which earlier messages a barrier's deadline waits for.
//!
//! Any message that was sent in time may be an answer, unless the barrier names its topics or workers
//! resolve all its members. A batch's members are the work that a deadline limits, so only their reports count.

use std::collections::BTreeSet;

use super::family::Family;
use crate::barrier::{BarrierId, DEADLINE_WAIT_MAX};
use crate::error::Result;
use crate::message::TopicPattern;
use crate::store::delivery::{
    BatchAction, BatchStore, DeliveryStore, Membership, Subscribers, Unhandled,
};
use crate::time::Timestamp;

/// A batch with more open descendants than this waits as any other barrier does.
const DESCENDANTS_MAX: usize = 1_000;

/// The messages that can acknowledge a barrier's members.
#[derive(Debug, Clone)]
pub(crate) enum Answers {
    Any,
    /// The list is empty if workers resolve all pending members.
    Topics(Vec<TopicPattern>),
}

impl Answers {
    pub(crate) async fn read(
        store: &dyn BatchStore,
        all: &Subscribers,
        id: &BarrierId,
    ) -> Result<Self> {
        let own = store.barriers(id.tenant(), &BTreeSet::from([id.id()])).await?.remove(id.id());
        let topics = own.unwrap_or_default().answered_by;
        let is_known = !topics.is_empty()
            || id.tenant().is_empty() && workers_resolve(store, all, id.id()).await?;
        Ok(if is_known { Self::Topics(topics) } else { Self::Any })
    }

    fn include(&self, topic: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Topics(topics) => topics.iter().any(|one| one.matches(topic)),
        }
    }
}

async fn workers_resolve(store: &dyn BatchStore, all: &Subscribers, batch: &str) -> Result<bool> {
    let (mut open, mut has_members) = (vec![batch.to_owned()], false);
    for _ in 0..DESCENDANTS_MAX {
        let Some(id) = open.pop() else { return Ok(has_members) };
        let mut pending = store.pending_members(&id).await?;
        pending.in_outbox.retain(|topic, _| is_subscribed(all, topic));
        let messages = pending.delivered + pending.in_outbox.values().sum::<u64>();
        if messages + (pending.children.len() as u64) < pending.total {
            break;
        }
        has_members |= messages > 0;
        open.extend(pending.children);
    }
    Ok(false)
}

pub(super) fn is_subscribed(all: &Subscribers, topic: &str) -> bool {
    all.iter().any(|(name, _)| all.takes(name, topic))
}

/// What was not handled at one time. All waiting deadlines share it.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The backlog says nothing of messages that were sent after this time.
    pub(crate) at: Timestamp,
    messages: Vec<Unhandled>,
    /// Each batch's commands, with that batch and its ancestors.
    commands: Vec<(Unhandled, Vec<String>)>,
}

impl Backlog {
    pub(crate) async fn read(store: &dyn DeliveryStore, all: &Subscribers) -> Result<Self> {
        let Some(batches) = store.batches() else { return Self::by_topic(store, all).await };
        let (at, found) = batches.unhandled(DEADLINE_WAIT_MAX).await?;
        let (commands, mut messages): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|one| BatchAction::of(&one.topic).is_some());
        messages.retain(|one| one.subscriber.is_some() || is_subscribed(all, &one.topic));
        let members = Vec::from_iter(messages.iter().filter_map(|one| one.member.as_ref()));
        let mut memberships = batches.memberships(&members).await?.into_iter();
        messages
            .retain(|one| one.member.is_none() || memberships.next() == Some(Membership::Unlisted));

        let ids = commands.iter().filter_map(|one| one.command_for.as_deref()).collect();
        let family = Family::read(batches, &ids).await?;
        let with_family = |one: Unhandled| {
            let own = one.command_for.as_deref().unwrap_or_default();
            let ids = family.upwards(own).map(|(id, _)| id.to_owned()).collect();
            (one, ids)
        };
        Ok(Self { at, messages, commands: commands.into_iter().map(with_family).collect() })
    }

    /// For a store that implements only [`crate::store::delivery::MemberStore::backlog`].
    async fn by_topic(store: &dyn DeliveryStore, all: &Subscribers) -> Result<Self> {
        let mut backlog = store.backlog(DEADLINE_WAIT_MAX).await?;
        backlog.retain(|topic, _| {
            topic.is_empty() || BatchAction::of(topic).is_some() || is_subscribed(all, topic)
        });
        Ok(Self { at: backlog.into_values().min().unwrap_or_default(), ..Self::default() })
    }

    /// The oldest message or command that this deadline waits for. The backlog must be newer than the deadline.
    pub(crate) fn awaited(
        &self,
        id: &BarrierId,
        deadline: Timestamp,
        answers: &Answers,
    ) -> Option<&Unhandled> {
        // The relay's own limit starts again when the relay does. This one outlasts a deploy.
        let is_patient = self.at.duration_since(deadline).unsigned_abs() < DEADLINE_WAIT_MAX;
        let timely = || {
            self.messages
                .iter()
                .filter(|one| one.since < deadline && (is_patient || !one.is_set_aside))
        };
        let can_run = |one: &Unhandled| {
            !one.is_behind
                || timely().any(|first| !first.is_behind && first.subscriber == one.subscriber)
        };
        let messages = timely().filter(|one| answers.include(&one.topic) && can_run(one));
        let commands = self
            .commands
            .iter()
            .filter(|(one, ids)| one.since < deadline && ids.iter().any(|own| own == id.id()));
        messages.chain(commands.map(|(one, _)| one)).min_by_key(|one| one.since)
    }
}

/// The oldest message that keeps an overdue barrier from closing.
pub async fn awaited_answer(
    store: &dyn DeliveryStore,
    id: &BarrierId,
    deadline: Timestamp,
) -> Result<Option<Unhandled>> {
    let all = store.subscribers().await?;
    let Some(batches) = store.batches().filter(|_| !all.is_empty()) else { return Ok(None) };
    let answers = Answers::read(batches, &all, id).await?;
    Ok(Backlog::read(store, &all).await?.awaited(id, deadline, &answers).cloned())
}
