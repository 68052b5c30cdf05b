//! Handles one message in its own task: runs the step and quarantines the message if necessary.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::crashes::{CrashCheck, CrashCounter};
use super::holds::Holds;
use super::queues::{Position, Work};
use super::step::{Handled, StepError, is_disconnect_in_handler};
use super::timeout::{ENDS_WITHIN, run_within};
use super::{ConsumerStore, Parts, Sink, Subscription, alias, requeued, truncation};
use crate::error::{Error, ErrorKind, Result};
use crate::inbox::{ConsumerName, QuarantineEntry};
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};
use crate::store::{QuarantineReason, clean_error};
use crate::text::counted;

/// Timeout for checking whether the store responds at all.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Keeps a handler that always asks for an immediate retry from spinning.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// How many messages with a lost connection are remembered. Some never return to this process.
const DISCONNECTED_MAX: usize = 10_000;
/// Messages from the quarantine are read a page at a time, so one that was held must not fail for ever.
const HELD_ATTEMPTS_MAX: u32 = 10;
const HOLD_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The result of handling a message.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) work: Work,
    pub(super) started_at: Instant,
    pub(super) end: End,
}

#[derive(Debug)]
pub(super) enum End {
    /// Committed, with this many of [`Work::others`].
    Handled(Handled, usize),
    /// The bulk step takes nothing for now.
    Closed,
    /// The message was quarantined.
    Quarantined,
    /// The message waits in the quarantine, behind an earlier one of its key.
    Held,
    /// The message will be retried.
    Failed(String),
    /// The store could not be used.
    StoreFailed(String),
    /// The step reported an outage although the store responds, so it may affect only this message.
    Unavailable(String),
    /// A service that the handler needs is unavailable, and may have asked for a pause.
    Postponed(String, Duration),
    /// The handler failed to publish it, which may or may not count as an attempt.
    Unpublished(String, PublishError),
    /// The handler asked for a later attempt. Only the message's key waits.
    Delayed(String, Duration),
}

impl End {
    /// Why the call failed, if the message remains.
    pub(super) fn error(&self) -> Option<&str> {
        match self {
            Self::Handled(..) | Self::Closed | Self::Quarantined | Self::Held => None,
            Self::Failed(error)
            | Self::StoreFailed(error)
            | Self::Unavailable(error)
            | Self::Postponed(error, _)
            | Self::Unpublished(error, _)
            | Self::Delayed(error, _) => Some(error),
        }
    }

    fn of_publish(text: String, cause: &PublishError) -> Self {
        match cause.class() {
            PublishClass::Postponed { wait } => {
                Self::Delayed(text, wait.clamp(DELAY_MIN, PublishClass::DELAY_MAX))
            }
            _ => Self::Unpublished(text, cause.clone()),
        }
    }
}

const TRUNCATED: &str = "it was too large for the database, and its entry is truncated; make room \
    for it, have the message sent again, and discard this entry";

/// The state shared by all handler tasks.
pub(super) struct Executor {
    name: ConsumerName,
    sink: Sink,
    subscription: Arc<dyn Subscription>,
    store: Arc<dyn ConsumerStore>,
    timeout: Duration,
    attempts_max: Option<u32>,
    crashes: CrashCounter,
    pub(super) holds: Holds,
    /// The messages whose last handler lost its connection while the store responded.
    disconnected: Mutex<BTreeSet<Position>>,
}

impl Executor {
    pub(super) fn of(parts: &Parts) -> Self {
        Self {
            name: parts.name.clone(),
            sink: parts.sink.clone(),
            subscription: Arc::clone(&parts.subscription),
            store: Arc::clone(&parts.store),
            timeout: parts.settings.handler_timeout,
            attempts_max: parts.settings.attempts_max,
            crashes: CrashCounter::of(parts),
            holds: Holds::of(parts),
            disconnected: Mutex::default(),
        }
    }

    /// Handles a message.
    pub(super) async fn work(self: Arc<Self>, work: Work) -> Ended {
        let started_at = Instant::now();
        let end = match self.holds.must_wait(&work).await {
            Ok(false) => self.handle(&work).await,
            Ok(true) => self.hold(&work).await,
            Err(error) => End::StoreFailed(error.to_string()),
        };
        Ended { work, started_at, end }
    }

    async fn hold(&self, work: &Work) -> End {
        if matches!(work.position, Position::Quarantine(_)) {
            return End::Held;
        }

        let mut entry = QuarantineEntry {
            consumer: self.name.clone(),
            message: work.message.as_ref().clone(),
            reason: QuarantineReason::Attempts,
            error: "it waits behind a quarantined message of its key".to_owned(),
            attempts: 0,
        };
        let stored = async {
            self.quarantine(work.position, &mut entry).await?;
            self.holds.add(work, &entry, true).await
        };

        match stored.await {
            Ok(()) => End::Held,
            // Nothing is wrong with the message, so it stays whole at the broker until its key is free.
            Err(error) if is_refusal(&error) => {
                tracing::warn!(
                    consumer = self.name.as_str(),
                    id = work.message.id(),
                    %error,
                    "a message cannot be held, so it waits at the broker"
                );
                End::Delayed(error.to_string(), HOLD_AGAIN_AFTER)
            }
            Err(error) => End::StoreFailed(error.to_string()),
        }
    }

    /// Counts an [`End::Unpublished`] as a failed attempt.
    pub(super) async fn count_attempt(self: Arc<Self>, work: Work, error: String) -> Ended {
        let started_at = Instant::now();
        let end = self.failed(&work, error).await;
        Ended { work, started_at, end }
    }

    /// Quarantines a message before the broker's delivery limit drops it.
    pub(super) async fn rescue(&self, work: &Work, cause: &str) -> End {
        if work.undecodable.is_some() {
            return self.handle(work).await;
        }

        let error = format!("the broker's delivery limit would have dropped it: {cause}");
        self.send_to_quarantine(work, QuarantineReason::Attempts, error).await
    }

    /// The message for the step, or why it does not decode.
    fn message_of(&self, work: &Work) -> Result<Arc<Message>, String> {
        match (&work.undecodable, work.position) {
            (Some(error), _) => Err(error.clone()),
            (None, Position::Broker(_)) => Ok(Arc::clone(&work.message)),
            (None, Position::Quarantine(_)) if truncation::is_truncated(&work.message) => {
                Err(TRUNCATED.to_owned())
            }
            (None, Position::Quarantine(_)) => {
                requeued::restore(&*self.subscription, &work.message)
                    .map_err(|error| error.to_string())
            }
        }
    }

    async fn handle(&self, work: &Work) -> End {
        let message = match self.message_of(work) {
            Ok(message) => message,
            Err(error) => {
                return self.send_to_quarantine(work, QuarantineReason::Undecodable, error).await;
            }
        };
        let begun = match self.crashes.before(work).await {
            Ok(CrashCheck::Begin(begun)) => begun,
            Ok(CrashCheck::LimitReached(times)) => {
                let times = counted(times.into(), "time");
                let error = format!("the process died {times} while handling this message");
                return self.send_to_quarantine(work, QuarantineReason::Attempts, error).await;
            }
            Err(error) => return End::StoreFailed(error.to_string()),
        };

        let mut messages = vec![message];
        messages.extend(work.others.iter().map(|(_, other)| Arc::clone(other)));
        let handed_over = messages.clone();

        let was_disconnected = self.disconnected().remove(&work.position);
        let sink = self.sink.clone();
        let name = self.name.clone();
        let handle = async move { sink.take(&name, &handed_over).await };
        let end = match run_within(self.timeout, ENDS_WITHIN, handle).await {
            Ok(Ok((_, 0))) => End::Closed,
            Ok(Ok((handled, count))) => End::Handled(handled, count - 1),
            Ok(Err(StepError::Store(error))) => {
                self.after_store_error(work, &error, was_disconnected).await
            }
            Ok(Err(StepError::Handler(error))) if error.is_permanent() => {
                self.send_to_quarantine(work, error.quarantine_reason(), error.shown(&messages))
                    .await
            }
            Ok(Err(StepError::Handler(error))) => {
                let text = clean_error(&error.shown(&messages));
                match (error.publish_error(), error.pause()) {
                    (Some(cause), _) => End::of_publish(text, cause),
                    (None, Some(pause)) => End::Postponed(text, pause.min(PublishClass::DELAY_MAX)),
                    (None, None) => self.failed(work, text).await,
                }
            }
            Err(error) => self.failed(work, error).await,
        };
        self.crashes.after(begun).await;
        end
    }

    /// A handler can end its own connection, as with a statement that is too large for the server.
    /// So a connection that it loses twice in a row, while the store responds, counts as an attempt.
    async fn after_store_error(&self, work: &Work, error: &Error, was_disconnected: bool) -> End {
        let probe = tokio::time::timeout(PROBE_TIMEOUT, self.store.inbox_retention()).await;
        if !matches!(probe, Ok(Ok(_))) {
            return End::StoreFailed(error.to_string());
        }
        if !is_disconnect_in_handler(error) {
            return End::Unavailable(error.to_string());
        }

        self.remember_disconnect(work.position);
        if was_disconnected {
            self.failed(work, error.to_string()).await
        } else {
            End::Unavailable(error.to_string())
        }
    }

    fn remember_disconnect(&self, position: Position) {
        let mut disconnected = self.disconnected();
        if disconnected.len() >= DISCONNECTED_MAX {
            disconnected.pop_first();
        }
        disconnected.insert(position);
    }

    fn disconnected(&self) -> MutexGuard<'_, BTreeSet<Position>> {
        self.disconnected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the running handlers were cancelled, so that they do not count as crashes.
    pub(super) fn mark_cancelled(&self) {
        self.crashes.mark_cancelled();
    }

    /// Deletes the crash markers of handlers that have ended.
    pub(super) async fn delete_markers(&self) {
        if let Err(error) = self.crashes.delete_markers().await {
            tracing::debug!(%error, "failed to clear in-progress markers; a sweep will remove them");
        }
    }

    async fn failed(&self, work: &Work, error: String) -> End {
        let attempts = work.failures.saturating_add(1);
        // A message that an operator has requeued gets one attempt.
        let own_max = match work.position {
            Position::Broker(_) => None,
            Position::Quarantine(_) => {
                Some(if self.holds.was_held(work).await { HELD_ATTEMPTS_MAX } else { 1 })
            }
        };

        let limits = [own_max, self.attempts_max, self.subscription.attempts_max()];
        if limits.into_iter().flatten().any(|max| attempts >= max) {
            return self.send_to_quarantine(work, QuarantineReason::Attempts, error).await;
        }
        let (id, error) = (work.message.id(), clean_error(&error));
        tracing::warn!(
            event = "handler_failed",
            consumer = self.name.as_str(),
            source = work.message.source(),
            id,
            attempts,
            %error,
            "message will be retried"
        );
        End::Failed(format!("attempt {attempts} of message {id}: {error}"))
    }

    async fn send_to_quarantine(
        &self,
        work: &Work,
        reason: QuarantineReason,
        error: String,
    ) -> End {
        let attempts = if reason == QuarantineReason::Undecodable { 0 } else { work.failures + 1 };
        let mut entry = QuarantineEntry {
            consumer: work.requeued_by.clone().unwrap_or_else(|| self.name.clone()),
            message: work.message.as_ref().clone(),
            reason,
            error,
            attempts,
        };
        let stored = async {
            self.quarantine_what_fits(work.position, &mut entry).await?;
            self.holds.add(work, &entry, false).await
        };
        if let Err(error) = stored.await {
            return End::StoreFailed(error.to_string());
        }
        tracing::warn!(
            event = "inbox_quarantined",
            consumer = self.name.as_str(),
            source = entry.message.source(),
            id = entry.message.id(),
            reason = entry.reason.as_str(),
            error = %clean_error(&entry.error),
            "message quarantined"
        );
        End::Quarantined
    }

    /// Truncates a message that the database refuses, because it would otherwise block its key for ever.
    async fn quarantine_what_fits(
        &self,
        position: Position,
        entry: &mut QuarantineEntry,
    ) -> Result<()> {
        let whole = entry.clone();
        let mut result = self.quarantine(position, entry).await;

        // A truncation cannot be undone, so an error that does not name the size must occur twice.
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Invalid) {
            entry.clone_from(&whole);
            result = self.quarantine(position, entry).await;
        }
        if !result.as_ref().is_err_and(is_refusal) {
            return result;
        }

        entry.reason = QuarantineReason::Undecodable;
        entry.error = format!(
            "the entry is truncated, because the database cannot store its {} bytes; \
             have the message sent again. The cause of the quarantine: {}",
            truncation::content_bytes(&whole.message),
            whole.error,
        );

        for copy in truncation::shorter_copies(&whole.message) {
            entry.message = copy;
            result = self.quarantine(position, entry).await;
            if !result.as_ref().is_err_and(is_refusal) {
                break;
            }
        }
        result
    }

    /// A requeued message returns to its own entry. A delivery never replaces a different message.
    async fn quarantine(&self, position: Position, entry: &mut QuarantineEntry) -> Result<()> {
        if matches!(position, Position::Broker(_)) {
            if alias::try_own_id(&*self.store, entry).await? {
                return Ok(());
            }
            entry.message = alias::apply(&entry.message)?;
        }
        self.store.set_aside(entry).await
    }
}

/// Whether the database would refuse the same write again.
fn is_refusal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Invalid | ErrorKind::TooLarge)
}
