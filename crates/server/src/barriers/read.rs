//! `GET /v1/barriers/{id}` and `GET /v1/barriers/{id}/results`.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use sendoff_core::barrier::{MemberName, Page, Refusal, RefusalCode, Which};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::context::{Context, IdParameter, barrier, location};
use crate::json::StatusWithState;
use crate::openapi::with_problems;
use crate::operations::results::{MemberResult, read};
use crate::problem::{Code, Problem};
use crate::schema;
use crate::url;

/// Maximum members per page.
const PAGE_MAX: u32 = 1_000;

pub(super) fn routes() -> OpenApiRouter<Arc<Context>> {
    with_problems(OpenApiRouter::default().routes(routes!(results)), &[Code::UnknownMember])
        .routes(routes!(status))
}

/// Get a barrier's status
#[utoipa::path(
    get, path = "/v1/barriers/{id}", operation_id = "getBarrier",
    params(IdParameter),
    responses((status = 200, description = "The status", body = schema::Status)),
)]
async fn status(State(api): State<Arc<Context>>, request: Request) -> Result<Response, Problem> {
    let id = barrier(request.uri().path())?;
    let status = api.admin.barrier_status(&id).await?.ok_or_else(|| Refusal::not_found(&id))?;
    Ok(axum::Json(StatusWithState::from(status)).into_response())
}

/// A page of outcomes.
#[derive(Debug, Serialize, ToSchema)]
struct Results {
    id: String,
    #[schema(value_type = Vec<schema::MemberOutcome>, inline)]
    members: Vec<MemberResult>,
    #[schema(value_type = Option<schema::Name>, required)]
    next_after: Option<MemberName>,
    /// The path and query of the next page.
    #[schema(required)]
    next: Option<String>,
}

#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[allow(dead_code, reason = "only described; `page` parses the query, which need not be UTF-8")]
struct PageParameters {
    /// Only members that failed
    failures: Option<bool>,
    /// Only members that were still pending when the barrier closed
    missing: Option<bool>,
    /// Only pending members
    pending: Option<bool>,
    /// Start after this member name, percent-encoded
    after: Option<String>,
    /// Only this member, resolved or not, percent-encoded
    member: Option<String>,
    /// The page size
    #[param(minimum = 1, maximum = 1000, default = 1000)]
    limit: Option<u32>,
}

/// List members and their outcomes, in byte order of their names
#[utoipa::path(
    get, path = "/v1/barriers/{id}/results", operation_id = "getResults",
    params(IdParameter, PageParameters),
    responses((status = 200, description = "One page", body = Results)),
)]
async fn results(State(api): State<Arc<Context>>, request: Request) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let uri = &head.uri;
    let page = page(uri.path(), uri.query().unwrap_or_default())?;
    let outcomes = read(&*api.admin, &page).await?.ok_or_else(|| Refusal::not_found(&page.id))?;
    if let (Some(name), true) = (&page.only, outcomes.members.is_empty()) {
        let detail = format!("the barrier {} has no member {name:?}", page.id);
        return Err(Refusal::new(RefusalCode::UnknownMember, detail).into());
    }
    let next = outcomes.next_after.as_ref().map(|after| {
        let which = match page.which {
            Which::Resolved => "",
            Which::Failed => "failures&",
            Which::Missing => "missing&",
            Which::Pending => "pending&",
        };
        format!(
            "{}/results?{which}limit={}&after={}",
            location(&head, page.id.id()),
            page.limit,
            url::encoded(after.as_bytes())
        )
    });
    let (members, next_after) = (outcomes.members, outcomes.next_after);
    Ok(axum::Json(Results { id: page.id.id().to_owned(), members, next_after, next })
        .into_response())
}

fn page(path: &str, query: &str) -> Result<Page, Problem> {
    let invalid = |detail: String| Problem::new(Code::Invalid, detail);
    let mut page = Page {
        id: barrier(path)?,
        which: Which::Resolved,
        after: None,
        limit: PAGE_MAX,
        only: None,
    };
    for (name, value) in url::parameters(query) {
        let which = match name.as_str() {
            "failures" => Some(Which::Failed),
            "missing" => Some(Which::Missing),
            "pending" => Some(Which::Pending),
            _ => None,
        };
        match (name.as_str(), which) {
            (_, Some(which)) => {
                if url::flag(&name, value.as_deref())? {
                    page.which = which;
                }
            }
            // Clients send an empty value for the first page.
            ("after", None) => {
                page.after = value
                    .filter(|value| !value.is_empty())
                    .map(MemberName::new)
                    .transpose()
                    .map_err(Problem::from)?;
            }
            ("member", None) => {
                let name = value.unwrap_or_default();
                page.only = Some(MemberName::new(name).map_err(Problem::from)?);
            }
            ("limit", None) => {
                page.limit = value
                    .and_then(|value| String::from_utf8(value).ok()?.parse::<u32>().ok())
                    .filter(|limit| (1..=PAGE_MAX).contains(limit))
                    .ok_or_else(|| {
                        invalid(format!("limit must be a number from 1 to {PAGE_MAX}"))
                    })?;
            }
            _ => {
                return Err(invalid(
                    "unknown parameter; use failures, missing, pending, after, limit or member"
                        .to_owned(),
                ));
            }
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_paging_parameters() {
        let read = |query: &str| page("/v1/barriers/b/results", query);
        assert_eq!(read("").unwrap().limit, PAGE_MAX);
        let asked = read("failures&after=a%20b%FF&limit=7").unwrap();
        assert_eq!((asked.which, asked.limit), (Which::Failed, 7));
        assert_eq!(asked.after.unwrap().as_bytes(), b"a b\xff");
        assert_eq!(read("failures=false&after=").unwrap().which, Which::Resolved);
        assert_eq!(read("member=a%20b%FF").unwrap().only.unwrap().as_bytes(), b"a b\xff");
        for bad in [
            "member",
            "member=",
            "limit=0",
            "limit=1001",
            "limit=x",
            "limit",
            "failure",
            "failures=2",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
