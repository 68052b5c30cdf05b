//! The low watermark of each assigned partition: the offset of its oldest unacknowledged record.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, Weak};

use rdkafka::{Offset, TopicPartitionList};

use crate::lock::lock;

/// A topic, and the number of one of its partitions.
pub(super) type Partition = (String, i32);

pub(super) fn partitions_in(list: &TopicPartitionList) -> Vec<Partition> {
    list.elements().iter().map(|entry| (entry.topic().to_owned(), entry.partition())).collect()
}

pub(super) fn list_of<'p>(
    partitions: impl IntoIterator<Item = &'p Partition>,
) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for (topic, number) in partitions {
        list.add_partition(topic, *number);
    }
    list
}

/// Lives for one assignment of a partition.
#[derive(Default)]
struct Progress {
    unacknowledged: BTreeSet<i64>,
    next: i64,
}

/// A received record. Once its partition is revoked, acknowledging it has no effect, even if the
/// partition comes back.
#[derive(Clone)]
pub(super) struct Position {
    progress: Weak<Mutex<Progress>>,
    offset: i64,
}

impl Position {
    pub(super) fn is_assigned(&self) -> bool {
        self.progress.strong_count() > 0
    }

    pub(super) fn acknowledge(&self) {
        if let Some(progress) = self.progress.upgrade() {
            lock(&progress).unacknowledged.remove(&self.offset);
        }
    }
}

impl PartialEq for Position {
    fn eq(&self, other: &Self) -> bool {
        self.progress.ptr_eq(&other.progress) && self.offset == other.offset
    }
}

#[derive(Default)]
pub(super) struct Offsets(HashMap<Partition, Arc<Mutex<Progress>>>);

impl Offsets {
    pub(super) fn receive(&mut self, topic: &str, partition: i32, offset: i64) -> Position {
        let shared = self.0.entry((topic.to_owned(), partition)).or_default();
        // The log was truncated or recreated, so these offsets now name other records.
        if offset < lock(shared).next {
            *shared = Arc::default();
        }
        let mut progress = lock(shared);
        progress.unacknowledged.insert(offset);
        progress.next = offset + 1;
        Position { progress: Arc::downgrade(shared), offset }
    }

    pub(super) fn revoke(&mut self, partition: &Partition) {
        self.0.remove(partition);
    }

    /// Lowers each of the client's positions to its partition's oldest unacknowledged record.
    pub(super) fn hold_back(&self, positions: &mut TopicPartitionList) {
        for mut position in positions.elements() {
            let progress = self.0.get(&(position.topic().to_owned(), position.partition()));
            let oldest = progress.and_then(|one| lock(one).unacknowledged.first().copied());
            if let (Some(oldest), Offset::Offset(next)) = (oldest, position.offset()) {
                // Fails only for a negative offset.
                let _ = position.set_offset(Offset::Offset(oldest.min(next)));
            }
        }
    }
}
