//! Retries, quarantines, cancels and discards messages in the outbox.

use maud::html;
use sendoff_core::store::{ActionOutcome, MessageAction, Place};
use sendoff_core::text::{counted, grouped, plural};

use super::view::{Proposal, Report, Row};
use crate::admin::actions::{Action, Done};
use crate::admin::{Failure, Result};
use crate::console::context::Context;
use crate::console::filter::Filter;
use crate::console::pick::OutboxPick;
use crate::console::rows::{Button, state_badge};
use crate::console::widgets::{badge, capitalised};
use crate::operations::messages::{Affected, Changed, Selection, effect, explain, past_tense};
use crate::problem::Code;

/// Unlike a retry, a requeue keeps a delayed message's due time.
pub(in crate::console) const REQUEUE_EFFECT: &str =
    "They are tried again, in key order. Fix the cause first.";

pub(super) async fn propose(
    context: &Context,
    button: Button,
    action: MessageAction,
    filter: &Filter,
    picks: Vec<OutboxPick>,
) -> Result<Proposal> {
    let selection = narrowed(filter.selection(), &picks);
    let found = match context.service.preview(action, &selection).await {
        Err(failure) if failure.code == Code::NotFound => Changed::default(),
        found => found?,
    };
    let effect = if button.action == "requeue" { REQUEUE_EFFECT } else { effect(action) };
    let mut notes = Vec::from_iter((found.matched > 0).then(|| effect.to_owned()));
    if found.released > 0 {
        notes.push(format!("This releases {}.", counted(found.released, "held message")));
    }
    if found.skipped > 0 {
        let (count, are) = (counted(found.skipped, "message"), plural(found.skipped, "is", "are"));
        notes.push(format!("{count} {are} left out."));
    }
    notes.extend(found.warning.map(|warning| capitalised(warning) + "."));
    if found.left > 0 || found.next_after.is_some() {
        notes.push("More messages may match. Repeat this afterwards for the rest.".to_owned());
    }
    let matches = found.seqs.into_iter().zip(found.states);
    let picked = matches.map(|(seq, state)| OutboxPick { seq, state }.to_string()).collect();
    Ok(Proposal {
        picked,
        notes,
        rows: found.messages.into_iter().map(|one| row(one, "")).collect(),
    })
}

pub(super) async fn apply(
    context: &Context,
    button: Button,
    action: MessageAction,
    picks: Vec<OutboxPick>,
) -> Result<Report> {
    let confirmed = picks.len() as u64;
    let change = Action::Change(action, narrowed(Selection::default(), &picks));
    let Done::Changed(done) = context.service.apply(&context.user, change).await? else {
        return Err(Failure::new(Code::Unavailable, "the change has no result"));
    };
    let verb =
        capitalised(if button.action == "requeue" { "requeued" } else { past_tense(action) });
    let mut notes = Vec::new();
    if done.released > 0 {
        notes.push(format!("Released {}.", counted(done.released, "held message")));
    }
    if done.in_flight > 0 {
        let (count, are) = (grouped(done.in_flight), plural(done.in_flight, "is", "are"));
        notes.push(format!("{count} {are} in flight. Try again once the attempt has ended."));
        notes.extend(done.warning.map(|warning| capitalised(warning) + "."));
    }
    if done.skipped > 0 {
        notes.push(format!("{} had left the outbox or changed state.", grouped(done.skipped)));
    }
    let rows = done.messages.into_iter().map(|message| row(message, &verb)).collect();
    let in_flight = done.seqs.into_iter().map(|seq| OutboxPick { seq, state: Place::Postponed });
    let again = in_flight.map(|pick| pick.to_string()).collect();
    Ok(Report { verb, changed: done.changed, confirmed, notes, rows, again })
}

/// Limits a selection to the picked messages, as long as they are in the states that were shown.
fn narrowed(selection: Selection, picks: &[OutboxPick]) -> Selection {
    let seqs = picks.iter().map(|pick| pick.seq).collect();
    let shown = picks.iter().map(|pick| (pick.seq, pick.state)).collect();

    Selection { seqs, shown, ..selection }
}

fn row(message: Affected, done: &str) -> Row {
    let status = match message.outcome {
        None => state_badge(message.state),
        Some(ActionOutcome::Done) => badge("good", done),
        Some(ActionOutcome::InFlight) => {
            html! { (badge("warn", "In flight")) small { "It may still be delivered." } }
        }
        Some(outcome) => {
            html! { (badge("", "Skipped")) small { (capitalised(explain(outcome, message.state))) "." } }
        }
    };
    let Affected { id, source, topic, key, last_error: error, .. } = message;
    Row { id, source, topic, key, error, status }
}
