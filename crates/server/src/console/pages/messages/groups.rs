//! The outbox's quarantine, grouped by reason and narrowed by the filter.

use maud::{Markup, html};
use sendoff_core::store::{QUARANTINED_BY_OPERATOR, QuarantineGroup, QuarantineReason};

use crate::admin::Result;
use crate::console::context::{Context, with};
use crate::console::filter::Filter;
use crate::console::rows::Button;
use crate::console::widgets::{action, at_least, badge, facts};
use crate::operations::messages::SCAN_MAX;
use crate::operations::quarantine::Groups;

/// Also returns the first seq of the filter's reason.
pub(super) async fn cards(context: &Context, filter: &Filter) -> Result<(Markup, Option<i64>)> {
    let service = &context.service;
    let counts = match filter.query.scan {
        Some(_) => service.recount_groups().await?,
        None => service.groups().await?,
    };
    let mut cards = Vec::new();
    for group in &counts.groups {
        let mut matches = filter.with_reason(&group.reason);
        matches.query.scan = filter.query.scan;
        let (mut messages, mut is_capped) = (group.messages, counts.capped);
        if filter.is_narrowed() {
            // The list says what is wrong with the filter.
            let Ok(found) = service.message_counts(&matches.query).await else {
                break;
            };
            (messages, is_capped) = (found.total(), !found.capped.is_empty());
        }
        if messages > 0 || is_capped {
            cards.push(card(context, &matches, group, &counts, &at_least(messages, is_capped)));
        }
    }
    let chosen = counts.groups.iter().find(|one| Some(&one.reason) == filter.query.reason.as_ref());
    let markup = html! {
        @if !cards.is_empty() { div.groups { @for card in cards { (card) } } }
        @if counts.capped || counts.held_capped {
            div.pager {
                span.muted {
                    "Counts marked + are lower bounds."
                    @if counts.capped { " Newer messages may have other reasons." }
                }
                @if filter.query.scan.is_none() {
                    a.button href=(with(&context.here_without(&[]), "scan", SCAN_MAX.to_string())) { "Count further" }
                }
            }
        }
    };
    Ok((markup, chosen.map(|group| group.first_seq)))
}

fn card(
    context: &Context,
    matches: &Filter,
    group: &QuarantineGroup,
    counts: &Groups,
    messages: &str,
) -> Markup {
    let reason = group.reason.as_str();
    let title = match reason {
        "permanent" => "Rejected by the target or handler",
        "attempts" => "Too many failed attempts",
        "too_large" => "Too large for the target",
        "undecodable" => "Cannot be decoded",
        "no_route" => "No route for the topic",
        QUARANTINED_BY_OPERATOR => "Set aside by an operator",
        _ => "Quarantined",
    };
    let mut url = matches.list_url(context);
    // A group that only a longer count found is not on the page without it.
    if let Some(scan) = matches.query.scan {
        url = with(&url, "scan", scan.to_string());
    }
    let held =
        (!matches.is_narrowed()).then(|| html! { (at_least(group.held, counts.held_capped)) });
    html! {
        section.card.selected[context.parameter("reason") == reason] {
            header { h2 { a href=(url) { (title) } } (badge("bad", reason)) }
            (facts([("Messages", Some(html! { (messages) })), ("Held behind", held)]))
            @if context.is_operator() {
                div.actions {
                    @for button in [Button::REQUEUE, Button::DISCARD] {
                        (group_button(context, button, matches, reason, counts.capped))
                    }
                }
            }
        }
    }
}

fn group_button(
    context: &Context,
    button: Button,
    matches: &Filter,
    reason: &str,
    is_large: bool,
) -> Markup {
    let label = format!("{} group", button.verb);
    let whole = match (QuarantineReason::parse(reason), context.service.store()) {
        // An external table can change one row or a whole group, but not a filter's matches.
        (_, Err(_)) if matches.is_narrowed() => return html! {},
        // Its reasons are free text, so its quarantine is one group.
        (None, Err(_)) => ("all", "true"),
        (Some(_), Err(_)) => ("reason", reason),
        // Unlike a filter's matches, a whole group can be of any size.
        (Some(_), Ok(_)) if is_large && !matches.is_narrowed() => ("reason", reason),
        _ => return button.link(&matches.url(context, &button.path("messages")), &label),
    };
    action(context, button.action, &label, &[whole])
}
