//! One search field for a message's id, key or topic, or a barrier's id.

use axum::response::Redirect;
use maud::{Markup, html};
use sendoff_core::barrier::BarrierId;

use crate::console::context::Context;
use crate::console::widgets::field;
use crate::operations::messages::{MessageQuery, Messages};

pub(super) fn form(context: &Context) -> Markup {
    html! {
        form.filters role="search" action=(context.url("/search", &[])) {
            (field(context, "q", "Find a message", "Its id, key or topic"))
            button.primary { "Search" }
        }
    }
}

/// Leads to the first kind of search that finds something. That page reports any failure.
pub(super) async fn redirect(context: Context) -> Redirect {
    let text = context.parameter("q").trim().to_owned();

    let (value, any) = (Some(text.clone()), MessageQuery::default);
    let searches = [
        ("id", MessageQuery { id: value.clone(), ..any() }),
        ("key", MessageQuery { key: value.clone(), ..any() }),
        ("topic", MessageQuery { topic: value, ..any() }),
    ];
    let has_any = |page: Messages| page.messages.len() + page.inbox.len() + page.outcomes.len() > 0;

    for (parameter, query) in searches {
        if Box::pin(context.service.messages(&context.user, query)).await.is_ok_and(has_any) {
            return Redirect::to(&context.url("/messages", &[(parameter, &text)]));
        }
    }
    let (page, parameter) = match BarrierId::new(&*text) {
        Ok(id) if Box::pin(context.service.why(&id)).await.is_ok() => ("/barriers", "id"),
        _ if text.contains(['*', '>']) => ("/messages", "topic"),
        _ => ("/messages", "id"),
    };
    Redirect::to(&context.url(page, &[(parameter, &text)]))
}
