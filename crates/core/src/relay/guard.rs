//! Calls a publisher so that a panic fails one message and not the relay.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures_util::FutureExt;

use crate::message::Message;
use crate::publisher::{PublishError, Publisher, PublisherLimits};

pub(super) fn panicked() -> PublishError {
    PublishError::failed("the publisher panicked")
}

pub(super) fn limits(publisher: &dyn Publisher) -> Option<PublisherLimits> {
    catch_unwind(AssertUnwindSafe(|| publisher.limits())).ok()
}

/// Whether the target can ever accept the message. Only a panic is worth a retry.
pub(super) fn check(publisher: &dyn Publisher, message: &Message) -> Result<(), PublishError> {
    let (size, max) = (message.body().len(), limits(publisher).unwrap_or_default().body_bytes_max);
    if size > max {
        let error = format!("the body has {size} bytes, the target's limit is {max}");
        return Err(PublishError::too_large(error));
    }
    match catch_unwind(AssertUnwindSafe(|| publisher.check(message))) {
        Ok(Err(error)) if error.quarantine_reason().is_none() => {
            Err(PublishError::permanent(error.detail()).caused_by(error))
        }
        Ok(result) => result,
        Err(_) => Err(panicked()),
    }
}

pub(super) async fn publish(
    call: impl Future<Output = Result<(), PublishError>>,
) -> Result<(), PublishError> {
    AssertUnwindSafe(call).catch_unwind().await.unwrap_or_else(|_| Err(panicked()))
}

/// Keeps the client from sending buffered data after its publish has timed out.
pub(super) async fn reset(publisher: &dyn Publisher, timeout: Duration) {
    let reset = AssertUnwindSafe(async { publisher.reset().await }).catch_unwind();
    let trouble = match tokio::time::timeout(timeout, reset).await {
        Ok(Ok(())) => return,
        Ok(Err(_)) => "it panicked",
        Err(_) => "it took too long",
    };
    tracing::warn!(trouble, "failed to reset the target's connection");
}
