//! Checks that each finished upload has one continuation and the outcomes that the partner gave.

use std::collections::{HashMap, HashSet};

use sendoff_core::barrier::Continuation;
use serde::Serialize;

use super::delivered::Delivery;
use crate::demo::shop::{DONE, Treatment, UploadState, name};
use crate::output::shown;

/// The most faulty uploads to name.
const EXAMPLES_MAX: usize = 10;

/// The result of the check.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Uploads {
    /// Uploads in the database.
    pub(super) sent: u64,
    /// Of these, finished with one delivered continuation.
    pub(super) continued: u64,
    /// Of these, finished with a continuation in the outbox.
    pub(super) continuing: u64,
    /// Of these, still open.
    pub(super) open: u64,
    /// Finished without a continuation.
    pub(super) lost: u64,
    /// Continued under more than one id.
    pub(super) double: u64,
    /// Documents whose outcome differs from the partner's reply.
    pub(super) wrong: u64,
    /// Documents marked missing when the deadline closed their upload.
    pub(super) missing: u64,
    pub(super) examples: Vec<String>,
}

/// The ids of the delivered continuations, by upload.
#[derive(Debug, Default)]
pub(super) struct Continuations(HashMap<String, HashSet<String>>);

impl Continuations {
    /// Records a delivery if it is a continuation.
    pub(super) fn delivered(&mut self, delivery: &Delivery) {
        if delivery.source != Continuation::SOURCE || delivery.topic != DONE {
            return;
        }
        let body = delivery.body().unwrap_or_default();
        if let Ok(continuation) = Continuation::parse(&body) {
            self.0.entry(continuation.barrier).or_default().insert(delivery.id.clone());
        }
    }

    /// Checks the uploads, which must have been read before the file.
    pub(super) fn check(&self, states: &[UploadState]) -> Uploads {
        let mut found = Uploads::default();
        for state in states {
            self.check_one(state, &mut found);
        }
        found
    }

    fn check_one(&self, upload: &UploadState, found: &mut Uploads) {
        found.sent += 1;
        let continuations = self.0.get(&upload.id).map_or(0, HashSet::len);
        let ended = matches!(upload.state.as_str(), "complete" | "deadline");
        match (ended, continuations) {
            (_, 2..) => found.note("continued twice", upload, |found| &mut found.double),
            (true, 1) => found.continued += 1,
            (true, _) if upload.continuation_waits => found.continuing += 1,
            (true, _) => found.note("not continued", upload, |found| &mut found.lost),
            // The upload may have finished since it was read, so a continuation is no error.
            (false, _) => found.open += 1,
        }
        let outcomes: HashMap<&str, (Option<bool>, bool)> =
            upload.members.iter().map(|(name, ok, gone)| (name.as_str(), (*ok, *gone))).collect();
        for number in 1..=upload.documents {
            let (ok, missing) = outcomes.get(name(number).as_str()).copied().unwrap_or_default();
            found.missing += u64::from(missing);
            let right = match (ok, missing) {
                (None, true) => ended,
                (None, false) => !ended,
                (Some(_), true) => false,
                (Some(ok), false) => match Treatment::of(number) {
                    Treatment::Accepted | Treatment::Lost => ok,
                    Treatment::Failed => !ok,
                    Treatment::Forgotten => false,
                },
            };
            if !right {
                found.note("wrong outcome in", upload, |found| &mut found.wrong);
            }
        }
    }
}

impl Uploads {
    /// Whether the guarantees held.
    pub(super) fn is_ok(&self) -> bool {
        [self.lost, self.double, self.wrong].iter().all(|count| *count == 0)
    }

    fn note(&mut self, what: &str, upload: &UploadState, which: fn(&mut Self) -> &mut u64) {
        *which(self) += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("{what}: {}", shown(&upload.id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upload(state: &str, waits: bool) -> UploadState {
        UploadState {
            id: "b".into(),
            documents: 3,
            state: state.into(),
            continuation_waits: waits,
            members: vec![
                (name(1), Some(true), false),
                (name(2), None, state == "deadline"),
                (name(3), Some(false), false),
            ],
        }
    }

    fn check(upload: UploadState, continuations: &[&str]) -> Uploads {
        let mut seen = Continuations::default();
        for id in continuations {
            let line = serde_json::json!({
                "id": id, "source": Continuation::SOURCE, "topic": DONE, "key": "b",
                "body": r#"{"barrier":"b","epoch":1,"reason":"deadline"}"#,
            });
            seen.delivered(&serde_json::from_value(line).unwrap());
        }
        seen.check(&[upload])
    }

    #[test]
    fn redelivered_continuation_counts_once() {
        let found = check(upload("deadline", false), &["c", "c"]);
        assert!(found.is_ok(), "{found:?}");
        assert_eq!((found.continued, found.missing), (1, 1));
        assert_eq!(check(upload("deadline", true), &[]).continuing, 1);
        assert_eq!(check(upload("open", false), &[]).open, 1);
    }

    #[test]
    fn missing_or_second_continuation_fails() {
        assert_eq!(check(upload("deadline", false), &[]).lost, 1);
        assert_eq!(check(upload("deadline", false), &["c", "d"]).double, 1);
    }

    #[test]
    fn outcome_must_match_the_partners() {
        let mut failed = upload("deadline", false);
        failed.members[0].1 = Some(false);
        assert_eq!(check(failed, &["c"]).wrong, 1);
        assert_eq!(check(upload("complete", false), &["c"]).wrong, 1, "a pending one");
        let mut cut = upload("deadline", false);
        cut.members.pop();
        assert_eq!(check(cut, &["c"]).wrong, 1);
    }
}
