//! Barriers (fan-in): wait for a known set of acknowledgements, then send one message.
//!
//! A barrier has named members, each acknowledged with an outcome. The acknowledgement that
//! completes the barrier writes its *continuation*, an outbox message, in the same transaction. No
//! process has to wait or poll.
//!
//! Use [`Barriers`] inside your own transaction. [`BarrierAdmin`] opens transactions itself, for
//! the command line, the HTTP API and the relay's internal tasks.
//!
//! This module has the types and rules common to all stores. Each store handles concurrent
//! acknowledgements with its own locking.

mod answer;
mod answer_file;
mod batch;
mod blocking;
mod command;
mod facade;
mod failed;
mod headers;
mod json;
mod keys;
pub(crate) mod late;
#[doc(hidden)]
pub mod members;
mod name;
mod near;
mod outcome;
pub mod plain;
mod plan;
mod policy;
mod port;
mod refusal;
mod result;
mod status;
mod task;

pub use answer::{
    Ack, AckBatch, Acked, AckedBatch, Change, Changed, Created, Late, MemberAnswer, Winner,
};
pub use answer_file::read_answer_file;
pub use facade::Barriers;
pub use failed::Failed;
pub use json::Json;
pub use keys::{KeyPages, KeyProbe, KeySource};
pub use name::{BarrierId, MemberName};
pub use near::{invisible_difference, near_forms};
pub use outcome::Outcome;
pub use plan::{Member, OnDeadline, Parent, Plan, PlanBuilder, Probe};
pub use policy::{Counting, MemberCounts, Policy, Quota, Wanted};
pub use port::{
    BarrierAdmin, BarrierTransaction, BlockingBarrierTransaction, has_members, run_task,
};
pub use refusal::{Refusal, RefusalCode};
pub use result::BarrierResult;
pub use status::{
    BarrierState, Evidence, EvidenceKind, MemberOutcome, Outcomes, Page, Reason, Status, Which, Why,
};
pub use task::{Continuation, InternalTask, TaskKind, continuation_id};

pub use crate::store::delivery::BATCH_HEADER;

use std::time::Duration;

/// How long a barrier is retained after creation, complete or not.
pub const LIVES: Duration = Duration::from_secs(7 * 24 * 3600);
/// Acknowledgements are rejected this long before expiry, so that deleting rows cannot make a
/// barrier appear complete.
pub const LAST_ACK_BEFORE: Duration = Duration::from_secs(3600);
/// A deadline waits for earlier messages, since any of them may be an answer. This bounds the wait for
/// those that may never end.
pub const DEADLINE_WAIT_MAX: Duration = Duration::from_secs(300);

/// Maximum encoded size of an outcome, in bytes.
pub const OUTCOME_BYTES_MAX: usize = 8_192;
/// Maximum size of the state passed to the continuation, in bytes.
pub const STATE_BYTES_MAX: usize = 262_144;
/// Maximum nesting of arrays and objects in a result or state.
pub const JSON_DEPTH_MAX: usize = 64;
/// Maximum members per barrier.
pub const MEMBERS_MAX: usize = 1_000_000;
/// Maximum diagnostic records (near misses and late acknowledgements) per barrier.
pub const EVIDENCE_MAX: usize = 100;

/// The result of a barrier operation, or the reason it was refused.
///
/// A refusal changes nothing and leaves the transaction usable.
pub type Answer<T> = std::result::Result<T, Refusal>;
