//! The confirmation of a change to messages, and its result.

use maud::{Markup, html};

use crate::console::context::{Context, with};
use crate::console::filter::Filter;
use crate::console::rows::{Button, entry, filter_link};
use crate::console::widgets::{banner, name, table};
use crate::operations::display::{counted, grouped, qualified};

pub(super) struct Row {
    pub(super) id: String,
    pub(super) source: String,
    pub(super) topic: String,
    pub(super) key: Option<String>,
    pub(super) error: Option<String>,
    /// Its state in a confirmation, and its outcome in a result.
    pub(super) status: Markup,
}

/// What a change would do.
pub(super) struct Proposal {
    /// The positions of the messages that it applies to.
    pub(super) picked: Vec<String>,
    /// Sentences on its effect.
    pub(super) notes: Vec<String>,
    pub(super) rows: Vec<Row>,
}

/// What a change did.
pub(super) struct Report {
    /// Such as "Discarded".
    pub(super) verb: String,
    pub(super) changed: u64,
    pub(super) confirmed: u64,
    pub(super) notes: Vec<String>,
    pub(super) rows: Vec<Row>,
    /// The positions of the messages that were in flight.
    pub(super) again: Vec<String>,
}

impl Proposal {
    pub(super) fn render(
        &self,
        context: &Context,
        button: Button,
        filter: &Filter,
        back: &str,
    ) -> Markup {
        let label = format!("{} {}", button.verb, counted(self.picked.len() as u64, "message"));
        let class = if button.deletes() { "primary danger" } else { "primary" };
        let conditions = filter.conditions();
        html! {
            section.card.confirm {
                h2 #question { @if self.picked.is_empty() { "Nothing to " (button.action) } @else { (label) "?" } }
                @if !conditions.is_empty() {
                    p.subject { @for (condition, value) in conditions { span { span.muted { (condition) } " " (name(&qualified(value))) } } }
                }
                @if !self.picked.is_empty() || !self.rows.is_empty() {
                    p { (self.notes.join(" ")) }
                } @else {
                    p { "No waiting message matches any more." }
                }
                div.actions {
                    a.button #back href=(back) autofocus { "Go back" }
                    @if !self.picked.is_empty() {
                        (form(context, &context.here_without(&[]), &self.picked, class, &label))
                    }
                }
                @if !self.rows.is_empty() {
                    div.rows { (rows(context, "State", &self.rows, self.picked.len() as u64)) }
                }
            }
        }
    }
}

impl Report {
    pub(super) fn render(&self, context: &Context, back: &str) -> Markup {
        let all = counted(self.confirmed, "message");
        let (tone, title) = if self.changed == self.confirmed {
            ("good", format!("{} {all}", self.verb))
        } else {
            ("warn", format!("{} {} of {all}", self.verb, grouped(self.changed)))
        };
        // Without the filter, because a message that was in flight is postponed now.
        let path = back.strip_prefix(&context.base).unwrap_or_default();
        let again = with(&context.url(context.path(), &[]), "back", path);
        let actions = html! {
            @if !self.again.is_empty() { (form(context, &again, &self.again, "primary", "Try again")) }
            a.button #back href=(back) autofocus { "Go back" }
        };
        html! {
            div role="status" { (banner(tone, &title, &html! { (self.notes.join(" ")) }, &actions)) }
            @if !self.rows.is_empty() { section.card { (rows(context, "Result", &self.rows, self.confirmed)) } }
        }
    }
}

pub(in crate::console) fn form(
    context: &Context,
    url: &str,
    picked: &[String],
    class: &str,
    label: &str,
) -> Markup {
    html! {
        form method="post" action=(url) {
            input type="hidden" name="csrf" value=(context.csrf_token());
            input type="hidden" name="picked" value=(picked.join(" "));
            button class=(class) { (label) }
        }
    }
}

fn rows(context: &Context, status: &str, rows: &[Row], total: u64) -> Markup {
    let cells = rows.iter().map(|row| {
        [
            entry(context, None, (&row.id, &row.source), row.error.as_deref()),
            row.status.clone(),
            filter_link(context, "topic", Some(&row.topic)),
            filter_link(context, "key", row.key.as_deref()),
        ]
    });
    html! {
        (table(["Message", status, "Topic", "Key"], cells, html! {}))
        @if let others @ 1.. = total.saturating_sub(rows.len() as u64) {
            footer.pager { span.muted { "And " (counted(others, "other message")) "." } }
        }
    }
}
