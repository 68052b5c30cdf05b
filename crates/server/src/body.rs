//! Request bodies: read within a limit, decoded without blocking the runtime.

use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_LENGTH;
use serde::de::DeserializeOwned;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::json::misread;
use crate::problem::{Code, Problem};

/// Maximum body size for creating a barrier.
pub(crate) const CREATE_BYTES_MAX: usize = 32 << 20;
/// Maximum body size for acknowledgements or a token request.
pub(crate) const ACKS_BYTES_MAX: usize = 8 << 20;
/// Maximum body size for a callback: enough for an outcome with every byte escaped.
pub(crate) const CALLBACK_BYTES_MAX: usize = 64 << 10;
/// The memory budget for all concurrent bodies, in KiB. Further requests wait.
const TOTAL_KIB_MAX: u32 = 96 << 10;
/// Larger bodies are decoded on the blocking thread pool.
const SMALL: usize = 64 << 10;

/// Bounds the total memory used by request bodies.
#[derive(Debug, Clone)]
pub(crate) struct Bodies(Arc<Semaphore>);

/// A body with its share of the memory budget.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) bytes: Bytes,
    _share: Option<OwnedSemaphorePermit>,
}

impl Bodies {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(usize::try_from(TOTAL_KIB_MAX).unwrap_or(usize::MAX))))
    }

    /// Reads a body of at most `limit` bytes.
    pub(crate) async fn read(
        &self,
        headers: &HeaderMap,
        body: Body,
        limit: usize,
    ) -> Result<Held, Problem> {
        let length = headers
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok())
            .and_then(|text| text.parse::<u64>().ok());
        let bound = u64::try_from(limit).unwrap_or(u64::MAX);
        // Without a `Content-Length`, reserve the full limit.
        let length = length.unwrap_or(bound);
        if length > bound {
            return Err(Problem::too_large(limit));
        }
        let kib = u32::try_from(length / 1_024 + 1).unwrap_or(u32::MAX).min(TOTAL_KIB_MAX);
        // The semaphore is never closed.
        let share = Arc::clone(&self.0).acquire_many_owned(kib).await.ok();
        match to_bytes(body, limit).await {
            Ok(bytes) => Ok(Held { bytes, _share: share }),
            Err(error) if is_limit(&error) => Err(Problem::too_large(limit)),
            Err(_) => Err(Problem::new(Code::Invalid, "the request body is incomplete")),
        }
    }
}

fn is_limit(error: &axum::Error) -> bool {
    let mut source: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = source {
        if error.to_string().contains("length limit exceeded") {
            return true;
        }
        source = error.source();
    }
    false
}

impl Held {
    /// Whether the body starts like a JSON array, in UTF-8 or UTF-16.
    pub(crate) fn is_list(&self) -> bool {
        self.bytes.iter().find(|byte| byte.is_ascii_graphic()) == Some(&b'[')
    }

    /// Decodes JSON. `example` is shown in the error.
    pub(crate) async fn json<T: DeserializeOwned + Send + 'static>(
        self,
        example: &'static str,
    ) -> Result<T, Problem> {
        let decode = move |held: &Self| {
            let invalid = |why: String| {
                Problem::new(
                    Code::Invalid,
                    format!("invalid request body: {why}; example: {example}"),
                )
            };
            let text =
                sendoff_core::text::decode(&held.bytes).map_err(|e| invalid(e.to_string()))?;
            serde_json::from_str(&text).map_err(|error| invalid(misread(&error)))
        };
        if self.bytes.len() <= SMALL {
            return decode(&self);
        }
        tokio::task::spawn_blocking(move || decode(&self))
            .await
            .unwrap_or_else(|_| Err(Problem::new(Code::Unavailable, "decoding the body failed")))
    }
}
