//! From a connection string to an authenticated connection, following libpq.
//!
//! `syntax` and `files` parse, `parameters` merges in the service and the environment, and
//! `settings` validates. `race` chooses among addresses, and `handshake` connects to one.

mod files;
mod handshake;
mod parameters;
mod race;
mod replication;
mod settings;
mod socket;
mod stream;
mod syntax;
mod tls;

pub(super) use handshake::{Connection, Endpoint, Failure, announced_pid, handshake};
pub(crate) use parameters::is_parameter;
pub(super) use race::find;
pub(super) use replication::replication_handshake;
pub(super) use settings::{Fit, Settings};
pub(super) use stream::Transport;
pub(crate) use syntax::{is_key_value, split_pairs};
