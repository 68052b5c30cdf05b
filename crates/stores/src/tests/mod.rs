//! Tests that run whole workers and relays on each SQL database.
//!
//! They use the public API. They are unit tests only because SQLite's costs must be counted on the
//! store's own connections.

mod busy_key;
mod costs;
mod database;
mod floors;
mod former_primary;
mod lag;
mod lines;
mod rewind;
mod running;
mod statement;
mod stuck;
mod wake_ups;
