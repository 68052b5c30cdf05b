//! The overview of a process that runs a consumer.

use maud::{Markup, html};
use sendoff_core::consumer::ConsumerStatus;
use sendoff_core::time::Clock;

use crate::admin::Result;
use crate::admin::inbox::InboxQuery;
use crate::console::context::Context;
use crate::console::widgets::{banner, facts, name, prose, time};
use crate::operations::display::grouped;

/// Twice the default maximum retry delay, so that a message that keeps failing stays visible.
const RECENT_S: i64 = 120;

pub(super) async fn content(
    context: &Context,
    status: &ConsumerStatus,
    is_ready: bool,
) -> Result<Markup> {
    let consumer = Some(status.name.clone());
    let first = InboxQuery { consumer, limit: Some(1), ..InboxQuery::default() };
    let has_quarantined = !context.service.inbox_quarantine(first).await?.messages.is_empty();
    let (tone, title, detail) = health(status, is_ready, has_quarantined);
    let url = context.url("/inbox", &[("consumer", &status.name)]);
    let link = html! { @if has_quarantined { a.button href=(url) { "Open quarantine" } } };
    let count = |count| Some(html! { (grouped(count)) });
    let counters = status.counters;
    Ok(html! {
        div #health data-live role="status" { (banner(tone, title, &prose(detail), &link)) }
        section.card.totals #totals data-live {
            header { h2 { (name(&status.name)) } span.muted { (name(&status.from)) } }
            (facts([
                ("At the broker", status.backlog.messages.and_then(count)),
                ("In flight", count(status.running)),
                ("In memory", count(status.buffered)),
            ]))
        }
        section.card.totals #counters data-live {
            header { h2 { "Since this process started" } }
            (facts([
                ("Handled", count(counters.handled + counters.repeats)),
                ("Failed attempts", count(counters.retried)),
                ("Quarantined", count(counters.quarantined)),
                ("Last failure", status.last_failure.as_ref().map(|(at, _)| time(*at))),
            ]))
        }
    })
}

/// The tone, title and detail of the most serious condition.
fn health(status: &ConsumerStatus, is_ready: bool, has_quarantined: bool) -> (&str, &str, &str) {
    let now_s = Clock::system().now().as_second();
    let recent = status.last_failure.as_ref().filter(|(at, _)| now_s - at.as_second() < RECENT_S);
    if let Some(error) = &status.outage {
        ("bad", "The handler is unavailable", error.as_str())
    } else if let Some(error) = &status.broker_outage {
        ("bad", "The consumer cannot read", error.as_str())
    } else if let Some(cause) = &status.backlog.stall {
        ("bad", "Some messages cannot arrive", cause.as_str())
    } else if !is_ready {
        ("bad", "The consumer is not ready", "It cannot use its broker or store. See the log.")
    } else if let Some((_, failure)) = recent {
        ("warn", "A message failed recently", failure.as_str())
    } else if has_quarantined {
        ("warn", "Messages are in quarantine", "They wait until you requeue or discard them.")
    } else if status.is_active {
        ("good", "The consumer is running", "Nothing is failing or quarantined.")
    } else {
        ("info", "Standing by", "This process takes over when the active one stops.")
    }
}
