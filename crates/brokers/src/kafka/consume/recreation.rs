//! Restarts a topic from its beginning if it was deleted and created again.
//!
//! librdkafka keeps the old topic's positions, and so would skip the new topic's first records.
//! It reports a topic's new id only in its debug log, before it fetches with that id.

use std::collections::BTreeSet;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{ClientConfig, Offset};

use super::offsets::{list_of, partitions_in};
use super::start::mark_started;

/// A topic has this id until a broker has named another.
const NO_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

pub(super) fn log_topic_ids(config: &mut ClientConfig) {
    let contexts = match config.get("debug") {
        None | Some("") => "metadata".to_owned(),
        Some(given) => format!("{given},metadata"),
    };
    config.set("debug", contexts);
}

/// Parses `Topic NAME changed id from OLD to NEW`.
pub(super) fn recreated_topic(line: &str) -> Option<&str> {
    let (before, ids) = line.split_once(" changed id from ")?;
    if ids.contains(NO_ID) {
        return None;
    }
    before.rsplit(' ').next()
}

/// Commits the beginning of this member's partitions of the topics. The member must then leave.
pub(super) fn rewind(
    client: &BaseConsumer<impl ConsumerContext>,
    topics: &BTreeSet<String>,
) -> KafkaResult<()> {
    let assigned = partitions_in(&client.assignment()?);
    let mut beginnings = list_of(assigned.iter().filter(|(topic, _)| topics.contains(topic)));
    if beginnings.count() == 0 {
        return Ok(());
    }

    beginnings.set_all_offsets(Offset::Offset(0))?;
    mark_started(&mut beginnings);

    // Closing the client commits its stored offsets, so they must be replaced too.
    let stored = client.store_offsets(&beginnings.clone());
    client.commit(&beginnings, CommitMode::Sync).and(stored)
}
