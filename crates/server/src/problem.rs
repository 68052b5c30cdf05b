//! Error responses: RFC 9457 problem documents with a stable code.

use std::fmt;

use axum::Json;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use sendoff_core::barrier::{MemberName, Refusal, RefusalCode};
use sendoff_core::{Error, ErrorKind};
use serde::Serialize;
use utoipa::ToSchema;

use crate::schema;

pub(crate) const CONTENT_TYPE: &str = "application/problem+json";

/// A stable error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(not(feature = "script"), allow(dead_code, reason = "some codes are for scripts only"))]
pub(crate) enum Code {
    Invalid,
    Unauthorized,
    Forbidden,
    NotFound,
    NoCallback,
    NoRoute,
    MethodNotAllowed,
    Conflict,
    Cancelled,
    Expired,
    TooLarge,
    UnknownMember,
    DuplicateName,
    TooMany,
    ScriptFailed,
    Busy,
    Unavailable,
    Timeout,
    CallbacksOff,
    DiskFull,
    ReadOnly,
    CountChanged,
}

impl Code {
    pub(crate) fn status_and_title(self) -> (u16, &'static str) {
        match self {
            Self::Invalid => (400, "Invalid request"),
            Self::Unauthorized => (401, "Missing or invalid token"),
            Self::Forbidden => (403, "Invalid callback token"),
            Self::NotFound => (404, "Not found"),
            Self::ReadOnly => (403, "Read-only token"),
            Self::CountChanged => (409, "More messages than confirmed"),
            Self::NoCallback => (404, "Callback not found"),
            Self::NoRoute => (404, "Route not found"),
            Self::MethodNotAllowed => (405, "Method not allowed"),
            Self::Conflict => (409, "Conflict with the current state"),
            Self::Cancelled => (409, "Barrier cancelled"),
            Self::Expired => (410, "Barrier expired"),
            Self::TooLarge => (413, "Size limit exceeded"),
            Self::UnknownMember => (422, "Unknown member"),
            Self::DuplicateName => (422, "Duplicate member name"),
            Self::TooMany => (429, "Too many concurrent requests"),
            Self::ScriptFailed => (500, "Script failed"),
            Self::Busy => (503, "Conflict with another transaction"),
            Self::Unavailable => (503, "Store unavailable"),
            Self::Timeout => (503, "Request timed out"),
            Self::CallbacksOff => (503, "Callbacks not configured"),
            Self::DiskFull => (507, "Store out of disk space"),
        }
    }
}

impl From<ErrorKind> for Code {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Invalid => Self::Invalid,
            ErrorKind::TooLarge => Self::TooLarge,
            ErrorKind::DiskFull => Self::DiskFull,
            ErrorKind::Conflict => Self::Busy,
            ErrorKind::Timeout => Self::Timeout,
            _ => Self::Unavailable,
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// An RFC 9457 problem document.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Problem {
    r#type: String,
    title: &'static str,
    status: u16,
    pub(crate) detail: String,
    pub(crate) code: Code,
    /// Members with a similar name, if the name was unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = schema::Names)]
    near: Vec<MemberName>,
}

impl Problem {
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        let (status, title) = code.status_and_title();
        let r#type = format!("urn:sendoff:problem:{code}");
        Self { r#type, title, status, detail: detail.into(), code, near: Vec::new() }
    }

    pub(crate) fn too_large(limit_bytes: usize) -> Self {
        Self::new(Code::TooLarge, format!("the body exceeds the limit of {limit_bytes} bytes"))
    }

    /// Drops the similar names, for a caller who may not learn of other members.
    pub(crate) fn without_near(mut self) -> Self {
        if !std::mem::take(&mut self.near).is_empty() {
            // The detail may describe one of them.
            self.detail = "the barrier has no such member".to_owned();
        }
        self
    }
}

/// A handler that returns the `no_route` problem, for [`axum::Router::fallback`].
pub async fn not_found() -> Response {
    Problem::new(Code::NoRoute, "no route matches this URL; openapi.json lists the routes")
        .into_response()
}

/// The `no_route` problem for the console's paths, in a process that has no admin token.
#[doc(hidden)]
pub async fn no_console() -> Response {
    let detail = "the console is off, because this process has no admin token; set \
                  SENDOFF_ADMIN_OPERATOR_TOKENS or SENDOFF_ADMIN_READ_TOKENS to NAME:TOKEN and \
                  restart it, or run `sendoff console`";
    Problem::new(Code::NoRoute, detail).into_response()
}

pub(crate) async fn method_not_allowed(method: Method) -> Problem {
    Problem::new(Code::MethodNotAllowed, format!("this route does not accept {method}"))
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal.code() {
            RefusalCode::UnknownMember => Code::UnknownMember,
            RefusalCode::Expired => Code::Expired,
            RefusalCode::Cancelled => Code::Cancelled,
            RefusalCode::Conflict => Code::Conflict,
            RefusalCode::TooLarge => Code::TooLarge,
            RefusalCode::DuplicateName => Code::DuplicateName,
            RefusalCode::NotFound => Code::NotFound,
            RefusalCode::Busy => Code::Busy,
            _ => Code::Invalid,
        };
        Self { near: refusal.near().to_vec(), ..Self::new(code, refusal.detail()) }
    }
}

impl From<Error> for Problem {
    /// Store errors are logged instead of returned, because they contain addresses.
    fn from(error: Error) -> Self {
        let code = Code::from(error.kind());
        if matches!(code, Code::Invalid | Code::TooLarge) {
            return Self::new(code, error.to_string());
        }
        tracing::error!(kind = error.kind().as_str(), %code, %error, "a request failed");
        let detail = match code {
            Code::Timeout => "the store timed out; the request may have been applied",
            Code::DiskFull => "the store cannot write because its disk is full",
            Code::Busy => "the request conflicted with another transaction; retry it",
            _ => "the store is unavailable; retry the request",
        };
        Self::new(code, detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(&self)).into_response();
        let headers = response.headers_mut();
        let kind = HeaderValue::from_static(CONTENT_TYPE);
        headers.insert(header::CONTENT_TYPE, kind);
        if self.code == Code::Unauthorized {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_has_a_code_of_its_own_in_the_table() {
        for word in [
            "unknown_member",
            "expired",
            "cancelled",
            "conflict",
            "too_large",
            "duplicate_name",
            "not_found",
            "invalid",
            "busy",
        ] {
            let code = RefusalCode::from_word(word).unwrap();
            assert_eq!(Problem::from(Refusal::new(code, "why")).code.to_string(), word);
        }
    }

    #[test]
    fn a_store_that_fails_is_not_described_to_a_client() {
        let error = Error::new(ErrorKind::Unreachable, "connecting").subject("db.internal:5432");
        let problem = Problem::from(error);
        assert_eq!(problem.code, Code::Unavailable);
        assert!(!problem.detail.contains("db.internal"));
    }
}
