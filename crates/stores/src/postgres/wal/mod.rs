//! Relays an external table, or emitted messages, from logical replication.
//! `docs/contributing/decisions.md` explains the design.
//!
//! ```text
//! connection ─► pgoutput ─► decode ─► queue ◄─ fetch, settle ─► store ◄─► relay
//!     ▲                                 │                         ▲
//!     └──── confirmed LSN ──────── checkpoint ─► spill ─► outbox ─┘
//! ```
//!
//! `session` runs this while `lease` holds the slot. `visibility` delays what `decode` passes on.
//! `setup`, `park`, `preview`, `checks`, `settings`, `slots` and `waits` serve operators.

mod access;
mod admin;
mod backlog;
mod checkpoint;
mod checks;
mod connection;
mod coverage;
mod decode;
pub(super) mod emit;
mod lease;
mod logical;
mod options;
mod park;
mod pgoutput;
mod preview;
mod project;
mod queue;
mod relation;
mod reread;
mod session;
mod settings;
mod setup;
mod shared;
pub(super) mod slots;
mod snapshot;
mod source;
mod spill;
mod store;
mod tables;
mod visibility;
pub(super) mod waits;

pub use options::{WalDrop, WalInit, WalOptions};
pub use preview::WalPreview;
pub use store::WalStore;
