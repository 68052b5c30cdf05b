//! `sendoff resend`: copies retained messages back into the outbox.

use sendoff_core::Error;
use sendoff_core::store::{Resend, Resending};
use sendoff_server::operations::resend::{Selection, not_retained, step, wanted};
use serde_json::json;

use crate::arguments::ResendArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, counted, grouped};
use crate::stop::Stop;
use crate::store::Store;

/// Resends in batches until done or interrupted by a signal.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &ResendArguments,
    format: Format,
) -> CommandResult {
    let wanted = wanted(&Selection {
        id: arguments.id().cloned(),
        from: arguments.from.clone(),
        to: arguments.to.clone(),
        topic: arguments.topic.clone(),
        key: arguments.key.clone(),
        subscriber: arguments.subscriber.clone(),
        after: arguments.after.clone(),
        limit: arguments.limit,
        dry_run: arguments.dry_run,
        marks: Vec::new(),
    })?;
    let to = wanted.until;

    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let stop = Stop::listen()?;
    let mut resend = Resend::new(wanted);
    if arguments.dry_run {
        resend = resend.dry();
    }
    let is_whole = loop {
        let more = step(&store, &mut resend, arguments.subscriber.as_deref())
            .await
            .map_err(|error| interrupted(&store, &resend, error))?;
        if !more {
            break true;
        }
        if stop.is_asked() {
            break false;
        }
        let progress = resend.progress();
        tracing::info!(
            looked_at = progress.looked_at,
            wanted = progress.wanted,
            sent = progress.resent.sent,
            after = progress.after.map(|mark| mark.to_string()),
            "going on"
        );
    };
    let progress = *resend.progress();
    let found_nothing = is_whole && progress.wanted == 0;
    if found_nothing && let Some(id) = arguments.id() {
        return Err(not_retained(id, arguments.subscriber.as_deref()).subject(&store.shown).into());
    }
    let at_limit = arguments.limit.is_some_and(|limit| progress.wanted >= limit);
    let value = json!({
        "store": store.shown, "dry_run": arguments.dry_run, "whole": is_whole && !at_limit,
        "progress": progress, "to": to,
    });
    let mut text = text(&progress, arguments.dry_run);
    match progress.after {
        Some(mark) if !is_whole => {
            text.push_str(&format!("\nstopped; continue with --after {mark}"))
        }
        Some(mark) if at_limit => {
            text.push_str(&format!("\nthere may be more: continue with --after {mark}"));
        }
        _ => {}
    }
    if let (true, 1.., Some(to), None) = (arguments.dry_run, progress.wanted, to, &arguments.to) {
        text.push_str(&format!("\nnext: replace --dry-run with --to {to} --yes"));
    }
    format.answer(&value, &text)?;
    Ok(if is_whole { Exit::Done } else { Exit::GaveUp })
}

/// Adds the `--after` mark to an error, so that the user can resume.
fn interrupted(store: &Store, resend: &Resend, error: Error) -> Failure {
    let error = store.explain(error);
    match resend.progress().after {
        Some(mark) => {
            error.advice(format!("continue with the same command and --after {mark}")).into()
        }
        None => error.into(),
    }
}

fn text(progress: &Resending, dry_run: bool) -> String {
    let mut text = if dry_run {
        format!(
            "{} would be sent again, of {} retained in that period",
            counted(progress.wanted, "message"),
            grouped(progress.looked_at)
        )
    } else {
        format!("sent {} again", counted(progress.resent.sent, "message"))
    };
    if progress.resent.waiting > 0 {
        let waiting = grouped(progress.resent.waiting);
        text.push_str(&format!("; skipped {waiting} already in the outbox"));
    }
    if progress.resent.gone > 0 {
        text.push_str(&format!("; {} no longer retained", grouped(progress.resent.gone)));
    }
    text
}
