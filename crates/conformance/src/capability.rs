//! Optional capabilities, and how they select the cases that run.

use std::time::Duration;

use sendoff_core::{Error, ErrorKind, Result};

use crate::cases::{Case, in_time, scaled};

/// Something that a store may lack.
///
/// The store, relay, barrier, inbox and step suites take the missing ones as a second argument:
/// `store_suite!(Mine, without: [Pauses, Retention])`. A case that needs one of them becomes an
/// ignored test whose reason names the capability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// The caller can open a transaction, write in it and roll it back.
    Transactions,
    /// Other programs may insert rows directly; the database validates and completes them.
    PlainInserts,
    /// Pauses, and parking messages until a pause ends or a target has capacity.
    Pauses,
    /// Published messages can be retained and resent.
    Retention,
    /// Recently sent messages can be listed.
    Tail,
    /// Rows can be claimed. Without it, relay cases run with the lane relay only.
    RowLocks,
    /// Lanes keep a low watermark, and a fetch reports which transactions it overlapped.
    Watermarks,
    /// A fetch reports a message behind a failed one as blocked, and settling marks it held.
    /// Without it, each fetch must skip such messages itself. Key order is tested either way.
    StoredHolds,
    /// A fetch can give each topic root its own share (`OutboxStore::reads_roots`).
    FairFetch,
    /// Sendoff deletes expired rows itself, instead of relying on a database TTL.
    Sweeps,
    /// The database records its schema version.
    SchemaVersions,
    /// A barrier's probe can be a SQL query.
    SqlProbes,
    /// All reads of a step see one snapshot.
    Snapshots,
    /// The test server handles thousands of rows quickly. Without it, cases use fewer rows.
    HighVolume,
    /// Messages in any state can be retried, quarantined, discarded and cancelled, and their
    /// failed attempts are kept.
    Actions,
    /// A deadline first lets nested barriers report to their parents.
    NestedDeadlines,
}

pub(crate) fn undeclared(capability: Capability) -> Error {
    Error::invalid("running a case", format!("the subject does not implement {capability:?}"))
        .advice("implement it, or list it after `without:` in the suite macro")
}

tokio::task_local! {
    static MISSING: &'static [Capability];
}

/// Runs a case for a subject that lacks these capabilities.
#[doc(hidden)]
pub fn run_without(missing: &'static [Capability], case: Case) -> Result<()> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| {
        Error::new(ErrorKind::Unexpected, "starting a runtime").caused_by(error)
    })?;
    runtime.block_on(MISSING.scope(missing, in_time(case)))
}

/// Whether the running case's subject has a capability. Call it from the case's own task.
pub(crate) fn has(capability: Capability) -> bool {
    MISSING.try_with(|missing| !missing.contains(&capability)).unwrap_or(true)
}

/// The expected value with [`Capability::StoredHolds`], or without it.
pub(crate) fn by_holds<T>(stored: T, derived: T) -> T {
    if has(Capability::StoredHolds) { stored } else { derived }
}

/// How many rows a case uses: `usual`, or a multiple of `small` on a slow test server.
pub(crate) fn volume(small: usize, usual: usize) -> usize {
    if has(Capability::HighVolume) { usual } else { scaled(small, usual.min(small * 4)) }
}

/// The relay's poll interval: longer on a slow test server, which polling would saturate.
pub(crate) fn poll_interval() -> Duration {
    Duration::from_millis(if has(Capability::HighVolume) { 20 } else { 400 })
}

/// Marks a test as ignored. The reason has to be a literal, hence one rule per capability.
#[doc(hidden)]
#[macro_export]
macro_rules! __ignore_without {
    (Transactions $($test:tt)*) => { #[ignore = "needs Transactions"] $($test)* };
    (PlainInserts $($test:tt)*) => { #[ignore = "needs PlainInserts"] $($test)* };
    (Pauses $($test:tt)*) => { #[ignore = "needs Pauses"] $($test)* };
    (Retention $($test:tt)*) => { #[ignore = "needs Retention"] $($test)* };
    (Tail $($test:tt)*) => { #[ignore = "needs Tail"] $($test)* };
    (RowLocks $($test:tt)*) => { #[ignore = "needs RowLocks"] $($test)* };
    (Watermarks $($test:tt)*) => { #[ignore = "needs Watermarks"] $($test)* };
    (StoredHolds $($test:tt)*) => { #[ignore = "needs StoredHolds"] $($test)* };
    (FairFetch $($test:tt)*) => { #[ignore = "needs FairFetch"] $($test)* };
    (Sweeps $($test:tt)*) => { #[ignore = "needs Sweeps"] $($test)* };
    (SchemaVersions $($test:tt)*) => { #[ignore = "needs SchemaVersions"] $($test)* };
    (SqlProbes $($test:tt)*) => { #[ignore = "needs SqlProbes"] $($test)* };
    (Snapshots $($test:tt)*) => { #[ignore = "needs Snapshots"] $($test)* };
    (HighVolume $($test:tt)*) => { #[ignore = "needs HighVolume"] $($test)* };
    (Actions $($test:tt)*) => { #[ignore = "needs Actions"] $($test)* };
    (NestedDeadlines $($test:tt)*) => { #[ignore = "needs NestedDeadlines"] $($test)* };
}
