//! The consumer's step: one HTTP request, and no database transaction.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use sendoff::consumer::{Handled, HandlerError, Step, StepError};
use sendoff::inbox::ConsumerName;
use sendoff::{Message, Publisher};

use super::blame::{Blame, Fault};

#[derive(Debug)]
pub(super) struct Post {
    webhook: Arc<dyn Publisher>,
    blame: Mutex<Blame>,
}

impl Post {
    pub(super) fn new(webhook: Arc<dyn Publisher>) -> Self {
        Self { webhook, blame: Mutex::default() }
    }

    fn blame(&self) -> MutexGuard<'_, Blame> {
        self.blame.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Step for Post {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        let (id, started) = (message.dedup_id(), self.blame().now());
        let Err(error) = self.webhook.publish(message).await else {
            self.blame().accepted(&id, started);
            // Only the application knows whether it was a duplicate.
            return Ok(Handled::First);
        };
        let fault = self.blame().failed(id, &error);
        Err(StepError::Handler(match fault {
            Fault::Permanent => HandlerError::permanent(error),
            Fault::Attempt => HandlerError::retry(error),
            Fault::Outage(pause) => HandlerError::unavailable(error, pause),
        }))
    }
}
