//! Classifies HTTP response statuses.

use std::time::Duration;

use hyper::StatusCode;
use sendoff_core::PublishError;
use sendoff_core::publisher::{PublishClass, parse_retry_after};
use sendoff_core::time::Timestamp;

/// The delay after a 429 that requests none.
const DEFAULT_WAIT: Duration = Duration::from_secs(1);
/// The delay after a 425 that requests none.
const POSTPONE_DEFAULT: Duration = Duration::from_secs(10);

/// What a response status means for the publish.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    /// The receiver accepted the message.
    Done,
    /// A redirect. The caller decides whether to follow it.
    Moved,
    /// This message failed, or the receiver is throttling.
    Refused(PublishError),
    /// The failure, such as a wrong URL or credentials, appears to affect every message.
    TargetFailure(String),
}

/// Classifies a status and an optional `Retry-After`. The rest of the response stays out of the
/// error text, because it may quote the message.
pub(super) fn read(
    status: StatusCode,
    retry_after: Option<&str>,
    shown: &str,
    now: Timestamp,
) -> Disposition {
    let asked = retry_after.and_then(|text| parse_retry_after(text, now));
    let throttled = |wait: Duration| {
        let class = PublishClass::Throttled { wait };
        let detail = format!("{shown} answered {}; retrying after {wait:?}", named(status));
        Disposition::Refused(PublishError::new(class, detail))
    };
    let target_failure = |next: &str| {
        Disposition::TargetFailure(format!("{shown} answered {}: {next}", named(status)))
    };
    let failed = || {
        let detail = format!("{shown} answered {}: check the receiver's log", named(status));
        Disposition::Refused(PublishError::failed(detail))
    };
    match status.as_u16() {
        200..=299 => Disposition::Done,
        301..=303 | 307 | 308 => Disposition::Moved,
        300..=399 => target_failure("unexpected response to a POST; correct the address"),
        // Most receivers answer a bad signature with 400.
        400 => target_failure(
            "check the secret and the content type, or the message if others are accepted",
        ),
        407 => target_failure("correct the proxy's user and password"),
        401 => {
            target_failure("correct the secret, the token, or the user and password in the address")
        }
        403 => target_failure("give this sender access, or correct the address"),
        404 | 405 | 421 => target_failure("correct the address"),
        426 => target_failure("the receiver does not accept HTTP/1.1; correct the address"),
        // From nginx.
        495 | 496 => target_failure("check the client certificate"),
        408 => failed(),
        425 => postponed(asked.unwrap_or(POSTPONE_DEFAULT), shown),
        429 => throttled(asked.unwrap_or(DEFAULT_WAIT)),
        410 => target_failure(
            "the endpoint no longer exists; pause or remove the target, or correct its address",
        ),
        413 => Disposition::Refused(PublishError::too_large(format!(
            "{shown} answered {}: make the message smaller, or raise the receiver's size limit, \
             then requeue",
            named(status)
        ))),
        _ if status.is_client_error() => Disposition::Refused(PublishError::permanent(format!(
            "{shown} answered {}: the message was rejected; fix it or the receiver, then requeue \
             or discard",
            named(status)
        ))),
        502 | 504 | 520..=524 => Disposition::Refused(PublishError::new(
            PublishClass::Lost,
            format!(
                "a gateway in front of {shown} answered {}; it is unknown whether the message \
                 arrived",
                named(status)
            ),
        )),
        503 => match asked {
            Some(wait) => throttled(wait),
            None => target_failure("the receiver is temporarily unavailable"),
        },
        _ => failed(),
    }
}

/// Unlike a 429, a 425 delays only its own message and key.
fn postponed(wait: Duration, shown: &str) -> Disposition {
    let wait = wait.max(DEFAULT_WAIT);
    let detail =
        format!("{shown} answered {}; retrying after {wait:?}", named(StatusCode::TOO_EARLY));
    Disposition::Refused(PublishError::new(PublishClass::Postponed { wait }, detail))
}

/// Formats a status with its standard reason phrase, never the receiver's.
pub(super) fn named(status: StatusCode) -> String {
    match status.canonical_reason() {
        Some(reason) => format!("{} {reason}", status.as_u16()),
        None => status.as_u16().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use sendoff_core::publisher::PublishClass;
    use sendoff_core::time::{Clock, Timestamp};

    use super::{Disposition, read};

    fn now() -> Timestamp {
        // 2030-01-01T00:00:00Z.
        Clock::manual().now()
    }

    #[test]
    fn every_status_has_its_class() {
        let class = |status: u16, retry_after: Option<&str>| match read(
            StatusCode::from_u16(status).unwrap(),
            retry_after,
            "https://h/",
            now(),
        ) {
            Disposition::Done => "done".to_owned(),
            Disposition::Moved => "moved".to_owned(),
            Disposition::TargetFailure(detail) => {
                assert!(detail.contains(&status.to_string()), "{detail}");
                "everything".to_owned()
            }
            Disposition::Refused(error) => {
                assert!(error.detail().contains(&status.to_string()), "{error}");
                match error.class() {
                    PublishClass::Throttled { wait } => format!("wait {}", wait.as_secs()),
                    class => format!("{class:?}").to_lowercase(),
                }
            }
        };
        for status in 100..=999_u16 {
            let expected = match status {
                200..=299 => "done",
                413 => "toolarge",
                301..=303 | 307 | 308 => "moved",
                300..=401 | 403 | 404 | 405 | 407 | 410 | 421 | 426 | 495 | 496 | 503 => {
                    "everything"
                }
                429 => "wait 1",
                408 => "failed",
                425 => "postponed { wait: 10s }",
                402..=499 => "permanent",
                502 | 504 | 520..=524 => "lost",
                _ => "failed",
            };
            assert_eq!(class(status, None), expected, "{status}");
        }
        assert_eq!(class(425, Some("7")), "postponed { wait: 7s }");
        assert_eq!(class(429, Some("7")), "wait 7");
        assert_eq!(class(503, Some("7")), "wait 7");
        assert_eq!(class(503, Some("soon")), "everything");
        assert_eq!(class(500, Some("7")), "failed");
    }
}
