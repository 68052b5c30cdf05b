//! One module per section of the console.

mod barriers;
mod charts;
mod consumer;
mod doctor;
mod messages;
mod overview;
mod pauses;
mod search;
mod subscribers;
#[cfg(feature = "script")]
mod tenants;
mod workers;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;

use super::context::Context;
use super::layout;
use crate::admin::Service;

macro_rules! page {
    ($title:literal, $module:ident) => {
        page!(|_| $title.to_owned(), $module)
    };
    ($title:expr, $module:ident) => {
        get(|context: Context| async move {
            // The count in the sidebar, cached. Only the overview fails without it.
            let (content, _) = tokio::join!($module::content(&context), context.service.counts());
            let title: fn(&Context) -> String = $title;
            layout::page(&context, &title(&context), content)
        })
    };
}

pub(super) fn routes() -> Router<Arc<Service>> {
    let overview = page!("Overview", overview);
    let routes = Router::new().route("/console", overview.clone()).route("/console/", overview);
    #[cfg(feature = "script")]
    let routes = routes.route("/console/tenants", page!("Tenants", tenants));
    routes
        .route("/console/search", get(search::redirect))
        .route("/console/subscribers", page!(subscribers::title, subscribers))
        .route("/console/workers", page!("Workers", workers))
        .route("/console/messages", page!("Messages", messages))
        .route("/console/quarantine", page!("Quarantine", messages))
        .route("/console/inbox", page!("Quarantine", messages))
        .route("/console/barriers", page!("Batches and barriers", barriers))
        .route("/console/pauses", page!("Pauses", pauses))
        .route("/console/doctor", page!("Doctor", doctor))
}
