//! `sendoff barrier ack ID MEMBER`: one acknowledgement.

use sendoff_core::barrier::{Ack, AckBatch, Acked, BarrierId, Outcome};

use super::{json, member, open, or_failure};
use crate::arguments::AckArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, grouped, shown};

pub(super) const OPERATION: &str = "acknowledging";

/// Acknowledges one member. A duplicate is not an error.
pub(super) async fn run(
    configuration: &Configuration,
    id: BarrierId,
    arguments: &AckArguments,
    format: Format,
) -> CommandResult {
    let member = member(arguments.member.as_deref().unwrap_or_default())?;
    let outcome = outcome(arguments)?;
    let name = format!("{member}");
    let batch = AckBatch::new(id, vec![Ack { member, outcome }]).by(&arguments.channel);
    let store = open(configuration).await?;
    let acked = or_failure(&store, OPERATION, store.barriers()?.ack_members(&batch).await)?
        .only()
        .map_err(|refusal| Failure::refused(OPERATION, refusal))?;
    format.answer(&acked, &text(&name, &acked))?;
    Ok(Exit::Done)
}

fn outcome(arguments: &AckArguments) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::reported(arguments.failed.then_some(false), arguments.error.clone());
    if let Some(result) = json("--result", arguments.result.as_deref())? {
        outcome = outcome.with_result(result);
    }
    if let Some(run) = &arguments.run {
        outcome = outcome.for_run(run);
    }
    // Reject an oversized outcome before opening the store.
    outcome.encode().map_err(|refusal| Failure::refused(OPERATION, refusal))?;
    Ok(outcome)
}

fn text(name: &str, acked: &Acked) -> String {
    let mut text = match &acked.winner {
        Some(winner) => format!(
            "{name} was already acknowledged: {} at {}{}; nothing was changed{}",
            if winner.ok { "ok" } else { "failed" },
            winner.at,
            match winner.channel.as_str() {
                "" => String::new(),
                channel => format!(" by {}", shown(channel)),
            },
            if acked.conflict { ", although this outcome differs" } else { "" },
        ),
        None => format!("{name} is acknowledged"),
    };
    match (acked.complete, acked.remaining) {
        (true, _) => text.push_str("; the barrier is complete"),
        (false, Some(1)) => text.push_str("; 1 remains"),
        (false, Some(remaining)) => text.push_str(&format!("; {} remain", grouped(remaining))),
        (false, None) => {}
    }
    text
}
