//! Consumer steps in deadpool-postgres 0.14 transactions.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use deadpool_postgres::{Pool, Transaction};
use sendoff_core::consumer::{DeliveryClaim, Handled, HandlerError, Handling, Step, StepError};
use sendoff_core::inbox::{ConsumerName, Inbox};
use sendoff_core::{Error, ErrorKind, Message};

use super::{OPERATION, PROBE, after_probe, failed_tokio_check, outage, sql_state};
use crate::postgres::error::from_driver;
use crate::postgres::schema_name::SchemaName;
use crate::postgres::sql;
use crate::postgres::within::Within;
use crate::sql::step::{Transact, set_isolation};

struct Steps<H> {
    pool: Pool,
    schema: SchemaName,
    handler: H,
}

/// Returns a step that runs on a deadpool-postgres pool. Sends and barrier calls use `schema`.
pub fn steps_by_deadpool<H>(pool: Pool, schema: SchemaName, handler: H) -> Arc<dyn Step>
where
    H: for<'t, 'c> Fn(&'t mut Within<Transaction<'c>>, &'t Message) -> Handling<'t>
        + Send
        + Sync
        + 'static,
{
    Steps { pool, schema, handler }.into_step()
}

impl<H> fmt::Debug for Steps<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").field("by", &"deadpool-postgres").finish_non_exhaustive()
    }
}

#[async_trait]
impl<H> Transact for Steps<H>
where
    H: for<'t, 'c> Fn(&'t mut Within<Transaction<'c>>, &'t Message) -> Handling<'t>
        + Send
        + Sync
        + 'static,
{
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
    ) -> Result<Handled, StepError> {
        let failed = |error| StepError::Store(from_driver(OPERATION, "the pool", error));
        let mut client = self.pool.get().await.map_err(|error| {
            StepError::Store(Error::new(ErrorKind::Unreachable, OPERATION).caused_by(error))
        })?;
        let transaction = client.transaction().await.map_err(failed)?;
        if let Some(statement) = set_isolation(claim) {
            transaction.batch_execute(statement).await.map_err(failed)?;
        }
        let mut transaction = self.schema.on(transaction);
        if !Inbox::admit(&mut transaction, consumer, message).await.map_err(failed)? {
            transaction.into_inner().rollback().await.map_err(failed)?;
            return Ok(Handled::Repeat);
        }
        transaction.batch_execute(&self.schema.sql(sql::BEFORE_HANDLER)).await.map_err(failed)?;
        let apply = async {
            claim.inspect(|claim| claim.begin());
            (self.handler)(&mut transaction, message).await?;
            transaction
                .batch_execute(&super::after_handler(&self.schema, claim))
                .await
                .map_err(failed_tokio_check)
        };
        let applied = match apply.await {
            Ok(()) => transaction.into_inner().commit().await.map_err(HandlerError::from),
            Err(error) => {
                let probe = transaction.batch_execute(PROBE).await.err();
                Err(after_probe(error, sql_state(probe.as_ref())))
            }
        };
        applied.map_err(|error| StepError::of_handler(error, OPERATION, outage))?;
        Ok(Handled::First)
    }
}
