//! What librdkafka reports to a member: its log, errors, rebalances and commits.

use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{ClientContext, TopicPartitionList};
use sendoff_core::{Error, ErrorKind};

use super::Member;
use crate::kafka::consume::corruption::is_corruption;
use crate::kafka::consume::offsets::partitions_in;
use crate::kafka::consume::{backlog, recreation, start};
use crate::kafka::diagnosis::code;
use crate::lock::lock;

impl ClientContext for Member {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(
        &self,
        config: Option<&str>,
    ) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.diagnosis.generate_oauth_token(config)
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        if facility == "OFFSET" && matches!(level, RDKafkaLogLevel::Warning) {
            tracing::warn!(text, "Kafka reset an offset; unread records may have been deleted");
            if let Some((partition, offset)) = backlog::parse_reset(text) {
                lock(&self.state).resets.entry(partition).or_insert(offset);
            }
        }

        if let Some(topic) = recreation::recreated_topic(text) {
            tracing::warn!(
                event = "topic_recreated",
                topic,
                "the Kafka topic was deleted and created again; reading it from its beginning"
            );
            lock(&self.state).recreated.insert(topic.to_owned());
            self.leave();
        }

        self.diagnosis.log(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if is_corruption(&error) {
            reason.clone_into(&mut lock(&self.state).corruption);
        }
        self.diagnosis.error(error, reason);
    }

    fn stats_raw(&self, json: &[u8]) {
        let high_watermarks = backlog::parse_high_watermarks(json);
        lock(&self.state).high_watermarks = high_watermarks;
    }
}

impl Member {
    /// Call it before the assignment takes effect.
    fn prepare(
        &self,
        client: &BaseConsumer<Self>,
        assigned: &TopicPartitionList,
    ) -> Result<(), Error> {
        self.check_assignment(client, assigned).map_err(|error| {
            Error::new(ErrorKind::Unreachable, "checking a Kafka group's owner")
                .detail(error.to_string())
        })?;
        if lock(&self.state).is_leaving {
            return Ok(());
        }

        if self.starts_at_end {
            start::commit_ends(client, assigned, &self.history.starts).map_err(|error| {
                let operation = "committing the offsets where a Kafka group starts";
                Error::new(ErrorKind::Unexpected, operation).detail(error.to_string())
            })?;
        }

        self.record_owner(client, assigned);
        Ok(())
    }
}

impl ConsumerContext for Member {
    fn pre_rebalance(&self, client: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let is_leaving = lock(&self.state).is_leaving;
        if let Rebalance::Assign(assigned) = rebalance
            && !is_leaving
            && let Err(error) = self.prepare(client, assigned)
        {
            self.fail(error);
        }

        if let Rebalance::Revoke(revoked) = rebalance {
            // Closing the client discards the records that it polls, so its positions pass them.
            if !is_leaving {
                self.store_offsets(client);
            }
            let mut state = lock(&self.state);
            state.awaits_assignment = self.has_classic_protocol;
            for partition in partitions_in(revoked) {
                state.offsets.revoke(&partition);
                state.stopped.remove(&partition);
            }
        }
    }

    fn post_rebalance(&self, client: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        // A partition that was revoked while paused comes back paused.
        if let Rebalance::Assign(assigned) = rebalance {
            drop(client.resume(assigned));
            lock(&self.state).awaits_assignment = false;
        }
    }

    fn commit_callback(&self, result: KafkaResult<()>, _: &TopicPartitionList) {
        if let Some(error) = result.err().filter(|error| code(error) != Code::NoOffset) {
            tracing::debug!(%error, "failed to commit offsets; the inbox will drop the duplicates");
        }
    }
}
