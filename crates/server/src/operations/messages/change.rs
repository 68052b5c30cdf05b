//! Applies an action to the selected messages, in batches.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{ActionOutcome, MessageAction, MessageRef, OutboxAdmin};
use sendoff_core::text::counted;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::report::{Affected, Changed, past_tense};
use super::select::Selected;

/// How long a request waits for a relay to finish publishing a selected message.
pub const WAIT: Duration = Duration::from_secs(5);
/// Keeps a log line within what collectors accept.
const LOGGED_PER_LINE: usize = 100;

/// Changes the messages, waiting up to `wait` in all for those in flight.
pub async fn apply(admin: &dyn OutboxAdmin, selected: Selected, wait: Duration) -> Result<Changed> {
    let Selected { action, matches, rest: mut result, .. } = selected;
    let mut messages: Vec<Affected> = matches.into_values().collect();
    result.matched = messages.len() as u64;
    // The first round tells the relays about every message, so that they hand them over together.
    let mut outcome = round(admin, action, &mut messages, Duration::ZERO, &mut result).await;
    if outcome.is_ok() && !wait.is_zero() {
        outcome = round(admin, action, &mut messages, wait, &mut result).await;
    }
    match outcome {
        Err(error) if result.changed > 0 => {
            let done = format!("{} {}", past_tense(action), counted(result.changed, "message"));
            return Err(error.advice(format!("{done} before this; repeat the action for the rest")));
        }
        outcome => outcome?,
    }
    let with = |outcome| messages.iter().filter(move |message| message.outcome == Some(outcome));
    result.seqs = with(ActionOutcome::InFlight).map(|message| message.seq).collect();
    result.in_flight = result.seqs.len() as u64;
    result.skipped += result.matched - result.changed - result.in_flight;
    messages.append(&mut result.messages);
    messages.sort_by_key(|message| match message.outcome {
        Some(ActionOutcome::InFlight) => 0,
        Some(ActionOutcome::Done) => 2,
        _ => 1,
    });
    messages.truncate(Changed::NAMED_MAX);
    Ok(Changed { messages, ..result })
}

/// Acts on the messages that have no outcome yet, or are in flight.
async fn round(
    admin: &dyn OutboxAdmin,
    action: MessageAction,
    messages: &mut [Affected],
    wait: Duration,
    result: &mut Changed,
) -> Result<()> {
    let started = Instant::now();
    let mut open: Vec<&mut Affected> = messages.iter_mut().collect();
    open.retain(|message| matches!(message.outcome, None | Some(ActionOutcome::InFlight)));
    let mut batches: Vec<_> = open.chunks_mut(MessageAction::MESSAGES_MAX).collect();
    if action != MessageAction::Retry {
        // Newest first: removing a key's first message would release the selected ones behind it.
        batches.reverse();
    }
    for batch in batches {
        let references: Vec<MessageRef> =
            batch.iter().map(|one| MessageRef::new(one.seq, &one.source, &one.id)).collect();
        let acted = admin.act(action, &references, wait.saturating_sub(started.elapsed())).await?;
        result.changed += acted.count(ActionOutcome::Done);
        result.released += acted.released;
        for (message, outcome) in batch.iter_mut().zip(acted.outcomes) {
            message.outcome = Some(outcome);
        }
        if matches!(action, MessageAction::Discard | MessageAction::Cancel) {
            let deleted = batch.iter().filter(|one| one.outcome == Some(ActionOutcome::Done));
            log_deleted(action, deleted.map(|one| json!([one.source, one.id, one.topic])));
        }
    }
    Ok(())
}

/// Logs each `[source, id, topic]`. Only a delivery leaves another record.
pub fn log_deleted(action: MessageAction, deleted: impl Iterator<Item = Value>) {
    for messages in Vec::from_iter(deleted).chunks(LOGGED_PER_LINE) {
        let (count, messages) = (messages.len(), json!(messages));
        tracing::info!(
            event = "messages_deleted", action = action.as_str(), count, %messages,
            "an operator deleted unpublished messages"
        );
    }
}
