//! Stops a partition at a batch that cannot be read, and lets the others continue.
//!
//! librdkafka skips such a batch, and rdkafka's error does not name its partition. So the member
//! leaves, and its successor gives each partition a queue of its own, where the error shows again.
//! That is not the default, because each queue prefetches separately.

use std::sync::Arc;

use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::offsets::Partition;
use super::queries::partitions_of;
use crate::kafka::diagnosis::code;

pub(super) fn is_corruption(error: &KafkaError) -> bool {
    matches!(
        code(error),
        Code::BadMessage | Code::BadCompression | Code::InvalidMessage | Code::NotImplemented
    )
}

/// Call it before anything is assigned. A partition that is missed stays in the common queue, and
/// a corrupt batch there makes the member start over again.
pub(super) fn split_queues<C: ConsumerContext>(
    client: &Arc<BaseConsumer<C>>,
    topics: &[String],
) -> Vec<(Partition, PartitionQueue<C>)> {
    let split = |(topic, number): Partition| {
        let queue = client.split_partition_queue(&topic, number)?;
        Some(((topic, number), queue))
    };

    let partitions =
        topics.iter().flat_map(|topic| partitions_of(client, topic).unwrap_or_default());
    partitions.filter_map(split).collect()
}

pub(super) fn describe((topic, number): &Partition, reason: &str) -> String {
    format!(
        "partition {number} of {topic} has stopped at a corrupt batch: {reason}; elect an intact \
         replica or move the group's offset past the batch, and restart the consumer"
    )
}
