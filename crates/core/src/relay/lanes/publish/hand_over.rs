//! Hands over one message that could not join a batch, because it had to be checked first.
//!
//! A publisher that takes batches may do its scheduling only there, as the script host does.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::message::Message;
use crate::publisher::{Answers, PublishBatch, PublishError, Publisher};
use crate::relay::lanes::term::Term;

#[derive(Debug)]
struct Reply {
    /// It has room for the first result, which is the only one that counts.
    result: mpsc::Sender<Option<Result<(), PublishError>>>,
    term: Term,
}

impl Answers for Reply {
    fn may_leave(&self) -> bool {
        !self.result.is_closed() && !self.term.has_ended()
    }

    fn answer(&self, _ticket: u64, result: Result<(), PublishError>) {
        drop(self.result.try_send(Some(result)));
    }

    fn not_sent(&self, _ticket: u64) {
        drop(self.result.try_send(None));
    }
}

/// `None` if the message was not sent. The caller bounds the wait.
pub(super) async fn publish(
    publisher: &dyn Publisher,
    message: &Arc<Message>,
    term: &Term,
) -> Option<Result<(), PublishError>> {
    let (sender, mut result) = mpsc::channel(1);
    // This sender stays open, so a publisher that drops the message times out, as it does in a batch.
    let answers = Arc::new(Reply { result: sender.clone(), term: term.clone() });

    let batch = PublishBatch { messages: vec![(0, Arc::clone(message))], answers };
    if publisher.hand_over(batch).is_err() {
        return Some(publisher.publish(message).await);
    }
    result.recv().await.flatten()
}
