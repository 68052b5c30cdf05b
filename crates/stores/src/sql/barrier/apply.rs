//! Applies barrier commands. A relay that crashes applies them again, so a repeat must succeed and
//! change nothing.

use sendoff_core::Result;
use sendoff_core::barrier::{
    Ack, AckBatch, Answer, BarrierAdmin, BarrierId, BarrierState, Change, MemberAnswer, Plan,
    RefusalCode, has_members,
};
use sendoff_core::store::delivery::{BatchAction, BatchCommand};
use sendoff_core::time::Timestamp;

use super::command::{Command, KEY_PREFIX, TOPIC_PREFIX};
use crate::sql::delivery::Deliveries;
use crate::sql::value::{Fields, Value};

const CHANNEL: &str = "sql";

/// A store whose outbox may hold commands.
pub(crate) trait CommandStore: BarrierAdmin {
    fn members(&self) -> &Deliveries;

    /// Commits [`sendoff_core::barrier::plain::extend`].
    fn extend(&self, command: &BatchCommand) -> impl Future<Output = Result<Answer<()>>> + Send;

    /// Commits [`sendoff_core::barrier::plain::report`].
    fn report(
        &self,
        command: &BatchCommand,
        acks: &AckBatch,
    ) -> impl Future<Output = Result<Answer<()>>> + Send;

    /// Returns the seq, topic and body of rows that are neither quarantined nor delayed, in order.
    /// The parameters are the key, a topic prefix, the seq to start after, the latest creation time
    /// and the page size.
    fn commands(&self, parameters: [Value; 5]) -> impl Future<Output = Result<Vec<Fields>>> + Send;

    /// Returns the distinct keys of such rows. The parameters are a topic prefix and the latest
    /// creation time.
    fn command_keys(
        &self,
        parameters: [Value; 2],
    ) -> impl Future<Output = Result<Vec<Fields>>> + Send;

    /// Runs `select_nested!`.
    fn nested(&self, parameters: [Value; 7]) -> impl Future<Output = Result<Vec<Fields>>> + Send;
}

pub(super) async fn apply(
    store: &impl CommandStore,
    id: &BarrierId,
    command: Command,
) -> Result<Answer<()>> {
    match command {
        Command::Create(plan) => create(store, *plan).await,
        Command::Batch(command) => apply_batch(store, &command).await,
        Command::Ack(ack) => acknowledge(store, id, vec![ack]).await,
        Command::Change(change) => {
            let Err(refusal) = store.change_barrier(id, &change).await? else { return Ok(Ok(())) };
            // A repeat finds the barrier sealed by a later command.
            if let (Change::Grow(members), RefusalCode::Conflict) = (&change, refusal.code())
                && has_members(store, id, members).await?
            {
                return Ok(Ok(()));
            }
            Ok(Err(refusal))
        }
    }
}

async fn create(store: &impl BarrierAdmin, plan: Plan) -> Result<Answer<()>> {
    let created = store.create_barrier(&plan).await?;
    // A repeat finds the barrier nested by its parent's command.
    if created.as_ref().is_err_and(|refusal| refusal.code() == RefusalCode::Conflict)
        && let Some(parent) =
            store.barrier_status(plan.id()).await?.and_then(|status| status.parent)
        && let Ok(plan) = plan.into_builder().member_of(parent.id, parent.member).build()
    {
        return Ok(store.create_barrier(&plan).await?.map(drop));
    }
    Ok(created.map(drop))
}

pub(super) async fn apply_batch(
    store: &impl CommandStore,
    command: &BatchCommand,
) -> Result<Answer<()>> {
    let is_busy = |answer: &Answer<()>| {
        answer.as_ref().is_err_and(|refusal| refusal.code() == RefusalCode::Busy)
    };
    if command.action == BatchAction::Report {
        let (results, done) = store.members().results(command).await?;
        let children = store.members().children(command).await?;
        let acks = command.acks(results, &children)?;
        let answer = store.report(command, &acks).await?;
        if command.is_final() && !is_busy(&answer) {
            store.members().forget_results(&command.batch, done).await?;
        }
        return Ok(answer);
    }
    if let (BatchAction::Nest, [child]) = (command.action, &command.members[..]) {
        // Its creation has another key, so it may still be waiting.
        let child = BarrierId::new(child)?;
        if store
            .barrier_status(&child)
            .await?
            .is_none_or(|status| status.state == BarrierState::Expired)
            && let Some((_, commands)) = waiting(store, &child, 0, Timestamp::MAX, 1).await?
            && let Some(Command::Create(plan)) = commands.into_iter().next()
            && let Some(busy) = Some(create(store, *plan).await?).filter(is_busy)
        {
            return Ok(busy);
        }
    }
    store.extend(command).await
}

/// Returns the first refusal, other than for being late. That is routine with a quorum or a deadline,
/// and the store records it for `barrier why`.
pub(super) async fn acknowledge(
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

/// Returns a page of the barrier's commands that were sent by a time, and its last seq.
pub(super) async fn waiting(
    store: &impl CommandStore,
    id: &BarrierId,
    after: i64,
    sent_by: Timestamp,
    rows_max: u32,
) -> Result<Option<(i64, Vec<Command>)>> {
    let parameters = [
        Value::Text(format!("{KEY_PREFIX}{}", id.id())),
        Value::text(TOPIC_PREFIX),
        Value::Integer(after),
        Value::time(sent_by),
        Value::Integer(rows_max.into()),
    ];
    let (mut last, mut commands) = (None, Vec::new());
    for mut row in store.commands(parameters).await? {
        last = Some(row.integer()?);
        let topic = row.lossy_text().unwrap_or_default();
        commands.extend(Command::parse(id, &topic, &row.maybe_bytes().unwrap_or_default()));
    }
    Ok(last.map(|last| (last, commands)))
}
