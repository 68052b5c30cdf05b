//! The active pauses, and the form that adds one.

use maud::{Markup, html};

use crate::admin::Result;
use crate::admin::paging::Paging;
use crate::console::context::Context;
use crate::console::rows::subscriber_link;
use crate::console::widgets::{action, at_least, badge, capped, empty, name, pager, table, time};
use crate::operations::COUNT_MAX;
use crate::operations::display::qualified;
use crate::operations::pauses::{is_capped, shown_kind};

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let (pauses, next) = context.filters::<Paging>()?.of(context.service.pauses().await?)?;
    let subscribers = context.service.subscribers().await?;
    let rows = pauses.iter().map(|pause| {
        let kind = shown_kind(pause, &subscribers);
        [
            html! { (name(&qualified(&pause.name))) small { (pause.reason) } },
            badge("warn", kind),
            html! { (at_least(pause.parked, is_capped(pause))) },
            html! { (at_least(pause.held, is_capped(pause))) },
            time(pause.paused_at),
            action(context, "resume", "Resume", &[("kind", kind), ("name", &pause.name)]),
        ]
    });
    let throttled = Vec::from_iter(subscribers.iter().filter_map(|one| {
        let waiting = capped(one.waiting + one.retrying, COUNT_MAX);
        Some([
            subscriber_link(context, &one.name, &one.name),
            html! { (waiting) },
            time(one.throttled_until?),
        ])
    }));
    let none = empty(
        if throttled.is_empty() { "Nothing is paused" } else { "No operator has paused anything" },
        "A pause keeps the messages of a topic, key, target or subscriber waiting.",
    );
    let kinds = ["topic", "key", "target"]
        .into_iter()
        .chain((!subscribers.is_empty()).then_some("subscriber"));
    Ok(html! {
        @if context.is_operator() {
            form.filters action=(context.url("/confirm/pause", &[])) {
                label { "Kind" select name="kind" { @for kind in kinds { option { (kind) } } } }
                label { "Name" input name="name" placeholder="orders.>" required autocapitalize="off"; }
                label { "Reason" input name="reason" placeholder="Optional" maxlength="500"; }
                button.primary { "Pause" }
            }
        }
        div.stack #throttled data-live {
            @if !throttled.is_empty() {
                section.card {
                    header { h2 { "Subscribers that paused themselves" } }
                    (table(["Subscriber", "Waiting", "Ends"], throttled.into_iter(), html! {}))
                }
            }
        }
        section.card #pauses data-live {
            (table(["Name", "Kind", "Paused", "Held behind", "Since", "Actions"], rows, none))
            (pager(context, "after", next.map(|next| next.to_string())))
        }
    })
}
