//! Runs the internal tasks of MySQL and SQLite: barrier [commands](super::command), and those of core.

use std::collections::HashSet;
use std::sync::atomic::Ordering::SeqCst;

use sendoff_core::barrier::members::renew_for_task;
use sendoff_core::barrier::{
    Answer, BarrierId, BarrierState, InternalTask, LIVES, Refusal, RefusalCode, Status, TaskKind,
    run_task,
};
use sendoff_core::store::delivery::BatchCommand;
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::{Message, PublishError, Result};

use super::apply::{CommandStore, acknowledge, apply, apply_batch, waiting};
use super::command::{Command, KEY_PREFIX, TOPIC_PREFIX, barrier_of};
use super::rows::PAGE_MAX;
use crate::sql::nested::{self, Nested};
use crate::sql::value::{Fields, Value};

/// Selects the [`Nested`] barriers that expire in a range, unless none is a child of the ancestor.
/// The parameters are the ancestor's deadline, the tenant, the range twice, and the ancestor's id.
macro_rules! select_nested {
    ($join:literal, $by_expiry:literal, $is_current:literal) => {
        concat!(
            "SELECT c.id, c.parent_id, c.incarnation, c.epoch, c.state <> 'open',
                    c.on_deadline = 'continue' AND coalesce(c.deadline_at <= ?, 0)
               FROM sendoff_barrier c ",
            $by_expiry,
            $join,
            " sendoff_barrier p ON p.tenant = c.tenant AND p.id = c.parent_id AND ",
            $is_current,
            $join,
            " sendoff_barrier_member m ON m.barrier = p.no AND m.name = c.parent_member
              WHERE c.tenant = ? AND c.expires_at BETWEEN ? AND ?
                AND p.state = 'open' AND m.resolved_at IS NULL
                AND EXISTS (SELECT 1 FROM sendoff_barrier ",
            $by_expiry,
            " WHERE expires_at BETWEEN ? AND ? AND parent_id = ?)
              ORDER BY c.no"
        )
    };
}
pub(crate) use select_nested;

/// Implements [`sendoff_core::store::OutboxStore::attend`].
pub(crate) async fn run(store: &impl CommandStore, message: &Message) -> Result<(), PublishError> {
    let retry = |error: sendoff_core::Error| PublishError::failed(error.to_string());
    renew_for_task(store.members(), message).await?;
    if !message.topic().starts_with(TOPIC_PREFIX) {
        if let Ok(task) = InternalTask::parse(message.body())
            && task.act == TaskKind::Deadline
            && let Ok(id) = task.id()
            && let Some(status) = store.barrier_status(&id).await.map_err(retry)?
            && let (BarrierState::Open, Some(deadline)) = (status.state, status.deadline_at)
        {
            if task.tenant.is_empty() {
                let applied = apply_before_deadline(store, &id, last_timely(store, deadline))
                    .await
                    .map_err(retry)?;
                applied.map_err(|refusal| rejected(&refusal))?;
            }
            if !report_nested(store, &id, &status, deadline).await.map_err(retry)? {
                return Err(task.postponed("waits for nested barriers"));
            }
        }
        return run_task(store, message).await;
    }
    if let Some(command) = BatchCommand::of(message)? {
        return command.conclude(apply_batch(store, &command).await);
    }
    let id = barrier_of(message.key()).map_err(|refusal| rejected(&refusal))?;
    let command = Command::parse(&id, message.topic(), message.body());
    match apply(store, &id, command.map_err(|refusal| rejected(&refusal))?).await.map_err(retry)? {
        Ok(()) => Ok(()),
        // Work that was under way during a cancellation is routine, and needs no operator.
        Err(refusal) if refusal.code() == RefusalCode::Cancelled => {
            tracing::info!(barrier = %id, topic = message.topic(), "ignored a command for a cancelled barrier");
            Ok(())
        }
        Err(refusal) => Err(rejected(&refusal)),
    }
}

/// Quarantines a refused command, unless the barrier was only busy.
fn rejected(refusal: &Refusal) -> PublishError {
    let detail = format!("{}: {refusal}", refusal.code().as_str());
    match refusal.code() {
        RefusalCode::Busy => PublishError::failed(detail),
        _ => PublishError::permanent(detail),
    }
}

/// A subscriber that was behind acknowledges a timely message after the deadline.
fn last_timely(store: &impl CommandStore, deadline: Timestamp) -> Timestamp {
    if store.members().has_subscribers.load(SeqCst) {
        deadline.max(Clock::system().now())
    } else {
        deadline
    }
}

/// Applies the commands that were sent in time, which a relay that is behind has not reached yet.
/// They stay in the outbox, so refusals other than `busy` are reported when their turn comes.
async fn apply_before_deadline(
    store: &impl CommandStore,
    id: &BarrierId,
    deadline: Timestamp,
) -> Result<Answer<()>> {
    let mut after = 0;
    loop {
        let Some((last, commands)) = waiting(store, id, after, deadline, PAGE_MAX).await? else {
            return Ok(Ok(()));
        };
        after = last;
        let mut commands = commands.into_iter().peekable();
        while let Some(command) = commands.next() {
            // Batched, so that a long backlog fits in the task's timeout.
            let applied = if let Command::Ack(ack) = command {
                let mut acks = vec![ack];
                while let Some(Command::Ack(ack)) = commands.next_if(Command::is_ack) {
                    acks.push(ack);
                }
                acknowledge(store, id, acks).await?
            } else {
                apply(store, id, command).await?
            };
            if applied.as_ref().is_err_and(|refusal| refusal.code() == RefusalCode::Busy) {
                return Ok(applied);
            }
        }
    }
}

/// Returns `false` while descendants have commands that were sent in time, or have yet to report.
async fn report_nested(
    store: &impl CommandStore,
    id: &BarrierId,
    status: &Status,
    deadline: Timestamp,
) -> Result<bool> {
    let waiting = descendants(store, id, status, deadline).await?;
    if waiting.is_empty() {
        return Ok(true);
    }
    let sent_by = last_timely(store, deadline);
    if id.tenant().is_empty() {
        if !with_commands(store, &waiting, deadline).await?.is_empty() {
            return Ok(false);
        }
        // These are applied here, because waiting for them might never end.
        for child in with_commands(store, &waiting, sent_by).await? {
            if apply_before_deadline(store, &child, sent_by).await?.is_err() {
                return Ok(false);
            }
        }
    }
    // The last commands may have been applied since the first read.
    nested::report(store, id.tenant(), descendants(store, id, status, deadline).await?).await
}

async fn with_commands(
    store: &impl CommandStore,
    barriers: &[Nested],
    sent_by: Timestamp,
) -> Result<Vec<BarrierId>> {
    let keys = store.command_keys([Value::text(TOPIC_PREFIX), Value::time(sent_by)]).await?;
    let keys: HashSet<_> = keys.into_iter().filter_map(|mut row| row.lossy_text()).collect();
    let has_command = |one: &&Nested| keys.contains(&format!("{KEY_PREFIX}{}", one.id));
    barriers.iter().filter(has_command).map(|one| BarrierId::new(&one.id)).collect()
}

async fn descendants(
    store: &impl CommandStore,
    id: &BarrierId,
    status: &Status,
    deadline: Timestamp,
) -> Result<Vec<Nested>> {
    let to = status.expires_at;
    let from = status.created_at.checked_add(LIVES).map_or(to, |first| first.min(to));
    let [deadline, from, to] = [deadline, from, to].map(Value::time);
    let [tenant, ancestor] = [id.tenant(), id.id()].map(Value::text);
    let rows =
        store.nested([deadline, tenant, from.clone(), to.clone(), from, to, ancestor]).await?;
    let read = |mut row: Fields| {
        Ok(Nested {
            id: row.text()?,
            parent: row.text()?,
            incarnation: row.text()?,
            epoch: u32::try_from(row.integer()?).unwrap_or(u32::MAX),
            has_ended: row.bool()?,
            is_overdue: row.bool()?,
        })
    };
    Ok(nested::descendants(id.id(), rows.into_iter().map(read).collect::<Result<_>>()?))
}
