//! `sendoff messages retry`, `quarantine`, `discard` and `cancel`: select, confirm, then change.

use sendoff_core::Error;
use sendoff_core::store::delivery::GiveUp;
use sendoff_core::store::{ActionOutcome, MessageAction, Place};
use sendoff_server::operations::messages::{self, Affected, Changed, Selection};
use serde_json::json;

use crate::arguments::{ChangeArguments, FilterArguments, ResolveArguments};
use crate::commands::change_view::{confirm, text};
use crate::configuration::parse_duration;
use crate::confirm::{CONFIRMING, SHOWN_MAX, has_terminal};
use crate::exit::{CommandResult, Exit};
use crate::log;
use crate::output::Format;
use crate::store::Store;
use crate::topic;

pub(super) async fn run(
    store: &Store,
    action: MessageAction,
    arguments: &ChangeArguments,
    format: Format,
) -> CommandResult {
    let wait =
        parse_duration(&arguments.wait).map_err(|why| Error::invalid("reading --wait", why))?;
    let (admin, selection) = (store.admin(), selection(arguments));
    topic::check(selection.topic.as_deref())?;
    let deletes = matches!(action, MessageAction::Discard | MessageAction::Cancel);
    let asks = (deletes || !selection.is_explicit()) && !arguments.yes && !arguments.dry_run;
    if asks && !has_terminal() {
        let error = Error::invalid(CONFIRMING, "there is no terminal to ask at");
        return Err(error.advice("see what it selects with --dry-run, then pass --yes").into());
    }
    let selected = messages::select(&*admin, Some(store), action, &selection).await;
    let mut selected = selected.map_err(|error| store.explain(error))?;
    let mut result = selected.preview();
    if asks && result.matched > 0 {
        confirm(action, &result)?;
        selected.skip_changed(&*admin).await.map_err(|error| store.explain(error))?;
    }
    if !arguments.dry_run {
        let changed = messages::apply(&*admin, selected, wait).await;
        result = changed.map_err(|error| store.explain(error))?;
        if action != MessageAction::Retry && result.changed > 0 {
            log::change(action.as_str(), json!(selection), result.changed);
        }
    }
    let mut value = json!(result);
    (value["action"], value["dry_run"]) = (json!(action), json!(arguments.dry_run));

    let mut text = text(action, &result, arguments.dry_run) + &next(action, &selection, &result);
    if let Some(name) = &selection.subscriber
        && result.matched == 0
    {
        text.extend(unknown_subscriber(store, name).await);
    }

    format.answer(&value, &text)?;
    Ok(if arguments.dry_run { Exit::Done } else { exit(&selection, &result) })
}

/// A hint for a name that is probably misspelt. It is no error, because a script may repeat a clean-up.
async fn unknown_subscriber(store: &Store, name: &str) -> Option<String> {
    let registered = store.deliveries().ok()?.subscribers().await.ok()?;
    let owner = name.strip_suffix(GiveUp::SUFFIX).unwrap_or(name);

    let is_unknown = !registered.topics.contains_key(owner);
    is_unknown
        .then(|| format!("no subscriber is named {name:?}; `sendoff subscribers` lists them\n"))
}

/// Retries one subscriber's quarantined deliveries.
pub(super) async fn requeue(
    store: &Store,
    which: &ResolveArguments,
    subscriber: &str,
    format: Format,
) -> CommandResult {
    let ResolveArguments { id, source, reason, .. } = which.clone();
    let [state, subscriber] =
        [Place::Quarantined.as_str(), subscriber].map(|text| Some(text.to_owned()));
    let filter =
        FilterArguments { state, reason, subscriber, source, ..FilterArguments::default() };
    let arguments = ChangeArguments {
        id,
        filter,
        limit: Selection::LIMIT_MAX,
        wait: "1s".to_owned(),
        yes: true,
        ..ChangeArguments::default()
    };
    run(store, MessageAction::Retry, &arguments, format).await
}

fn selection(arguments: &ChangeArguments) -> Selection {
    let filter = &arguments.filter;
    Selection {
        id: arguments.id.clone(),
        seqs: arguments.seq.clone(),
        source: filter.source.clone(),
        subscriber: filter.subscriber.clone(),
        state: filter.state.clone(),
        topic: filter.topic.clone(),
        key: filter.key.clone(),
        error: filter.error.clone(),
        reason: filter.reason.clone(),
        all: arguments.all,
        up_to: arguments.up_to,
        after: arguments.after.clone(),
        limit: Some(arguments.limit).filter(|limit| *limit != Selection::LIMIT_DEFAULT),
        dry_run: arguments.dry_run,
        ..Selection::default()
    }
}

/// How to confirm a dry run, or finish an action.
fn next(action: MessageAction, selection: &Selection, result: &Changed) -> String {
    let seqs = || Vec::from_iter(result.seqs.iter().map(i64::to_string)).join(",");
    let mut text = match (result.seqs.last(), selection.dry_run) {
        (None, _) => String::new(),
        // Without the filter, because a message in flight is now postponed.
        (_, false) => {
            format!("next: `sendoff messages {} --seq {} --yes`\n", action.as_str(), seqs())
        }
        _ if selection.is_explicit() => "next: replace --dry-run with --yes\n".to_owned(),
        (Some(last), _) if result.seqs.len() > SHOWN_MAX => {
            format!("next: replace --dry-run with --up-to {last} --yes\n")
        }
        _ => format!("next: replace --dry-run with --seq {} --yes\n", seqs()),
    };
    let is_spared = |one: &Affected| {
        one.state == Place::DueLater && one.outcome == Some(ActionOutcome::Unchanged)
    };
    if result.messages.iter().any(is_spared) {
        text.push_str("to send delayed messages early, repeat the command with --state delayed\n");
    }
    if let Some(after) = &result.next_after {
        text.push_str(&format!("for the rest, repeat the command with --after {after}\n"));
    }
    text
}

fn exit(selection: &Selection, result: &Changed) -> Exit {
    let has = |outcome| result.messages.iter().any(|message| message.outcome == Some(outcome));
    let unchanged =
        result.messages.iter().filter(|one| one.outcome == Some(ActionOutcome::Unchanged));
    if result.in_flight > 0 {
        Exit::Busy
    } else if has(ActionOutcome::Unsupported) {
        Exit::Usage
    } else if result.next_after.is_some() {
        Exit::GaveUp
    } else if !selection.is_explicit() || result.skipped == unchanged.count() as u64 {
        Exit::Done
    } else if result.messages.iter().all(|message| message.outcome == Some(ActionOutcome::Gone)) {
        Exit::NotFound
    } else {
        Exit::Refused
    }
}
