//! Packs an entry id, `MILLISECONDS-SEQUENCE`, into the consumer's 64-bit position.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const SEQUENCE_BITS: u32 = 22;
const SEQUENCES: u64 = 1 << SEQUENCE_BITS;

pub(super) const OUT_OF_RANGE: &str =
    "the entry id is out of range: its parts must be below 2^42 and 2^22; let Redis assign ids";

/// Ids that Redis assigns fit until the year 2109.
pub(super) fn of(id: &str) -> Option<u64> {
    let (time, sequence) = id.split_once('-')?;
    let sequence = sequence.parse::<u64>().ok().filter(|sequence| *sequence < SEQUENCES)?;
    Some(time.parse::<u64>().ok()?.checked_mul(SEQUENCES)? | sequence)
}

/// A stable position without an order, under which an entry out of range is quarantined.
pub(super) fn stand_in(id: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(id)
}

pub(super) fn id(position: u64) -> String {
    format!("{}-{}", position / SEQUENCES, position % SEQUENCES)
}
