//! Runs the internal tasks of MySQL and SQLite: barrier [commands](super::command), and those of core.
//!
//! A relay that crashes applies commands again, so a repeat must succeed and change nothing.

use std::collections::HashSet;

use sendoff_core::barrier::{
    Ack, AckBatch, Answer, BarrierAdmin, BarrierId, BarrierState, Change, InternalTask, Member,
    MemberAnswer, Page, Refusal, RefusalCode, TaskKind, Which, run_task,
};
use sendoff_core::{Message, PublishError, Result};

use super::command::{Command, KEY_PREFIX, TOPIC_PREFIX, barrier_of};
use super::rows::PAGE_MAX;
use crate::sql::value::{Fields, Value};

const CHANNEL: &str = "sql";

/// A store whose outbox may hold commands.
pub(crate) trait CommandStore: BarrierAdmin {
    /// Returns the seq, topic and body of rows that are neither quarantined nor delayed, in order.
    /// The parameters are the key, a topic prefix, the seq to start after, the latest creation time
    /// and the page size.
    fn commands(&self, parameters: [Value; 5]) -> impl Future<Output = Result<Vec<Fields>>> + Send;
}

/// Implements [`sendoff_core::store::OutboxStore::attend`].
pub(crate) async fn run(store: &impl CommandStore, message: &Message) -> Result<(), PublishError> {
    let retry = |error: sendoff_core::Error| PublishError::failed(error.to_string());
    if !message.topic().starts_with(TOPIC_PREFIX) {
        if let Ok(task) = InternalTask::parse(message.body())
            && task.act == TaskKind::Deadline
            && task.tenant.is_empty()
            && let Ok(id) = task.id()
        {
            apply_before_deadline(store, &id).await.map_err(retry)?.map_err(|r| rejected(&r))?;
        }
        return run_task(store, message).await;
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

async fn apply(store: &impl BarrierAdmin, id: &BarrierId, command: Command) -> Result<Answer<()>> {
    match command {
        Command::Create(plan) => Ok(store.create_barrier(&plan).await?.map(drop)),
        Command::Ack(ack) => acknowledge(store, id, vec![ack]).await,
        Command::Change(change) => {
            let Err(refusal) = store.change_barrier(id, &change).await? else { return Ok(Ok(())) };
            // A repeat finds the barrier sealed by a later command.
            if let (Change::Grow(members), RefusalCode::Conflict) = (&change, refusal.code())
                && has_all(store, id, members).await?
            {
                return Ok(Ok(()));
            }
            Ok(Err(refusal))
        }
    }
}

/// Returns the first refusal, other than for being late. That is routine with a quorum or a deadline,
/// and the store records it for `barrier why`.
async fn acknowledge(
    store: &impl BarrierAdmin,
    id: &BarrierId,
    acks: Vec<Ack>,
) -> Result<Answer<()>> {
    let acked = store.ack_members(&AckBatch::new(id.clone(), acks).by(CHANNEL)).await?;
    Ok(acked.and_then(|acked| {
        acked.answers.into_iter().try_for_each(|answer| match answer {
            MemberAnswer::Refused(refusal) if refusal.code() != RefusalCode::Conflict => {
                Err(refusal)
            }
            _ => Ok(()),
        })
    }))
}

async fn has_all(store: &impl BarrierAdmin, id: &BarrierId, members: &[Member]) -> Result<bool> {
    let mut unseen: HashSet<_> = members.iter().map(|member| &member.name).collect();
    // Pending first, because those may become resolved or missing meanwhile.
    for which in [Which::Pending, Which::Resolved, Which::Missing] {
        let mut page = Page { id: id.clone(), which, after: None, limit: PAGE_MAX, only: None };
        while let Some(outcomes) = store.barrier_outcomes(&page).await? {
            for outcome in &outcomes.members {
                unseen.remove(&outcome.member);
            }
            page.after = outcomes.next_after;
            if page.after.is_none() || unseen.is_empty() {
                break;
            }
        }
    }
    Ok(unseen.is_empty())
}

/// Applies the commands that were sent in time, which a relay that is behind has not reached yet.
/// They stay in the outbox, so refusals other than `busy` are reported when their turn comes.
async fn apply_before_deadline(store: &impl CommandStore, id: &BarrierId) -> Result<Answer<()>> {
    let status = store.barrier_status(id).await?;
    let open = status.filter(|status| status.state == BarrierState::Open);
    let Some(deadline) = open.and_then(|status| status.deadline_at) else { return Ok(Ok(())) };
    let mut after = 0;
    loop {
        let parameters = [
            Value::Text(format!("{KEY_PREFIX}{}", id.id())),
            Value::text(TOPIC_PREFIX),
            Value::Integer(after),
            Value::time(deadline),
            Value::Integer(PAGE_MAX.into()),
        ];
        let rows = store.commands(parameters).await?;
        if rows.is_empty() {
            return Ok(Ok(()));
        }
        let mut commands = Vec::new();
        for mut row in rows {
            after = row.integer()?;
            let topic = row.lossy_text().unwrap_or_default();
            commands.extend(Command::parse(id, &topic, &row.maybe_bytes().unwrap_or_default()));
        }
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
