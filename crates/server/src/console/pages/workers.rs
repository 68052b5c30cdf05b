//! The list of worker processes.

use std::time::Duration;

use maud::{Markup, html};

use crate::admin::Result;
use crate::admin::paging::Paging;
use crate::console::context::Context;
use crate::console::rows::subscriber_link;
use crate::console::widgets::{badge, empty, name, or_dash, pager, table, time};
use crate::operations::display::{duration_text, grouped};
use crate::operations::workers::Worker;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let paging: Paging = context.filters()?;
    let (workers, next) = paging.of(context.service.workers().await?)?;

    let headings = ["Host", "State", "Subscribers", "Running", "Longest", "Version", "Started"];
    let rows = workers.iter().map(|worker| row(context, worker));
    let none = empty("No worker is running", "A worker appears here a moment after it starts.");

    Ok(html! {
        section.card #workers data-live {
            header {
                h2 { "Workers" }
                span.muted { "One row for each process. Workers report every two seconds." }
            }
            (table(headings, rows, none))
            (pager(context, "after", next.map(|next| next.to_string())))
        }
    })
}

fn row(context: &Context, worker: &Worker) -> [Markup; 7] {
    let longest = worker.longest_running_ms.map(|ms| duration_text(Duration::from_millis(ms)));
    [
        html! {
            (name(&worker.host))
            small { (name(&worker.id)) }
            @if let Some(target) = &worker.target { small { "Publishes to " (name(target)) } }
        },
        state(worker),
        html! {
            @for subscriber in &worker.subscribers {
                (subscriber_link(context, subscriber, subscriber)) " "
            }
        },
        html! { (grouped(worker.running)) },
        or_dash(longest.map(|text| html! { span.short { (text) } })),
        or_dash(worker.version.as_deref().map(name)),
        or_dash(worker.started_at.map(time)),
    ]
}

fn state(worker: &Worker) -> Markup {
    if worker.stuck_subscribers.is_empty() {
        return badge("good", "OK");
    }
    html! { (badge("bad", "Stuck")) small { (name(&worker.stuck_subscribers.join(", "))) } }
}
