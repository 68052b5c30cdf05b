//! Health, subscribers, charts, targets and relays.

use std::time::Duration;

use maud::{Markup, html};
use sendoff_core::store::{Grade, LiveRelay, Place, RelayId, StallCause};
use sendoff_core::text::escape;
use serde::Deserialize;
use serde_json::json;

use super::{charts, search, subscribers};
use crate::admin::Result;
use crate::admin::history::Range;
use crate::admin::paging::Paging;
use crate::admin::status::Target;
use crate::console::context::Context;
use crate::console::widgets::{
    action, at_least, badge, capitalised, capped, empty, facts, health_banner, name, or_dash,
    pager, post_button, prose, table, time, tone,
};
use crate::operations::COUNT_MAX;
use crate::operations::display::{duration_text, grouped, rate_text};
use crate::operations::health::{Health, NOTHING_RUNS, WORKER};
use crate::operations::sample::{INBOX_COUNT_MAX, Sample};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Query {
    range: Option<String>,
    /// The page of relays.
    after: Option<usize>,
    limit: Option<u32>,
}

pub(super) async fn content(context: &Context) -> Result<Markup> {
    if let Some(monitor) = &context.service.monitor
        && let Some(status) = monitor.consumer_status()
    {
        return super::consumer::content(context, &status, monitor.is_consumer_ready()).await;
    }
    let Query { range, after, limit } = context.filters()?;
    let range = charts::range(range.as_deref().unwrap_or("24h"))?;
    let mut status = context.service.status().await?;
    status
        .targets
        .retain(|target| !target.address.starts_with(WORKER) && !target.name.contains(WORKER));
    let subscribers = context.service.subscribers().await?;
    let live = context.service.counts().await?.relays;
    let now = status.counts;
    Ok(html! {
        div.stack #health data-live role="status" {
            (health(context, &status.health, &now))
            (other_problems(context, status.problems.get(1..).unwrap_or_default(), &now))
        }
        (demo(context))
        @if !subscribers.is_empty() { (search::form(context)) (subscribers::list(context, subscribers)) }
        (charts(context, &now, range))
        section.card.totals #totals data-live { (totals(context, &now)) }
        @if !status.targets.is_empty() {
            section.card #targets data-live { header { h2 { "Targets" } } (targets(context, &status.targets)) }
        }
        @if let Some(live) = live {
            section.card #relays data-live { header { h2 { "Workers and relays" } } (relays(context, &Paging { after, limit }, live)?) }
        }
    })
}

fn health(context: &Context, health: &Health, now: &Sample) -> Markup {
    health_banner(health, &next_step(context, health, now))
}

/// The problems after the most serious one.
fn other_problems(context: &Context, problems: &[Health], now: &Sample) -> Markup {
    let rows = problems.iter().map(|problem| {
        let label = if problem.grade == Grade::Failure { "Failure" } else { "Warning" };
        [
            badge(tone(problem.grade), label),
            html! {
                strong { (escape(&problem.summary)) }
                small { (prose(&problem.detail)) }
                @if let Some(advice) = &problem.advice { small { (prose(advice)) } }
            },
            next_step(context, problem, now),
        ]
    });

    html! {
        @if !problems.is_empty() {
            section.card {
                header { h2 { "Other problems" } }
                (table(["Grade", "Problem", "Actions"], rows, html! {}))
            }
        }
    }
}

/// A link to the page on which the problem can be examined.
fn next_step(context: &Context, health: &Health, now: &Sample) -> Markup {
    let is_retrying = now.retrying.is_some_and(|count| count > 0);
    let page = |path, label| Some((context.url(path, &[]), label));
    let next = match (&health.message_id, health.cause) {
        _ if health.subscriber.is_some() => health
            .subscriber
            .as_ref()
            .map(|name| (context.url("/subscribers", &[("name", name)]), "Open the subscriber")),
        (Some(id), _) => Some((context.url("/messages", &[("id", id)]), "Open the message")),
        (_, None | Some("publish" | "lagging")) if is_retrying => {
            Some((list(context, Place::Retrying), "See the retrying messages"))
        }
        (_, Some("publish" | "lagging")) => page("/messages", "See the oldest messages"),
        (_, Some("quarantined")) => page("/quarantine", "Open quarantine"),
        (_, Some("inbox_quarantined")) => page("/inbox", "Open the inbox"),
        (_, Some("paused")) => page("/pauses", "Open pauses"),
        (_, Some(_)) => page("/doctor", "Run doctor"),
        (_, None) => None,
    };

    html! { @if let Some((url, label)) = next { a.button href=(url) { (label) } } }
}

/// The URL of the messages in a state.
fn list(context: &Context, state: Place) -> String {
    context.url("/messages", &[("state", state.as_str())])
}

fn totals(context: &Context, now: &Sample) -> Markup {
    let link = |url: String, count, max| html! { a href=(url) { (capped(count, max)) } };
    let page = |path, count| Some(link(context.url(path, &[]), count, COUNT_MAX));
    let of =
        |state, count: Option<u64>| count.map(|count| link(list(context, state), count, COUNT_MAX));
    let if_any = |count: Option<u64>| count.filter(|count| *count > 0);
    let inbox = if_any(now.inbox_quarantined);
    // Delayed messages share the bound of their count with those that have become due.
    let delayed = now.delayed.map(|count| {
        let text = at_least(count, count + now.due >= COUNT_MAX.into());
        html! { a href=(list(context, Place::DueLater)) { (text) } }
    });
    facts([
        ("Published", now.published.map(|count| html! { (grouped(count)) })),
        ("Due", page("/messages", now.due)),
        ("Retrying", of(Place::Retrying, now.retrying)),
        ("Postponed", of(Place::Postponed, if_any(now.postponed))),
        ("Delayed", delayed),
        ("Held", of(Place::Held, Some(now.held))),
        ("Paused", of(Place::Paused, if_any(now.paused))),
        ("Quarantined", page("/quarantine", now.quarantined)),
        (
            "Inbox quarantine",
            inbox.map(|count| link(context.url("/inbox", &[]), count, INBOX_COUNT_MAX)),
        ),
        (
            "WAL lag",
            now.wal_lag_bytes
                .map(|bytes| html! { (format!("{:.1} MiB", bytes as f64 / 1_048_576.0)) }),
        ),
    ])
}

fn demo(context: &Context) -> Markup {
    html! {
        @if let (Some(demo), true) = (&context.service.config.demo, context.is_operator()) {
            section.demo #demo data-live {
                p { (badge("info", "Demo")) " Break something and watch it recover." }
                div.actions {
                    @for (button, label) in demo.buttons() {
                        (post_button(context, &context.url("/confirm/demo", &[("button", button)]), "", label))
                    }
                }
            }
        }
    }
}

fn charts(context: &Context, now: &Sample, shown: &Range) -> Markup {
    let points = context.service.history().points(shown, now.at_ms);

    let lag = now.lag_ms.map(|ms| duration_text(Duration::from_millis(ms)));
    let charts = [
        ("throughput", "Throughput", now.published_per_s.map(rate_text), "messages/s"),
        ("backlog", "Backlog", Some(capped(now.backlog(), COUNT_MAX)), "due or held"),
        ("lag", "Lag", lag, "oldest due"),
    ];
    charts::row(context, shown, &json!(points), charts)
}

fn targets(context: &Context, targets: &[Target]) -> Markup {
    let can_pause = context.service.store().is_ok_and(|store| store.pauses().is_ok());
    let rows = targets.iter().map(|target| {
        let (change, label) = if target.paused { ("resume", "Resume") } else { ("pause", "Pause") };
        let toggle = action(context, change, label, &[("kind", "target"), ("name", &target.name)]);
        let state = match (&target.error, target.paused) {
            (Some(error), _) => html! { (badge("bad", "Down")) small { (error) } },
            (None, true) => badge("warn", "Paused"),
            (None, false) => badge("good", "Up"),
        };
        // Without an address, the name is only the relay's description of an unlisted target.
        let toggle = html! { @if can_pause && !target.address.is_empty() { (toggle) } };
        [name(&target.name), state, name(&target.address), toggle]
    });
    table(["Name", "State", "Address", "Actions"], rows, html! {})
}

fn relays(context: &Context, paging: &Paging, all: Vec<LiveRelay>) -> Result<Markup> {
    let (relays, next) = paging.of(all)?;
    let rows = relays.iter().map(|relay| {
        [
            html! {
                (name(RelayId::host_of(&relay.id)))
                small {
                    @if let Some(version) = &relay.version { "Version " (version) }
                    @if let Some(target) = &relay.target { " → " (if target == WORKER { "subscribers" } else { target }) }
                }
            },
            if relay.lanes > 0 { badge("good", "Active") } else { badge("", "Standby") },
            html! { (relay.lanes) },
            or_dash(relay.started_at.map(time)),
        ]
    });
    let advice = capitalised(StallCause::NoRelay.advice());
    let none = empty(NOTHING_RUNS, &format!("{advice}. Relays that use row locks are not listed."));
    Ok(html! {
        (table(["Process", "State", "Lanes", "Started"], rows, none))
        (pager(context, "after", next.map(|next| next.to_string())))
    })
}
