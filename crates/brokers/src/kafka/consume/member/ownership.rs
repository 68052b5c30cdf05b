//! Makes a member leave a group that belongs to another database.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaResult;
use sendoff_core::Error;

use super::Member;
use crate::kafka::consume::offsets::partitions_in;
use crate::kafka::consume::owner;
use crate::lock::lock;

/// How long a refusal stands before a new client asks again.
const REFUSAL_LASTS: Duration = Duration::from_secs(10);

impl Member {
    /// The error that every fetch returns for a while after another owner was found.
    pub(in crate::kafka::consume) fn refusal(&self) -> Option<Error> {
        lock(&self.state).refused_at.filter(|at| at.elapsed() < REFUSAL_LASTS)?;
        self.owner.as_ref().map(|owner| owner.refusal("group", &self.group))
    }

    /// Leaves if a topic has another owner. One that cannot be checked now is checked when it is assigned.
    pub(super) fn check_owner(&self, client: &BaseConsumer<Self>) {
        for topic in &self.topics {
            drop(self.check_topic(client, topic));
        }
    }

    pub(super) fn check_assignment(
        &self,
        client: &BaseConsumer<Self>,
        assigned: &TopicPartitionList,
    ) -> KafkaResult<()> {
        let topics =
            BTreeSet::from_iter(partitions_in(assigned).into_iter().map(|(topic, _)| topic));
        topics.iter().try_for_each(|topic| self.check_topic(client, topic))
    }

    fn check_topic(&self, client: &BaseConsumer<Self>, topic: &str) -> KafkaResult<()> {
        let Some(database) = &self.owner else { return Ok(()) };
        let is_leaving = lock(&self.state).is_leaving;

        if !is_leaving && !owner::may_read(client, topic, database)? {
            let mut state = lock(&self.state);
            state.refused_at = Some(Instant::now());
            state.records.clear();
            state.bytes = 0;
            drop(state);

            self.fail(database.refusal("group", &self.group));
        }
        Ok(())
    }

    pub(super) fn record_owner(&self, client: &BaseConsumer<Self>, assigned: &TopicPartitionList) {
        if self.owner.is_some()
            && let Err(error) = owner::record(client, assigned, &self.metadata, !self.refuses_reset)
        {
            tracing::debug!(%error, "failed to record the group's owner; the next commit will");
        }
    }
}
