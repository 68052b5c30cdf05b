//! The eight rules. They use only the manual and the ledger, and share no code with the engine.
//!
//! In real time, a database may be slow at any moment, and a worker may then lose its lease. So the checks that
//! need a [calm](Facts::is_calm) period apply only in virtual time.

mod aborts;
mod batches;
mod contained;
mod details;
mod expiry;
mod facts;
mod limits;
mod newest;
mod on_time;
mod once;
mod reports;
mod usage;

use self::facts::Facts;
use crate::ledger::Moment;
use crate::world::World;

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) kind: &'static str,
    pub(crate) at: Moment,
    /// The subscribers, messages and batches concerned.
    pub(crate) subject: String,
}

pub(crate) fn check(world: &World) -> Vec<Violation> {
    let ledger = world.ledger();
    let facts = Facts::new(world, &ledger);

    once::check(&facts);
    newest::check(&facts);
    on_time::check(&facts);
    contained::check(&facts);
    reports::check(&facts);
    batches::check(&facts);
    details::check(&facts);
    aborts::check(&facts);
    expiry::check(&facts);
    limits::check(&facts);
    facts.violations.into_inner()
}
