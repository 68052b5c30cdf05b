//! The barrier routes.

mod acks;
mod callback;
mod change;
mod context;
mod create;
mod read;
mod tokens;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;

use crate::auth::{self, Keys};
use crate::openapi::{public, with_problems};
use crate::problem::Code;

pub(crate) use context::{Context, IdParameter, barrier};

pub(crate) fn routes(keys: &Keys) -> OpenApiRouter<Arc<Context>> {
    let private = create::routes()
        .merge(read::routes())
        .merge(acks::routes())
        .merge(change::routes())
        .merge(tokens::routes());
    let private = auth::require(keys, with_problems(private, &[Code::NotFound]));
    let all = private.merge(public(callback::routes()));
    with_problems(all, &[Code::Invalid, Code::Busy, Code::Unavailable, Code::Timeout])
}
