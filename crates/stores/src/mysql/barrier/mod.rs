//! Barriers: [`sendoff_core::barrier::plain`], with one writer per barrier.
//!
//! Every change first locks the barrier's id, until its transaction ends. It then reads with
//! locking reads, which see the latest committed rows. Plain reads at REPEATABLE READ would show
//! each of the last two acknowledgements the other as pending, and neither would continue.

mod admin;
mod counts;
mod ledger;
mod members;
mod probe;
mod sweep;
mod transaction;
