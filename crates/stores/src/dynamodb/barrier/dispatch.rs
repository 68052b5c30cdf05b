//! Dispatches an ended barrier's continuation and its task for the parent barrier: takes a timed
//! claim, sends them, and marks them as sent.
//!
//! If a call crashes midway, its claim expires. A later acknowledgement, a redelivery or the host's
//! sweep then resumes. A message is not sent again while its deduplication key exists, but a queue
//! outside the table may receive it twice.

use sendoff_core::barrier::plain::Header as Plain;
use sendoff_core::barrier::{BarrierId, Continuation, InternalTask, TaskKind};
use sendoff_core::{Message, Result};

use super::header::{Header, header_key};
use crate::dynamodb::rows::{Key, Row, micros, text};
use crate::dynamodb::send::LEASE;
use crate::dynamodb::sql;
use crate::dynamodb::store::{DynamoDbStore, later, latest};
use crate::dynamodb::table::Expression;

pub(super) const OPERATION: &str = "sending the continuation of a barrier";
/// The partition of ended barriers whose dispatch is unfinished.
const TO_SEND: &str = "s";

/// The result of a dispatch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::dynamodb) enum Dispatched {
    /// There is nothing left to send.
    Nothing,
    /// This call sent the messages.
    Sent,
    /// Another call holds the claim.
    Busy,
}

/// Builds the row by which the sweep finds an unfinished dispatch.
pub(in crate::dynamodb) fn to_send_row(header: &Header) -> Row {
    let plain = &header.plain;
    Row::at(&to_send_key(header))
        .with("tenant_name", text(plain.id.tenant()))
        .with("barrier_id", text(plain.id.id()))
        .with("ended_us", micros(plain.completed_at.unwrap_or(plain.created_at)))
        .with_ttl(plain.expires_at)
}

/// Each epoch has its own row, so that a late call cannot delete the next epoch's.
fn to_send_key(header: &Header) -> Key {
    let Plain { incarnation, epoch, .. } = &header.plain;
    Key::new(TO_SEND, format!("{incarnation}/{epoch}"))
}

impl DynamoDbStore {
    /// Sends a barrier's unsent messages.
    pub(in crate::dynamodb) async fn dispatch(&self, id: &BarrierId) -> Result<Dispatched> {
        let Some(header) = self.header(id).await?.filter(Header::is_to_be_sent) else {
            return Ok(Dispatched::Nothing);
        };
        let me = uuid::Uuid::now_v7().to_string();
        let (key, now) = (header_key(id), self.now());
        let claim = Expression::with(
            sql::CLAIM,
            vec![(":until", micros(later(now, LEASE))), (":me", text(&me))],
        );
        let mut free = Expression { text: sql::MAY_CLAIM, ..header.if_unchanged() };
        free.values.extend([(":now", micros(now)), (":latest", micros(latest(later(now, LEASE))))]);
        if !self.table.update(OPERATION, &key, &claim, Some(&free)).await? {
            let sent = self.header(id).await?.is_none_or(|header| !header.is_to_be_sent());
            return Ok(if sent { Dispatched::Nothing } else { Dispatched::Busy });
        }
        for message in messages(&header)? {
            self.send_unless_sent(&message).await?;
        }
        let mark = Expression::with(sql::MARK, vec![(":at", micros(self.now()))]);
        let mine = Expression::with(sql::MAY_MARK, vec![(":me", text(&me))]);
        // If the claim expired and was taken over, the new holder marks it instead.
        if self.table.update(OPERATION, &key, &mark, Some(&mine)).await? {
            self.table.delete(OPERATION, &to_send_key(&header)).await?;
        }
        Ok(Dispatched::Sent)
    }

    /// Finishes barriers after the transaction has committed.
    pub(in crate::dynamodb) async fn finish_barriers(&self, barriers: &[BarrierId]) -> Result<()> {
        for id in barriers {
            if self.dispatch(id).await? == Dispatched::Busy {
                // This call has committed. If the other one crashes, the sweep sends it.
                tracing::debug!(barrier = %id, "the continuation is being sent by another call");
            }
        }
        Ok(())
    }

    /// Resumes the dispatches of crashed calls. One that fails does not block the others.
    pub(in crate::dynamodb) async fn sweep_dispatches(&self) -> Result<()> {
        let finish = |row: Row| async move {
            // The call that completed it is most likely about to send it.
            if self.is_left_to_its_process(row.time("ended_us")?) {
                return Ok(());
            }
            let id = BarrierId::of_tenant(row.text("tenant_name")?, row.text("barrier_id")?)?;
            let dispatched = Box::pin(self.dispatch(&id)).await.inspect_err(|error| {
                tracing::warn!(barrier = %id, %error, "could not send the continuation; will retry");
            })?;
            // A call that crashed after marking it as sent left the row behind.
            if dispatched == Dispatched::Nothing {
                self.table.delete(OPERATION, &row.key()?).await?;
            }
            Ok(())
        };
        self.sweep_partition(OPERATION, TO_SEND, None, finish).await
    }
}

fn messages(header: &Header) -> Result<Vec<Message>> {
    let Plain { id, incarnation, epoch, .. } = &header.plain;
    let mut messages = Vec::new();
    if header.plain.parent.is_some() {
        let task = InternalTask {
            tenant: id.tenant().to_owned(),
            barrier: id.id().to_owned(),
            incarnation: incarnation.clone(),
            epoch: *epoch,
            act: TaskKind::Ascend,
        };
        messages.push(task.message(None)?);
    }
    messages.extend(continuation(header)?);
    Ok(messages)
}

/// Returns the continuation of a completed barrier, if it has one.
pub(super) fn continuation(header: &Header) -> Result<Option<Message>> {
    let Plain { id, incarnation, epoch, reason, .. } = &header.plain;
    let topic = header.plain.continue_with.as_ref().filter(|_| header.plain.state.is_complete());
    let Some(topic) = topic else { return Ok(None) };
    let (tenant, barrier) = (id.tenant().to_owned(), id.id().to_owned());
    let continuation = Continuation { tenant, barrier, epoch: *epoch, reason: *reason };
    continuation.message(incarnation, topic, header.continuation_headers.clone()).map(Some)
}
