//! Queued publishes, and where their results go.

use std::sync::Arc;

use sendoff_core::publisher::{Answers, PublishClass, RunResult};
use sendoff_core::{Message, PublishError};
use tokio::sync::oneshot;

/// One command's worth of work. Dropping it unfinished reports an unknown outcome.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) content: Content,
    caller: Option<Caller>,
}

#[derive(Debug)]
pub(super) enum Content {
    One(Arc<Message>),
    Run(Vec<Arc<Message>>),
}

#[derive(Debug)]
pub(super) enum Caller {
    Future(oneshot::Sender<RunResult>),
    Ticket(u64, Arc<dyn Answers>),
}

impl Job {
    pub(super) fn new(content: Content, caller: Caller) -> Self {
        Self { content, caller: Some(caller) }
    }

    pub(super) fn messages(&self) -> &[Arc<Message>] {
        match &self.content {
            Content::One(message) => std::slice::from_ref(message),
            Content::Run(messages) => messages,
        }
    }

    /// Whether it may still be sent: it is unfinished, its caller waits and the lease is valid.
    pub(super) fn may_send(&mut self) -> bool {
        match &self.caller {
            Some(Caller::Future(sender)) => !sender.is_closed(),
            Some(Caller::Ticket(_, answers)) if answers.may_leave() => true,
            Some(Caller::Ticket(ticket, answers)) => {
                answers.not_sent(*ticket);
                self.caller = None;
                false
            }
            None => false,
        }
    }

    /// Reports how many messages were stored, or why the first was not.
    pub(super) fn finish(&mut self, result: Result<usize, PublishError>) {
        match self.caller.take() {
            Some(Caller::Future(sender)) => {
                let failed = |error| RunResult::failed(0, error);
                drop(sender.send(result.map_or_else(failed, RunResult::confirmed)));
            }
            Some(Caller::Ticket(ticket, answers)) => answers.answer(ticket, result.map(drop)),
            None => {}
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if self.caller.is_some() {
            self.finish(Err(interrupted()));
        }
    }
}

pub(super) fn interrupted() -> PublishError {
    PublishError::new(PublishClass::Lost, "the connection was reset before Redis replied")
}
