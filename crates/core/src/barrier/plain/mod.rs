//! The barrier algorithm for stores with one writer at a time.
//!
//! If acknowledgements of a barrier cannot overlap, the transaction that resolves the last member
//! sees that nothing is pending. It writes the outcome, the completion and the continuation
//! together. A deadline or first failure also closes the barrier in one transaction. Stores with
//! concurrent writers need another algorithm: two transactions could each see the other's member
//! as pending, and neither would complete the barrier.
//!
//! A store supplies data access through [`Headers`] and [`Members`]; all decisions are made here.
//! The store must make each call to this module atomic. A blocking store returns futures that are
//! immediately ready.

mod ack;
mod change;
mod close;
mod create;
mod ended;
mod evidence;
mod extend;
mod near;
mod report;
mod status;
mod task;

use std::collections::BTreeMap;

pub use ack::{ack, ack_found, ack_probed};
pub use change::{EXCLUDED, change};
pub use close::repair;
pub use create::create;
pub use evidence::evidence;
pub use extend::extend;
#[doc(hidden)]
pub use report::report;
pub use status::{readable, status, why};
pub use task::{note_probe, run, to_probe};

use super::json::Json;
use super::name::{BarrierId, MemberName};
use super::outcome::Outcome;
use super::plan::{Member, OnDeadline, Parent, Probe};
use super::policy::{MemberCounts, Policy};
use super::refusal::{Refusal, RefusalCode};
use super::status::{BarrierState, Reason};
use super::{Answer, LAST_ACK_BEFORE};
use crate::error::{Error, Result};
use crate::message::{self, Message, TopicPattern};
use crate::store::delivery::Cancellation;
use crate::time::Timestamp;

/// A barrier's stored header. The continuation's state is stored separately, since it may be large
/// and acknowledgements do not read it.
#[derive(Debug, Clone, PartialEq)]
pub struct Header {
    /// The store's internal number for this incarnation, or 0 before it is inserted.
    pub no: i64,
    /// The barrier's id.
    pub id: BarrierId,
    /// Generated at creation. Differs each time the id is reused.
    pub incarnation: String,
    /// Starts at 1 and increases each time the barrier is reopened.
    pub epoch: u32,
    /// Its state. [`BarrierState::Expired`] is computed and never stored.
    pub state: BarrierState,
    /// Why it ended.
    pub reason: Option<Reason>,
    /// Whether the member list is final.
    pub sealed: bool,
    /// A digest of the member list that it was created with, in 64 hex digits.
    pub digest: String,
    /// The topic of its continuation.
    pub continue_with: Option<String>,
    /// The completion policy.
    pub policy: Policy,
    /// Its deadline.
    pub deadline_at: Option<Timestamp>,
    /// The action at the deadline.
    pub on_deadline: OnDeadline,
    /// Its parent barrier.
    pub parent: Option<Parent>,
    /// The probe that finds lost acknowledgements.
    pub probe: Option<Probe>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it ended.
    pub completed_at: Option<Timestamp>,
    /// When it expires.
    pub expires_at: Timestamp,
    /// The id of its continuation, once sent.
    pub continuation_id: Option<String>,
}

/// A barrier's member counts. The store updates them in the transaction that changes the members.
/// With one writer, that costs one row write and no waiting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BarrierCounts {
    /// The counts per group. Empty groups may be omitted.
    pub groups: BTreeMap<String, GroupCounts>,
    /// When a member was last resolved.
    pub last_ack_at: Option<Timestamp>,
}

/// A group's member counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupCounts {
    /// Neither resolved nor missing.
    pub pending: u64,
    /// Succeeded.
    pub ok: u64,
    /// Failed.
    pub failed: u64,
    /// Marked as missing when the barrier was closed.
    pub missing: u64,
}

impl BarrierCounts {
    /// Returns the totals across all groups.
    #[must_use]
    pub fn whole(&self) -> GroupCounts {
        self.groups.values().fold(GroupCounts::default(), |sum, group| GroupCounts {
            pending: sum.pending + group.pending,
            ok: sum.ok + group.ok,
            failed: sum.failed + group.failed,
            missing: sum.missing + group.missing,
        })
    }
}

impl From<GroupCounts> for MemberCounts {
    fn from(group: GroupCounts) -> Self {
        Self { pending: group.pending, ok: group.ok, failed: group.failed + group.missing }
    }
}

/// A stored member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Its outcome, arrival time and channel, or `None` if it is unresolved.
    pub resolved: Option<(Outcome, Timestamp, String)>,
    /// It was marked as missing when the barrier was closed.
    pub missing: bool,
}

/// An outcome for a member.
#[derive(Debug, Clone, Copy)]
pub struct Resolution<'a> {
    /// The member.
    pub member: &'a MemberName,
    /// Whether it succeeded.
    pub ok: bool,
    /// The outcome, encoded by [`Outcome::encode`].
    pub encoded: &'a str,
}

/// A store transaction's access to the clock, barrier headers and the outbox.
#[expect(
    async_fn_in_trait,
    reason = "a store that blocks has futures that cannot be sent, and needs not"
)]
pub trait Headers {
    /// The driver's error.
    type Error;

    /// Returns the database's time.
    async fn now(&mut self) -> Result<Timestamp, Self::Error>;

    /// Returns the header of the latest incarnation with this id.
    async fn header(&mut self, id: &BarrierId) -> Result<Option<Header>, Self::Error>;

    /// Inserts a header and returns its number. Any existing barrier with this id has expired, and
    /// the new one takes over the id.
    async fn insert(&mut self, header: &Header, state: Option<&Json>) -> Result<i64, Self::Error>;

    /// Writes a header's mutable fields: epoch, state, reason, sealed, deadline, completion time,
    /// expiry and continuation id.
    async fn update(&mut self, header: &Header) -> Result<(), Self::Error>;

    /// Returns the state to pass to the continuation.
    async fn state_value(&mut self, no: i64) -> Result<Option<Json>, Self::Error>;

    /// Writes a message into the outbox.
    async fn send(&mut self, message: &Message) -> Result<(), Self::Error>;

    /// Returns whether a message is still in the outbox: unpublished, held or quarantined.
    async fn stands(&mut self, source: &str, id: &str) -> Result<bool, Self::Error>;

    /// Wraps a Sendoff error in the driver's error type.
    fn unexpected(error: Error) -> Self::Error;
}

/// A store transaction's access to members. Each call that changes members must also update the
/// [`BarrierCounts`].
#[expect(async_fn_in_trait, reason = "as for the headers")]
pub trait Members: Headers {
    /// Returns the member counts.
    async fn tallies(&mut self, no: i64) -> Result<BarrierCounts, Self::Error>;

    /// Adds the members that do not exist yet. Returns the count.
    async fn add(&mut self, no: i64, members: &[Member]) -> Result<u64, Self::Error>;

    /// Looks up members. Results are in the order of `names`.
    async fn find(
        &mut self,
        no: i64,
        names: &[MemberName],
    ) -> Result<Vec<Option<Found>>, Self::Error>;

    /// Resolves pending members and returns, for each, whether it was pending. Names are unique.
    async fn resolve(
        &mut self,
        no: i64,
        resolutions: &[Resolution<'_>],
        at: Timestamp,
        channel: &str,
    ) -> Result<Vec<bool>, Self::Error>;

    /// Marks all pending members as missing. Returns the count.
    async fn give_up(&mut self, no: i64) -> Result<u64, Self::Error>;

    /// Makes failed and missing members pending again: those named, or all. Returns the count.
    async fn reopen(&mut self, no: i64, names: Option<&[MemberName]>) -> Result<u64, Self::Error>;

    /// Returns whether any member is pending, by reading the members and not the counts.
    async fn any_pending(&mut self, no: i64) -> Result<bool, Self::Error>;

    /// Returns whether a member has failed on any channel but [`EXCLUDED`]. The default also counts
    /// excluded members.
    async fn any_failed(&mut self, no: i64) -> Result<bool, Self::Error> {
        Ok(self.tallies(no).await?.whole().failed > 0)
    }

    /// Returns up to `limit` names in order, after `after`. `pending` selects only pending members.
    async fn names(
        &mut self,
        no: i64,
        pending: bool,
        after: Option<&MemberName>,
        limit: u32,
    ) -> Result<Vec<MemberName>, Self::Error>;

    /// Counts the members resolved after `after`. May scan every member.
    async fn resolved_since(&mut self, no: i64, after: Timestamp) -> Result<u64, Self::Error>;

    /// Stores a new barrier's [`super::Plan::headers`], if it has any. The default fails, so that none are lost.
    async fn set_continuation_headers(
        &mut self,
        _no: i64,
        _headers: &message::Headers,
    ) -> Result<(), Self::Error> {
        let detail = "this store cannot keep headers for a continuation";
        Err(Self::unexpected(Error::invalid("creating the barrier", detail)))
    }

    /// Returns what [`Self::set_continuation_headers`] stored.
    async fn continuation_headers(&mut self, _no: i64) -> Result<message::Headers, Self::Error> {
        Ok(message::Headers::new())
    }

    // Only a store that supports workers needs the remaining methods.

    /// Stores [`super::Plan::answered_by`].
    #[doc(hidden)]
    async fn set_answered_by(
        &mut self,
        _no: i64,
        _topics: &[TopicPattern],
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Whether any of the first thousand members is, or was, a message or a nested batch.
    #[doc(hidden)]
    async fn is_batch(&mut self, _header: &Header) -> Result<bool, Self::Error> {
        Ok(false)
    }

    /// How a batch was cancelled. A batch that had ended before keeps its state, so only this shows it.
    #[doc(hidden)]
    async fn cancellation(&mut self, _no: i64) -> Result<Option<Cancellation>, Self::Error> {
        Ok(None)
    }

    /// Stores [`Self::cancellation`].
    #[doc(hidden)]
    async fn set_cancellation(&mut self, _no: i64, _how: Cancellation) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Stores an encoded final outcome for those of these members that have none.
    #[doc(hidden)]
    async fn set_final(
        &mut self,
        _no: i64,
        _names: &[MemberName],
        _outcome: &str,
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Stores the encoded failure of messages that may run again.
    #[doc(hidden)]
    async fn set_last_failure(
        &mut self,
        _no: i64,
        _names: &[MemberName],
        _outcome: &str,
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Those of these members that a report has failed, and that have no final outcome.
    #[doc(hidden)]
    async fn repairable(
        &mut self,
        _no: i64,
        _names: &[MemberName],
    ) -> Result<Vec<MemberName>, Self::Error> {
        Ok(Vec::new())
    }

    /// A page of the pending members that have a final outcome, in order and with that outcome.
    #[doc(hidden)]
    async fn pending_final(
        &mut self,
        _no: i64,
        _after: Option<&MemberName>,
    ) -> Result<Vec<(MemberName, String)>, Self::Error> {
        Ok(Vec::new())
    }
}

/// Returns whether the barrier has expired. It does not expire while its continuation is in the
/// outbox, because the receiver must still be able to read it.
async fn is_over<M: Headers>(m: &mut M, header: &Header, now: Timestamp) -> Result<bool, M::Error> {
    if now < header.expires_at {
        return Ok(false);
    }
    match &header.continuation_id {
        Some(id) => Ok(!m.stands(super::Continuation::SOURCE, id).await?),
        None => Ok(true),
    }
}

/// Returns the time at which acknowledgements stop being accepted.
fn last_ack(header: &Header) -> Timestamp {
    header.expires_at.checked_sub(LAST_ACK_BEFORE).unwrap_or(Timestamp::MIN)
}

/// Returns the header, or a refusal if the barrier is unknown, cancelled or within an hour of
/// expiry.
async fn taken<M: Headers>(
    m: &mut M,
    id: &BarrierId,
    now: Timestamp,
) -> Result<Answer<Header>, M::Error> {
    let Some(header) = m.header(id).await? else {
        return Ok(Err(Refusal::not_found(id)));
    };
    Ok(if now >= last_ack(&header) {
        Err(Refusal::new(RefusalCode::Expired, "barrier expired"))
    } else if header.state == BarrierState::Cancelled {
        let at = header.completed_at.map_or_else(String::new, |at| format!(" at {at}"));
        Err(Refusal::new(RefusalCode::Cancelled, format!("the barrier {id} was cancelled{at}")))
    } else {
        Ok(header)
    })
}

/// Like [`taken`], for a batch's commands, which also apply after a cancellation.
async fn taken_or_cancelled<M: Headers>(
    m: &mut M,
    id: &BarrierId,
    now: Timestamp,
) -> Result<Answer<Header>, M::Error> {
    Ok(match taken(m, id, now).await? {
        Err(refusal) if refusal.code() == RefusalCode::Cancelled => {
            m.header(id).await?.ok_or(refusal)
        }
        other => other,
    })
}
