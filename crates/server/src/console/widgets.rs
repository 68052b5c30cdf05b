//! Pieces of HTML that several pages use. A *tone* is `good`, `warn`, `bad`, `info` or empty.

use maud::{Markup, html};
use sendoff_core::store::Grade;
use sendoff_core::text::escape;
use sendoff_core::time::{Clock, Timestamp};

use super::context::Context;
use crate::operations::display::grouped;
use crate::operations::health::Health;

/// A name from the store, with control characters made visible.
pub(super) fn name(text: &str) -> Markup {
    html! { bdi.name { (escape(text)) } }
}

pub(super) fn or_dash(value: Option<Markup>) -> Markup {
    value.unwrap_or_else(|| html! { span.muted { "–" } })
}

/// One of Sendoff's own messages, in which backticks mark commands.
pub(super) fn prose(text: &str) -> Markup {
    html! {
        @for (index, part) in escape(text).split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

pub(super) fn capitalised(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

pub(super) fn capped(count: u64, max: u32) -> String {
    at_least(count, count >= u64::from(max))
}

pub(super) fn at_least(count: u64, is_capped: bool) -> String {
    format!("{}{}", grouped(count), if is_capped { "+" } else { "" })
}

pub(super) fn time(at: Timestamp) -> Markup {
    let ago_s = Clock::system().now().as_second() - at.as_second();
    let span = match ago_s.unsigned_abs() {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    };
    let exact = format!("{at:.0}");
    html! {
        time datetime=(exact) title=(exact) {
            @if ago_s == 0 { "now" } @else if ago_s < 0 { "in " (span) } @else { (span) " ago" }
        }
    }
}

pub(super) fn tone(grade: Grade) -> &'static str {
    match grade {
        Grade::Ok => "good",
        Grade::Warning => "warn",
        Grade::Failure => "bad",
    }
}

pub(super) fn badge(tone: &str, label: &str) -> Markup {
    html! { span class={ "badge " (tone) } { (label) } }
}

pub(super) fn banner(tone: &str, title: &str, detail: &Markup, actions: &Markup) -> Markup {
    html! {
        div class={ "banner " (tone) } {
            div { h2 { (title) } p { (detail) } }
            div.actions { (actions) }
        }
    }
}

pub(super) fn health_banner(health: &Health, actions: &Markup) -> Markup {
    let detail = html! {
        (prose(&health.detail))
        @if let Some(advice) = &health.advice { @if !health.detail.is_empty() { br; } (prose(advice)) }
    };
    banner(tone(health.grade), &health.summary, &detail, actions)
}

pub(super) fn empty(title: &str, hint: &str) -> Markup {
    html! { div.empty { strong { (title) } p { (prose(hint)) } } }
}

/// A table whose cells repeat their heading, for the stacked layout on phones.
pub(super) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl Iterator<Item = [Markup; N]>,
    if_empty: Markup,
) -> Markup {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return if_empty;
    }
    html! {
        table {
            thead { tr { @for heading in headings { th data-label=(heading) { span { (heading) } } } } }
            tbody {
                @for row in rows {
                    tr { @for (heading, cell) in headings.iter().zip(row) { td data-label=(heading) { (cell) } } }
                }
            }
        }
    }
}

/// Labelled values; those that are `None` are left out.
pub(super) fn facts<const N: usize>(facts: [(&str, Option<Markup>); N]) -> Markup {
    html! {
        dl.facts {
            @for (label, value) in facts {
                @if let Some(value) = value { div { dt { (label) } dd { (value) } } }
            }
        }
    }
}

/// A search field that shows the URL's parameter.
pub(super) fn field(context: &Context, parameter: &str, label: &str, example: &str) -> Markup {
    html! {
        label {
            (label)
            input type="search" name=(parameter) value=(context.parameter(parameter))
                placeholder=[(!example.is_empty()).then_some(example)] autocapitalize="off" spellcheck="false";
        }
    }
}

/// Links to the first page and, with the `cursor` parameter, to the next.
pub(super) fn pager(context: &Context, cursor: &str, next: Option<impl AsRef<[u8]>>) -> Markup {
    let first = context.here_without(&[cursor]);
    html! {
        footer.pager {
            @if !context.bytes(cursor).is_empty() { a.button href=(first) { "First page" } }
            @if let Some(next) = next {
                a.button rel="next" href=(super::context::with(&first, cursor, next)) { "Next page" }
            }
        }
    }
}

/// A link to an action's confirmation, for operators only.
pub(super) fn action(
    context: &Context,
    action: &str,
    label: &str,
    parameters: &[(&str, &str)],
) -> Markup {
    html! {
        @if context.is_operator() {
            a.button.danger[is_irreversible(action)]
                href=(context.url(&format!("/confirm/{action}"), parameters)) { (label) }
        }
    }
}

pub(super) fn is_irreversible(action: &str) -> bool {
    matches!(action, "discard" | "cancel" | "abort-batch")
}

pub(super) fn post_button(context: &Context, url: &str, class: &str, label: &str) -> Markup {
    html! {
        form method="post" action=(url) {
            input type="hidden" name="csrf" value=(context.csrf_token());
            button class=(class) { (label) }
        }
    }
}
