//! Measures a member's lag, and what retention has deleted before it was read.

use std::collections::BTreeMap;

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};
use sendoff_core::consumer::BrokerBacklog;

use super::offsets::{Partition, list_of, partitions_in};
use super::queries::{TIMEOUT, offsets_in, partitions_of, watermarks};
use crate::kafka::diagnosis::code;
use crate::kafka::topic::{is_missing, unusable};

/// The offsets at which partitions were reset.
pub(super) type Resets = BTreeMap<Partition, i64>;

/// librdkafka reports a reset only in its log: `TOPIC [3]: offset reset (at offset 17 (...`.
pub(super) fn parse_reset(line: &str) -> Option<(Partition, i64)> {
    let (before, after) = line.split_once("]: offset reset (at offset ")?;
    let (before, number) = before.rsplit_once(" [")?;
    let topic = before.rsplit(' ').next()?;

    let offset = after.split(' ').next()?.parse().ok().filter(|offset| *offset >= 0)?;
    Some(((topic.to_owned(), number.parse().ok()?), offset))
}

pub(super) fn count_deleted(
    client: &BaseConsumer<impl ConsumerContext>,
    resets: &Resets,
) -> KafkaResult<u64> {
    let beginnings = watermarks(client, resets.keys(), Offset::Beginning)?;
    Ok(distance(resets, &beginnings))
}

/// Covers only the assigned partitions, so that the members' figures add up.
pub(super) fn measure(
    client: &BaseConsumer<impl ConsumerContext>,
    topics: &[String],
) -> KafkaResult<BrokerBacklog> {
    let assigned = partitions_in(&client.assignment()?);
    let mut backlog = BrokerBacklog::of(lag(client, &assigned)?);

    let is_unassigned = |topic: &&String| assigned.iter().all(|(other, _)| other != *topic);
    for topic in topics.iter().filter(is_unassigned) {
        let Err(error) = partitions_of(client, topic) else { continue };
        let code = code(&error);
        if !is_missing(code) && code != Code::TopicAuthorizationFailed {
            return Err(error);
        }
        backlog.stall = Some(unusable(topic, code, "Read").to_string());
    }
    Ok(backlog)
}

fn lag(client: &BaseConsumer<impl ConsumerContext>, partitions: &[Partition]) -> KafkaResult<u64> {
    if partitions.is_empty() {
        return Ok(0);
    }

    let committed = offsets_in(&client.committed_offsets(list_of(partitions), TIMEOUT)?)?;
    let ends = watermarks(client, partitions, Offset::End)?;

    // A partition may have no committed offset, or one that retention has passed.
    let is_behind = |partition: &&Partition| committed.get(*partition) < ends.get(*partition);
    let mut starts = watermarks(client, partitions.iter().filter(is_behind), Offset::Beginning)?;
    for (partition, start) in &mut starts {
        *start = committed.get(partition).copied().unwrap_or(0).max(*start);
    }
    Ok(distance(&starts, &ends))
}

fn distance(from: &BTreeMap<Partition, i64>, to: &BTreeMap<Partition, i64>) -> u64 {
    let in_partition = |(partition, start)| u64::try_from(to.get(partition)? - start).ok();
    from.iter().filter_map(in_partition).sum()
}
