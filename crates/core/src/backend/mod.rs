//! Stores and targets chosen at run time, by URL.
//!
//! A [`Driver`] declares its [`Setting`]s and opens URLs with the values in [`Options`]. A
//! [`Registry`] maps URL schemes to drivers. A store driver returns a [`Store`]: the outbox and
//! whichever other capabilities that database supports.

mod deliveries;
mod options;
mod registry;
mod setting;
mod store;

pub use options::Options;
pub use registry::{Driver, Registry};
pub use setting::{Setting, SettingKind, parse_duration};
pub use store::Store;
