//! What a response's status means for a request.

use std::time::{Duration, UNIX_EPOCH};

use sendoff_core::PublishError;
use sendoff_core::publisher::PublishClass;
use sendoff_core::time::Clock;

use crate::host::outgoing::HttpResponse;

/// Bounds on the delay that a partner can ask for, in seconds.
const WAIT_S: (u64, u64) = (1, 3_600);

pub(super) fn is_success(status: u16) -> bool {
    (200..=299).contains(&status)
}

/// Classifies a response that is not a success. Only a temporary failure is retried.
pub(super) fn failure(label: &str, response: &HttpResponse) -> PublishError {
    let status = response.status;
    let asked = response.headers.get("retry-after").and_then(|text| retry_after(text));
    let class = match (status, asked) {
        (429 | 503, Some(wait)) => PublishClass::Throttled { wait },
        (429, None) => PublishClass::Throttled { wait: Duration::from_secs(WAIT_S.0) },
        (408 | 425 | 500..=599, _) => PublishClass::Failed,
        (413, _) => PublishClass::TooLarge,
        _ => PublishClass::Permanent,
    };
    let note = if (300..=399).contains(&status) { "; redirects are not followed" } else { "" };
    PublishError::new(class, format!("{label} answered {status}{note}"))
        .with_response(&response.body)
}

/// Classifies the response to a request that has no reply script.
pub(super) fn check(label: &str, response: &HttpResponse) -> Result<(), PublishError> {
    if is_success(response.status) {
        return Ok(());
    }
    let error = failure(label, response);
    Err(match response.status {
        // No script decides here, and these often end with a deployment on the partner's side.
        300..=399 | 401 | 403..=405 | 407 | 421 | 426 => {
            PublishError::failed(error.detail()).with_response(&response.body)
        }
        _ => error,
    })
}

/// Parses seconds or an HTTP date.
fn retry_after(text: &str) -> Option<Duration> {
    let seconds = text.trim().parse::<u64>().ok().or_else(|| {
        let date = httpdate::parse_http_date(text.trim()).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(date.as_secs().saturating_sub(Clock::system().now().as_second().unsigned_abs()))
    })?;
    Some(Duration::from_secs(seconds.clamp(WAIT_S.0, WAIT_S.1)))
}
