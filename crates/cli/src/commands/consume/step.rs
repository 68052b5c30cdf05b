//! The consumer's step: one HTTP request, and no database transaction.

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::consumer::{Handled, HandlerError, Step, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Message, Publisher};

#[derive(Debug)]
pub(super) struct Post(pub(super) Arc<dyn Publisher>);

#[async_trait]
impl Step for Post {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        match self.0.publish(message).await {
            // Only the application knows whether it was a duplicate.
            Ok(()) => Ok(Handled::First),
            Err(error) => Err(StepError::Handler(HandlerError::unpublished(error))),
        }
    }
}
