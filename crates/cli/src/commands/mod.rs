//! The subcommands, one module each. A subcommand takes parsed arguments, calls the library and
//! reports the result.

pub(crate) mod barrier;
mod change_view;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod consume;
pub(crate) mod doctor;
pub(crate) mod health;
#[cfg(feature = "script")]
pub(crate) mod host;
pub(crate) mod import;
pub(crate) mod inbox;
pub(crate) mod man;
pub(crate) mod messages;
pub(crate) mod migrate;
pub(crate) mod pause;
pub(crate) mod quarantine;
mod quarantine_change;
mod quarantine_target;
mod quarantine_view;
pub(crate) mod relay;
pub(crate) mod resend;
pub(crate) mod retention;
#[cfg(feature = "postgres")]
pub(crate) mod roles;
pub(crate) mod send;
pub(crate) mod serve;
pub(crate) mod show;
pub(crate) mod status;
pub(crate) mod subscribers;
pub(crate) mod tail;
#[cfg(feature = "postgres")]
pub(crate) mod wal;
pub(crate) mod worker;
