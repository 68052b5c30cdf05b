//! A member's second thread, which measures its backlog.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use sendoff_core::consumer::BrokerBacklog;
use sendoff_core::{Error, ErrorKind};

use super::{Member, State};
use crate::kafka::consume::offsets::partitions_in;
use crate::kafka::consume::{backlog, corruption};
use crate::lock::lock;

const MEASURE_EVERY: Duration = Duration::from_secs(4);

impl Member {
    pub(in crate::kafka::consume) fn backlog(&self) -> BrokerBacklog {
        let state = lock(&self.state);
        let mut backlog = state.backlog.clone();
        if let Some((partition, reason)) = state.stopped.first_key_value() {
            backlog.stall = Some(corruption::describe(partition, reason));
        } else if state.refused_reset.is_some() {
            backlog.stall.clone_from(&state.refused_reset);
        }
        backlog
    }

    /// Why the latest measurement failed, if it did.
    pub(in crate::kafka::consume) fn measuring_failure(&self) -> Option<Error> {
        let detail = lock(&self.state).measuring_failure.clone()?;
        let error = Error::new(ErrorKind::Unreachable, "reading Kafka's offsets").detail(detail);
        Some(error.advice("check that each partition has a leader, and the group's Read ACL"))
    }

    pub(super) fn keep_measuring(&self, client: &BaseConsumer<Self>) {
        loop {
            let is_staying = |state: &mut State| !state.is_leaving;
            drop(self.leaving.wait_timeout_while(lock(&self.state), MEASURE_EVERY, is_staying));
            if lock(&self.state).is_leaving {
                return;
            }

            self.check_owner(client);
            self.count_deleted(client);
            let measured = self.measure(client);

            let mut state = lock(&self.state);
            state.measuring_failure = measured.as_ref().err().map(ToString::to_string);
            match measured {
                Ok(backlog) => state.backlog = backlog,
                // A stall lasts until a measurement shows its end.
                Err(_) => state.backlog.messages = None,
            }
        }
    }

    fn measure(&self, client: &BaseConsumer<Self>) -> KafkaResult<BrokerBacklog> {
        let mut survey = backlog::survey(client, &self.topics)?;
        for topic in &survey.missing {
            // All records that it will have are later than the group's start.
            self.history.starts.add(topic);
        }

        // Members that share the work each count their own partitions, so that the figures add up.
        let mut is_known = !survey.is_incomplete;
        if self.is_shared {
            is_known &= !lock(&self.state).awaits_assignment;
            let assigned = partitions_in(&client.assignment()?);
            survey.partitions.retain(|partition| assigned.contains(partition));
        }

        let high_watermarks = lock(&self.state).high_watermarks.clone();
        let lag = backlog::lag(client, &survey.partitions, &high_watermarks)?;

        let mut backlog = BrokerBacklog::default();
        backlog.messages = is_known.then_some(lag);
        backlog.stall = survey.stall;
        Ok(backlog)
    }

    fn count_deleted(&self, client: &BaseConsumer<Self>) {
        let mut state = lock(&self.state);
        let mut resets = std::mem::take(&mut state.resets);
        // Behind a corrupt batch, librdkafka takes other bytes for an offset.
        resets.retain(|partition, _| !state.stopped.contains_key(partition));
        drop(state);

        match backlog::count_deleted(client, &resets) {
            Ok(count) => _ = self.history.deleted.fetch_add(count, Ordering::Relaxed),
            Err(_) => lock(&self.state).resets.extend(resets),
        }
    }
}
