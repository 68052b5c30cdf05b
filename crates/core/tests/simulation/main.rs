//! Deterministic simulation: real relays run in virtual time against a model database and broker.
//!
//! `seeds` runs random scenarios, and `order`, `races`, `progress` and `shares` scripted ones. `workers`
//! adds subscribers to the random ones. They read these variables:
//!
//! - `SENDOFF_SIMULATION_SEEDS`: how many seeds to run.
//! - `SENDOFF_SIMULATION_SEED`: the first seed, and by default the only one.
//! - `SENDOFF_SIMULATION_TRACE`: if set, print every event.
#![cfg(test)]

mod broker;
mod client;
mod faults;
mod ledger;
mod link;
mod operator;
mod order;
mod pipe;
mod process;
mod progress;
mod races;
mod reach;
mod scenario;
mod scripted;
mod seeds;
mod shares;
mod store;
mod trace;
mod workers;
mod world;
