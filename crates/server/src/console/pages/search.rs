//! One search field for a message's id, key or topic, a subscriber's name, or a barrier's id.

use axum::response::Redirect;
use maud::{Markup, html};
use sendoff_core::barrier::BarrierId;

use crate::console::context::Context;
use crate::console::widgets::field;
use crate::operations::messages::MessageQuery;
use crate::problem::Code;

pub(super) fn form(context: &Context) -> Markup {
    html! {
        form.filters role="search" action=(context.url("/search", &[])) {
            (field(context, "q", "Find a message", "Id, key, topic or subscriber"))
            button.primary { "Search" }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Found,
    NotFound,
    /// The search failed, or stopped before the end without a match.
    Incomplete,
}

pub(super) async fn redirect(context: Context) -> Redirect {
    let text = context.parameter("q").trim().to_owned();
    let (page, parameter) = Box::pin(destination(&context, &text)).await;
    Redirect::to(&context.url(page, &[(parameter, &text)]))
}

/// The page and parameter of the first kind of search that finds something. If none does, an
/// incomplete search is preferred, because its page says so and offers to search further.
async fn destination(context: &Context, text: &str) -> (&'static str, &'static str) {
    let (value, any) = (|| Some(text.to_owned()), MessageQuery::default);
    if search(context, MessageQuery { id: value(), ..any() }).await != Search::NotFound {
        return ("/messages", "id");
    }
    if context.service.subscribers().await.is_ok_and(|all| all.iter().any(|one| one.name == text)) {
        return ("/subscribers", "name");
    }
    let by_key = search(context, MessageQuery { key: value(), ..any() }).await;
    if by_key == Search::Found {
        return ("/messages", "key");
    }
    let by_topic = search(context, MessageQuery { topic: value(), ..any() }).await;
    match BarrierId::new(text) {
        _ if by_topic == Search::Found => ("/messages", "topic"),
        Ok(id) if Box::pin(context.service.why(&id)).await.is_ok() => ("/barriers", "id"),
        _ if text.contains(['*', '>']) => ("/messages", "topic"),
        _ if by_key == Search::Incomplete => ("/messages", "key"),
        _ if by_topic == Search::Incomplete => ("/messages", "topic"),
        _ => ("/messages", "id"),
    }
}

async fn search(context: &Context, query: MessageQuery) -> Search {
    let service = &context.service;
    match Box::pin(service.messages(&context.user, query.clone())).await {
        Ok(page) if page.messages.len() + page.inbox.len() + page.outcomes.len() > 0 => {
            Search::Found
        }
        // The counts scan each state apart, so a backlog in one state does not hide the others.
        Ok(page) if page.capped && !service.is_billed => match service.message_counts(&query).await
        {
            Ok(counts) if counts.total() > 0 => Search::Found,
            _ => Search::Incomplete,
        },
        Ok(page) if page.capped || page.more_outcomes => Search::Incomplete,
        Err(failure) if failure.code != Code::Invalid => Search::Incomplete,
        _ => Search::NotFound,
    }
}
