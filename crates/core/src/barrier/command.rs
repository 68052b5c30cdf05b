//! What all stores share when they apply a [`BatchCommand`].

use std::collections::BTreeMap;
use std::time::Duration;

use super::Answer;
use super::answer::{Ack, AckBatch};
use super::json::Json;
use super::name::{BarrierId, MemberName};
use super::outcome::Outcome;
use super::refusal::RefusalCode;
use crate::error::Result;
use crate::message::Message;
use crate::publisher::{PublishClass, PublishError};
use crate::store::delivery::{BatchAction, BatchCommand};

impl BatchCommand {
    /// The channel of a report's acknowledgements.
    pub const CHANNEL: &str = "worker";

    /// Decodes an internal task, unless it is of another kind.
    ///
    /// # Errors
    /// A permanent error if it is malformed.
    pub fn of(task: &Message) -> Result<Option<Self>, PublishError> {
        let command = BatchAction::of(task.topic())
            .map(|action| Self::parse(action, task.key(), task.body()));
        command.transpose().map_err(|error| PublishError::permanent(error.to_string()))
    }

    /// A report's acknowledgements, with the members' results. A message that has given its name to one of
    /// the batch's `children` leaves the success to it.
    ///
    /// # Errors
    /// If a name is invalid.
    pub fn acks(
        &self,
        mut results: BTreeMap<String, String>,
        children: &[String],
    ) -> Result<AckBatch> {
        let ack = |id: &String| {
            let outcome = match (&self.error, results.remove(id)) {
                (Some(error), _) => Outcome::failed().with_error(error),
                (None, None) => Outcome::ok(),
                (None, Some(result)) => Json::parse(result)
                    .ok()
                    .map(|result| Outcome::ok().with_result(result))
                    .filter(|outcome| outcome.encode().is_ok())
                    .unwrap_or_else(|| Outcome::ok().omit_result()),
            };
            Ok(Ack { member: MemberName::new(id)?, outcome })
        };
        let ended = self.members.iter().filter(|id| self.error.is_some() || !children.contains(id));
        let acks = ended.map(ack).collect::<Result<_>>()?;
        Ok(AckBatch::new(BarrierId::new(&self.batch)?, acks).by(Self::CHANNEL))
    }

    /// Decides what the relay does with the command after it was applied.
    ///
    /// # Errors
    /// If it must run again, or needs an operator.
    pub fn conclude(&self, applied: Result<Answer<()>>) -> Result<(), PublishError> {
        let Err(refusal) = applied.map_err(|error| PublishError::failed(error.to_string()))? else {
            return Ok(());
        };
        let detail = format!("{}: {refusal}", refusal.code().as_str());
        match (refusal.code(), self.action) {
            (RefusalCode::Busy, _) => Err(PublishError::new(
                PublishClass::Postponed { wait: Duration::from_millis(200) },
                detail,
            )),
            (RefusalCode::Cancelled, _) => Ok(()),
            (RefusalCode::Conflict, BatchAction::Add | BatchAction::Nest) => {
                tracing::warn!(
                    event = "batch_ended", barrier = self.batch, members = self.members.len(), %refusal,
                    "the batch had finished before these members or this child were added, as an empty one does \
                     at once; create it unsealed, and seal it after the last addition"
                );
                Ok(())
            }
            (RefusalCode::Conflict | RefusalCode::Expired, _)
            | (RefusalCode::NotFound, BatchAction::Report) => {
                tracing::warn!(event = "batch_ended", barrier = self.batch, members = self.members.len(), %refusal, "no barrier waits for these members");
                Ok(())
            }
            _ => Err(PublishError::permanent(detail)),
        }
    }
}
