//! Exchanges a token or a login link for a session cookie.

use std::sync::Arc;

use axum::Form;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use serde::Deserialize;

use super::context::{Submission, base, cookie_name};
use super::{assets, layout};
use crate::admin::access::{Purpose, SESSION_S};
use crate::admin::{Service, query};

#[derive(Deserialize)]
pub(super) struct Credentials {
    token: String,
}

#[derive(Deserialize)]
struct Destination {
    next: String,
}

pub(super) async fn form(request: Parts) -> Markup {
    page(&base(&request), false)
}

pub(super) async fn log_in(
    State(service): State<Arc<Service>>,
    request: Parts,
    Form(credentials): Form<Credentials>,
) -> Response {
    let (access, token) = (&service.config.access, credentials.token.trim());
    let Some(user) =
        access.authenticate(token.as_bytes()).or_else(|| access.redeem(Purpose::Link, token))
    else {
        return (StatusCode::UNAUTHORIZED, page(&base(&request), true)).into_response();
    };
    // Appended to the console's own path, it cannot lead to another site.
    let next = query::<Destination>(&request.uri).ok().map(|destination| destination.next);
    let next = next
        .filter(|next| next.starts_with('/') && next.bytes().all(|byte| byte.is_ascii_graphic()));
    set_session(&request, &user.issue(Purpose::Session), SESSION_S, &next.unwrap_or_default())
}

pub(super) async fn log_out(request: Parts, _: Submission) -> Response {
    set_session(&request, "", 0, "/login")
}

fn set_session(request: &Parts, session: &str, max_age_s: i64, next: &str) -> Response {
    let is_https = ["origin", "x-forwarded-proto"].into_iter().any(|name| {
        request.headers.get(name).is_some_and(|value| value.as_bytes().starts_with(b"https"))
    });
    let (name, base) = (cookie_name(request), base(request).replace(';', "%3B"));
    let secure = if is_https { "; Secure" } else { "" };
    // Lax lets a link in an alert open the console. No GET changes anything.
    let cookie = format!(
        "{name}={session}; Path={base}; Max-Age={max_age_s}; HttpOnly; SameSite=Lax{secure}"
    );
    ([(SET_COOKIE, cookie)], Redirect::to(&format!("{base}{next}"))).into_response()
}

fn page(base: &str, is_refused: bool) -> Markup {
    let body = html! {
        main.login {
            form.card #login method="post" {
                img src=(assets::url(base, "logo.svg")) alt="" width="40" height="40";
                h1 { "Log in to Sendoff" }
                p.muted { "Use a read-only or operator token." }
                @if is_refused {
                    p.notice.bad role="alert" { "The token is not valid, or the link has expired." }
                }
                label {
                    "Token"
                    input type="password" name="token" autocomplete="current-password" required autofocus;
                }
                button.primary { "Log in" }
            }
        }
    };
    layout::document(base, "Log in", &body)
}
