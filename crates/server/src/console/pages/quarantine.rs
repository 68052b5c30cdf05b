//! Quarantined messages, grouped by reason.

use maud::{Markup, html};
use sendoff_core::store::{ListedMessage, QuarantineGroup, QuarantineReason};

use super::messages::{actions, link, more, search};
use crate::admin::messages::MessageQuery;
use crate::admin::{Result, Service};
use crate::console::visit::Visit;
use crate::console::widgets::{action, badge, capped, empty, facts, name, or_dash, table};
use crate::operations::display::grouped;

pub(super) async fn content(visit: &Visit) -> Result<Markup> {
    let mut query: MessageQuery = visit.filters()?;
    let groups = visit.service.groups().await?;
    let chosen = groups.iter().find(|group| Some(&group.reason) == query.reason.as_ref());
    query.after = query.after.or(chosen.map(|group| group.first_seq - 1));
    let mut page = visit.service.messages(&visit.user, query.clone(), true).await?;
    if groups.is_empty() && page.messages.is_empty() {
        let hint = "Messages that cannot be published wait here until you requeue or discard them.";
        return Ok(html! { section.card { (empty("Nothing is in quarantine", hint)) } });
    }
    let is_capped =
        groups.iter().map(|group| group.messages).sum::<u64>() >= u64::from(Service::GROUPED_MAX);
    if !is_capped && chosen.is_some_and(|group| group.messages == page.messages.len() as u64) {
        page.next_after = None;
    }
    let rows = page.messages.iter().map(|message| {
        [
            link(visit, message),
            or_dash(message.reason.as_deref().map(|reason| badge("bad", reason))),
            name(&message.topic),
            or_dash(message.key.as_deref().map(name)),
            html! { (capped(message.held, ListedMessage::HELD_MAX)) },
            actions(visit, message),
        ]
    });
    let none = empty("No messages found", "Id, key and topic must match exactly.");
    Ok(html! {
        div.groups #groups data-live { @for one in &groups { (group(visit, one, is_capped)) } }
        (search(visit))
        section.card #messages data-live {
            (table(["Message", "Reason", "Topic", "Key", "Held behind", "Actions"], rows, none))
            (more(visit, &query, &page))
        }
    })
}

fn group(visit: &Visit, group: &QuarantineGroup, is_capped: bool) -> Markup {
    let reason = group.reason.as_str();
    let title = match reason {
        "permanent" => "Rejected by the target",
        "attempts" => "Too many failed attempts",
        "too_large" => "Too large for the target",
        "undecodable" => "Cannot be decoded",
        "no_route" => "No route for the topic",
        _ => "Quarantined",
    };
    let selection = match (QuarantineReason::parse(reason), visit.service.store()) {
        (Some(_), _) => Some([("reason", reason)]),
        // An external table's reasons are free text, so its quarantine is one group.
        (None, Err(_)) => Some([("all", "true")]),
        (None, Ok(_)) => None,
    };
    html! {
        section.card.selected[visit.parameter("reason") == reason] {
            header {
                h2 { a href=(visit.url("/quarantine", &[("reason", reason)])) { (title) } }
                (badge("bad", reason))
            }
            (facts([
                ("Messages", Some(html! { (grouped(group.messages)) @if is_capped { "+" } })),
                ("Held behind", Some(html! { (capped(group.held, Service::GROUPED_MAX)) })),
            ]))
            @if let Some(selection) = selection {
                div.actions {
                    (action(visit, "requeue", "Requeue group", &selection))
                    (action(visit, "discard", "Discard group", &selection))
                }
            }
        }
    }
}
