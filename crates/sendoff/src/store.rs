//! Administer an outbox: migrations, status, quarantine, pauses and retention.
//!
//! Every store implements [`OutboxAdmin`]. The traits for writing a store are in [`crate::backend`].

pub use sendoff_core::store::{
    Activity, Backlog, Doctor, Finding, Grade, Holder, ListedMessage, LiveRelay, LockHolder,
    MessageCounts, MessageCursor, MessageDetails, MessageFilter, MessagePage, MessageStatus,
    OutboxAdmin, PAUSE_REASON_CHARS_MAX, Pause, PauseAdmin, PauseScope, PauseStatus, Place,
    QuarantineGroup, QuarantineReason, QuarantinedMessage, RepairResult, Resend, Resending, Resent,
    RetainedCursor, RetainedMessage, RetainedPage, RetainedQuery, Retention, RetentionAdmin,
    Schema, SchemaState, SlotStatus, Stall, StallCause, Stats, TailAdmin, TopicCount, WaitsFor,
    Wanted, Which, delivery, doctor,
};

// Released paths of items that are documented in `backend` and `external`.
#[doc(hidden)]
pub use sendoff_core::store::*;
