//! `sendoff pause`, `resume` and `pauses`: stop and restart publishing for a topic, key or target.

use sendoff_core::Error;
use sendoff_core::message::TopicPattern;
use sendoff_core::relay::TARGET_DEFAULT;
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{PauseScope, PauseStatus};
use sendoff_server::operations::{pauses, subscribers};
use serde_json::json;

use crate::arguments::{PauseArguments, ResumeArguments};
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, counted, grouped, shown, table};
use crate::store::Store;

pub(crate) async fn pause(
    configuration: &Configuration,
    arguments: &PauseArguments,
    format: Format,
) -> CommandResult {
    let PauseArguments { topic, key, target, subscriber, reason } = arguments;
    crate::topic::check(topic.as_deref())?;
    let scope =
        scope(topic.as_deref(), key.as_deref(), target.as_deref().or(subscriber.as_deref()))?;
    warn_of_polled_table(configuration).await;
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let mut paused = scope.to_string();
    if let Some(name) = subscriber {
        pauses::require_subscriber(&store, name).await?;
        paused = format!("subscriber {name}");
    }
    warn_if_unknown(configuration, &store, &scope).await;
    let begun =
        store.pauses()?.pause(&scope, reason).await.map_err(|error| store.explain(error))?;
    let words = match (begun, reason.is_empty()) {
        (true, _) => "paused",
        (false, true) => "already paused:",
        (false, false) => "already paused, reason updated:",
    };
    format.answer(
        &json!({ "done": "paused", "kind": scope.kind(), "name": scope.name(), "was_paused": !begun }),
        &format!("{words} {}", shown(&paused)),
    )?;
    Ok(Exit::Done)
}

pub(crate) async fn resume(
    configuration: &Configuration,
    arguments: &ResumeArguments,
    format: Format,
) -> CommandResult {
    let ResumeArguments { topic, key, target, all, .. } = arguments;
    let scope = match all {
        true => None,
        false => Some(scope(topic.as_deref(), key.as_deref(), target.as_deref())?),
    };
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let ended =
        pauses::resume(&store, scope.as_ref()).await.map_err(|error| store.explain(error))?;
    format.answer(
        &json!({ "done": "resumed", "pauses": ended }),
        &format!("ended {}; publishing resumes", counted(ended, "pause")),
    )?;
    Ok(Exit::Done)
}

pub(crate) async fn list(configuration: &Configuration, format: Format) -> CommandResult {
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let pauses = store.active_pauses().await?;
    let subscribers = subscribers::if_readable(&store, 1).await?;

    let mut text = if pauses.is_empty() { String::new() } else { text(&pauses, &subscribers) };
    let mut throttled = Vec::new();
    for one in subscribers {
        let Some(until) = one.throttled_until else { continue };
        text.push_str(&format!(
            "subscriber {} has paused itself until {until:.0}\n",
            shown(&one.name)
        ));
        throttled.push(json!({ "subscriber": one.name, "until": until }));
    }
    let mut value = json!({ "pauses": pauses });
    if !throttled.is_empty() {
        value["throttled"] = throttled.into();
    }
    format.answer(&value, if text.is_empty() { "nothing is paused\n" } else { &text })?;
    Ok(Exit::Done)
}

fn text(pauses: &[PauseStatus], subscribers: &[SubscriberStatus]) -> String {
    let rows: Vec<Vec<String>> = pauses
        .iter()
        .map(|pause| {
            vec![
                pauses::shown_kind(pause, subscribers).to_owned(),
                shown(&pause.name),
                grouped(pause.parked),
                grouped(pause.held),
                pause.paused_at.to_string(),
                if pause.reason.is_empty() { "-".to_owned() } else { shown(&pause.reason) },
            ]
        })
        .collect();
    table(&["kind", "name", "paused", "held behind", "since", "reason"], &rows)
}

/// A relay that polls an external table reads no pauses. One that is started with `--mode wal` does,
/// and has registered its slot.
async fn warn_of_polled_table(configuration: &Configuration) {
    if matches!(configuration.layout(), Ok(Some(_)))
        && crate::store::slots_beside_table(configuration).await.is_empty()
    {
        tracing::warn!(
            "this pauses only Sendoff's own outbox, not a relay that polls an external table; \
             stop that relay, or restart it with a `filter` in [layout]"
        );
    }
}

/// Warns of a likely mistake without rejecting it: the relay
/// may define the target in another configuration file.
async fn warn_if_unknown(configuration: &Configuration, store: &Store, scope: &PauseScope) {
    let PauseScope::Target(name) = scope else { return };
    let targets = &configuration.routes().targets;
    let mut known: Vec<&str> = match targets.is_empty() {
        true => vec![TARGET_DEFAULT],
        false => targets.iter().map(|target| target.name.as_str()).collect(),
    };
    // Not every store has subscribers, and not every role may read them.
    let subscribers = sendoff_core::worker::subscribers(store).await.unwrap_or_default();
    known.extend(subscribers.iter().map(|(name, _)| name));
    if !known.contains(&name.as_ref()) {
        tracing::warn!(
            "no target of this configuration is named {}; it has {}. The pause applies to any relay with such a target",
            shown(name),
            known.join(", ")
        );
    }
}

/// clap requires one of the three. A stored pause can be resumed even if its pattern would now be refused.
fn scope(
    topic: Option<&str>,
    key: Option<&str>,
    target: Option<&str>,
) -> Result<PauseScope, Error> {
    match (topic, key, target) {
        (Some(topic), _, _) => TopicPattern::lenient(topic).map(PauseScope::Topic),
        (_, Some(key), _) => PauseScope::key(key),
        (_, _, target) => PauseScope::target(target.unwrap_or_default()),
    }
}
