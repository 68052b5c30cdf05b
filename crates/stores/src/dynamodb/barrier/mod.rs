//! Barriers on DynamoDB: a header row, and a pending, resolved or missing row for each member.
//!
//! The single-writer algorithm (`sendoff_core::barrier::plain`) runs against a [`Ledger`], which
//! buffers its writes. They become one transaction, conditional on what was read (`write`). Work
//! that does not fit in the transaction follows it (`staging`, `dispatch`).
//!
//! There are no counters: a barrier is complete when no pending row is left. Only a policy that
//! requires a number of members keeps counts, in the header.

mod admin;
mod deadline;
mod dispatch;
mod evidence;
mod header;
mod ledger;
mod member;
mod operations;
mod read;
mod staging;
mod storage;
mod write;

pub(super) use header::{Header, header_key};
pub(super) use ledger::Ledger;
pub(super) use write::Written;

const READING: &str = "reading a barrier";
