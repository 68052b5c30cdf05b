//! Steps: a handler's reads and writes, committed atomically with optimistic concurrency.
//!
//! A hosted handler reads from a [`StepSnapshot`], and its writes are buffered in a [`Step`].
//! [`StepStore::commit`] checks that the reads are still current and applies all writes in one
//! transaction. Otherwise it writes nothing and reports what changed ([`StepEnd::Conflict`]), and
//! the handler is run again.
//!
//! Acknowledgements work the same way: the handler gets a result predicted from the snapshot, and
//! the commit compares it with the barrier's actual result.

mod item;
mod item_admin;
mod operation;
mod port;

pub use item::{
    Item, ItemQuery, ItemWrite, KEY_BYTES_MAX, LIVES_DEFAULT, LIVES_MAX, PAGE_BYTES_MAX, PAGE_MAX,
    VALUE_BYTES_MAX,
};
pub use item_admin::ItemAdmin;
pub use operation::{BarrierAnswer, BarrierOperation};
pub use port::{
    Assumed, BarrierSnapshot, Conflict, Handled, Step, StepEnd, StepSnapshot, StepStore,
};
