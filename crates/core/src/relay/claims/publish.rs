//! Checks and publishes one claimed row, and classifies the result.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustc_hash::FxBuildHasher;
use tokio::time::Instant;

use super::attempts::{self, Attempts};
use crate::barrier::members::publishes::{self, PublishCheck, may_be_member};
use crate::error::{Error, ErrorKind};
use crate::message::Message;
use crate::publisher::PublishError;
use crate::relay::guard;
use crate::relay::policy::Hold;
use crate::relay::qualifier::Qualifier;
use crate::relay::report::Report;
use crate::relay::route::Routes;
use crate::relay::run::{is_unanswered, timed_out};
use crate::relay::suspects::{self, Suspects, Verdict};
use crate::store::{
    ClaimResult, ClaimStore, ClaimedRow, Content, Mark, PublishFailure, QuarantineReason,
    clean_error,
};

/// Publishes claimed rows.
pub(super) struct Delivery {
    pub(super) store: Arc<dyn ClaimStore>,
    pub(super) routes: Routes,
    /// What a failed message holds back.
    pub(super) hold: Hold,
    pub(super) timeout: Duration,
    pub(super) attempts_max: Option<u32>,
    pub(super) attempts: Attempts,
    pub(super) members: Box<PublishCheck>,
    pub(super) qualifier: Qualifier,
    /// By target, from its first failure on.
    pub(super) suspects: Mutex<HashMap<Option<usize>, Suspects<u64>>>,
}

/// The publish result of a row.
pub(super) struct Delivered {
    pub(super) seq: i64,
    pub(super) target: Option<usize>,
    /// Failed attempts before this one.
    pub(super) attempts: u32,
    /// Set if attempts are counted in memory.
    uncounted: Option<attempts::Name>,
    /// Whether it is quarantined, and holds back its key.
    holds_key: bool,
    pub(super) end: End,
}

pub(super) enum End {
    Published,
    Failed { message: Message, error: PublishError, counts: bool },
    Quarantined { message: Option<Message>, reason: QuarantineReason, error: Failure },
}

/// What quarantined a row.
pub(super) enum Failure {
    Undecodable(String),
    Publish(PublishError),
}

impl Delivered {
    pub(super) fn mark(&self) -> Mark {
        let result = match &self.end {
            End::Published => ClaimResult::Published,
            End::Failed { error, counts, .. } => {
                ClaimResult::Failed { error: error.detail().to_owned(), counts: *counts }
            }
            End::Quarantined { reason, error, .. } => {
                ClaimResult::Quarantined { reason: *reason, error: error.text() }
            }
        };
        Mark { seq: self.seq, verdict: result }
    }

    /// The report to emit once the mark is stored.
    pub(super) fn report(self, holds: Hold) -> Option<Report> {
        let seq = self.seq;
        match self.end {
            End::Published => None,
            End::Failed { message, error, .. } => {
                Some(Report::PublishFailed { seq, message, error, holds })
            }
            End::Quarantined { message, reason, error } => {
                let text = error.text();
                let cause = error.into_cause();
                let holds = if self.holds_key { Hold::Key } else { Hold::None };
                Some(Report::Quarantined { seq, message, reason, error: text, holds, cause })
            }
        }
    }
}

impl Failure {
    fn text(&self) -> String {
        match self {
            Self::Undecodable(detail) => clean_error(detail),
            Self::Publish(error) => error.detail().to_owned(),
        }
    }

    fn into_cause(self) -> Box<dyn std::error::Error + Send + Sync> {
        match self {
            Self::Undecodable(detail) => {
                Box::new(Error::new(ErrorKind::Corrupt, "decoding a message").detail(detail))
            }
            Self::Publish(error) => Box::new(error),
        }
    }
}

impl Delivery {
    /// The row's message and its target, which is `None` for an internal task.
    ///
    /// # Errors
    /// The result of a row that must not be sent.
    pub(super) fn route<'r>(
        &self,
        row: &'r ClaimedRow,
    ) -> Result<(&'r Arc<Message>, Option<usize>), Box<End>> {
        let message = match &row.content {
            Content::Message(message) => message,
            Content::Undecodable(detail) => return Err(undecodable(detail)),
            Content::Blocked => {
                return Err(undecodable("the store returned the row without its message"));
            }
        };
        if message.is_reserved() {
            return Ok((message, None));
        }
        let Some(target) = self.routes.place_of(message.topic()) else {
            let error = format!("no route matches the topic {}", message.topic());
            return Err(Box::new(End::Quarantined {
                message: Some(Message::clone(message)),
                reason: QuarantineReason::NoRoute,
                error: Failure::Publish(PublishError::permanent(error)),
            }));
        };
        match guard::check(&*self.routes.list()[target].publisher, message) {
            Err(error) => Err(Box::new(self.failed(row, message, error))),
            Ok(()) => Ok((message, Some(target))),
        }
    }

    pub(super) fn delivered(&self, row: &ClaimedRow, end: End) -> Delivered {
        let (attempts, uncounted) = self.attempts_of(row);
        let target = match &row.content {
            Content::Message(message) => self.routes.place_of(message.topic()),
            Content::Undecodable(_) | Content::Blocked => None,
        };
        let holds_key = self.holds_key(row, &end);

        Delivered { seq: row.seq, target, attempts, uncounted, holds_key, end }
    }

    pub(super) fn holds_key(&self, row: &ClaimedRow, end: &End) -> bool {
        matches!(end, End::Quarantined { .. }) && row.key.is_some() && self.store.holds_keys()
    }

    fn attempts_of(&self, row: &ClaimedRow) -> (u32, Option<attempts::Name>) {
        match (row.attempts, &row.content) {
            (None, Content::Message(message)) => {
                let name = attempts::name_of(message);
                (self.attempts.of(&name), Some(name))
            }
            (attempts, _) => (attempts.unwrap_or(0), None),
        }
    }

    /// The publishes that failed, without the rows that were refused unsent.
    pub(super) fn failures(&self, rows: &[ClaimedRow], all: &[Delivered]) -> Vec<PublishFailure> {
        let failure = |one: &Delivered| match &one.end {
            // Its mark counts the attempt.
            End::Failed { error, .. } => Some(PublishFailure::new(one.seq, one.attempts, error)),
            End::Quarantined { error: Failure::Publish(error), .. } => {
                self.route(rows.iter().find(|row| row.seq == one.seq)?).ok()?;
                Some(PublishFailure::new(one.seq, one.attempts.saturating_add(1), error))
            }
            End::Published | End::Quarantined { .. } => None,
        };
        all.iter().filter_map(failure).collect()
    }

    /// Updates the in-memory attempt count once the mark is stored.
    pub(super) fn count_attempt(&self, delivered: &Delivered) {
        let Some(name) = &delivered.uncounted else { return };
        match delivered.end {
            End::Published | End::Quarantined { .. } => self.attempts.remove(name),
            End::Failed { counts: true, .. } => self.attempts.increment(name),
            End::Failed { .. } => {}
        }
    }

    pub(super) fn confirmed(&self, target: usize, messages: &[Arc<Message>], started_at: Instant) {
        let mut all = self.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(suspects) = all.get_mut(&Some(target)) {
            let now = Instant::now();
            messages.iter().for_each(|one| suspects.confirmed(identity(one), started_at, now));
        }
    }

    /// Whether a retryable failure uses up an attempt.
    fn counts(&self, message: &Message, error: &PublishError) -> bool {
        // Only isolating the message would show that it is the cause, and no claim does that.
        if is_unanswered(error) {
            return false;
        }
        let (now, target) = (Instant::now(), self.routes.place_of(message.topic()));
        let failure = suspects::Failure { error, started_at: now, alone: false, is_up: false };
        let mut all = self.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        let suspects = all.entry(target).or_insert_with(Suspects::in_order);
        suspects.failed(identity(message), failure, now) == Verdict::Attempt
    }

    /// Decides between a retry and quarantine.
    pub(super) fn failed(&self, row: &ClaimedRow, message: &Message, error: PublishError) -> End {
        let message = Message::clone(message);
        if let Some(reason) = error.quarantine_reason() {
            let (message, error) = (Some(message), Failure::Publish(error));
            return End::Quarantined { message, reason, error };
        }
        let counts = self.counts(&message, &error);
        let attempts = self.attempts_of(row).0.saturating_add(1);
        if counts && self.attempts_max.is_some_and(|max| attempts >= max) {
            let reason = QuarantineReason::Attempts;
            let (message, error) = (Some(message), Failure::Publish(error));
            return End::Quarantined { message, reason, error };
        }
        End::Failed { message, error, counts }
    }

    /// Whether the messages of the first rows may go to their target.
    pub(super) async fn check_members(
        &self,
        rows: &[&ClaimedRow],
        messages: &[Arc<Message>],
    ) -> publishes::Verdict {
        if messages.iter().any(|message| may_be_member(message) && !message.is_reserved())
            && let Some(store) = self.store.member_store()
        {
            let seqs = Vec::from_iter(rows.iter().take(messages.len()).map(|row| row.seq));
            let context =
                publishes::Context { store, subscribers: None, is_strict: self.hold == Hold::All };
            return Box::pin(self.members.verdict(&context, &seqs, messages)).await;
        }
        publishes::Verdict::Publish
    }

    /// The messages of the first rows, as their target must get them.
    pub(super) fn outgoing(
        &self,
        target: Option<usize>,
        rows: &[&ClaimedRow],
        messages: &[Arc<Message>],
    ) -> Vec<Arc<Message>> {
        let Some(target) = target else { return messages.to_vec() };
        let publisher = &*self.routes.list()[target].publisher;

        let pairs = rows.iter().zip(messages);
        pairs.map(|(row, message)| self.qualifier.outgoing(publisher, row.seq, message)).collect()
    }

    pub(super) async fn publish(
        &self,
        target: Option<usize>,
        message: &Message,
        time: Duration,
    ) -> Result<(), PublishError> {
        // A receiver would take a sender's copy of the header for its own broker's record.
        let cleaned = message.has_record().then(|| message.without_record());
        let message = cleaned.as_ref().unwrap_or(message);

        let publish = guard::publish(async {
            match target {
                Some(target) => self.routes.list()[target].publisher.publish(message).await,
                None => self.store.attend(message).await,
            }
        });
        tokio::time::timeout(time, publish).await.unwrap_or_else(|_| Err(timed_out(time)))
    }

    pub(super) async fn reset(&self, target: usize) {
        // Kept short, because the rows are still claimed.
        guard::reset(&*self.routes.list()[target].publisher, self.timeout / 4).await;
    }
}

/// An external table's rows have no lasting seq.
fn identity(message: &Message) -> u64 {
    FxBuildHasher.hash_one((message.source(), message.id()))
}

fn undecodable(detail: &str) -> Box<End> {
    let error = Failure::Undecodable(detail.to_owned());
    Box::new(End::Quarantined { message: None, reason: QuarantineReason::Undecodable, error })
}
