//! Makes `auto.offset.reset=latest` decide only where a group starts in a topic.
//!
//! librdkafka would skip to the end whenever a partition has no valid offset: after each restart
//! until its first record, when it was added later, and when retention has passed its offset.
//! So the client always resets to the beginning, and a new group commits every partition's end.

use std::collections::BTreeSet;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::offsets::{list_of, partitions_in};
use super::queries::{TIMEOUT, offsets_in, partitions_of, watermarks};

/// Says that a partition without an offset was added later. Other clients, and releases before
/// 0.1.6, also leave one without an offset if it has had no record since the group's start.
const STARTED: &str = "sendoff:started";

/// Replaces `latest` with `earliest`, and returns whether it was set.
pub(super) fn take_latest(config: &mut ClientConfig) -> bool {
    let mut is_latest = false;
    for name in ["auto.offset.reset", "topic.auto.offset.reset"] {
        let value = config.get(name).map(str::to_ascii_lowercase);
        if matches!(value.as_deref(), Some("latest" | "largest" | "end")) {
            config.set(name, "earliest");
            is_latest = true;
        }
    }
    is_latest
}

pub(super) fn mark_started(offsets: &mut TopicPartitionList) {
    for mut entry in offsets.elements() {
        entry.set_metadata(STARTED);
    }
}

/// Call it before the assignment takes effect.
pub(super) fn commit_ends(
    client: &BaseConsumer<impl ConsumerContext>,
    assigned: &TopicPartitionList,
) -> KafkaResult<()> {
    let topics: BTreeSet<_> = partitions_in(assigned).into_iter().map(|(topic, _)| topic).collect();
    topics.iter().try_for_each(|topic| commit_ends_of(client, topic))
}

fn commit_ends_of(client: &BaseConsumer<impl ConsumerContext>, topic: &str) -> KafkaResult<()> {
    let partitions = partitions_of(client, topic)?;
    let commits = client.committed_offsets(list_of(&partitions), TIMEOUT)?;
    let committed = offsets_in(&commits)?;
    let has_started = commits.elements().iter().any(|entry| entry.metadata() == STARTED);
    if has_started || committed.len() == partitions.len() {
        return Ok(());
    }

    let uncommitted = partitions.iter().filter(|partition| !committed.contains_key(partition));
    let mut ends = TopicPartitionList::new();
    for ((_, number), end) in watermarks(client, uncommitted, Offset::End)? {
        ends.add_partition_offset(topic, number, Offset::Offset(end))?;
    }

    mark_started(&mut ends);
    client.commit(&ends, CommitMode::Sync)
}
