//! Quarantined messages, grouped by reason.

use maud::{Markup, html};
use sendoff_core::store::{ListedMessage, QuarantineGroup, QuarantineReason};

use super::messages::{actions, link, more, search};
use crate::admin::Result;
use crate::admin::groups::Groups;
use crate::admin::messages::{MessageQuery, SCAN_MAX};
use crate::console::context::{Context, with};
use crate::console::widgets::{
    action, at_least, badge, capped, empty, facts, name, or_dash, table,
};

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let mut query: MessageQuery = context.filters()?;
    let counts = match query.scan {
        Some(_) => context.service.recount_groups().await?,
        None => context.service.groups().await?,
    };
    let groups = &counts.groups;
    let chosen = groups.iter().find(|group| Some(&group.reason) == query.reason.as_ref());
    query.after = query.after.or(chosen.map(|group| group.first_seq - 1));
    let mut page = context.service.messages(&context.user, query.clone(), true).await?;
    if groups.is_empty() && page.messages.is_empty() {
        let hint = "Messages that cannot be published wait here until you requeue or discard them.";
        return Ok(html! { section.card { (empty("Nothing is in quarantine", hint)) } });
    }
    if !counts.capped && chosen.is_some_and(|group| group.messages == page.messages.len() as u64) {
        page.next_after = None;
    }
    let rows = page.messages.iter().map(|message| {
        [
            link(context, message),
            or_dash(message.reason.as_deref().map(|reason| badge("bad", reason))),
            name(&message.topic),
            or_dash(message.key.as_deref().map(name)),
            html! { (capped(message.held, ListedMessage::HELD_MAX)) },
            actions(context, message),
        ]
    });
    let none = empty("No messages found", "Id, key and topic must match exactly.");
    Ok(html! {
        div.groups #groups data-live { @for one in groups { (group(context, one, &counts)) } }
        @if counts.capped || counts.held_capped {
            div.pager {
                span.muted {
                    "Counts marked + are lower bounds."
                    @if counts.capped { " Newer messages may have other reasons." }
                }
                @if query.scan.is_none() {
                    a.button href=(with(&context.here_without(&[]), "scan", SCAN_MAX.to_string())) { "Count further" }
                }
            }
        }
        (search(context))
        section.card #messages data-live {
            (table(["Message", "Reason", "Topic", "Key", "Held behind", "Actions"], rows, none))
            (more(context, &query, &page))
        }
    })
}

fn group(context: &Context, group: &QuarantineGroup, counts: &Groups) -> Markup {
    let reason = group.reason.as_str();
    let title = match reason {
        "permanent" => "Rejected by the target",
        "attempts" => "Too many failed attempts",
        "too_large" => "Too large for the target",
        "undecodable" => "Cannot be decoded",
        "no_route" => "No route for the topic",
        _ => "Quarantined",
    };
    let selection = match (QuarantineReason::parse(reason), context.service.store()) {
        (Some(_), _) => Some([("reason", reason)]),
        // An external table's reasons are free text, so its quarantine is one group.
        (None, Err(_)) => Some([("all", "true")]),
        (None, Ok(_)) => None,
    };
    // A group that only a longer count found is not on the page without it.
    let url =
        with(&context.here_without(&["id", "key", "topic", "reason", "after"]), "reason", reason);
    html! {
        section.card.selected[context.parameter("reason") == reason] {
            header {
                h2 { a href=(url) { (title) } }
                (badge("bad", reason))
            }
            (facts([
                ("Messages", Some(html! { (at_least(group.messages, counts.capped)) })),
                ("Held behind", Some(html! { (at_least(group.held, counts.held_capped)) })),
            ]))
            @if let Some(selection) = selection {
                div.actions {
                    (action(context, "requeue", "Requeue group", &selection))
                    (action(context, "discard", "Discard group", &selection))
                }
            }
        }
    }
}
