//! Checks the scripts' uploads: no document is lost, every reply counts and every barrier
//! continues.

use serde::Serialize;

use crate::demo::scenario::{Continuation, Document, Upload, is_accepted};

/// The most faulty uploads to name.
const EXAMPLES_MAX: usize = 10;

/// The result of the check.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct ScriptCheck {
    /// Uploads submitted.
    pub(super) ordered: u64,
    /// Of these, finished with their continuation handled.
    pub(super) ended: u64,
    /// Of these, in progress.
    pub(super) under_way: u64,
    /// Lost orders, documents, replies and continuations.
    pub(super) lost: u64,
    /// Documents whose outcome differs from the partner's reply.
    pub(super) wrong: u64,
    pub(super) examples: Vec<String>,
}

impl ScriptCheck {
    pub(super) fn check(uploads: &[(String, Upload)]) -> Self {
        let mut found = Self::default();
        for (name, upload) in uploads {
            found.ordered += 1;
            match upload {
                Upload::Ordered => found.under_way += 1,
                Upload::Expired => found.ended += 1,
                Upload::Nowhere => found.lost("the order", name),
                Upload::Sent { documents, continuation } => {
                    found.check_documents(name, documents, continuation.is_some());
                    match continuation {
                        None | Some(Continuation::Waits) => found.under_way += 1,
                        Some(Continuation::Handled) => found.ended += 1,
                        Some(Continuation::Nowhere) => found.lost("the continuation", name),
                    }
                }
            }
        }
        found
    }

    fn check_documents(&mut self, upload: &str, documents: &[(u32, Document)], ended: bool) {
        for (number, document) in documents {
            match document {
                Document::Resolved(ok) if *ok == is_accepted(*number) => {}
                Document::UnderWay if !ended => {}
                Document::Nowhere | Document::OutOfStore if !ended => {
                    self.lost("a document", upload)
                }
                // A wrong outcome, or none although the barrier has ended.
                _ => {
                    self.wrong += 1;
                    self.example(format!("wrong outcome in: {upload}"));
                }
            }
        }
    }

    fn lost(&mut self, what: &str, upload: &str) {
        self.lost += 1;
        self.example(format!("lost: {what} of {upload}"));
    }

    fn example(&mut self, text: String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text);
        }
    }

    /// Whether the guarantees held.
    pub(super) fn is_ok(&self) -> bool {
        self.lost == 0 && self.wrong == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(third: Document, continuation: Option<Continuation>) -> Upload {
        let well = |number| (number, Document::Resolved(true));
        Upload::Sent { documents: vec![well(1), well(2), (3, third)], continuation }
    }

    fn check(upload: Upload) -> ScriptCheck {
        ScriptCheck::check(&[("b".to_owned(), upload)])
    }

    #[test]
    fn documents_in_progress_are_not_lost() {
        let refused = Document::Resolved(false);
        for (upload, ended) in [
            (Upload::Ordered, 0),
            (Upload::Expired, 1),
            (sent(Document::UnderWay, None), 0),
            (sent(refused, Some(Continuation::Waits)), 0),
            (sent(refused, Some(Continuation::Handled)), 1),
        ] {
            let found = check(upload);
            assert!(found.is_ok(), "{found:?}");
            assert_eq!((found.ended, found.under_way), (ended, 1 - ended), "{found:?}");
        }
    }

    #[test]
    fn missing_documents_and_wrong_outcomes_fail() {
        let refused = Document::Resolved(false);
        assert_eq!(check(Upload::Nowhere).lost, 1);
        assert_eq!(check(sent(Document::Nowhere, None)).lost, 1);
        assert_eq!(check(sent(refused, Some(Continuation::Nowhere))).lost, 1);
        assert_eq!(check(sent(Document::Resolved(true), None)).wrong, 1);
        assert_eq!(check(sent(Document::UnderWay, Some(Continuation::Handled))).wrong, 1);
    }
}
