//! What a worker needs to know of the deliveries behind one that it has claimed, in order to coalesce them.

use super::member::BatchMember;

/// The deliveries behind one delivery. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Followers {
    /// The first ones, in order.
    pub rows: Vec<Follower>,
    /// The seq of the last one, which may be beyond `rows`.
    pub last_seq: i64,
}

/// A delivery behind another. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Follower {
    /// Its seq.
    pub seq: i64,
    /// Its topic.
    pub topic: String,
    /// The size of its headers and body.
    pub size: usize,
    /// Whether it can stand in for earlier deliveries. It must be unclaimed, never have failed, been requeued,
    /// overtaken or aborted, and not be in the inbox. Any other delivery may be skipped, or be older than it seems.
    pub is_fresh: bool,
    /// Set if it has a batch's header. It then stands in for others only if that batch does not list it.
    pub member: Option<BatchMember>,
}
