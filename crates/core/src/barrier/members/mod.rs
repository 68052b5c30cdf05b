//! The rules for a batch's members, for every store. Only Sendoff's own crates use this module.
//!
//! | Rule | Module |
//! | --- | --- |
//! | The barrier's list decides who is a member, and a cancellation reaches nested batches | `claims` |
//! | A cancelled member does not wait out its backoff | `backoffs` |
//! | A relay does not publish a cancelled batch's members | `publishes` |
//! | A report of failures waits for their give-up handlers | `give_up` |
//! | A message that ends without a delivery still resolves its member | `undelivered` |
//! | A removed subscriber's members fail, or are excused | `removal` |
//! | A deadline waits only for messages that could answer its barrier | `deadline` |
//! | A batch does not expire while it has messages, or before its parent | `lifetime` |
//! | Failed members can run again | `retry` |
//!
//! The write that ends a delivery reports its member: see [`crate::store::delivery::Update`].
//!
//! SQL and the clients create a batch as a plain barrier, so no column can say that it is one. A sweep
//! renews the barriers that waiting messages name, and a cancellation looks at the first thousand members.
//!
//! When a message ends too late to resolve its member, the member keeps that *final outcome*, because the
//! deliveries' history may be gone before a reopening. Results show it as a *late outcome* beside the
//! status, because a continuation may already have acted on the counts.

pub(crate) mod backoffs;
mod claims;
pub(crate) mod deadline;
mod family;
pub(crate) mod give_up;
mod lifetime;
pub(crate) mod publishes;
mod removal;
mod retry;
pub(crate) mod undelivered;

pub use claims::{ClaimCheck, cancellations};
pub(crate) use claims::{KNOWN_WITHIN, check_membership};
pub use deadline::awaited_answer;
pub use lifetime::{Lifetimes, renew_for_task};
pub use removal::{Released, Removal, release};
pub use retry::{Retried, retry};
