//! Blocking questions to the brokers about partitions and their offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{Offset, TopicPartitionList};

use super::offsets::{Partition, list_of};

/// It also bounds how long a query delays the member's stop.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn partitions_of(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &str,
) -> KafkaResult<Vec<Partition>> {
    let metadata = client.fetch_metadata(Some(topic), TIMEOUT)?;
    if let Some(error) = metadata.topics().iter().find_map(|found| found.error()) {
        return Err(KafkaError::MetadataFetch(error.into()));
    }

    let partitions = metadata.topics().iter().flat_map(|found| found.partitions());
    Ok(partitions.map(|partition| (topic.to_owned(), partition.id())).collect())
}

/// Looks up [`Offset::Beginning`] or [`Offset::End`], with one request per broker.
pub(super) fn watermarks<'p>(
    client: &BaseConsumer<impl ConsumerContext>,
    partitions: impl IntoIterator<Item = &'p Partition>,
    which: Offset,
) -> KafkaResult<BTreeMap<Partition, i64>> {
    let mut list = list_of(partitions);
    if list.count() == 0 {
        return Ok(BTreeMap::new());
    }

    list.set_all_offsets(which)?;
    offsets_in(&client.offsets_for_times(list, TIMEOUT)?)
}

/// Leaves out the partitions that have no offset.
pub(super) fn offsets_in(list: &TopicPartitionList) -> KafkaResult<BTreeMap<Partition, i64>> {
    let mut offsets = BTreeMap::new();
    for entry in list.elements() {
        entry.error()?;
        if let Offset::Offset(offset) = entry.offset() {
            offsets.insert((entry.topic().to_owned(), entry.partition()), offset);
        }
    }
    Ok(offsets)
}
