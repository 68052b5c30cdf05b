//! What a response's status means for a request.

use std::time::{Duration, UNIX_EPOCH};

use sendoff_core::PublishError;
use sendoff_core::publisher::PublishClass;
use sendoff_core::time::Clock;

use crate::host::outgoing::{Flaw, HttpResponse};

/// Bounds on the delay that a partner can ask for, in seconds.
const WAIT_S: (f64, f64) = (1.0, 3_600.0);

pub(super) fn is_success(status: u16) -> bool {
    (200..=299).contains(&status)
}

/// Classifies a response that is not a success. Only a temporary failure is retried.
pub(super) fn failure(label: &str, response: &HttpResponse) -> PublishError {
    let status = response.status;
    let asked = response.headers.get("retry-after").and_then(|text| retry_after(text));
    let class = match (status, asked) {
        (429 | 503, Some(wait)) => PublishClass::Throttled { wait },
        (429, None) => PublishClass::Throttled { wait: Duration::from_secs_f64(WAIT_S.0) },
        (408 | 425 | 500..=599, _) => PublishClass::Failed,
        (413, _) => PublishClass::TooLarge,
        _ => PublishClass::Permanent,
    };
    let note = if (300..=399).contains(&status) { "; redirects are not followed" } else { "" };
    PublishError::new(class, format!("{label} answered {status}{note}"))
        .with_response(&response.body)
}

/// Classifies a success whose body is incomplete. The partner has acted on the request, so it is
/// retried only if it `is_idempotent`.
pub(super) fn incomplete(label: &str, flaw: Flaw, is_idempotent: bool) -> PublishError {
    let (why, is_temporary) = match flaw {
        Flaw::TooLarge => ("is too large", false),
        Flaw::TimedOut => ("timed out", true),
        Flaw::EndedEarly => ("ended early", true),
        Flaw::Undecodable => {
            ("was dropped: it is encoded, but not as valid gzip or deflate", false)
        }
        Flaw::HidesSecret => ("was dropped: it has a secret that cannot be masked", false),
    };
    let class =
        if is_temporary && is_idempotent { PublishClass::Failed } else { PublishClass::Permanent };
    PublishError::new(class, format!("the body of the response to {label} {why}"))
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

/// Parses seconds, which may have a fraction, or an HTTP date.
fn retry_after(text: &str) -> Option<Duration> {
    let seconds = text.trim().parse::<f64>().ok().filter(|seconds| seconds.is_finite());
    let seconds = seconds.or_else(|| {
        let date = httpdate::parse_http_date(text.trim()).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(date.as_secs_f64() - Clock::system().now().as_duration().as_secs_f64())
    })?;
    Some(Duration::from_secs_f64(seconds.clamp(WAIT_S.0, WAIT_S.1)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn retry_after_is_read_and_bounded() {
        for (text, seconds) in [
            ("4.5", Some(4.5)),
            ("0", Some(1.0)),
            ("1e30", Some(3_600.0)),
            ("Fri, 01 Jan 2100 00:00:00 GMT", Some(3_600.0)),
            ("NaN", None),
        ] {
            assert_eq!(super::retry_after(text).map(|wait| wait.as_secs_f64()), seconds, "{text}");
        }
    }
}
