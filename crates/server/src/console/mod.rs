//! The web console: HTML rendered from the admin service, refreshed by a small script.
//!
//! Templates never use `PreEscaped`, so everything from the store is rendered as text.

mod assets;
mod change;
mod confirm;
mod context;
mod filter;
mod fingerprint;
mod layout;
mod login;
mod pages;
mod pick;
mod rows;
mod widgets;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};

use crate::admin::Service;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Enough for the seqs and states of the largest selection.
const PICKED_BYTES_MAX: usize = 384 << 10;

pub(crate) fn router(service: Arc<Service>) -> Router {
    pages::routes()
        .route("/console/confirm/{action}", get(confirm::ask).post(confirm::apply))
        .route(
            "/console/confirm/{action}/{verb}",
            get(change::ask).post(change::apply).layer(DefaultBodyLimit::max(PICKED_BYTES_MAX)),
        )
        .route("/console/login", get(login::form).post(login::log_in))
        .route("/console/logout", post(login::log_out))
        .route("/console/assets/{name}", get(assets::serve))
        .route_layer(DefaultBodyLimit::max(16 << 10))
        .route_layer(from_fn(protect))
        .with_state(service)
}

async fn protect(request: Request, next: Next) -> Response {
    // This also covers the login form, which has no session to derive a CSRF token from.
    let site = request.headers().get("sec-fetch-site");
    let mut response =
        if !request.method().is_safe() && site.is_some_and(|site| site != "same-origin") {
            (StatusCode::FORBIDDEN, "The console accepts only its own forms.").into_response()
        } else {
            next.run(request).await
        };
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
