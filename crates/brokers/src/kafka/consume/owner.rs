//! Records the owner of a group in a topic, as a word in the metadata of its committed offsets.
//!
//! Only a member can commit, and only for its own partitions. So two databases that start at the same time
//! both leave their marks, and every member picks the same one of them.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::offsets::{list_of, partitions_in};
use super::queries::{TIMEOUT, offsets_in, partitions_of, watermarks};
use crate::owner::Owner;

const OWNER: &str = "sendoff:owner=";
/// Outranks the marks of an owner that is still running.
const NEW_OWNER: &str = "sendoff:new-owner=";

pub(super) fn mark(owner: &Owner) -> String {
    format!("{}{}", if owner.takes_over { NEW_OWNER } else { OWNER }, owner.id)
}

/// Whether the word is a takeover, and its id.
fn parse(word: &str) -> Option<(bool, String)> {
    let new_owner = word.strip_prefix(NEW_OWNER);
    let id = new_owner.or_else(|| word.strip_prefix(OWNER))?;
    Some((new_owner.is_some(), id.to_owned()))
}

pub(super) fn may_read(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &str,
    owner: &Owner,
) -> KafkaResult<bool> {
    if owner.takes_over {
        return Ok(true);
    }

    let commits = client.committed_offsets(list_of(&partitions_of(client, topic)?), TIMEOUT)?;
    let mut marks = Vec::new();
    for entry in commits.elements() {
        entry.error()?;
        marks.extend(entry.metadata().split(' ').filter_map(parse));
    }
    Ok(marks.into_iter().max().is_none_or(|(_, id)| id == owner.id))
}

/// Commits the metadata at once, because an idle partition would get no commit. With `starts_at_beginning`,
/// that includes the partitions without an offset. Call it before the assignment takes effect.
pub(super) fn record(
    client: &BaseConsumer<impl ConsumerContext>,
    assigned: &TopicPartitionList,
    metadata: &str,
    starts_at_beginning: bool,
) -> KafkaResult<()> {
    let partitions = partitions_in(assigned);
    if partitions.is_empty() {
        return Ok(());
    }

    // The list is reused, so that each offset keeps its leader epoch.
    let mut commits = client.committed_offsets(list_of(&partitions), TIMEOUT)?;
    if commits.elements().iter().all(|entry| entry.metadata() == metadata) {
        return Ok(());
    }

    let committed = offsets_in(&commits)?;
    let new = partitions.iter().filter(|one| starts_at_beginning && !committed.contains_key(*one));
    for ((topic, number), beginning) in watermarks(client, new, Offset::Beginning)? {
        commits.set_partition_offset(&topic, number, Offset::Offset(beginning))?;
    }

    for mut entry in commits.elements() {
        entry.set_metadata(metadata);
    }
    client.commit(&commits, CommitMode::Sync)
}
