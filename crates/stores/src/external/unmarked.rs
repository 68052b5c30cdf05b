//! Remembers the rows whose result the table would not record, so that claims can pass over them.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use sendoff_core::store::{Cell, Stall, StallCause, clean_error};
use sendoff_core::{Error, ErrorKind, Message};
use tokio::time::Instant;

use super::names::printable;

/// With this many published rows unmarked, claims stop: a restart would publish them all again.
const PUBLISHED_MAX: usize = 100;
/// The pause after a mark that was rejected again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

const SKIPPED_MAX: usize = 10_000;
/// How long a row that can never be published is skipped before it is tried again.
const SKIP_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Unmarked {
    /// Those that have not been tried on their own come first.
    published: VecDeque<Published>,
    retry_at: Option<Instant>,
    /// The last rejection of a published row's mark.
    rejection: Option<(ErrorKind, String)>,
    /// Rows that could not be quarantined, by name.
    skipped: HashMap<String, Skipped>,
    /// The fingerprint of the first message of the last batch.
    last_first: Option<u64>,
}

struct Skipped {
    until: Instant,
    /// The message key that waits for the row.
    held_key: Option<String>,
    why: String,
}

/// A row that was published and is still pending.
#[derive(Clone)]
pub(crate) struct Published {
    pub(crate) key: Cell,
    pub(crate) name: String,
    /// Tells the row from a later one with the same key.
    pub(crate) fingerprint: u64,
    /// Whether its mark has been rejected on its own, and not only in a batch.
    pub(crate) is_tried: bool,
}

pub(crate) fn fingerprint(message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    (message.source(), message.id(), message.topic(), message.key()).hash(&mut hasher);
    message.body().hash(&mut hasher);
    hasher.finish()
}

impl Unmarked {
    pub(crate) fn add(&mut self, rows: Vec<Published>, rejection: (ErrorKind, String)) {
        for row in rows.into_iter().rev() {
            self.published.push_front(row);
        }
        self.rejection = Some(rejection);
    }

    /// Notes the first row of a batch, and returns whether the last batch began with it too.
    pub(crate) fn repeats(&mut self, first: &Published) -> bool {
        self.last_first.replace(first.fingerprint) == Some(first.fingerprint)
    }

    /// The row whose mark is to be tried now.
    pub(crate) fn next(&self) -> Option<Published> {
        let is_paused = self.retry_at.is_some_and(|at| Instant::now() < at);
        self.published.front().filter(|row| !(row.is_tried && is_paused)).cloned()
    }

    pub(crate) fn remove(&mut self, row: &Published) {
        self.published
            .retain(|other| other.name != row.name || other.fingerprint != row.fingerprint);
    }

    /// Sends a row to the back of the queue.
    pub(crate) fn reject(&mut self, row: Published, error: &Error) {
        self.remove(&row);
        self.published.push_back(Published { is_tried: true, ..row });
        self.retry_at = Some(Instant::now() + RETRY_AFTER);
        self.rejection = Some((error.kind(), error.to_string()));
    }

    pub(crate) fn skip(&mut self, name: String, held_key: Option<String>, why: String) {
        if self.skipped.len() < SKIPPED_MAX {
            self.skipped.insert(name, Skipped { until: Instant::now() + SKIP_FOR, held_key, why });
        }
    }

    /// The names of the rows that claims must pass over.
    pub(crate) fn names(&mut self) -> Vec<String> {
        let now = Instant::now();
        self.skipped.retain(|_, row| now < row.until);
        self.published.iter().map(|row| &row.name).chain(self.skipped.keys()).cloned().collect()
    }

    /// The message keys that claims must pass over too.
    pub(crate) fn held_keys(&self) -> Vec<String> {
        self.skipped.values().filter_map(|row| row.held_key.clone()).collect()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.published.len() >= PUBLISHED_MAX
    }

    /// Describes the published rows that are not marked, if there are any.
    pub(crate) fn error(&self) -> Option<Error> {
        let (kind, detail) = self.describe()?;
        Some(Error::new(kind, "recording published rows").detail(detail).advice(ADVICE))
    }

    fn describe(&self) -> Option<(ErrorKind, String)> {
        let (first, (kind, why)) = (self.published.front()?, self.rejection.as_ref()?);
        let rows = match (printable(&first.name), self.published.len() - 1) {
            (name, 0) => format!("row {name} was"),
            (name, more) => format!("row {name} and {more} more were"),
        };
        Some((*kind, format!("{rows} published but not marked: {why}")))
    }

    /// What only an administrator can resolve.
    pub(crate) fn stall(&self) -> Option<Stall> {
        let is_tried = self.published.back().is_some_and(|row| row.is_tried);
        let (detail, advice) = match self.describe().filter(|_| is_tried) {
            Some((_, detail)) => (detail, ADVICE),
            None => {
                let (name, Skipped { why, .. }) =
                    self.skipped.iter().min_by_key(|(name, _)| *name)?;
                let name = printable(name);
                let detail = format!("row {name} can never be published and is skipped: {why}");
                (detail, "fix or delete the row, or give the table a quarantine column")
            }
        };
        let mut stall = Stall::new(StallCause::Schema, clean_error(&detail));
        advice.clone_into(&mut stall.advice);
        Some(stall)
    }
}

const ADVICE: &str =
    "fix the table or its privileges while this relay runs; a restart publishes these rows again";
