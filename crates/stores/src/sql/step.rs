//! Makes a [`Step`] of each driver's transaction, for consumers and workers alike.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::Message;
use sendoff_core::consumer::{DeliveryClaim, Handled, Isolation, Step, StepError};
use sendoff_core::inbox::ConsumerName;

#[async_trait]
pub(crate) trait Transact: fmt::Debug + Send + Sync + Sized + 'static {
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: Option<&DeliveryClaim>,
    ) -> Result<Handled, StepError>;

    fn into_step(self) -> Arc<dyn Step> {
        Arc::new(Driver(self))
    }
}

#[derive(Debug)]
struct Driver<T>(T);

#[async_trait]
impl<T: Transact> Step for Driver<T> {
    async fn handle(
        &self,
        consumer: &ConsumerName,
        message: &Message,
    ) -> Result<Handled, StepError> {
        self.0.handle(consumer, message, None).await
    }

    async fn handle_claimed(
        &self,
        consumer: &ConsumerName,
        message: &Message,
        claim: &DeliveryClaim,
    ) -> Result<Handled, StepError> {
        self.0.handle(consumer, message, Some(claim)).await
    }
}

/// The statement that gives a handler's transaction the level that its subscriber asks for.
#[cfg_attr(
    not(any(feature = "mysql", feature = "postgres")),
    allow(dead_code, reason = "SQLite has one level")
)]
pub(crate) fn set_isolation(claim: Option<&DeliveryClaim>) -> Option<&'static str> {
    Some(match claim?.isolation? {
        Isolation::ReadCommitted => "SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
        Isolation::RepeatableRead => "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
        _ => "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
    })
}
