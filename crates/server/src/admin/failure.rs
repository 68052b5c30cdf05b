//! Why an admin request failed. Unlike other clients, an admin gets the store's own error text.

use axum::extract::Query;
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use sendoff_core::barrier::Refusal;
use sendoff_core::{Error, ErrorKind};
use serde::de::DeserializeOwned;

use crate::problem::{Code, Problem};

pub(crate) type Result<T> = std::result::Result<T, Failure>;

#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) detail: String,
}

impl Failure {
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Code::Invalid, detail)
    }
}

/// Decodes the query string.
pub(crate) fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T> {
    // PostgreSQL rejects a NUL in text, which would look like a failure of the store.
    if uri.query().is_some_and(|query| {
        query.split('&').any(|pair| pair.contains("%00") && !pair.starts_with("member"))
    }) {
        return Err(Failure::invalid("a parameter contains a NUL character"));
    }
    let parsed = Query::try_from_uri(uri).map_err(|why| Failure::invalid(why.body_text()))?;
    Ok(parsed.0)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match error.kind() {
            ErrorKind::NotFound => Code::NotFound,
            kind => Code::from(kind),
        };
        Self::new(code, error.to_string())
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::new(problem.code, problem.detail)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Problem::from(refusal).into()
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        Problem::new(self.code, self.detail).into_response()
    }
}
