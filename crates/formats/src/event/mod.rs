//! CloudEvents 1.0.
//!
//! - [`Event`] may be incomplete; [`Event::validate`] reports every problem.
//! - [`binary`] and [`structured`] encode and decode the two content modes.
//! - [`Recorder`] runs a command and writes its events in the same transaction, through a [`Sink`]
//!   such as [`OutboxSink`].
//! - [`EventRows`] reads events from an external outbox table.
//! - [`Permanent`] marks an error that should not be retried.

mod attributes;
pub mod binary;
mod invalid;
mod kind;
mod recorder;
mod rows;
mod sink;
pub mod structured;

pub use attributes::Event;
pub use invalid::{EventError, Fault};
pub use kind::EventKind;
pub use recorder::{EventQueue, Raised, RecordError, Recorder};
pub use rows::EventRows;
pub use sendoff_core::publisher::{Permanent, is_permanent, permanent};
pub use sink::{OutboxSink, Sink, SinkError};
