//! A run's report, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::environment::{StoreKind, TargetKind};
use crate::ledger::Findings;
use crate::marks::{Counts, Phase};
use crate::round::{Fault, Injection};

/// A run's report.
#[derive(Debug, Serialize)]
pub struct Outcome {
    /// The seed, which `--seed` accepts to repeat the run.
    pub seed: u64,
    /// The database.
    pub store: StoreKind,
    /// The broker.
    pub target: TargetKind,
    /// Rounds that counted.
    pub rounds: u64,
    /// Faults that hit no message, and so were repeated instead of counted.
    pub struck_nothing: u64,
    /// The phases that each kind of fault hit.
    pub landed: BTreeMap<Fault, Landed>,
    /// Relays that were killed while an ordered run was in flight.
    pub killed_in_run: u64,
    /// Transactions that were rolled back on purpose.
    pub rolled_back: u64,
    /// Transactions that a crash interrupted, with an unknown outcome.
    pub broken: u64,
    /// Publish results that were fenced.
    pub fenced: u64,
    /// Publish results that were fenced while their relay's lease was valid. Must be 0.
    pub fenced_early: u64,
    /// Publishes that began after their lease expired. One is excused per freeze, since a relay may
    /// be frozen just before it publishes. Must be 0.
    pub published_late: u64,
    /// Retries and quarantines that the database accepted from a relay that did not own the row's
    /// lane. Must be 0.
    #[serde(rename = "foreign_verdicts")]
    pub unowned_settles: u64,
    /// How many times the outbox was drained and compared.
    pub comparisons: u64,
    /// How long it took, in seconds.
    pub seconds: f64,
    /// The result of the comparison.
    #[serde(flatten)]
    pub findings: Findings,
}

impl Outcome {
    /// Whether every guarantee held.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.findings.passed()
            && self.fenced_early + self.published_late + self.unowned_settles == 0
    }
}

/// The phases that one kind of fault hit.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Landed {
    /// The number of rounds with this fault.
    pub rounds: u64,
    /// For each phase, the number of rounds that hit a message in it.
    pub rounds_in_phase: Counts,
    /// For each phase, the number of messages hit over all rounds.
    pub messages_in_phase: Counts,
}

impl Landed {
    /// Records an injected fault.
    pub fn record(&mut self, injection: &Injection) {
        self.rounds += 1;
        self.messages_in_phase += injection.counts;
        self.rounds_in_phase += Counts(injection.counts.0.map(|count| u64::from(count > 0)));
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:?} to {:?}, seed {}: {} rounds in {:.0} s ({} faults hit no message and were repeated)",
            self.store, self.target, self.seed, self.rounds, self.seconds, self.struck_nothing
        )?;
        writeln!(f, "\nrounds that hit each phase (messages hit):")?;
        write!(f, "  {:<36}{:>7}", "", "rounds")?;
        for phase in Phase::COUNTED {
            write!(f, "{:>16}", phase.as_str())?;
        }
        writeln!(f)?;
        for (fault, landed) in &self.landed {
            write!(f, "  {:<36}{:>7}", fault.as_str(), landed.rounds)?;
            let phases = landed.rounds_in_phase.0.iter().zip(landed.messages_in_phase.0);
            for (rounds, messages) in phases {
                write!(f, "{:>16}", format!("{rounds} ({messages})"))?;
            }
            writeln!(f)?;
        }
        let found = &self.findings;
        writeln!(
            f,
            "\n{} orders committed, {} transactions rolled back, {} interrupted by a crash, compared {} times",
            found.committed, self.rolled_back, self.broken, self.comparisons
        )?;
        writeln!(
            f,
            "{} deliveries, {} explained duplicates ({} of them by a publish timeout and {} by an expired lease on a slow machine), {} publish results fenced",
            found.arrived,
            found.duplicates_explained,
            found.duplicates_after_timeout,
            found.duplicates_after_lapse,
            self.fenced
        )?;
        for (what, count) in [
            ("lost", found.lost),
            ("arrived without a commit", found.never_committed),
            ("out of order within a key", found.out_of_order),
            ("duplicates that no fault explains", found.duplicates_unexplained),
            ("delivered with a wrong id", found.wrong_id),
            ("altered", found.altered),
            ("fenced during a valid lease", self.fenced_early),
            ("published after their lease", self.published_late),
            ("settled without owning the lane", self.unowned_settles),
        ] {
            writeln!(f, "{count:>8} {what}")?;
        }
        for example in &found.examples {
            writeln!(f, "         {example}")?;
        }
        Ok(())
    }
}
