//! The search for messages, and one message in detail.

use maud::{Markup, html};
use sendoff_core::store::{ListedMessage, Place};
use sendoff_core::text::escape;

use crate::admin::Result;
use crate::admin::messages::{BODY_BYTES_MAX, Message, MessageQuery, Messages, SCAN_MAX};
use crate::console::context::{Context, with};
use crate::console::widgets::{
    action, badge, capped, empty, facts, field, name, or_dash, pager, prose, table, time,
};
use crate::operations::display::counted;
use crate::problem::Code;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let query: MessageQuery = context.filters()?;
    let results = match context.service.messages(&context.user, query.clone(), false).await {
        // Keep the form: some stores find messages only by id.
        Err(failure) if failure.code == Code::Invalid => {
            html! { section.card { (empty("Search by id", &failure.detail)) } }
        }
        Err(failure) => return Err(failure),
        Ok(page) if query.id.is_some() && !page.messages.is_empty() => {
            html! { @for message in &page.messages { (detail(context, message)) } }
        }
        Ok(page) => list(context, &query, &page),
    };
    Ok(html! { (search(context)) div.stack #messages data-live { (results) } })
}

pub(super) fn search(context: &Context) -> Markup {
    let (reason, unfiltered) = (context.parameter("reason"), context.url(context.path(), &[]));
    html! {
        form.filters role="search" {
            (field(context, "id", "Id")) (field(context, "key", "Key")) (field(context, "topic", "Topic"))
            @if !reason.is_empty() { input type="hidden" name="reason" value=(reason); }
            button.primary { "Search" }
            @if context.here_without(&[]) != unfiltered { a.button href=(unfiltered) { "Clear" } }
        }
    }
}

fn list(context: &Context, query: &MessageQuery, page: &Messages) -> Markup {
    let rows = page.messages.iter().map(|message| {
        [
            link(context, message),
            state(message),
            name(&message.topic),
            or_dash(message.key.as_deref().map(name)),
            html! { (message.attempts) },
            or_dash(message.sent_at.map(time)),
        ]
    });
    let none = match query.id {
        Some(_) => {
            empty("No message has this id", "It was never committed here, or its id has expired.")
        }
        None => {
            empty("No messages found", "Published messages leave the outbox. Look them up by id.")
        }
    };
    html! {
        section.card {
            header { h2 { "In the outbox" } span.muted { "Oldest first" } }
            (table(["Message", "State", "Topic", "Key", "Attempts", "Sent"], rows, none))
            (more(context, query, page))
        }
    }
}

/// The pager, or an offer to scan further if the scan ended before the page was full.
pub(super) fn more(context: &Context, query: &MessageQuery, page: &Messages) -> Markup {
    match page.next_after.map(|seq| seq.to_string()) {
        Some(after) if page.messages.len() < query.limit.unwrap_or(50) as usize => {
            let url = with(&context.here_without(&["after", "scan"]), "after", after);
            html! {
                footer.pager {
                    span.muted { "Newer messages have not been searched yet." }
                    a.button.primary rel="next" href=(with(&url, "scan", SCAN_MAX.to_string())) { "Search further" }
                }
            }
        }
        next => pager(context, "after", next),
    }
}

/// Id and source, as URL parameters. Rows of an external table may have no source.
fn identity(message: &Message) -> Vec<(&str, &str)> {
    let both = [("id", message.id.as_str()), ("source", message.source.as_str())];
    both.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

pub(super) fn link(context: &Context, message: &Message) -> Markup {
    html! {
        a href=(context.url("/messages", &identity(message))) { (name(&message.id)) }
        @if let Some(error) = &message.last_error { small.clamp { (escape(error)) } }
    }
}

pub(super) fn actions(context: &Context, message: &Message) -> Markup {
    html! {
        div.actions {
            @if message.state == Place::Quarantined {
                (action(context, "requeue", "Requeue", &identity(message)))
                (action(context, "discard", "Discard", &identity(message)))
            } @else if message.published_at.is_some() {
                (action(context, "resend", "Resend", &[("id", &message.id)]))
            }
        }
    }
}

fn state(message: &Message) -> Markup {
    match message.state {
        Place::Ready => badge("info", "Ready"),
        Place::DueLater => badge("", "Due later"),
        Place::Retrying => badge("warn", "Retrying"),
        Place::Postponed => badge("warn", "Parked"),
        Place::Paused => badge("warn", "Paused"),
        Place::Held => badge("warn", "Held"),
        Place::Quarantined => badge("bad", "Quarantined"),
        Place::Gone if message.published_at.is_some() => badge("good", "Published"),
        Place::Gone => badge("good", "Published or discarded"),
    }
}

fn waits_for(context: &Context, message: &Message) -> Markup {
    match (message.state, &message.relay, &message.held_behind) {
        (Place::Ready, Some(relay), _) => {
            html! { "Relay " (name(relay)) ", which leases its lane." }
        }
        (Place::Ready, None, _) => html! { "A relay to fetch it." },
        (Place::DueLater, ..) => html! { "Its due time, " (or_dash(message.due_at.map(time))) "." },
        (Place::Retrying, ..) => html! { "Its next attempt." },
        (Place::Postponed, ..) => html! { "Its target to accept more messages." },
        (Place::Paused, ..) => {
            html! { "The end of a " a href=(context.url("/pauses", &[])) { "pause" } "." }
        }
        (Place::Held, _, Some(id)) => html! {
            "An earlier message with the same key: "
            a href=(context.url("/messages", &[("id", id)])) { (name(id)) }
        },
        (Place::Held, _, None) => html! { "An earlier message with the same key." },
        (Place::Quarantined, ..) => html! { "An operator to requeue or discard it." },
        (Place::Gone, ..) => html! { "Nothing. It has left the outbox." },
    }
}

fn detail(context: &Context, message: &Message) -> Markup {
    let filter = |parameter, value: &str| html! { a href=(context.url("/messages", &[(parameter, value)])) { (name(value)) } };
    let is_known = message.state != Place::Gone || message.published_at.is_some();
    let held = capped(message.held, ListedMessage::HELD_MAX);
    let facts = facts([
        ("Topic", is_known.then(|| filter("topic", &message.topic))),
        ("Key", message.key.as_deref().map(|key| filter("key", key))),
        ("Source", Some(name(&message.source))),
        ("Attempts", is_known.then(|| html! { (message.attempts) })),
        ("Reason", message.reason.as_deref().map(name)),
        ("Held behind it", (message.held > 0).then(|| html! { (held) })),
        ("Sent", message.sent_at.map(time)),
        ("Next attempt", message.retry_at.filter(|_| message.state == Place::Retrying).map(time)),
        ("Published", message.published_at.map(time)),
        ("Size", message.body_bytes.map(|bytes| html! { (counted(bytes, "byte")) })),
    ]);
    html! {
        article.card {
            header { h2 { (name(&message.id)) } (state(message)) (actions(context, message)) }
            div.part { h3 { "Waiting for" } p { (waits_for(context, message)) } }
            @if let Some(error) = &message.last_error {
                div.part { h3 { "Last error" } pre.bad { (escape(error)) } }
            }
            (facts)
            @if message.seq.is_some() { div.part { h3 { "Body" } (body(context, message)) } }
        }
    }
}

fn body(context: &Context, message: &Message) -> Markup {
    html! {
        @if let Some(body) = &message.body {
            pre { @for line in String::from_utf8_lossy(body).lines() { (escape(line)) "\n" } }
            @if message.body_bytes > Some(BODY_BYTES_MAX.into()) { p.muted { "Only the first 16 KiB are shown." } }
        } @else if context.service.shows_bodies_to(&context.user) {
            p.muted { "This store cannot show bodies." }
        } @else {
            p.muted { (prose("Hidden. Operators see bodies if `admin.bodies` is `operators`.")) }
        }
    }
}
