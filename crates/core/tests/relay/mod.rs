//! The relay on the memory store and publisher. Each test covers one behaviour with scripted
//! failures. The crash harness runs the same relay on real databases and brokers.

#![allow(
    clippy::expect_used,
    clippy::needless_pass_by_value,
    reason = "a fixture panics where the test is broken"
)]

mod alerts;
mod barriers;
mod claim_progress;
mod failures;
mod faults;
pub(crate) mod fixture;
mod isolation;
mod metrics;
mod order;
mod ownership;
mod panics;
mod pipelined;
mod policies;
mod polling;
mod rivals;
mod row_locks;
mod runs;
mod slow_target;
mod stalls;
