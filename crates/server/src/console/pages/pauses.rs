//! The active pauses, and the form that adds one.

use maud::{Markup, html};

use crate::admin::Result;
use crate::admin::paging::Paging;
use crate::console::context::Context;
use crate::console::widgets::{action, at_least, badge, empty, name, pager, table, time};
use crate::operations::display::qualified;
use crate::operations::pauses::is_capped;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let (pauses, next) = context.filters::<Paging>()?.of(context.service.pauses().await?)?;
    let subscribers = context.service.subscribers().await?;
    let rows = pauses.iter().map(|pause| {
        let is_subscriber =
            pause.kind == "target" && subscribers.iter().any(|one| one.name == pause.name);
        let kind = if is_subscriber { "subscriber" } else { pause.kind };
        [
            html! { (name(&qualified(&pause.name))) small { (pause.reason) } },
            badge("warn", kind),
            html! { (at_least(pause.parked, is_capped(pause))) },
            html! { (at_least(pause.held, is_capped(pause))) },
            time(pause.paused_at),
            action(context, "resume", "Resume", &[("kind", kind), ("name", &pause.name)]),
        ]
    });
    let none =
        empty("Nothing is paused", "A pause keeps a topic, key or target waiting in the outbox.");
    Ok(html! {
        @if context.is_operator() {
            form.filters action=(context.url("/confirm/pause", &[])) {
                label { "Kind" select name="kind" { @for kind in ["topic", "key", "target"] { option { (kind) } } } }
                label { "Name" input name="name" placeholder="orders.>" required autocapitalize="off"; }
                label { "Reason" input name="reason" placeholder="Optional" maxlength="500"; }
                button.primary { "Pause" }
            }
        }
        section.card #pauses data-live {
            (table(["Name", "Kind", "Paused", "Held behind", "Since", "Actions"], rows, none))
            (pager(context, "after", next.map(|next| next.to_string())))
        }
    })
}
