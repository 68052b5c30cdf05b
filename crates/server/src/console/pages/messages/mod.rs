//! The one list of messages. `/quarantine` and `/inbox` are tabs of it, and an id opens a message.

mod card;
mod consumers;
mod counts;
mod detail;
mod groups;
mod list;
mod outcomes;

use maud::{Markup, html};
use sendoff_core::store::Place;

use crate::admin::Result;
use crate::console::context::Context;
use crate::console::filter::Filter;
use crate::console::widgets::{empty, field};
use crate::problem::Code;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let filter = Filter::read(context)?;
    if filter.query.id.is_some() && context.path() != "/inbox" {
        return Box::pin(detail::content(context, &filter)).await;
    }
    let lists = Box::pin(lists(context, &filter)).await?;
    Ok(html! { (search(context, &filter)) (lists) })
}

fn search(context: &Context, filter: &Filter) -> Markup {
    let kept = ["state", "reason", "consumer"].map(|name| (name, context.parameter(name)));
    let state = filter.query.state.as_deref();
    let cleared = Filter::default().in_state(state).url(context, context.path());
    let can_clear =
        filter.is_narrowed() || filter.query.reason.is_some() || filter.consumer.is_some();
    html! {
        form.filters role="search" {
            (field(context, "id", "Id", ""))
            (field(context, "topic", "Topic", "orders.*"))
            (field(context, "key", "Key", ""))
            @if !filter.query.is_of_published() {
                @if context.service.store().is_ok_and(|store| store.deliveries().is_ok()) {
                    (field(context, "subscriber", "Subscriber", ""))
                }
                (field(context, "error", "Error contains", ""))
            }
            @for (name, value) in kept {
                @if !value.is_empty() { input type="hidden" name=(name) value=(value); }
            }
            button.primary { "Search" }
            @if can_clear { a.button href=(cleared) { "Clear filter" } }
        }
    }
}

async fn lists(context: &Context, filter: &Filter) -> Result<Markup> {
    let counts = counts::read(context, filter).await?;
    let mut regions = [html! {}, html! {}, html! {}];
    let [groups, outbox, inbox] = &mut regions;
    if context.path() == "/inbox" {
        *inbox = or_hint(consumers::page(context, filter).await)?;
    } else if filter.state() == Some(Place::Quarantined) {
        let (cards, first_seq) = groups::cards(context, filter).await?;
        let mut start = filter.clone();
        // The oldest message with a reason may lie beyond the bound of a scan from the start.
        start.query.after = start.query.after.or(first_seq.map(|seq| (seq - 1).to_string()));
        *groups = cards;
        *outbox = or_hint(list::content(context, &start, None).await)?;
        *inbox = consumers::beside(context, filter).await;
    } else {
        *outbox = or_hint(list::content(context, filter, counts.as_ref()).await)?;
    }
    Ok(html! {
        (counts::content(context, filter, counts.as_ref()))
        @for (id, region) in ["groups", "messages", "consumers"].into_iter().zip(regions) {
            div.stack id=(id) data-live { (region) }
        }
    })
}

/// Keeps the search form if the filter is invalid, or this store cannot apply it.
fn or_hint(list: Result<Markup>) -> Result<Markup> {
    match list {
        Err(failure) if failure.code == Code::Invalid => {
            Ok(html! { section.card { (empty("Change the search", &failure.detail)) } })
        }
        list => list,
    }
}
