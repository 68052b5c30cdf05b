//! Makes `auto.offset.reset=latest` decide only where a group starts in a topic.
//!
//! librdkafka would skip to the end whenever a partition has no valid offset: after each restart
//! until its first record, when it was added later, and when retention has passed its offset.
//! So the client always resets to the beginning, and a new group commits every partition's end.
//!
//! Kafka deletes a group's offsets with their topic, and after a week without members. So the
//! consumer's store records that the group has started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use sendoff_core::Result;
use sendoff_core::consumer::Checkpoints;

use super::offsets::{list_of, partitions_in};
use super::queries::{TIMEOUT, offsets_in, partitions_of, watermarks};
use crate::lock::lock;

/// Says that a partition without an offset was added later. Other clients, and releases before
/// 0.1.6, also leave one without an offset if it has had no record since the group's start.
pub(super) const STARTED: &str = "sendoff:started";
const RESET_PROPERTIES: [&str; 2] = ["auto.offset.reset", "topic.auto.offset.reset"];
/// A checkpoint expires a year after it was last saved.
const SAVE_EVERY: Duration = Duration::from_secs(86_400);

/// The topics in which a subscription's group is known to have started.
#[derive(Default)]
pub(super) struct Starts {
    known: Mutex<BTreeSet<String>>,
    /// When each was last recorded in the store.
    saved_at: Mutex<BTreeMap<String, Instant>>,
}

impl Starts {
    pub(super) fn add(&self, topic: &str) {
        lock(&self.known).insert(topic.to_owned());
    }

    fn contains(&self, topic: &str) -> bool {
        lock(&self.known).contains(topic)
    }

    /// Stores this process's starts, and learns those of other processes.
    pub(super) async fn synchronize(
        &self,
        checkpoints: &Checkpoints,
        group: &str,
        topics: &[String],
    ) -> Result<()> {
        for topic in topics {
            if lock(&self.saved_at).get(topic).is_some_and(|at| at.elapsed() < SAVE_EVERY) {
                continue;
            }

            // The hosts are left out, because a cluster's addresses can change.
            let checkpoint = checkpoints.lasting(&format!("kafka {topic} {group}"));
            if !self.contains(topic) && checkpoint.load().await?.is_none() {
                continue;
            }

            self.add(topic);
            checkpoint.save("started").await?;
            lock(&self.saved_at).insert(topic.clone(), Instant::now());
        }
        Ok(())
    }
}

/// Replaces `latest` with `earliest`, and returns whether it was set.
pub(super) fn take_latest(config: &mut ClientConfig) -> bool {
    let mut is_latest = false;
    for name in RESET_PROPERTIES {
        let value = config.get(name).map(str::to_ascii_lowercase);
        if matches!(value.as_deref(), Some("latest" | "largest" | "end")) {
            config.set(name, "earliest");
            is_latest = true;
        }
    }
    is_latest
}

/// Whether a partition without an offset stops, instead of starting at its beginning.
pub(super) fn refuses_reset(config: &ClientConfig) -> bool {
    RESET_PROPERTIES
        .iter()
        .filter_map(|name| config.get(name))
        .any(|value| value.eq_ignore_ascii_case("error"))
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
    starts: &Starts,
) -> KafkaResult<()> {
    let topics: BTreeSet<_> = partitions_in(assigned).into_iter().map(|(topic, _)| topic).collect();
    for topic in topics {
        commit_ends_of(client, &topic, starts.contains(&topic))?;
        starts.add(&topic);
    }
    Ok(())
}

fn commit_ends_of(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &str,
    is_known_to_have_started: bool,
) -> KafkaResult<()> {
    let partitions = partitions_of(client, topic)?;
    let commits = client.committed_offsets(list_of(&partitions), TIMEOUT)?;
    let committed = offsets_in(&commits)?;

    if is_known_to_have_started && committed.is_empty() {
        tracing::warn!(
            event = "offsets_missing",
            topic,
            "the group has no offsets, although this is not its first start; reading the Kafka \
             topic from its beginning"
        );
    }

    let has_started = commits.elements().iter().any(|entry| entry.metadata().contains(STARTED));
    if is_known_to_have_started || has_started || committed.len() == partitions.len() {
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
