//! Resends retained messages in resumable batches.

use serde::Serialize;

use super::delivery::{DeliveryStore, Line, Subscribers};
use super::{Resent, RetainedCursor, RetainedMessage, RetainedQuery, RetentionAdmin};
use crate::error::Result;
use crate::message::TopicPattern;
use crate::time::Timestamp;

/// Retained messages scanned per step, and so the most that one transaction resends.
const STEP_ROWS: u32 = 1_000;

/// Selects retained messages. A field that is `None` does not filter.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    /// First published at or after this time.
    pub from: Option<Timestamp>,
    /// First published before this time.
    pub until: Option<Timestamp>,
    /// With a topic that matches this pattern.
    pub topic: Option<TopicPattern>,
    /// With this key.
    pub key: Option<String>,
    /// With this id.
    pub id: Option<String>,
    /// Maximum messages.
    pub limit: Option<u64>,
    /// After this mark, to continue an earlier run.
    pub after: Option<RetainedCursor>,
}

/// The progress of a [`Resend`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Resending {
    /// Retained messages scanned in the time range.
    pub looked_at: u64,
    /// Scanned messages that matched.
    pub wanted: u64,
    /// The results for the matches; all zero in a dry run.
    #[serde(flatten)]
    pub resent: Resent,
    /// The mark to continue after.
    pub after: Option<RetainedCursor>,
}

/// Resends retained messages, step by step.
///
/// Each step reads one page and runs at most one transaction. A run can be stopped between steps,
/// and another can continue after its mark.
///
/// ```
/// use sendoff_core::Message;
/// use sendoff_core::memory::{MemoryPublisher, MemoryStore};
/// use sendoff_core::store::{RetentionAdmin, OutboxAdmin, Resend, Retention, Wanted};
/// # use std::sync::Arc;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> sendoff_core::Result<()> {
/// let store = MemoryStore::new();
/// store.set_retention(Retention::KeepFor(std::time::Duration::from_secs(3600))).await?;
/// store.send_all(&[Message::builder("shop", "orders.placed").id("1").build()?]).await?;
/// let target = Arc::new(MemoryPublisher::new());
/// let relay = sendoff_core::Relay::builder(Arc::new(store.clone()), target).build()?;
/// relay.run_once(Arc::new(store.clone()), std::future::pending()).await?;
///
/// let mut resend = Resend::new(Wanted::default());
/// while resend.step(&store).await? {}
/// assert_eq!(resend.progress().resent.sent, 1);
/// assert_eq!(store.stats().await?.pending, 1);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Resend {
    wanted: Wanted,
    dry: bool,
    progress: Resending,
}

impl Resend {
    /// Creates a run over the selected messages.
    #[must_use]
    pub fn new(wanted: Wanted) -> Self {
        let progress = Resending { after: wanted.after, ..Resending::default() };
        Self { wanted, dry: false, progress }
    }

    /// Makes this a dry run, which only counts.
    #[must_use]
    pub fn dry(mut self) -> Self {
        self.dry = true;
        self
    }

    /// The progress so far.
    #[must_use]
    pub fn progress(&self) -> &Resending {
        &self.progress
    }

    /// Runs one step, and returns whether more may remain.
    ///
    /// # Errors
    /// Database errors. The step had no effect and can be retried. After
    /// [`crate::ErrorKind::Timeout`] or [`crate::ErrorKind::Unreachable`] the outcome is unknown: a
    /// retry skips resent messages that are still in the outbox, and resends the others again.
    pub async fn step(&mut self, admin: &dyn RetentionAdmin) -> Result<bool> {
        let (messages, mut next) = self.select(admin, |_| true).await?;
        if !messages.is_empty() {
            next.resent =
                admin.resend(&Vec::from_iter(messages.iter().map(|one| one.mark))).await?;
        }
        Ok(self.add(&next))
    }

    /// Like [`Self::step`], but only this subscriber gets the messages, if it takes their topics. Its
    /// handler runs even if it has handled them before.
    ///
    /// # Errors
    /// [`crate::ErrorKind::NotFound`] if there is no such subscriber, or database errors.
    pub async fn step_for(
        &mut self,
        admin: &dyn RetentionAdmin,
        store: &dyn DeliveryStore,
        subscriber: &str,
    ) -> Result<bool> {
        let all = store.subscribers().await?;
        if all.iter().all(|(name, _)| name != subscriber) {
            return Err(Subscribers::not_found("resending messages"));
        }
        let (messages, mut next) =
            self.select(admin, |one| all.takes(subscriber, &one.topic)).await?;
        let lines = messages
            .iter()
            .map(|one| (one, one.key.as_ref().map(|key| Line::of(subscriber, key).0)));
        next.resent.sent = store.redeliver(subscriber, &Vec::from_iter(lines)).await?;
        next.resent.waiting = (messages.len() as u64).saturating_sub(next.resent.sent);
        Ok(self.add(&next))
    }

    /// Reads a page, and returns the messages to send and the step's progress.
    async fn select(
        &self,
        admin: &dyn RetentionAdmin,
        is_taken: impl Fn(&RetainedMessage) -> bool,
    ) -> Result<(Vec<RetainedMessage>, Resending)> {
        let query = RetainedQuery {
            from: self.wanted.from,
            until: self.wanted.until,
            id: self.wanted.id.clone(),
            after: self.progress.after,
            rows_max: STEP_ROWS,
        };
        let page = admin.kept(&query).await?;
        let capacity = self.capacity();
        let mut messages = Vec::new();
        let mut next = Resending { after: self.progress.after, ..Resending::default() };
        for retained in page {
            if messages.len() == capacity {
                break;
            }
            next.looked_at += 1;
            next.after = Some(retained.mark);
            if self.is_wanted(&retained) && is_taken(&retained) {
                messages.push(retained);
            }
        }
        next.wanted = messages.len() as u64;
        Ok((if self.dry { Vec::new() } else { messages }, next))
    }

    /// How many more may be sent.
    fn capacity(&self) -> usize {
        let left = self.wanted.limit.map(|limit| limit.saturating_sub(self.progress.wanted));
        left.map_or(usize::MAX, |left| usize::try_from(left).unwrap_or(usize::MAX))
    }

    fn is_wanted(&self, retained: &RetainedMessage) -> bool {
        let wanted = &self.wanted;
        wanted.topic.as_ref().is_none_or(|pattern| pattern.matches(&retained.topic))
            && wanted.key.as_ref().is_none_or(|key| retained.key.as_ref() == Some(key))
    }

    /// Returns whether more may remain.
    fn add(&mut self, step: &Resending) -> bool {
        let progress = &mut self.progress;
        progress.looked_at += step.looked_at;
        progress.wanted += step.wanted;
        progress.resent.sent += step.resent.sent;
        progress.resent.waiting += step.resent.waiting;
        progress.resent.gone += step.resent.gone;
        progress.after = step.after;
        step.looked_at >= u64::from(STEP_ROWS) && self.capacity() > 0
    }
}
