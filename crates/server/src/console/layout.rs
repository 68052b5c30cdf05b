//! The frame around every page, and the page shown for a failure.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use super::assets;
use super::context::Context;
use super::widgets::{at_least, banner, post_button, prose};
use crate::admin::{Failure, Result};
use crate::operations::COUNT_MAX;
use crate::operations::display::counted;
use crate::operations::sample::INBOX_COUNT_MAX;

/// Path, label, and the icon as an SVG path.
const SECTIONS: [(&str, &str, &str); 9] = [
    ("", "Overview", "M3 12h4l3-8 4 16 3-8h4"),
    ("/subscribers", "Subscribers", "M3 12h6M9 12l5-7h7M9 12h12M9 12l5 7h7"),
    ("/workers", "Workers", "M3 4h18v6H3zM3 14h18v6H3zM7 7v.1M7 17v.1"),
    ("/messages", "Messages", "M3 5h18v14H3zM3 7l9 6 9-6"),
    ("/quarantine", "Quarantine", "M12 4l9 16H3zM12 10v4M12 17v.1"),
    ("/barriers", "Batches", "M3 5h4l6 7-6 7H3M3 12h18M18 9l3 3-3 3"),
    ("/tenants", "Tenants", "M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14"),
    ("/pauses", "Pauses", "M6 5h4v14H6zM14 5h4v14h-4z"),
    ("/doctor", "Doctor", "M9 3h6v6h6v6h-6v6H9v-6H3V9h6z"),
];

pub(super) fn document(base: &str, title: &str, body: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Sendoff" }
                link rel="icon" href=(assets::url(base, "logo.svg"));
                @for name in ["uplot.css", "console.css"] {
                    link rel="stylesheet" href=(assets::url(base, name));
                }
                script defer src=(assets::url(base, "uplot.js")) {}
                @for name in ["console.js", "selection.js", "charts.js"] {
                    script type="module" src=(assets::url(base, name)) {}
                }
            }
            body { (body) }
        }
    }
}

/// Renders a page. The script refreshes the elements marked `data-live`, matching them by id.
pub(super) fn page(context: &Context, title: &str, content: Result<Markup>) -> Response {
    let status = content.as_ref().map_or_else(|failure| failure.code.status_and_title().0, |_| 200);
    let refresh_ms = match context.path() {
        // A count must not change while someone is confirming it.
        path if path.starts_with("/confirm") => None,
        _ if status >= 500 => Some(2_000),
        _ if status >= 400 || !context.parameter("scan").is_empty() => None,
        "/doctor" => None,
        "" if context.service.is_billed => Some(10_000),
        _ => (!context.service.is_billed).then_some(2_000),
    };
    let body = html! {
        a.skip href="#main" { "Skip to content" }
        (sidebar(context))
        main #main tabindex="-1" data-refresh-ms=[refresh_ms] {
            header.top {
                h1 { (title) }
                span.store title="Store" { (context.service.config.address()) }
                button #live type="button" title="Pause or resume live updates" hidden { "Live" }
            }
            p.notice.bad #offline role="alert" hidden {
                "Sendoff is not responding, so this page may be out of date. Retrying…"
            }
            @if let Some(notice) = notice(&context.parameter("done")) {
                p.notice.good role="status" { (notice) }
            }
            div #content { (content.unwrap_or_else(|failure| failed(context, &failure))) }
        }
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, document(&context.base, title, &body)).into_response()
}

fn sidebar(context: &Context) -> Markup {
    let service = &context.service;
    let sample = service.history().last().unwrap_or_default();
    let by_consumers = sample.inbox_quarantined.unwrap_or(0);
    let is_capped =
        sample.quarantined >= COUNT_MAX.into() || by_consumers >= INBOX_COUNT_MAX.into();
    let quarantined = sample.quarantined + by_consumers;
    let current = if context.path() == "/inbox" { "/quarantine" } else { context.path() };
    let applies = |path| match path {
        "/subscribers" | "/workers" => {
            service.store().is_ok_and(|store| store.deliveries().is_ok())
        }
        "/barriers" => service.store().is_ok_and(|store| store.barriers().is_ok()),
        "/pauses" => service.store().is_ok_and(|store| store.pauses().is_ok()),
        #[cfg(feature = "script")]
        "/tenants" => service.config.tenants.is_some(),
        path => path != "/tenants",
    };
    html! {
        aside {
            a.brand href=(context.base) {
                img src=(assets::url(&context.base, "logo.svg")) alt="" width="26" height="26";
                "Sendoff"
            }
            nav aria-label="Sections" {
                @for (path, label, icon) in SECTIONS.into_iter().filter(|section| applies(section.0)) {
                    a href=(context.url(path, &[])) aria-current=[(path == current).then_some("page")] {
                        svg viewBox="0 0 24 24" aria-hidden="true" { path d=(icon) {} }
                        (label)
                        @if path == "/quarantine" {
                            span.count #quarantined data-live {
                                @if quarantined > 0 { (at_least(quarantined, is_capped)) }
                            }
                        }
                    }
                }
            }
            div.user {
                span {
                    strong { (context.user.name) }
                    small { @if context.is_operator() { "Operator" } @else { "Read-only" } }
                }
                (post_button(context, &context.url("/logout", &[]), "", "Log out"))
            }
        }
    }
}

/// The text for `done=ACTION.COUNT`. It never repeats words from the URL.
fn notice(done: &str) -> Option<String> {
    let (action, count) = done.split_once('.')?;
    let (verb, noun) = match action {
        "requeue" | "retry-batch" => ("Requeued", "message"),
        "discard" => ("Discarded", "message"),
        "rerun" => ("Queued", "message"),
        "run-schedule" => ("Queued", "tick"),
        "pause" => ("Added", "pause"),
        "resume" => ("Ended", "pause"),
        "reconcile" => ("The probe found", "acknowledgement"),
        "reopen" => ("Reopened", "member"),
        "exclude" => return Some("Excluded the member.".to_owned()),
        "abort-batch" => return Some("Aborted the batch.".to_owned()),
        "cancel" => return Some("Cancelled the barrier.".to_owned()),
        _ => return None,
    };
    Some(format!("{verb} {}.", counted(count.parse().ok()?, noun)))
}

fn failed(context: &Context, failure: &Failure) -> Markup {
    let (status, title) = failure.code.status_and_title();
    let back = html! { @if status < 500 { a.button href=(context.base) { "Back to overview" } } };
    html! {
        div #failure data-live role="alert" { (banner("bad", title, &prose(&failure.detail), &back)) }
    }
}
