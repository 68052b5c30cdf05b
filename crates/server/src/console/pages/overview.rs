//! Health, charts, targets and relays.

use std::time::Duration;

use maud::{Markup, html};
use sendoff_core::store::LiveRelay;
use serde_json::json;

use crate::admin::Result;
use crate::admin::health::Health;
use crate::admin::paging::Paging;
use crate::admin::status::{Sample, Target};
use crate::console::context::Context;
use crate::console::widgets::{
    action, badge, banner, capped, empty, facts, name, or_dash, pager, post_button, prose, table,
    time, tone,
};
use crate::operations::COUNT_MAX;
use crate::operations::display::{duration_text, grouped};

pub(super) async fn content(context: &Context) -> Result<Markup> {
    if let Some(monitor) = &context.service.monitor
        && let Some(status) = monitor.consumer_status()
    {
        return super::consumer::content(context, &status, monitor.is_consumer_ready()).await;
    }
    let status = context.service.status().await?;
    let live = context.service.counts().await?.relays;
    let now = status.counts;
    let link = |path, count| {
        Some(html! { a href=(context.url(path, &[])) { (capped(count, COUNT_MAX)) } })
    };
    Ok(html! {
        div #health data-live role="status" { (health(context, &status.health)) }
        (demo(context))
        (charts(&now, &context.service.history()))
        section.card.totals #totals data-live {
            (facts([
                ("Published", now.published.map(|count| html! { (grouped(count)) })),
                ("Due", link("/messages", now.due)),
                ("Held", link("/messages", now.held)),
                ("Quarantined", link("/quarantine", now.quarantined)),
                ("WAL lag", now.wal_lag_bytes.map(|bytes| html! { (format!("{:.1} MiB", bytes as f64 / 1_048_576.0)) })),
            ]))
        }
        @if !status.targets.is_empty() {
            section.card #targets data-live { header { h2 { "Targets" } } (targets(context, &status.targets)) }
        }
        @if let Some(live) = live {
            section.card #relays data-live { header { h2 { "Relays" } } (relays(context, live)?) }
        }
    })
}

fn health(context: &Context, health: &Health) -> Markup {
    let next = health.cause.map(|cause| match cause {
        "quarantined" => ("/quarantine", "Open quarantine"),
        "paused" => ("/pauses", "Open pauses"),
        "publish" | "lagging" => ("/messages", "See the oldest messages"),
        _ => ("/doctor", "Run doctor"),
    });
    let link = html! { @if let Some((path, label)) = next { a.button href=(context.url(path, &[])) { (label) } } };
    banner(tone(health.grade), &health.summary, &prose(&health.detail), &link)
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

fn charts(now: &Sample, history: &[Sample]) -> Markup {
    let points = history.iter().map(|one| (one.at_ms, one.published_per_s, one.due, one.lag_ms));
    let rate = now.published_per_s.map(|rate| match format!("{rate:.0}").parse::<u64>() {
        Ok(whole @ 10..) => grouped(whole),
        _ => rate.to_string(),
    });
    let lag = now.lag_ms.map(|ms| duration_text(Duration::from_millis(ms)));
    html! {
        div #history data-live hidden { (json!(points.collect::<Vec<_>>())) }
        div.charts {
            @for (id, title, value, unit) in [
                ("throughput", "Throughput", rate, "messages/s"),
                ("backlog", "Backlog", Some(capped(now.due, COUNT_MAX)), "due"),
                ("lag", "Lag", lag, "oldest due"),
            ] {
                section.card {
                    h2 { (title) }
                    p.value id=(id) data-live { (value.as_deref().unwrap_or("–")) " " small { (unit) } }
                    div.chart data-chart=(id) role="img" aria-label={ (title) " over time" } {}
                }
            }
        }
    }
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

fn relays(context: &Context, all: Vec<LiveRelay>) -> Result<Markup> {
    let (relays, next) = context.filters::<Paging>()?.of(all)?;
    let rows = relays.iter().map(|relay| {
        [
            html! {
                (name(&relay.id))
                small {
                    @if let Some(version) = &relay.version { "Version " (version) }
                    @if let Some(target) = &relay.target { " → " (target) }
                }
            },
            if relay.lanes > 0 { badge("good", "Active") } else { badge("", "Standby") },
            html! { (relay.lanes) },
            or_dash(relay.started_at.map(time)),
        ]
    });
    let none =
        empty("No live relays", "Start `sendoff relay`. Relays that use row locks are not listed.");
    Ok(html! {
        (table(["Relay", "State", "Lanes", "Started"], rows, none))
        (pager(context, "after", next.map(|next| next.to_string())))
    })
}
