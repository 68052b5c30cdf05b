//! The messages that consumers have quarantined.

use std::collections::BTreeSet;

use maud::{Markup, html};

use crate::admin::Result;
use crate::admin::inbox::InboxMessage;
use crate::console::context::Context;
use crate::console::widgets::{action, badge, empty, field, name, or_dash, pager, table, time};

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let page = context.service.inbox_quarantine(context.filters()?).await?;
    let consumers: BTreeSet<&str> = page.messages.iter().map(|one| one.consumer.as_str()).collect();
    let rows = page.messages.iter().map(|message| row(context, message));
    let hint =
        "Messages that a consumer cannot handle wait here until you requeue or discard them.";
    let headings = ["Message", "Consumer", "Reason", "Topic", "Key", "Since", "Actions"];
    Ok(html! {
        form.filters action=(context.url("/inbox", &[])) {
            (field(context, "id", "Id"))
            (field(context, "consumer", "Consumer"))
            button.primary { "Search" }
        }
        section.card #messages data-live {
            header {
                h2 { "Quarantined by consumers" }
                div.actions {
                    @for consumer in consumers {
                        (action(context, "requeue", &format!("Requeue all of {consumer}"), &[("consumer", consumer), ("all", "true")]))
                    }
                }
            }
            (table(headings, rows, empty("No messages found", hint)))
            (pager(context, "after", page.next_after.map(|next| next.to_string())))
        }
    })
}

fn row(context: &Context, message: &InboxMessage) -> [Markup; 7] {
    let which = [
        ("consumer", message.consumer.as_str()),
        ("source", message.source.as_str()),
        ("id", message.id.as_str()),
    ];
    [
        html! { (name(&message.id)) small { (name(&message.source)) } },
        name(&message.consumer),
        html! {
            @if message.requeued { (badge("info", "requeued")) } @else { (badge("bad", &message.reason)) }
            @if let Some(error) = &message.error { small { (error) } }
        },
        name(&message.topic),
        or_dash(message.key.as_deref().map(name)),
        time(message.quarantined_at),
        html! {
            div.actions {
                @if !message.requeued && message.reason != "undecodable" {
                    (action(context, "requeue", "Requeue", &which))
                }
                (action(context, "discard", "Discard", &which))
            }
        },
    ]
}
