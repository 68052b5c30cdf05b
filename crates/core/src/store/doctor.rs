//! Diagnostic checks of a store or target.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;

use super::{Schema, SchemaState, StallCause, Stats};
use crate::text::{counted, grouped, plural};

/// Where routine counts stop, so that they cost the same however large the outbox grows.
pub const COUNT_MAX: u32 = 5_000;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Grade {
    /// No problem.
    Ok,
    /// It works, but needs attention.
    Warning,
    /// It does not work, or a guarantee does not hold.
    Failure,
}

/// What one check found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The check's name, which scripts may rely on.
    pub check: &'static str,
    /// The severity.
    pub grade: Grade,
    /// What was found.
    pub found: String,
    /// The suggested action, if any.
    pub next: Option<String>,
}

impl Finding {
    /// A passed check.
    #[must_use]
    pub fn ok(check: &'static str, found: impl Into<String>) -> Self {
        Self { check, grade: Grade::Ok, found: found.into(), next: None }
    }

    /// A warning with a suggested action.
    #[must_use]
    pub fn warning(check: &'static str, found: impl Into<String>, next: impl Into<String>) -> Self {
        Self { check, grade: Grade::Warning, found: found.into(), next: Some(next.into()) }
    }

    /// A failure with a suggested action.
    #[must_use]
    pub fn failure(check: &'static str, found: impl Into<String>, next: impl Into<String>) -> Self {
        Self { check, grade: Grade::Failure, found: found.into(), next: Some(next.into()) }
    }
}

/// Warning thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The age of a transaction that is still open. Default 10 minutes.
    pub old_transaction: Duration,
    /// The age of the oldest due message. Default 1 minute.
    pub oldest_due: Duration,
    /// Whether lanes should be leased. False for row-lock relays.
    pub lanes: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            old_transaction: Duration::from_secs(600),
            oldest_due: Duration::from_secs(60),
            lanes: true,
        }
    }
}

/// Read-only diagnostics. They wait for table locks, so call
/// `StallDetector::diagnose` first.
#[async_trait]
pub trait Doctor: fmt::Debug + Send + Sync + 'static {
    /// Runs the checks. A failure that prevents further checks is the last finding.
    async fn examine(&self, limits: &Limits) -> Vec<Finding>;
}

/// Grades the schema's state.
#[must_use]
pub fn judge_schema(schema: &Schema) -> Finding {
    const CHECK: &str = "schema";
    let version = schema.version;
    match schema.state {
        SchemaState::Current => Finding::ok(CHECK, format!("version {version}, as needed")),
        SchemaState::Newer => Finding::ok(
            CHECK,
            format!("version {version} is newer than {} but compatible", schema.needed),
        ),
        SchemaState::Missing if version == 0 => Finding::failure(
            CHECK,
            "it was never migrated, or was loaded from a schema-only dump",
            "run `sendoff migrate`",
        ),
        SchemaState::Missing => Finding::failure(
            CHECK,
            format!(
                "version {version}, {} is needed; missing: {}",
                schema.needed,
                schema.missing.join(", ")
            ),
            "run `sendoff migrate`",
        ),
        SchemaState::TooNew => Finding::failure(
            CHECK,
            format!("version {version} is newer than this program supports"),
            "use the program that migrated it",
        ),
        SchemaState::Changed => Finding::failure(
            CHECK,
            schema.changed_words(),
            "use the same unmodified release everywhere",
        ),
    }
}

/// A few message ids for an operator to investigate first, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BeginWith {
    /// Messages in quarantine.
    pub quarantined: Vec<String>,
    /// Messages that others are held behind.
    pub holding: Vec<String>,
}

/// Checks a store's counts: quarantined, held and due messages, and leased lanes.
///
/// The counts stop at [`COUNT_MAX`], and those that reached it are reported as lower bounds. The due
/// count is a sum, so the store says whether any part of it did.
#[must_use]
pub fn judge_stats(
    stats: &Stats,
    is_due_capped: bool,
    begin: &BeginWith,
    limits: &Limits,
) -> Vec<Finding> {
    let count_max = u64::from(COUNT_MAX);
    let describe = |count: u64, is_capped: bool| {
        format!("{}{}", if is_capped { "at least " } else { "" }, grouped(count))
    };
    let begin_with = |ids: &[String]| match ids {
        [] => String::new(),
        ids => format!("; begin with {}", ids.join(", ")),
    };
    let quarantined = match stats.quarantined {
        0 => Finding::ok("quarantined", "nothing is in quarantine"),
        count => Finding::warning(
            "quarantined",
            format!(
                "{} in quarantine{}",
                describe(count, count >= count_max),
                begin_with(&begin.quarantined)
            ),
            "run `sendoff messages list --state quarantined`, fix the cause, then run `sendoff messages retry ID`",
        ),
    };
    let held = match stats.held {
        0 => Finding::ok("held", "nothing is held"),
        count => Finding::warning(
            "held",
            format!(
                "{} held behind an earlier message of their key{}",
                describe(count, count >= count_max),
                begin_with(&begin.holding)
            ),
            "run `sendoff messages show ID` to see what a message is waiting for",
        ),
    };
    let due = describe(stats.due, is_due_capped);
    vec![quarantined, held, judge_due(stats, &due, limits), judge_lanes(stats, &due, limits)]
}

fn judge_due(stats: &Stats, due: &str, limits: &Limits) -> Finding {
    let age = Duration::from_millis(stats.oldest_due_ms.unwrap_or(0));
    let found = match stats.oldest_due_ms {
        None => {
            "nothing is due in the outbox; `sendoff subscribers` shows what is due for handlers"
                .to_owned()
        }
        Some(_) => format!("{due} due, the oldest for {} s", age.as_secs()),
    };
    if age < limits.oldest_due {
        return Finding::ok("oldest-due", found);
    }
    let next = "check that the worker or relay is running, and check its log for failures";
    Finding::warning("oldest-due", found, next)
}

fn judge_lanes(stats: &Stats, due: &str, limits: &Limits) -> Finding {
    if !limits.lanes {
        return Finding::ok("lanes", "not needed: relays with row locks do not lease lanes");
    }
    let found = format!(
        "{} of {} {} leased by {} {}",
        stats.lanes_leased,
        counted(stats.lanes, "lane"),
        plural(stats.lanes, "is", "are"),
        grouped(stats.relays),
        plural(stats.relays, "worker or relay", "workers or relays")
    );
    let are_due = plural(stats.due, "message is due", "messages are due");
    let start = StallCause::NoRelay.advice();
    match (stats.lanes_leased < stats.lanes, stats.due) {
        (false, _) => Finding::ok("lanes", found),
        (true, 0) => Finding::warning("lanes", found, start),
        (true, _) => Finding::failure(
            "lanes",
            format!("{found}, and {due} {are_due}"),
            format!("{start}; a dead process's lanes become free when its lease expires"),
        ),
    }
}

/// Checks that all live relays run this program's version. `None` is a relay that reports none.
#[must_use]
pub fn judge_versions(versions: &[Option<String>], own: &str) -> Finding {
    let name = |version: &Option<String>| {
        version.clone().unwrap_or_else(|| "an unknown version".to_owned())
    };
    let others: Vec<String> =
        versions.iter().filter(|version| version.as_deref() != Some(own)).map(name).collect();
    if others.is_empty() {
        return Finding::ok("versions", format!("every live worker and relay runs version {own}"));
    }
    Finding::warning(
        "versions",
        format!("some workers or relays do not run version {own}: {}", others.join(", ")),
        "expected during an upgrade; relays without retention support do not retain what they \
         publish",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_without_an_owner_are_a_failure_once_something_is_due() {
        let grade = |lanes_leased, due| {
            let stats = Stats { lanes: 64, lanes_leased, due, ..Stats::default() };
            judge_lanes(&stats, "some", &Limits::default()).grade
        };
        assert_eq!(grade(64, 5), Grade::Ok);
        assert_eq!(grade(0, 0), Grade::Warning);
        assert_eq!(grade(63, 1), Grade::Failure);
    }

    #[test]
    fn only_capped_counts_are_lower_bounds() {
        let stats = Stats {
            quarantined: 5_000,
            held: 7,
            due: 5_001,
            oldest_due_ms: Some(0),
            lanes: 1,
            ..Stats::default()
        };
        let (begin, limits) = (BeginWith::default(), Limits::default());
        let bounds = |findings: Vec<Finding>| -> Vec<bool> {
            findings.iter().map(|finding| finding.found.contains("at least 5,00")).collect()
        };
        assert_eq!(bounds(judge_stats(&stats, true, &begin, &limits)), [true, false, true, true]);
    }

    #[test]
    fn a_relay_of_another_version_is_named() {
        let versions = [Some("1.0".to_owned()), None, Some("0.9".to_owned())];
        let found = judge_versions(&versions, "1.0");
        assert_eq!(found.grade, Grade::Warning);
        assert!(found.found.contains("0.9") && !found.found.contains("1.0,"), "{found:?}");
        assert_eq!(judge_versions(&versions[..1], "1.0").grade, Grade::Ok);
    }
}
