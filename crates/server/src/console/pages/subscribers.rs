//! The list of subscribers, and one subscriber with its running deliveries and errors.

use std::time::Duration;

use maud::{Markup, html};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
use sendoff_core::text::escape;
use serde::Deserialize;
use serde_json::json;

use super::{charts, search};
use crate::admin::Result;
use crate::console::context::{Context, with};
use crate::console::rows::{Button, entry, filter_link, subscriber_link, task};
use crate::console::widgets::{
    action, badge, banner, capitalised, capped, empty, facts, health_banner, name, or_dash, table,
    time,
};
use crate::operations::COUNT_MAX;
use crate::operations::display::{counted, duration_text, grouped};
use crate::operations::errors::GROUPED_MAX;
use crate::operations::health::Health;
use crate::operations::limits::Limits;
use crate::operations::messages::{ENDED, RUNNING};
use crate::operations::subscribers::{Schedule, Subscriber, SubscriberDetails};

/// For each table of a subscriber's page.
const ROWS_MAX: usize = 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Query {
    name: Option<String>,
    range: Option<String>,
}

pub(super) fn title(context: &Context) -> String {
    // Only a valid name is repeated from the URL.
    match ConsumerName::new(context.parameter("name")) {
        Ok(name) => format!("Subscriber {name}"),
        Err(_) => "Subscribers".to_owned(),
    }
}

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let Query { name, range } = context.filters()?;
    let Some(name) = name else {
        let all = context.service.subscribers().await?;
        return Ok(html! { (search::form(context)) (list(context, all)) });
    };
    let range = charts::range(range.as_deref().unwrap_or("1h"))?;
    let (status, details) = context.service.subscriber(&name).await?;
    let points = context.service.subscriber_points(&name, range).await?;
    let [_, rate, share, took] = details.subscriber.figures();
    let charts = [
        ("throughput", "Handled", rate, "in the last minute"),
        ("failures", "Failures", share, "of attempts"),
        ("duration", "Handler time", took, "on average"),
    ];
    Ok(html! {
        div.stack #health data-live role="status" {
            @if let Some(health) = Health::of_subscriber(&status) {
                (health_banner(&health, &html! {}))
            } @else if let Some(wait) = status.detail().filter(|_| status.state() == SubscriberState::Limited) {
                (banner("good", &escape(&capitalised(&wait)), &html! {}, &html! {}))
            } @else if let Some(pause) = status.detail() {
                @let link = html! { a.button href=(context.url("/pauses", &[])) { "Open pauses" } };
                (banner("warn", &escape(&capitalised(&pause)), &html! {}, &link))
            }
        }
        section.card #subscriber data-live { (summary(context, &status, &details)) }
        section.card #errors data-live { (errors(context, &details)) }
        (charts::row(context, range, &json!(points), charts))
        section.card #running data-live { (running(context, &details)) }
    })
}

/// One row for each subscriber, worst first.
pub(super) fn list(context: &Context, mut all: Vec<SubscriberStatus>) -> Markup {
    all.sort_by_key(SubscriberStatus::state);
    let rows = all.iter().map(|status| {
        let [workers, running, waiting, retrying, quarantined] = counts(context, status);
        let [wait, rate, share, took] = Subscriber::from(status).figures().map(figure);
        [
            html! {
                (subscriber_link(context, &status.name, &status.name))
                @if let Some(error) = &status.error { small.clamp { (escape(error)) } }
            },
            state(status),
            workers,
            running,
            waiting,
            retrying,
            quarantined,
            wait,
            rate,
            share,
            took,
        ]
    });
    let headings = [
        "Subscriber",
        "State",
        "Workers",
        "Running",
        "Waiting",
        "Retrying",
        "Quarantined",
        "Oldest wait",
        "Rate",
        "Failures",
        "Handler time",
    ];
    let none = empty("No subscribers", "A subscriber appears here when its first worker starts.");
    html! {
        section.card #subscribers data-live {
            header { h2 { "Subscribers" } span.muted { "Over all workers. Rate, failures and handler time cover the last minute." } }
            (table(headings, rows, none))
        }
        (schedules(context, &all))
    }
}

fn last_result(schedule: &Schedule) -> Markup {
    html! {
        (or_dash(schedule.last_result.map(name)))
        @if let Some(error) = &schedule.last_error { small.clamp { (name(error)) } }
    }
}

/// One row for each schedule, if there is any.
fn schedules(context: &Context, all: &[SubscriberStatus]) -> Markup {
    let rows = Vec::from_iter(all.iter().filter_map(|one| {
        let schedule = Schedule::from(one.schedule.as_ref()?);
        Some([
            subscriber_link(context, &one.name, &one.name),
            name(&schedule.definition),
            or_dash(schedule.last_at.map(time)),
            time(schedule.next_at),
            figure(schedule.overdue_text()),
            or_dash(schedule.last_result.map(name)),
            or_dash(schedule.last_success_at.map(time)),
            run_button(context, &one.name),
        ])
    }));
    let headings = [
        "Subscriber",
        "Schedule",
        "Last tick",
        "Next tick",
        "Overdue",
        "Last result",
        "Last success",
        "Actions",
    ];
    html! {
        div.stack #schedules data-live {
            @if !rows.is_empty() {
                section.card {
                    header { h2 { "Schedules" } }
                    (table(headings, rows.into_iter(), html! {}))
                }
            }
        }
    }
}

fn run_button(context: &Context, subscriber: &str) -> Markup {
    action(context, "run-schedule", "Run now", &[("name", subscriber)])
}

fn figure(text: Option<String>) -> Markup {
    or_dash(text.map(|text| html! { span.short { (text) } }))
}

fn state(status: &SubscriberStatus) -> Markup {
    let label = capitalised(&Subscriber::from(status).label());
    match status.state() {
        SubscriberState::Ok => badge("good", "OK"),
        SubscriberState::Blocked
        | SubscriberState::Stuck
        | SubscriberState::Failing
        | SubscriberState::NotReading
        | SubscriberState::Dropping
        | SubscriberState::NoWorker => badge("bad", &label),
        SubscriberState::Throttled => html! {
            (badge("warn", &label))
            @if let Some(until) = status.throttled_until { small.short { "ends " (time(until)) } }
        },
        SubscriberState::Limited => badge("good", &label),
        _ => badge("warn", &label),
    }
}

fn url(context: &Context, path: &str, subscriber: &str, state: Option<&str>) -> String {
    let all = context.url(path, &[("subscriber", subscriber)]);
    state.into_iter().fold(all, |url, state| with(&url, "state", state))
}

/// Its workers, and its running, waiting, retrying and quarantined deliveries.
fn counts(context: &Context, one: &SubscriberStatus) -> [Markup; 5] {
    let link = |url: String, count| html! { @if count > 0 { a href=(url) { (capped(count, COUNT_MAX)) } } @else { span.zero { "0" } } };
    let list = |state| url(context, "/messages", &one.name, state);
    [
        html! { (one.workers.len()) },
        link(list(Some(RUNNING)), one.running()),
        link(list(None), one.waiting),
        link(list(Some("retrying")), one.retrying),
        link(list(Some("quarantined")), one.quarantined),
    ]
}

fn summary(context: &Context, one: &SubscriberStatus, details: &SubscriberDetails) -> Markup {
    let (toggle, label) = if one.state() == SubscriberState::Paused {
        ("resume", "Resume")
    } else {
        ("pause", "Pause")
    };
    let ([workers, running, waiting, retrying, quarantined], [wait, ..]) =
        (counts(context, one), details.subscriber.figures());
    let mut hosts = details.hosts.clone();
    hosts.dedup();
    let schedule = details.subscriber.schedule.as_ref();
    let broker = details.subscriber.broker.as_ref();
    let trigger = match schedule {
        Some(schedule) => schedule.definition.clone(),
        None => details.subscriber.topics.join(", "),
    };
    let sharers = broker.map(|broker| &broker.shared_with).filter(|names| !names.is_empty());
    let limits = details.subscriber.limits.as_ref();
    let facts = facts([
        (
            "Workers",
            Some(
                html! { (workers) small.clamp { @if !hosts.is_empty() { "on " (hosts.join(", ")) } } },
            ),
        ),
        ("Running", Some(running)),
        ("Waiting", Some(waiting)),
        ("Retrying", Some(retrying)),
        ("Quarantined", Some(quarantined)),
        ("Oldest wait", Some(figure(wait))),
        ("At the broker", broker.map(|broker| html! { (figure(broker.lag.map(grouped))) small.clamp { (broker.address) } })),
        ("Shares its queue with", sharers.map(|names| html! { (names.join(", ")) })),
        ("Other topics", broker.map(|broker| html! { (grouped(broker.ignored)) })),
        ("Duplicates", broker.map(|broker| html! { (grouped(broker.duplicates)) })),
        ("Deleted unread", broker.map(|broker| html! { (figure(broker.deleted_text())) })),
        ("Limit", limits.and_then(shared_limit)),
        ("Groups", limits.and_then(groups)),
        ("Last tick", schedule.map(|schedule| or_dash(schedule.last_at.map(time)))),
        ("Next tick", schedule.map(|schedule| time(schedule.next_at))),
        ("Overdue", schedule.map(|schedule| figure(schedule.overdue_text()))),
        ("Last result", schedule.map(last_result)),
        ("Last success", schedule.map(|schedule| or_dash(schedule.last_success_at.map(time)))),
    ]);
    html! {
        header {
            h2 { (name(&one.name)) }
            (state(one))
            span.muted { (name(&trigger)) }
            div.actions {
                a.button href=(url(context, "/messages", &one.name, Some(ENDED))) { "History" }
                @if schedule.is_some() { (run_button(context, &one.name)) }
                (action(context, toggle, label, &[("kind", "subscriber"), ("name", &one.name)]))
            }
        }
        (facts)
        @if let Some(largest) = limits.and_then(Limits::largest_text) { div.part { span.muted { "Largest groups" } (name(&largest)) } }
        @if let Some(warning) = limits.and_then(Limits::warning) { p.part { (capitalised(&warning)) "." } }
    }
}

fn shared_limit(limits: &Limits) -> Option<Markup> {
    let limit = limits.limit.as_ref()?;
    Some(
        html! { (name(&limit.description)) small { (limits.usage.as_deref().unwrap_or_default()) } },
    )
}

fn groups(limits: &Limits) -> Option<Markup> {
    let header = limits.group_by.as_ref()?;
    Some(
        html! { (name(header)) @if let Some(limit) = &limits.group_limit { small { "each limited by " (limit.description) } } },
    )
}

fn errors(
    context: &Context,
    SubscriberDetails { subscriber: one, errors, .. }: &SubscriberDetails,
) -> Markup {
    let rows = errors.iter().take(ROWS_MAX).map(|kind| {
        let link = |state, count| {
            let url =
                with(&url(context, "/messages", &one.name, Some(state)), "error", &kind.contains);
            or_dash((count > 0).then(|| html! { a href=(url) { (grouped(count)) } }))
        };
        [
            name(&kind.error),
            link("retrying", kind.retrying),
            link("quarantined", kind.quarantined),
            html! { (entry(context, None, (&kind.id, ""), None)) (task(kind.task.as_deref())) small { (time(kind.at)) } },
        ]
    });
    let buttons = [
        (one.retrying, "retrying", Button::RETRY, "Retry now"),
        (one.retrying, "retrying", Button::DISCARD, "Discard retrying"),
        (one.quarantined, "quarantined", Button::REQUEUE, "Requeue quarantined"),
        (one.quarantined, "quarantined", Button::DISCARD, "Discard quarantined"),
    ];
    html! {
        header {
            h2 { "Errors" }
            @if one.retrying.max(one.quarantined) > GROUPED_MAX.into() {
                span.muted { "Of the oldest " (GROUPED_MAX) " messages in each state." }
            }
            div.actions {
                @for (count, state, button, label) in buttons {
                    @if count > 0 && context.is_operator() {
                        (button.link(&url(context, &button.path("messages"), &one.name, Some(state)), label))
                    }
                }
            }
        }
        (table(["Error", "Retrying", "Quarantined", "Latest"], rows, empty("No waiting message has an error", "")))
        (more(errors.len() as u64, "rarer kind"))
    }
}

fn running(context: &Context, details: &SubscriberDetails) -> Markup {
    let rows = details.running.iter().take(ROWS_MAX).map(|one| {
        [
            entry(context, None, (&one.id, ""), None),
            filter_link(context, "topic", Some(&one.topic)),
            html! { (one.attempt) },
            html! { span title=(one.worker) { (name(&one.host)) } },
            figure(Some(duration_text(Duration::from_millis(one.age_ms)))),
        ]
    });
    html! {
        header { h2 { "Running" } span.muted { "Longest first. Workers report every two seconds." } }
        (table(["Message", "Topic", "Attempt", "Host", "Running for"], rows, empty("No handler is running", "")))
        (more(details.subscriber.running, "newer message"))
    }
}

fn more(total: u64, noun: &str) -> Markup {
    html! {
        @if let left @ 1.. = total.saturating_sub(ROWS_MAX as u64) {
            footer.pager { span.muted { "And " (counted(left, noun)) "." } }
        }
    }
}
