//! A lane relay's part in batches whose members go to its targets.

use std::sync::{Arc, Once};

use super::Parts;
use super::policy::Hold;
use crate::barrier::members::publishes::{Context, PublishCheck, Verdict, may_be_member};
use crate::barrier::members::undelivered;
use crate::error::{ErrorKind, Result};
use crate::message::Message;
use crate::store::PublishResult;
use crate::store::delivery::DeliveryStore;

pub(crate) struct Members {
    check: PublishCheck,
    warning: Once,
}

impl Default for Members {
    fn default() -> Self {
        Self { check: PublishCheck::default(), warning: Once::new() }
    }
}

impl Parts {
    fn member_store(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.subscribers.store(&*self.store).or_else(|| self.store.member_store())
    }

    /// Whether a message, or an ordered run, may go to its target.
    pub(super) async fn check_members(&self, seqs: &[i64], messages: &[Arc<Message>]) -> Verdict {
        if !messages.iter().any(|message| may_be_member(message)) {
            return Verdict::Publish;
        }
        let Some(store) = self.member_store() else { return Verdict::Publish };

        let is_strict = self.settings.hold == Hold::All;
        let context = Context { store, subscribers: self.subscribers.get(), is_strict };
        Box::pin(self.members.check.verdict(&context, seqs, messages)).await
    }

    /// Implements [`super::Routes::resolving_members`]. It precedes the settlement, so that a crash cannot lose a report.
    pub(super) async fn resolve_members(&self, results: &[PublishResult]) -> Result<()> {
        let cause = match self.member_store() {
            None => "this store has no batches".to_owned(),
            Some(store) => match undelivered::published(&*store, results, self.subscribers.exist())
                .await
            {
                // Grants by hand may cover only the outbox, and the relay must still settle.
                Err(error) if error.kind() == ErrorKind::Denied && !self.subscribers.exist() => {
                    error.to_string()
                }
                result => return result,
            },
        };
        self.members.warning.call_once(|| warn_unresolved(&cause));
        Ok(())
    }
}

pub(super) fn warn_unresolved(cause: &str) {
    tracing::warn!(
        event = "members_unresolved",
        cause,
        "relay.resolve_members has no effect, so published members wait for acknowledgements"
    );
}
