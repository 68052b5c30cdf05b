//! The store's readiness check, and the reasons for not being ready.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::store::{OutboxAdmin, SchemaState};
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use utoipa::ToSchema;

/// How long a result is cached, so that frequent probes do not load the store.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// The timeout for the check.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why the process is not ready.
#[derive(Debug, Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    /// The relay is waiting for the store, or has stopped.
    Starting,
    /// The last call to the store failed.
    Store,
    /// The schema does not match this version.
    Schema,
    /// The consumer is starting, or its latest calls to the broker or store failed.
    Consumer,
}

/// A cached check that the store responds with a usable schema.
#[derive(Debug)]
pub(super) struct StoreCheck {
    admin: Arc<dyn OutboxAdmin>,
    last: Mutex<Option<(Instant, Result<(), Reason>)>>,
}

impl StoreCheck {
    pub(super) fn of(admin: Arc<dyn OutboxAdmin>) -> Self {
        Self { admin, last: Mutex::new(None) }
    }

    pub(super) async fn ask(&self) -> Result<(), Reason> {
        let mut last = self.last.lock().await;
        if let Some((at, ready)) = *last
            && at.elapsed() < CACHE_TTL
        {
            return ready;
        }
        let ready = match timeout(TIMEOUT, self.admin.schema()).await {
            Ok(Ok(schema)) if matches!(schema.state, SchemaState::Current | SchemaState::Newer) => {
                Ok(())
            }
            Ok(Ok(_)) => Err(Reason::Schema),
            Ok(Err(error)) => {
                tracing::warn!(event = "not_ready", kind = error.kind().as_str(), %error, "not ready");
                Err(Reason::Store)
            }
            Err(_) => Err(Reason::Store),
        };
        *last = Some((Instant::now(), ready));
        ready
    }
}
