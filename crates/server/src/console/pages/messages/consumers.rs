//! The messages that consumers have quarantined.

use std::collections::BTreeSet;

use maud::{Markup, html};
use sendoff_core::inbox::HELD;

use super::card::Card;
use crate::admin::inbox::{InboxQuarantine, InboxQuery};
use crate::admin::{Failure, Result};
use crate::console::context::{Context, with};
use crate::console::filter::Filter;
use crate::console::pick::InboxPick;
use crate::console::rows::{Button, entry};
use crate::console::widgets::{action, badge, empty, name, or_dash, pager, table, time};
use crate::operations::inbox::InboxMessage;

pub(super) async fn page(context: &Context, filter: &Filter) -> Result<Markup> {
    let after = filter.query.after.as_deref().map(str::parse).transpose();
    let after = after.map_err(|_| Failure::invalid("after must be a number"))?;
    let page = context.service.inbox_quarantine(InboxQuery { after, ..filter.inbox() }).await?;
    let pager = pager(context, "after", page.next_after.map(|next| next.to_string()));
    Ok(list(context, filter, &page, &pager))
}

/// The first page, if the store has an inbox that this role may read and anything matches.
pub(super) async fn beside(context: &Context, filter: &Filter) -> Markup {
    let page = context.service.inbox_quarantine(filter.inbox()).await;
    let Some(page) = page.ok().filter(|page| !page.messages.is_empty()) else {
        return html! {};
    };
    let next =
        page.next_after.map(|n| with(&filter.url(context, "/inbox"), "after", n.to_string()));
    let pager =
        html! { @if let Some(url) = next { footer.pager { a.button href=(url) { "Next page" } } } };
    list(context, filter, &page, &pager)
}

fn list(context: &Context, filter: &Filter, page: &InboxQuarantine, pager: &Markup) -> Markup {
    let can_change = context.is_operator() && !page.messages.is_empty();
    let rows = page.messages.iter().map(|message| {
        let of_consumer = Filter { consumer: Some(message.consumer.clone()), ..filter.clone() };
        let pick = can_change.then(|| InboxPick::of(message).to_string());
        [
            entry(context, pick, (&message.id, &message.source), message.error.as_deref()),
            html! { a href=(of_consumer.url(context, "/inbox")) { (name(&message.consumer)) } },
            state(message),
            name(&message.topic),
            or_dash(message.key.as_deref().map(name)),
            time(message.quarantined_at),
        ]
    });
    let hint =
        "Messages that a consumer cannot handle wait here until you requeue or discard them.";
    let headings = ["Message", "Consumer", "State", "Topic", "Key", "Since"];
    // Unlike a filter's matches, a consumer's whole quarantine can be of any size.
    let is_whole =
        page.next_after.is_some() && !filter.is_narrowed() && filter.query.reason.is_none();
    let consumers: BTreeSet<&str> = page.messages.iter().map(|one| one.consumer.as_str()).collect();
    let rows = html! {
        (table(headings, rows, empty("No messages found", hint)))
        @if is_whole {
            div.pager {
                @for consumer in consumers {
                    (action(context, "requeue", &format!("Requeue all of {consumer}"), &[("consumer", consumer), ("all", "true")]))
                }
            }
        }
        (pager)
    };
    let buttons: &[Button] = if can_change { &[Button::REQUEUE, Button::DISCARD] } else { &[] };
    Card { list: "inbox", title: "Quarantined by consumers", note: "", buttons, all: Some(filter) }
        .around(context, &rows)
}

pub(super) fn state(message: &InboxMessage) -> Markup {
    html! {
        @if message.reason == HELD { (badge("warn", "Waiting")) }
        @else if message.requeued { (badge("info", "Requeued")) }
        @else { (badge("bad", "Quarantined")) }
        small { (name(&message.reason)) }
    }
}
