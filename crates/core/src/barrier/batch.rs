//! Batches: barriers whose members are messages, which a worker resolves as they end.

use super::Answer;
use super::answer::{Change, Changed, Created};
use super::facade::Barriers;
use super::failed::Failed;
use super::late::is_in_handler;
use super::plan::{Plan, PlanBuilder};
use super::port::{BarrierTransaction, BlockingBarrierTransaction};
use super::refusal::{Refusal, RefusalCode};
use crate::message::Message;
use crate::store::delivery::{BATCH_HEADER, BatchAction, BatchCommand};

impl Barriers {
    /// Creates a barrier with a member for each message, named by its id, and sends the messages. A
    /// [`Worker`](crate::Worker) resolves each member when its message ends.
    ///
    /// ```
    /// use sendoff_core::{Outbox, barrier::Barriers, memory::MemoryStore};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let (store, outbox, barriers) = (MemoryStore::new(), Outbox::new("shop"), Barriers::new());
    /// let mut transaction = store.begin();
    /// let plan = barriers.plan("import-17")?.continue_with("import.finished");
    /// let rows = [outbox.message("import.row").id("row-1").build()?];
    /// barriers.fan_out(&mut transaction, plan, &rows).await?;
    /// transaction.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Failed::Refused`] with nothing changed (`conflict` if the id is in use), or the driver's error,
    /// after which you must roll back.
    pub async fn fan_out<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        plan: PlanBuilder,
        messages: &[Message],
    ) -> Result<(), Failed<T::Error>> {
        let plan = with_members(plan, messages).map_err(Failed::Refused)?;
        require_new(&self.create(transaction, &plan).await?)?;
        for part in as_members(plan.id().id(), messages) {
            transaction.append(&part).await.map_err(Failed::Driver)?;
        }
        Ok(())
    }

    /// Sends further members of a batch. Call it in a member's handler, or before the batch is sealed, so
    /// that it cannot finish in between.
    ///
    /// # Errors
    /// As for [`Self::fan_out`].
    pub async fn add<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        id: &str,
        messages: &[Message],
    ) -> Result<(), Failed<T::Error>> {
        let names = Vec::from_iter(messages.iter().map(Message::id));
        let growth = self.growth(id, &names)?;
        let commands =
            commands(BatchAction::Add, id, &names, self.change(transaction, id, &growth).await)?;
        for part in commands.into_iter().chain(as_members(id, messages)) {
            transaction.append(&part).await.map_err(Failed::Driver)?;
        }
        Ok(())
    }

    /// Like [`Self::add`], for a barrier that you have just created. It becomes a child, named by its id.
    ///
    /// # Errors
    /// As for [`Self::fan_out`].
    pub async fn nest<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        parent: &str,
        child: &str,
    ) -> Result<(), Failed<T::Error>> {
        let growth = self.growth(parent, &[child])?;
        let commands = commands(
            BatchAction::Nest,
            parent,
            &[child],
            self.change(transaction, parent, &growth).await,
        )?;
        transaction.append(&commands.unwrap_or_default()).await.map_err(Failed::Driver)
    }

    /// Cancels a batch, and [signals](crate::worker::Delivery::aborted) its running handlers.
    ///
    /// # Errors
    /// As for [`Self::change`].
    pub async fn abort<D, T: BarrierTransaction<D>>(
        &self,
        transaction: &mut T,
        id: &str,
    ) -> Result<Changed, Failed<T::Error>> {
        let command = self.abort_command(id)?;
        let changed = self.change(transaction, id, &Change::Cancel).await?;
        transaction.append(&[command]).await.map(|()| changed).map_err(Failed::Driver)
    }

    /// [`Self::abort`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Self::abort`].
    pub fn abort_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        id: &str,
    ) -> Result<Changed, Failed<T::Error>> {
        let command = self.abort_command(id)?;
        let changed = self.change_blocking(transaction, id, &Change::Cancel)?;
        transaction.append(&[command]).map(|()| changed).map_err(Failed::Driver)
    }

    /// [`Self::fan_out`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Self::fan_out`].
    pub fn fan_out_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        plan: PlanBuilder,
        messages: &[Message],
    ) -> Result<(), Failed<T::Error>> {
        let plan = with_members(plan, messages).map_err(Failed::Refused)?;
        require_new(&self.create_blocking(transaction, &plan)?)?;
        as_members(plan.id().id(), messages)
            .try_for_each(|part| transaction.append(&part))
            .map_err(Failed::Driver)
    }

    /// [`Self::add`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Self::add`].
    pub fn add_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        id: &str,
        messages: &[Message],
    ) -> Result<(), Failed<T::Error>> {
        let names = Vec::from_iter(messages.iter().map(Message::id));
        let grown = self.change_blocking(transaction, id, &self.growth(id, &names)?);
        let mut parts = commands(BatchAction::Add, id, &names, grown)?
            .into_iter()
            .chain(as_members(id, messages));
        parts.try_for_each(|part| transaction.append(&part)).map_err(Failed::Driver)
    }

    /// [`Self::nest`] for blocking drivers.
    ///
    /// # Errors
    /// See [`Self::nest`].
    pub fn nest_blocking<D, T: BlockingBarrierTransaction<D>>(
        &self,
        transaction: &T,
        parent: &str,
        child: &str,
    ) -> Result<(), Failed<T::Error>> {
        let grown = self.change_blocking(transaction, parent, &self.growth(parent, &[child])?);
        let commands = commands(BatchAction::Nest, parent, &[child], grown)?;
        transaction.append(&commands.unwrap_or_default()).map_err(Failed::Driver)
    }

    fn abort_command<E>(&self, id: &str) -> Result<Message, Failed<E>> {
        let invalid = |error| Failed::invalid(&error);
        refuse_tenant(self.id(id).map_err(invalid)?.tenant()).map_err(Failed::Refused)?;
        BatchCommand::new(BatchAction::Abort, id, Vec::new(), None).message().map_err(invalid)
    }

    fn growth<E>(&self, id: &str, names: &[&str]) -> Result<Change, Failed<E>> {
        let id = self.id(id).map_err(|error| Failed::invalid(&error))?;
        refuse_tenant(id.tenant()).and_then(|()| Change::grow("", names)).map_err(Failed::Refused)
    }
}

fn refuse_tenant(tenant: &str) -> Answer<()> {
    tenant
        .is_empty()
        .then_some(())
        .ok_or_else(|| Refusal::new(RefusalCode::Invalid, "a batch cannot have a tenant"))
}

fn with_members(plan: PlanBuilder, messages: &[Message]) -> Answer<Plan> {
    let plan = plan.members(messages.iter().map(Message::id)).build()?;
    refuse_tenant(plan.id().tenant()).map(|()| plan)
}

fn require_new<E>(created: &Created) -> Result<(), Failed<E>> {
    if !created.existing {
        return Ok(());
    }
    Err(Failed::Refused(Refusal::new(
        RefusalCode::Conflict,
        format!("the barrier {} already exists", created.id),
    )))
}

fn as_members(id: &str, messages: &[Message]) -> impl Iterator<Item = Vec<Message>> + Send {
    let member = move |message: &Message| {
        let mut headers = message.headers().clone();
        headers.set(BATCH_HEADER, id);
        message.with_headers(headers)
    };
    messages.chunks(BatchCommand::MEMBERS_MAX).map(move |part| part.iter().map(member).collect())
}

/// An unsealed barrier has grown at once, so that a seal cannot overtake its members. The relay does the rest.
fn commands<E>(
    action: BatchAction,
    id: &str,
    names: &[&str],
    grown: Result<Changed, Failed<E>>,
) -> Result<Option<Vec<Message>>, Failed<E>> {
    use RefusalCode::{Cancelled, Conflict, NotFound};
    match grown {
        Ok(_) if action == BatchAction::Add => return Ok(None),
        // On MySQL and SQLite, a member can run before the command that creates its batch.
        Err(Failed::Refused(refusal)) if refusal.code() == NotFound && is_in_handler() => {}
        Err(error) if !matches!(error.refusal().map(Refusal::code), Some(Conflict | Cancelled)) => {
            return Err(error);
        }
        _ => {}
    }
    let command = |names: &[&str]| {
        BatchCommand::new(action, id, names.iter().map(|&name| name.into()).collect(), None)
            .message()
    };
    let commands = names.chunks(BatchCommand::MEMBERS_MAX).map(command).collect::<Result<_, _>>();
    commands.map(Some).map_err(|error| Failed::invalid(&error))
}
