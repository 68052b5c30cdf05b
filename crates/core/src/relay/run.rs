//! Ordered runs for both kinds of relay: their length, their members and the publisher call.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use crate::message::Message;
use crate::publisher::{PublishClass, PublishError, Publisher, RunLimits, RunResult};

/// A shorter run is not worth a broker's extra round trip and bookkeeping.
pub(super) const RUN_MIN: usize = 4;
const RUN_FIRST: usize = 16;

/// A target's current run length. One timeout covers a whole run, so runs start short and grow only
/// while they take less than an eighth of it.
#[derive(Debug)]
pub(crate) struct RunLength(usize);

impl Default for RunLength {
    fn default() -> Self {
        Self(RUN_FIRST)
    }
}

impl RunLength {
    pub(super) fn get(&self) -> usize {
        self.0
    }

    pub(super) fn after_run(
        &mut self,
        len: usize,
        result: &RunResult,
        took: Duration,
        timeout: Duration,
    ) {
        self.0 = if result.error.as_ref().is_some_and(is_unanswered) {
            1
        } else if result.confirmed < len {
            self.0.min(RUN_FIRST)
        } else if took < timeout / 8 {
            self.0.max(len * 2)
        } else {
            len / 2
        };
    }

    /// Re-enables runs after enough quick confirmations.
    pub(super) fn after_confirmation(&mut self, took: Duration, timeout: Duration) {
        if self.0 < RUN_MIN && took < timeout / 8 {
            self.0 += 1;
        }
    }
}

/// How many of `messages`, from the first, form a run; `None` if too few do.
pub(super) fn run_len<'a>(
    publisher: &dyn Publisher,
    messages: impl Iterator<Item = &'a Arc<Message>>,
) -> Option<usize> {
    let count = || {
        let mut messages = messages.peekable();
        let limits: RunLimits = publisher.run_limits(messages.peek()?)?;
        let mut bytes = 0;
        let members = messages.take(limits.messages_max).take_while(|message| {
            bytes += message.size_bytes();
            bytes <= limits.bytes_max && publisher.run_limits(message) == Some(limits)
        });
        Some(members.count()).filter(|len| *len >= RUN_MIN)
    };
    catch_unwind(AssertUnwindSafe(count)).ok()?
}

/// Publishes a run within `timeout`. A result with an error has at least one unconfirmed message.
pub(super) async fn publish_run(
    publisher: &dyn Publisher,
    messages: &[Arc<Message>],
    timeout: Duration,
) -> RunResult {
    let publish = AssertUnwindSafe(async { publisher.publish_run(messages).await }).catch_unwind();
    let lost = |detail| RunResult::failed(0, PublishError::new(PublishClass::Lost, detail));
    match tokio::time::timeout(timeout, publish).await {
        Ok(Ok(result))
            if result.confirmed <= messages.len() - usize::from(result.error.is_some()) =>
        {
            result
        }
        Ok(Ok(_)) => lost("the publisher reported more results than the run has messages"),
        Ok(Err(_)) => lost("the publisher panicked"),
        Err(_) => RunResult::failed(0, timed_out(timeout)),
    }
}

/// Whether no response came, so that the target may have stored the message.
pub(crate) fn is_unanswered(error: &PublishError) -> bool {
    matches!(error.class(), PublishClass::Lost | PublishClass::TimedOut)
}

pub(super) fn timed_out(timeout: Duration) -> PublishError {
    let detail = format!("no response within {timeout:?}; the outcome is unknown");
    PublishError::new(PublishClass::TimedOut, detail)
}
