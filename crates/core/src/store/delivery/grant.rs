//! What a worker asks of a store for subscribers with limits or groups.
//!
//! The worker reads the due groups and the limits, and decides what may start. Its next exchange then stores
//! the limits' new versions and makes the claims. It does neither if another worker has changed a limit meanwhile.

use std::time::Duration;

use async_trait::async_trait;

use crate::error::Result;
use crate::time::Timestamp;

/// Keeps shared limits and the groups of deliveries.
#[async_trait]
pub trait GrantStore: Send + Sync {
    /// Returns the front of each queue, in the order given.
    ///
    /// # Errors
    /// Database errors.
    async fn fronts(&self, scans: &[QueueScan]) -> Result<Vec<QueueFront>>;

    /// Returns the present time, and the named limits in the order given. There must be at least one name.
    ///
    /// # Errors
    /// Database errors.
    async fn limits(&self, names: &[String]) -> Result<(Timestamp, Vec<StoredLimit>)>;

    /// Returns the deliveries that have one of these claims, even a timed-out one.
    ///
    /// # Errors
    /// Database errors.
    async fn holders(&self, claims: &[i64]) -> Result<Vec<Holder>>;

    /// Gives a [group](super::group_name) to those of the subscriber's next deliveries that have none.
    /// It leaves out the deliveries that another session has locked.
    ///
    /// # Errors
    /// Database errors.
    async fn assign_groups(&self, subscriber: &str, header: &str, after: i64) -> Result<Assigned>;

    /// Counts the subscriber's oldest `count_max` waiting deliveries, and as many retrying ones, by group.
    /// Returns up to `groups_max` groups, largest first.
    ///
    /// # Errors
    /// Database errors.
    async fn largest_groups(
        &self,
        subscriber: &str,
        count_max: u32,
        groups_max: usize,
    ) -> Result<Vec<(String, u64)>>;
}

/// What to read of one queue. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct QueueScan {
    /// The queue's name.
    pub queue: String,
    /// The earliest time of a ready delivery.
    pub from: Timestamp,
    /// Lists only the groups after this one.
    pub after_group: Option<String>,
    /// Lists only the groups with a delivery that was due at this time.
    pub due_by: Option<Timestamp>,
    /// How many groups to list, which may be 0.
    pub groups_max: usize,
}

/// The due deliveries of one queue. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueFront {
    /// The time of the oldest one.
    pub due_at: Option<Timestamp>,
    /// The time of the read, if a delivery is due.
    pub read_at: Option<Timestamp>,
    /// The seq of the oldest one, if that has no group.
    pub ungrouped_seq: Option<i64>,
    /// Their groups in the store's order of names, each with the time of its oldest one.
    pub groups: Vec<(String, Timestamp)>,
}

/// The state of a limit, or of one group's limit. The default is that of a limit that nobody has used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredLimit {
    /// Each change adds 1.
    pub version: i64,
    /// The earliest time of the next start.
    pub next_at: Timestamp,
    /// JSON that only workers read.
    pub details: String,
    /// The [tickets](Self::ticket) of the claims whose handlers may be running.
    pub tickets: String,
}

impl StoredLimit {
    /// How long a limit is stored after its last change. That outlasts the longest period and timeout.
    pub const KEPT_FOR: Duration = Duration::from_secs(2 * 86_400);

    /// The text to append to [`Self::tickets`] for a subscriber's deliveries with this claim.
    #[must_use]
    pub fn ticket(subscriber: &str, claim: i64) -> String {
        format!("{subscriber}:{claim} ")
    }

    /// The subscriber and claim of each ticket.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&str, i64)> {
        self.tickets.split(' ').filter_map(|ticket| {
            let (subscriber, claim) = ticket.rsplit_once(':')?;
            Some((subscriber, claim.parse().ok()?))
        })
    }
}

/// A claimed delivery. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// Its claim.
    pub claim: i64,
    /// Its subscriber.
    pub subscriber: String,
    /// Its group, if it has one yet.
    pub group: Option<String>,
}

/// The result of [`GrantStore::assign_groups`]. Start from the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assigned {
    /// The seq of the last delivery that was read, if any was.
    pub last_seq: Option<i64>,
    /// Further deliveries may follow that one.
    pub has_more: bool,
    /// Some of the deliveries may have been left out.
    pub is_incomplete: bool,
}

/// The part of an exchange that is for subscribers with limits or groups. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Grant {
    /// These are all stored, or none is.
    pub limits: Vec<LimitChange>,
    /// What to claim if the limits are stored. Together, they end with the delivery that brings them to the
    /// exchange's `bytes_max`.
    pub wants: Vec<GroupWant>,
    /// Pairs of a limit and a subscriber. Each of these limits gets a ticket for the exchange's claim,
    /// whatever its version.
    pub transfers: Vec<(String, String)>,
}

impl Grant {
    /// Whether it asks for nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.limits.is_empty() && self.wants.is_empty() && self.transfers.is_empty()
    }
}

/// The next version of a limit. Start from the default.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct LimitChange {
    /// The limit's name, and for a group's limit also the group's.
    pub name: String,
    /// It is stored only if the stored version is the one before it.
    pub next: StoredLimit,
    /// The next start is also at least this many microseconds after the write, which may come long after the read.
    pub next_in_us: Option<i64>,
    /// The subscribers that get a ticket for the exchange's claim.
    pub takers: Vec<String>,
}

impl LimitChange {
    /// The tickets to store in an exchange with this claim.
    #[must_use]
    pub fn tickets(&self, claim: i64) -> String {
        let mut tickets = self.next.tickets.clone();
        tickets.extend(self.takers.iter().map(|taker| StoredLimit::ticket(taker, claim)));
        tickets
    }
}

/// Due deliveries of one queue to claim, oldest first. Start from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupWant {
    /// Their queue.
    pub queue: String,
    /// Their group. With `None`, any delivery will do.
    pub group: Option<String>,
    /// The earliest time.
    pub from: Timestamp,
    /// How many.
    pub rows_max: usize,
}
