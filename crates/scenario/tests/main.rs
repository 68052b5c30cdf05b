//! One random test of all the worker's features together, on every store.
//!
//! A seed draws a [`scenario`] from the [`entries`]. The [`world`] plays it and keeps a [`ledger`], and the
//! [`rules`] then compare that ledger with the manual. The tests in [`seeds`] read these variables:
//!
//! - `SENDOFF_SIMULATION_SEEDS`: how many seeds to run on the memory store.
//! - `SENDOFF_SIMULATION_DATABASE_SEEDS`: how many seeds to run on each database, in place of its [`cover`].
//! - `SENDOFF_SIMULATION_SEED`: the first seed, and by default the only one.
//! - `SENDOFF_SIMULATION_TRACE`: if set, print every event.
//! - `SENDOFF_SIMULATION_TALLY`: if set, go on after a failure, and count the violations by kind.
#![cfg(test)]

mod aborts;
mod body;
mod broker;
mod cover;
mod coverage;
mod database;
mod details;
mod entries;
mod fleet;
mod handler;
mod ledger;
mod limits;
mod link;
mod load;
mod operator;
mod recovery;
mod rules;
mod scenario;
mod seeds;
mod sender;
mod signal;
mod simulated;
mod view;
mod world;
