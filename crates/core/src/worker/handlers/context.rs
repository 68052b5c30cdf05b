//! What surrounds a handler in this process: its delivery and the application's hook.

use super::handler::Delivery;
use crate::barrier::late::LATE_ACKS;
use crate::consumer::{HandlerError, Handling};

tokio::task_local! {
    static CURRENT: Option<Delivery>;
}

impl Delivery {
    /// The delivery that this task is handling. A driver's step gets only the message, and finds its attempt here.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }
}

/// Carries the current delivery and spans to another thread, such as a blocking driver's.
pub fn in_context<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let (delivery, span) = (Delivery::current(), tracing::Span::current());
    let late = LATE_ACKS.try_with(Clone::clone).unwrap_or_default();
    #[cfg(feature = "opentelemetry")]
    let context = opentelemetry::Context::current();
    move || {
        let _entered = span.enter();
        #[cfg(feature = "opentelemetry")]
        let _attached = context.attach();
        CURRENT.sync_scope(delivery, || LATE_ACKS.sync_scope(late, work))
    }
}

pub(in crate::worker) async fn run(
    delivery: Delivery,
    handler: Handling<'static>,
) -> Result<(), HandlerError> {
    let work = async {
        match &delivery.around {
            Some(around) => around.0(&delivery, handler).await,
            None => handler.await,
        }
    };
    CURRENT.scope(Some(delivery.clone()), work).await
}
