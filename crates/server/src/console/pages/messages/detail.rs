//! Everything that is known under one id.

use std::collections::BTreeSet;

use maud::{Markup, html};

use sendoff_core::store::{ListedMessage, Place};
use sendoff_core::text::escape;

use super::{consumers, outcomes};
use crate::admin::Result;
use crate::console::context::Context;
use crate::console::filter::Filter;
use crate::console::pick::InboxPick;
use crate::console::rows::{Button, filter_link, identity, message_badge};
use crate::console::widgets::{
    action, capitalised, capped, empty, facts, field, name, prose, time,
};
use crate::operations::display::{counted, handler_of, own_name};
use crate::operations::inbox::InboxMessage;
use crate::operations::messages::{BODY_BYTES_MAX, Message, is_superseded, why_unknown};

pub(super) async fn content(context: &Context, filter: &Filter) -> Result<Markup> {
    let found = context.service.messages(&context.user, filter.query.clone()).await?;
    let is_unknown =
        found.messages.is_empty() && found.inbox.is_empty() && found.outcomes.is_empty();
    let sources = found.messages.iter().map(|one| own_name(&one.source));
    let sources = BTreeSet::from_iter(sources.chain(found.outcomes.iter().map(|one| &*one.source)));
    let shown =
        found.messages.iter().filter(|one| !is_superseded(one, &found.messages, &found.outcomes));
    let hint = match context.service.store() {
        Ok(store) if is_unknown => why_unknown(store).await,
        _ => "it was never committed here, or it has been published",
    };
    let hint = capitalised(&hint.replace('`', "")) + ".";
    Ok(html! {
        form.filters role="search" {
            (field(context, "id", "Id", ""))
            button.primary { "Search" }
            a.button href=(context.url("/messages", &[])) { "All messages" }
        }
        div.stack #messages data-live {
            @for source in sources { (outcomes::of_message(context, &found, source)) }
            @for message in shown { (of_outbox(context, message)) }
            @for message in &found.inbox { (of_consumer(context, message)) }
            @if is_unknown {
                section.card { (empty("No message has this id", &hint)) }
            }
        }
    })
}

fn of_outbox(context: &Context, message: &Message) -> Markup {
    let is_published = message.published_at.is_some();
    let is_known = message.state != Place::Gone || is_published;
    let mut behind = vec![("state", Place::Held.as_str())];
    behind.extend(message.key.as_deref().map(|key| ("key", own_name(key))));
    behind.extend(message.subscriber.as_deref().map(|name| ("subscriber", name)));
    // The card of its message has these.
    let own = |fact: Option<Markup>| fact.filter(|_| message.subscriber.is_none());
    let held = html! {
        a href=(context.url("/messages", &behind)) { (capped(message.held, ListedMessage::HELD_MAX)) }
    };
    let facts = facts([
        ("Topic", own(is_known.then(|| filter_link(context, "topic", Some(&message.topic))))),
        ("Task", message.task.as_deref().map(name)),
        ("Key", own(message.key.as_deref().map(|key| filter_link(context, "key", Some(key))))),
        ("Source", own(Some(name(&message.source)))),
        (
            "Failed attempts",
            (message.attempts > 0 || !is_published && is_known)
                .then(|| html! { (message.attempts) }),
        ),
        ("Reason", message.reason.as_deref().map(name)),
        ("Held behind it", (message.held > 0).then_some(held)),
        ("Sent", own(message.sent_at.map(time))),
        ("Due", message.due_at.filter(|_| message.state == Place::DueLater).map(time)),
        (
            "Next attempt due",
            message.retry_at.filter(|_| message.state == Place::Retrying).map(time),
        ),
        ("Quarantined", message.quarantined_at.map(time)),
        ("Published", message.published_at.map(time)),
        ("Size", message.body_bytes.map(|bytes| html! { (counted(bytes, "byte")) })),
    ]);
    html! {
        article.card {
            header {
                h2 { (name(&message.id)) @if let Some(handler) = handler_of(&message.source) { " for " (name(&handler)) } }
                (message_badge(message))
                @if context.is_operator() { div.actions { (buttons(context, message)) } }
            }
            @if !is_published { div.part { p { (waits_for(context, message)) } } }
            (facts)
            (failures(message))
            @if message.seq.is_some() { (contents(context, message)) }
        }
    }
}

fn buttons(context: &Context, message: &Message) -> Markup {
    let identity = identity(&message.id, &message.source);
    html! {
        @if let Some(mark) = &message.mark {
            (picked(context, Button::RESEND, "published", mark))
        } @else if context.service.store().is_ok() {
            @for button in Button::for_states(context, &[message.state]) {
                (button.link(&context.url(&button.path("messages"), &identity), button.label()))
            }
        } @else if message.state == Place::Quarantined {
            (action(context, "requeue", "Requeue", &identity))
            (action(context, "discard", "Discard", &identity))
        }
    }
}

fn picked(context: &Context, button: Button, list: &str, pick: &str) -> Markup {
    let back = context.here_below_base();
    button
        .link(&context.url(&button.path(list), &[("pick", pick), ("back", &back)]), button.label())
}

fn waits_for(context: &Context, message: &Message) -> Markup {
    let sentence = message.waiting_for.as_deref().unwrap_or(message.state.meaning());
    let link = match (message.waiting_cause, &message.held_behind) {
        (Some("pause"), _) => Some((context.url("/pauses", &[]), "Open pauses")),
        (_, Some(id)) => Some((context.url("/messages", &[("id", id)]), "Open that message")),
        (Some("stall" | "target" | "no_relay"), _) => {
            Some((context.url("/doctor", &[]), "Run doctor"))
        }
        _ => None,
    };
    html! {
        // Only a stall's advice marks commands. Elsewhere a backtick is part of a name.
        @if message.waiting_cause == Some("stall") { (prose(sentence)) } @else { (escape(sentence)) }
        @if let Some((url, label)) = link { " " a href=(url) { (label) } }
    }
}

fn failures(message: &Message) -> Markup {
    let newest = message.failures.first().map(|attempt| &attempt.error);
    html! {
        @if let Some(error) = message.last_error.as_ref().filter(|error| newest != Some(*error)) {
            div.part { h3 { "Last error" } pre.bad { (escape(error)) } }
        }
        @if newest.is_some() {
            div.part {
                h3 { "Recent attempts" }
                dl.pairs.attempts {
                    @for attempt in &message.failures { dt { (time(attempt.at)) } dd { (name(&attempt.error)) } }
                }
            }
        }
    }
}

/// Except for a stack trace, only operators who may see bodies get this.
fn contents(context: &Context, message: &Message) -> Markup {
    let text = |text: &str| html! { pre { @for line in text.lines() { (escape(line)) "\n" } } };
    let hidden = "Hidden. Operators see them if `admin.bodies` is `operators`.";
    let is_delivery = message.subscriber.is_some();
    let heading = if is_delivery { "Stack trace" } else { "Start of the last response" };
    html! {
        @if let Some(error) = &message.error_detail { div.part { h3 { "Whole error, with its causes" } (text(error)) } }
        @if let Some(response) = &message.response {
            div.part { h3 { (heading) } (text(response)) }
        }
        @if let Some(headers) = message.headers.as_ref().filter(|headers| !headers.is_empty()) {
            div.part {
                h3 { "Headers" }
                dl.pairs { @for (header, value) in headers { dt { (name(header)) } dd { (name(value)) } } }
            }
        }
        div.part {
            @if !context.service.shows_bodies_to(&context.user) {
                h3 { "Headers, body and " @if is_delivery { "whole error" } @else { "response" } } p.muted { (prose(hidden)) }
            } @else {
                h3 { "Body" }
                @match message.body.as_deref() {
                    Some([]) => p.muted { "Empty." },
                    Some(body) => (text(&String::from_utf8_lossy(body))),
                    None => p.muted { "This store cannot show bodies." },
                }
                @if message.body.is_some() && message.body_bytes > Some(BODY_BYTES_MAX.into()) {
                    p.muted { "Only the first 16 KiB are shown." }
                }
            }
        }
    }
}

fn of_consumer(context: &Context, message: &InboxMessage) -> Markup {
    let pick = InboxPick::of(message).to_string();
    html! {
        article.card {
            header {
                h2 { (name(&message.id)) " at consumer " (name(&message.consumer)) }
                (consumers::state(message))
                @if context.is_operator() {
                    div.actions {
                        @if !message.requeued {
                            (picked(context, Button::REQUEUE, "inbox", &pick))
                        }
                        (picked(context, Button::DISCARD, "inbox", &pick))
                    }
                }
            }
            (facts([
                ("Topic", Some(name(&message.topic))),
                ("Key", message.key.as_deref().map(name)),
                ("Source", Some(name(&message.source))),
                ("Attempts", Some(html! { (message.attempts) })),
                ("Quarantined", Some(time(message.quarantined_at))),
            ]))
            @if let Some(error) = &message.error { div.part { h3 { "Last error" } pre.bad { (escape(error)) } } }
        }
    }
}
