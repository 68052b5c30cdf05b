//! Shows deliveries among the outbox's messages, so that every command and page covers both.
//!
//! A listing has the outbox's messages first, and then the deliveries. A delivery is shown with the
//! names and seq that [`prefixed`](crate::store::delivery::prefixed) gives it. A filter matches both the
//! prefixed names and the message's own names.

mod action;
mod view;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::barrier::members::undelivered;
use crate::error::Result;
use crate::message::Message;
use crate::store::delivery::prefixed::SEQ_OFFSET;
use crate::store::delivery::{DeliveryFilter, DeliveryState, DeliveryStore, Queue, Totals};
use crate::store::{
    ActionResult, Activity, Holder, MessageAction, MessageCounts, MessageDetails, MessageFilter,
    MessagePage, MessageRef, MessageStatus, OutboxAdmin, PauseAdmin, PauseScope, PauseStatus,
    QuarantineGroup, QuarantinedMessage, RepairResult, Schema, Stats, TailAdmin, Which,
};
use view::View;

#[derive(Debug)]
pub(super) struct WithDeliveries<A: ?Sized + fmt::Debug> {
    pub(super) outbox: Arc<A>,
    pub(super) deliveries: Arc<dyn DeliveryStore>,
}

fn selects_only_deliveries(filter: &MessageFilter) -> bool {
    filter.subscriber.is_some() || filter.running == Some(true)
}

impl WithDeliveries<dyn OutboxAdmin> {
    async fn view(&self) -> Result<View<'_>> {
        View::new(&*self.deliveries).await
    }

    /// Adds the deliveries to the outbox's counts. Messages move from the outbox to the deliveries, so
    /// counting in that order misses none.
    async fn add_to(&self, mut stats: Stats, count_max: u32) -> Result<Stats> {
        let totals = Totals::read(&*self.deliveries, count_max).await?;
        stats.pending += totals.due;
        stats.due += totals.due;
        stats.retrying += totals.retrying;
        stats.postponed += totals.postponed;
        stats.held += totals.held;
        stats.paused += totals.paused;
        stats.quarantined += totals.quarantined;
        stats.oldest_due_ms = stats
            .oldest_due_ms
            .max(totals.oldest_due.and_then(|age| age.as_millis().try_into().ok()));
        Ok(stats)
    }
}

#[async_trait]
impl OutboxAdmin for WithDeliveries<dyn OutboxAdmin> {
    async fn migrate(&self) -> Result<Schema> {
        self.outbox.migrate().await
    }

    async fn schema(&self) -> Result<Schema> {
        self.outbox.schema().await
    }

    async fn send_all(&self, messages: &[Message]) -> Result<()> {
        self.outbox.send_all(messages).await
    }

    async fn activity(&self) -> Result<Activity> {
        self.outbox.activity().await
    }

    async fn relay_stats(&self) -> Result<Stats> {
        self.outbox.relay_stats().await
    }

    async fn stats(&self) -> Result<Stats> {
        self.add_to(self.outbox.stats().await?, u32::MAX).await
    }

    async fn stats_up_to(&self, count_max: u32) -> Result<Stats> {
        self.add_to(self.outbox.stats_up_to(count_max).await?, count_max).await
    }

    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let (mut found, view) = (self.outbox.find(id, source).await?, self.view().await?);
        for status in view.find(id, source).await?.iter().map(|row| view.listed(row).status) {
            // A delivery of 0.1.3 was a copy in the outbox, which still reports the copy as gone.
            found.retain(|other| other.source != status.source || other.seq > Some(SEQ_OFFSET));
            found.push(status);
        }
        Ok(found)
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let mut all = self.outbox.quarantined(after_seq, rows_max).await?;
        let left = rows_max.saturating_sub(all.len().try_into().unwrap_or(u32::MAX));
        all.extend(
            self.view().await?.quarantined(after_seq.saturating_sub(SEQ_OFFSET), left).await?,
        );
        Ok(all)
    }

    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>> {
        let (mut all, more) =
            (self.outbox.holders(rows_max).await?, self.view().await?.holders().await?);
        if !more.is_empty() {
            all.extend(more);
            all.sort_by_key(|holder| std::cmp::Reverse(holder.holds));
            all.truncate(rows_max as usize);
        }
        Ok(all)
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        let so_far = self.outbox.requeue(which).await?;
        action::repair(&self.view().await?, MessageAction::Retry, which, so_far).await
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        undelivered::discard(&*self.outbox, &*self.deliveries, which).await?;
        let so_far = self.outbox.discard(which).await?;
        action::repair(&self.view().await?, MessageAction::Discard, which, so_far).await
    }

    async fn try_act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
    ) -> Result<ActionResult> {
        // The outbox does not know a delivery's seq, and reports it as gone. `action::act` corrects that.
        let so_far = undelivered::act(&*self.outbox, &*self.deliveries, action, messages).await?;
        if messages.iter().all(|one| one.seq <= SEQ_OFFSET) {
            return Ok(so_far);
        }
        action::act(&self.view().await?, action, messages, so_far).await
    }

    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        // A cursor above the offset points into the deliveries. `i64::MAX` is the exception, because the
        // outbox uses that seq to skip a range of its own.
        if (SEQ_OFFSET..i64::MAX).contains(&filter.after) || selects_only_deliveries(filter) {
            return self.view().await?.browse(filter, Vec::new()).await;
        }
        let (page, mut from_start) = (self.outbox.browse(filter).await?, filter.clone());
        if page.next.is_some() {
            return Ok(page);
        }
        from_start.after = 0;
        self.view().await?.browse(&from_start, page.messages).await
    }

    async fn count_messages(&self, filter: &MessageFilter) -> Result<MessageCounts> {
        let so_far = match selects_only_deliveries(filter) {
            true => MessageCounts::default(),
            false => self.outbox.count_messages(filter).await?,
        };
        self.view().await?.count(filter, so_far).await
    }

    async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        match self.outbox.details(seq).await? {
            None if seq > SEQ_OFFSET => self.view().await?.details(seq - SEQ_OFFSET).await,
            details => Ok(details),
        }
    }

    async fn quarantine_groups(&self, count_max: u32) -> Result<Vec<QuarantineGroup>> {
        let mut groups = self.outbox.quarantine_groups(count_max).await?;
        for count in self.deliveries.count(count_max).await? {
            let (Some(reason), first_seq) = (count.reason, count.first_seq + SEQ_OFFSET) else {
                continue;
            };
            match groups.iter_mut().find(|group| group.reason == reason) {
                Some(group) => {
                    group.messages += count.deliveries;
                    group.held += count.behind;
                    group.first_seq = group.first_seq.min(first_seq);
                }
                None => groups.push(QuarantineGroup::new(
                    reason,
                    count.deliveries,
                    count.behind,
                    first_seq,
                )),
            }
        }
        groups.sort_by(|one, other| one.reason.cmp(&other.reason));
        Ok(groups)
    }
}

impl WithDeliveries<dyn PauseAdmin> {
    async fn add_to(
        &self,
        mut pauses: Vec<PauseStatus>,
        count_max: u32,
    ) -> Result<Vec<PauseStatus>> {
        let counts =
            if pauses.is_empty() { Vec::new() } else { self.deliveries.count(count_max).await? };
        for count in counts.iter().filter(|count| count.state == DeliveryState::Parked) {
            let scope = Queue::parse(&count.queue).pause().cloned();
            if let Some(pause) =
                pauses.iter_mut().find(|one| PauseScope::parse(one.kind, &one.name) == scope)
            {
                pause.parked += count.deliveries;
                pause.held += count.behind;
            }
        }
        Ok(pauses)
    }
}

#[async_trait]
impl PauseAdmin for WithDeliveries<dyn PauseAdmin> {
    async fn pause(&self, scope: &PauseScope, reason: &str) -> Result<bool> {
        self.outbox.pause(scope, reason).await
    }

    async fn resume(&self, scope: Option<&PauseScope>) -> Result<u64> {
        self.outbox.resume(scope).await
    }

    async fn pauses(&self) -> Result<Vec<PauseStatus>> {
        self.add_to(self.outbox.pauses().await?, u32::MAX).await
    }

    async fn pauses_up_to(&self, count_max: u32) -> Result<Vec<PauseStatus>> {
        self.add_to(self.outbox.pauses_up_to(count_max).await?, count_max).await
    }
}

#[async_trait]
impl TailAdmin for WithDeliveries<dyn TailAdmin> {
    async fn recent(&self, rows_max: u32) -> Result<Vec<MessageStatus>> {
        self.outbox.recent(rows_max).await
    }

    async fn bodies(&self, seqs: &[i64], bytes_max: u32) -> Result<Vec<(i64, Bytes)>> {
        let (mut bodies, seqs) =
            (self.outbox.bodies(seqs, bytes_max).await?, view::own_seqs(seqs.iter().copied()));
        if !seqs.is_empty() {
            let filter = DeliveryFilter {
                seqs,
                content_bytes: bytes_max,
                ..DeliveryFilter::first(u32::MAX)
            };
            bodies.extend(
                self.deliveries
                    .list(&filter)
                    .await?
                    .into_iter()
                    .map(|row| (row.seq + SEQ_OFFSET, row.body)),
            );
        }
        Ok(bodies)
    }
}
