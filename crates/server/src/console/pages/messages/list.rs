//! A page of the outbox, of the outcomes or of the retained messages.

use maud::{Markup, html};
use sendoff_core::message::TopicPattern;
use sendoff_core::store::{ListedMessage, MessageCounts, Place, RelayId};

use super::card::Card;
use super::outcomes;
use crate::admin::Result;
use crate::console::context::{Context, with};
use crate::console::filter::Filter;
use crate::console::pick::OutboxPick;
use crate::console::rows::{Button, entry, filter_link, message_badge, task};
use crate::console::widgets::{capitalised, capped, empty, name, or_dash, pager, table, time};
use crate::operations::messages::{Message, MessageQuery, Messages, SCAN_MAX};

pub(super) async fn content(
    context: &Context,
    filter: &Filter,
    counts: Option<&MessageCounts>,
) -> Result<Markup> {
    let page = read(context, filter, counts).await?;
    if filter.query.is_of_outcomes() {
        return Ok(outcomes::list(context, filter, &page, &more(context, filter, &page)));
    }
    let has_outcomes = !page.outcomes.is_empty() || page.more_outcomes;
    Ok(html! {
        @if page.outcomes.is_empty() || !page.messages.is_empty() || page.capped { (messages(context, filter, &page)) }
        @if has_outcomes { (outcomes::list(context, filter, &page, &html! {})) }
    })
}

fn messages(context: &Context, filter: &Filter, page: &Messages) -> Markup {
    let is_published = filter.query.is_of_published();
    let buttons = if !context.is_operator()
        || context.service.store().is_err()
        || filter.query.is_of_running()
    {
        Vec::new()
    } else if is_published {
        page.messages.iter().take(1).map(|_| Button::RESEND).collect()
    } else {
        let states = Vec::from_iter(page.messages.iter().map(|message| message.state));
        Button::for_states(context, &states)
    };
    let rows = page.messages.iter().map(|message| {
        let unpublished = message.seq.map(|seq| OutboxPick { seq, state: message.state });
        let pick = message.mark.clone().or(unpublished.map(|pick| pick.to_string()));
        let pick = pick.filter(|_| !buttons.is_empty());
        [
            entry(context, pick, (&message.id, &message.source), message.last_error.as_deref()),
            state(message),
            html! {
                (filter_link(context, "topic", Some(&message.topic)))
                (task(message.task.as_deref()))
            },
            filter_link(context, "key", message.key.as_deref()),
            html! { (message.attempts) },
            or_dash(message.sent_at.map(time)),
        ]
    });
    let (title, note) = match filter.state() {
        Some(Place::Quarantined) => ("Quarantined in the outbox".to_owned(), ""),
        Some(state) => (capitalised(state.name()), state.meaning()),
        None if filter.query.is_of_running() => {
            ("Running".to_owned(), "Claimed by a worker, oldest first.")
        }
        None if is_published => ("Published".to_owned(), "Newest first."),
        None => ("In the outbox".to_owned(), "Oldest first."),
    };
    let hint = match (page.capped, is_published) {
        (true, _) => "The search has not reached the end.",
        (_, true) => {
            "Published messages are kept only if retention is on. See `sendoff retention`."
        }
        _ if filter.query.is_of_running() => "No handler is running one.",
        _ if filter.is_narrowed() => "Nothing that matches is waiting here.",
        _ => "Nothing is waiting here.",
    };
    let pattern = filter.query.topic.as_deref().and_then(|text| TopicPattern::lenient(text).ok());
    let warning = pattern.as_ref().and_then(TopicPattern::false_wildcard).map(|token| {
        format!("In a topic, {token} matches literally. Write orders.* for one more token, or orders.> for one or more.")
    });
    let hint = warning.as_deref().unwrap_or(hint);

    let headings = ["Message", "State", "Topic", "Key", "Attempts", "Sent"];
    let rows = html! { (table(headings, rows, empty("No messages found", hint)))
    (more(context, filter, page)) };
    // No single button changes the whole outbox.
    let all = (filter.is_narrowed() || filter.state().is_some()).then_some(filter);
    let list = if is_published { "published" } else { "messages" };
    Card { list, title: &title, note, buttons: &buttons, all }.around(context, &rows)
}

async fn read(
    context: &Context,
    filter: &Filter,
    counts: Option<&MessageCounts>,
) -> Result<Messages> {
    let (service, query) = (&context.service, &filter.query);
    let omits_running = filter.state() == Some(Place::Ready);
    let mut page =
        service.messages(&context.user, MessageQuery { omits_running, ..query.clone() }).await?;
    let is_first_try = query.state.is_none() && query.after.is_none() && query.scan.is_none();
    // A backlog in one state must not hide the few matches that the counts found in another.
    if let (true, Some(counts)) = (page.capped && is_first_try, counts) {
        for state in Place::UNPUBLISHED.into_iter().filter(|state| counts.of(*state) > 0) {
            let query = filter.in_state(Some(state.as_str())).query;
            page.messages.extend(service.messages(&context.user, query).await?.messages);
        }
        page.messages.sort_by_key(|message| message.seq);
        page.messages.dedup_by_key(|message| message.seq);
        page.messages.truncate(query.limit.unwrap_or(50) as usize);
    }
    Ok(page)
}

fn state(message: &Message) -> Markup {
    let next = match message.state {
        _ if message.is_running() => None,
        Place::DueLater => message.due_at.map(|at| ("due ", at)),
        Place::Retrying => message.retry_at.map(|at| ("due ", at)),
        _ => message.published_at.map(|at| ("", at)),
    };
    html! {
        (message_badge(message))
        @if let Some(worker) = message.relay.as_ref().filter(|_| message.is_running()) {
            small { "on " (name(RelayId::host_of(worker))) }
        }
        @if let Some(reason) = &message.reason { small { (name(reason)) } }
        @if let Some((what, at)) = next { small.short { (what) (time(at)) } }
        @if message.held > 0 { small.short { "holds " (capped(message.held, ListedMessage::HELD_MAX)) } }
    }
}

/// The pager, or an offer to scan further if the scan ended before the page was full.
fn more(context: &Context, filter: &Filter, page: &Messages) -> Markup {
    let next = page.next_after.as_ref().map(ToString::to_string);
    let url = match (page.capped, filter.query.scan, &next) {
        (false, ..) => return pager(context, "after", next),
        (true, Some(SCAN_MAX), Some(after)) => {
            with(&context.here_without(&["after"]), "after", after)
        }
        (true, ..) => with(&context.here_without(&["scan"]), "scan", SCAN_MAX.to_string()),
    };
    html! {
        footer.pager {
            span.muted { "Some messages have not been searched yet." }
            a.button rel="next" href=(url) { "Search further" }
        }
    }
}
