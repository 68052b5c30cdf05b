//! `sendoff subscribers`: shows how the subscribers are doing, runs a schedule, or removes one.

use std::time::Duration;

use sendoff_core::barrier::members::Removal;
use sendoff_core::message::SUBSCRIBER_PREFIX;
use sendoff_core::store::delivery::{SubscriberStatus, Subscribers};
use sendoff_core::{Error, worker};
use sendoff_server::operations::display::duration_text;
use sendoff_server::operations::doctor::has_live_target;
use sendoff_server::operations::health::no_target_advice;
use sendoff_server::operations::subscribers::{self, Subscriber};
use serde_json::json;

use super::retention::in_words;
use crate::arguments::SubscribersCommand;
use crate::configuration::{Configuration, parse_duration};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, cell, counted, grouped, shown, table};
use crate::store::Store;
use crate::{log, stall};

const COUNT_MAX: u32 = 1_000_000;

pub(crate) async fn run(
    configuration: &Configuration,
    command: Option<&SubscribersCommand>,
    format: Format,
) -> CommandResult {
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;

    match command.unwrap_or(&SubscribersCommand::List) {
        SubscribersCommand::List => list(configuration, &store, format).await,
        SubscribersCommand::Show { name } => show(configuration, &store, name, format).await,
        SubscribersCommand::Run { name } => run_now(&store, name, format).await,
        SubscribersCommand::Retention { keep } => retention(&store, keep.as_deref(), format).await,
        SubscribersCommand::Remove { name, excuse_members } => {
            remove(&store, name, *excuse_members, format).await
        }
    }
}

async fn read(
    configuration: &Configuration,
    store: &Store,
) -> Result<(Subscribers, Vec<SubscriberStatus>), Error> {
    let mut detector = stall::of_store(configuration, store);
    let all = stall::unless_blocked(&mut detector, subscribers::read(store, COUNT_MAX)).await;
    let mut all = all.map_err(|stall| stall.to_error(detector.address()))??;
    // This comes last, because a store that has read its subscribers this way refuses a standby.
    let registered = worker::subscribers(store).await?;
    // Those of 0.1.3 have no status until they are upgraded.
    for (name, topics) in registered.iter() {
        if let Err(at) = all.binary_search_by_key(&name, |one| &one.name) {
            all.insert(at, SubscriberStatus::default());
            (all[at].name, all[at].topics) = (name.to_owned(), topics.to_vec());
        }
    }
    Ok((registered, all))
}

/// A row for each subscriber, and then the details and advice of those that are not `ok`.
fn rows(all: &[Subscriber]) -> String {
    let row = |one: &Subscriber| {
        let counts = [one.workers, one.running, one.waiting, one.retrying, one.quarantined]
            .map(|count| grouped(count) + if count >= COUNT_MAX.into() { "+" } else { "" });
        let figures = one.figures().map(|figure| cell(figure.as_deref()));
        [one.name.clone(), one.label()].into_iter().chain(counts).chain(figures).collect()
    };
    let headings = [
        "name",
        "state",
        "workers",
        "running",
        "waiting",
        "retrying",
        "quarantined",
        "oldest",
        "rate",
        "failed",
        "time",
    ];
    let mut text = table(&headings, &Vec::from_iter(all.iter().map(row)));
    for one in all {
        text.extend(one.detail.iter().map(|detail| format!("{}\n", shown(detail))));
        // A schedule's error follows the table of schedules.
        if one.advice.is_some() && one.schedule.is_none() {
            text.extend(one.error.iter().map(|error| format!("  error: {}\n", shown(error))));
        }
        text.extend(one.advice.iter().map(|advice| format!("  -> {}\n", shown(advice))));
    }
    text
}

/// A row for each schedule, if there is any.
fn schedules(all: &[Subscriber]) -> Option<String> {
    let rows = Vec::from_iter(all.iter().filter_map(|one| {
        let schedule = one.schedule.as_ref()?;
        Some(vec![
            one.name.clone(),
            schedule.definition.clone(),
            cell(schedule.last_at.map(|at| format!("{at:.0}")).as_deref()),
            format!("{:.0}", schedule.next_at),
            cell(schedule.overdue_text().as_deref()),
            cell(schedule.last_result),
            cell(schedule.last_success_at.map(|at| format!("{at:.0}")).as_deref()),
        ])
    }));
    let headings =
        ["name", "schedule", "last tick", "next tick", "overdue", "last result", "last success"];
    let mut text = (!rows.is_empty()).then(|| table(&headings, &rows))?;

    for subscriber in all {
        if let Some(error) =
            subscriber.schedule.as_ref().and_then(|schedule| schedule.last_error.as_ref())
        {
            text +=
                &format!("the last run of {} failed: {}\n", shown(&subscriber.name), shown(error));
        }
    }
    Some(text)
}

/// A row for each subscriber with a broker, if there is any.
fn brokers(all: &[Subscriber]) -> Option<String> {
    let rows = Vec::from_iter(all.iter().filter_map(|subscriber| {
        let broker = subscriber.broker.as_ref()?;
        Some(vec![
            subscriber.name.clone(),
            broker.address.clone(),
            cell(broker.lag.map(grouped).as_deref()),
            grouped(broker.ignored),
            grouped(broker.duplicates),
            cell(broker.deleted_text().as_deref()),
        ])
    }));

    let columns =
        ["name", "broker", "waiting there", "other topics", "duplicates", "deleted unread"];
    (!rows.is_empty()).then(|| table(&columns, &rows))
}

/// A row for each subscriber with a limit or groups, if there is any.
fn limits(all: &[Subscriber]) -> Option<String> {
    let limited = || all.iter().filter_map(|one| Some((&one.name, one.limits.as_ref()?)));
    let rows = Vec::from_iter(limited().map(|(name, limits)| {
        let [limit, group_limit] = [&limits.limit, &limits.group_limit]
            .map(|limit| limit.as_ref().map(|limit| &*limit.description));
        let cells = [limit, limits.usage.as_deref(), limits.group_by.as_deref(), group_limit];
        [name.clone()].into_iter().chain(cells.map(cell)).collect()
    }));

    let headings = ["name", "limit", "used", "groups by", "limit of each group"];
    let mut text = (!rows.is_empty()).then(|| table(&headings, &rows))?;

    for (name, limits) in limited() {
        if let Some(largest) = limits.largest_text() {
            text += &format!("largest groups of {}: {}\n", shown(name), shown(&largest));
        }
        if let Some(warning) = limits.warning() {
            text += &format!("subscriber {}: {warning}\n", shown(name));
        }
    }
    Some(text)
}

async fn list(configuration: &Configuration, store: &Store, format: Format) -> CommandResult {
    let (registered, all) = read(configuration, store).await?;
    let all = Vec::from_iter(all.iter().map(Subscriber::from));
    let mut text = if all.is_empty() { "no subscribers".to_owned() } else { rows(&all) };
    text.extend(schedules(&all).map(|schedules| format!("\n{schedules}")));
    text.extend(brokers(&all).map(|brokers| format!("\n{brokers}")));
    text.extend(limits(&all).map(|limits| format!("\n{limits}")));
    if !registered.published().is_empty() {
        let topics = Vec::from_iter(registered.published().iter().map(ToString::to_string));
        text.push_str(&format!(
            "\nthese topics go to the workers' `to`, even if a subscriber takes them: {}\n",
            shown(&topics.join(", "))
        ));
    }
    if !all.is_empty() && registered.has_targets() && !has_live_target(store).await {
        text.push_str(&format!(
            "\nthis outbox also has a target, and no running relay or worker publishes to it\n  -> {}\n",
            no_target_advice()
        ));
    }
    let (removed, listed): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.topics.is_empty());
    format.answer(
        &json!({ "subscribers": listed, "removed": removed, "count_max": COUNT_MAX }),
        &text,
    )?;
    Ok(Exit::Done)
}

async fn show(
    configuration: &Configuration,
    store: &Store,
    name: &str,
    format: Format,
) -> CommandResult {
    let details = subscribers::details(
        store,
        subscribers::named(&read(configuration, store).await?.1, name)?,
    )
    .await?;
    let [topics, hosts] =
        [&details.subscriber.topics, &details.hosts].map(|all| shown(&all.join(", ")));
    let only = std::slice::from_ref(&details.subscriber);
    let trigger = schedules(only).unwrap_or_else(|| format!("topics  {topics}"));
    let mut parts = vec![rows(only), trigger, format!("hosts   {hosts}\n")];
    parts.extend(brokers(only));
    parts.extend(limits(only));
    let running = details.running.iter().map(|one| {
        vec![
            one.id.clone(),
            one.topic.clone(),
            one.attempt.to_string(),
            one.host.clone(),
            duration_text(Duration::from_millis(one.age_ms)),
        ]
    });
    let errors = details.errors.iter().map(|one| {
        vec![grouped(one.retrying), grouped(one.quarantined), one.id.clone(), one.error.clone()]
    });
    for (headings, rows) in [
        (&["running", "topic", "attempt", "host", "for"][..], Vec::from_iter(running)),
        (&["retrying", "quarantined", "latest", "error"], Vec::from_iter(errors)),
    ] {
        parts.extend((!rows.is_empty()).then(|| table(headings, &rows)));
    }
    format.answer(&details, &parts.join("\n"))?;
    Ok(Exit::Done)
}

async fn run_now(store: &Store, name: &str, format: Format) -> CommandResult {
    let tick = subscribers::run_now(store, name).await.map_err(|error| store.explain(error))?;
    log::change("run_schedule", json!({ "name": name }), 1);
    let text = format!("queued a tick; to follow it, run `sendoff messages show {}`", tick.id);
    format.answer(&tick, &text)?;
    Ok(Exit::Done)
}

async fn retention(store: &Store, keep: Option<&str>, format: Format) -> CommandResult {
    let wanted = keep
        .map(parse_duration)
        .transpose()
        .map_err(|why| Error::invalid("reading --keep", why))?;
    if wanted.is_some_and(|time| time.subsec_nanos() > 0) {
        return Err(Error::invalid("reading --keep", "it must be a whole number of seconds").into());
    }
    let kept_for = store
        .deliveries()?
        .history_retention(wanted)
        .await
        .map_err(|error| store.explain(error))?;
    let text = match kept_for {
        Duration::ZERO => "outcomes are not recorded".to_owned(),
        time => format!("outcomes are kept for {}", in_words(time)),
    };
    format.answer(&json!({ "store": store.shown, "keep_for_ms": kept_for.as_millis() }), &text)?;
    Ok(Exit::Done)
}

async fn remove(store: &Store, name: &str, excuses: bool, format: Format) -> CommandResult {
    let removal = if excuses { Removal::Excuse } else { Removal::Fail };
    let (existed, members) = worker::remove_subscriber(store, name, removal).await?;
    if !existed && members.excused == 0 {
        return Err(Subscribers::not_found("removing a subscriber").into());
    }
    log::change("remove_subscriber", json!({ "name": name }), 1);
    if name.contains('.') {
        let text = if name == Subscribers::PUBLISHED {
            "topics that have a subscriber no longer go to the workers' `to`"
        } else {
            "messages no longer wait for a relay with a target"
        };
        format.answer(&json!({ "removed": name }), text)?;
        return Ok(Exit::Done);
    }
    let topics = format!("{SUBSCRIBER_PREFIX}{name}.>");
    if members.failed > 0 {
        let advice = match removal {
            Removal::Excuse => "no other subscriber has received them",
            _ => {
                "if it was renamed, repeat this command with --excuse-members, and then run `sendoff barrier retry` for each batch"
            }
        };
        tracing::warn!(
            "removing {name} has failed {}; {advice}",
            counted(members.failed, "batch member")
        );
    }
    let excused = if excuses {
        format!(" and excused {}", counted(members.excused, "batch member"))
    } else {
        String::new()
    };
    let text = format!(
        "removed {name}{excused}; to delete the messages that still wait for it, run \
         `sendoff messages discard --subscriber {name}`"
    );
    format.answer(
        &json!({ "removed": name, "topics": topics.as_str(), "members": members }),
        &text,
    )?;
    Ok(Exit::Done)
}
