//! `sendoff barrier cancel`, `grow`, `seal`, `reopen`, `retry`, `exclude` and `reconcile`.

use sendoff_core::barrier::{BarrierId, Change, Changed, MemberAnswer, RefusalCode};
use sendoff_server::operations::barriers::{self, Reconciled};

use super::{member, members, open, or_failure};
use crate::arguments::{GrowArguments, MemberArguments, ReopenArguments};
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, counted, shown};

pub(super) async fn cancel(
    configuration: &Configuration,
    id: &BarrierId,
    aborts: bool,
    format: Format,
) -> CommandResult {
    let store = open(configuration).await?;
    let changed = match aborts {
        true => barriers::abort(&store, id).await,
        false => store.barriers()?.change_barrier(id, &Change::Cancel).await,
    };
    let changed = or_failure(&store, "cancelling the barrier", changed)?;
    let what =
        if changed.complete { "the remaining members of the ended batch" } else { "barrier" };
    format.answer(&changed, &format!("cancelled {what} {}", shown(&changed.id)))?;
    Ok(Exit::Done)
}

pub(super) async fn retry(
    configuration: &Configuration,
    id: &BarrierId,
    format: Format,
) -> CommandResult {
    let store = open(configuration).await?;
    let done = or_failure(&store, "retrying the batch", barriers::retry(&store, id).await)?;
    let text = format!(
        "reopened {} of batch {}, and requeued {}",
        counted(done.reopened, "member"),
        shown(&done.id),
        counted(done.requeued, "message")
    );
    format.answer(&done, &text)?;
    Ok(Exit::Done)
}

pub(super) async fn seal(
    configuration: &Configuration,
    id: &BarrierId,
    format: Format,
) -> CommandResult {
    let changed = change(configuration, id, "sealing the barrier", &Change::Seal).await?;
    print_change(format, &changed, format!("sealed barrier {}", shown(&changed.id)))
}

pub(super) async fn grow(
    configuration: &Configuration,
    id: &BarrierId,
    arguments: &GrowArguments,
    format: Format,
) -> CommandResult {
    const OPERATION: &str = "growing the barrier";
    let growth = members(&arguments.members)
        .await?
        .growth()
        .map_err(|refusal| Failure::refused(OPERATION, refusal))?;
    let changed = change(configuration, id, OPERATION, &growth).await?;
    let text =
        format!("barrier {} has {}", shown(&changed.id), counted(changed.members, "more member"));
    print_change(format, &changed, text)
}

/// Makes failed and missing members pending again.
pub(super) async fn reopen(
    configuration: &Configuration,
    id: &BarrierId,
    arguments: &ReopenArguments,
    format: Format,
) -> CommandResult {
    let names = arguments.members.iter().map(|name| member(name)).collect::<Result<_, _>>()?;
    let reopening = Change::Reopen(names);
    let changed = change(configuration, id, "reopening the barrier", &reopening).await?;
    let text = format!(
        "reopened {} of barrier {}; it is at epoch {}",
        counted(changed.members, "member"),
        shown(&changed.id),
        changed.epoch
    );
    print_change(format, &changed, text)
}

/// Fails a pending member, so that the barrier stops waiting for it.
pub(super) async fn exclude(
    configuration: &Configuration,
    id: &BarrierId,
    arguments: &MemberArguments,
    format: Format,
) -> CommandResult {
    let name = member(&arguments.member)?;
    let text = format!("excluded {name} from barrier {}", shown(id.id()));
    let changed = change(configuration, id, "excluding a member", &Change::Exclude(name)).await?;
    print_change(format, &changed, text)
}

/// Runs the barrier's probe.
pub(super) async fn reconcile(
    configuration: &Configuration,
    id: &BarrierId,
    format: Format,
) -> CommandResult {
    const OPERATION: &str = "reconciling the barrier";
    let store = open(configuration).await?;
    let found = or_failure(&store, OPERATION, store.barriers()?.reconcile_barrier(id).await)?;
    let unusable = found.answers.iter().any(|answer| {
        matches!(answer, MemberAnswer::Refused(refusal) if refusal.code() != RefusalCode::UnknownMember)
    });
    let next = match (found.complete, unusable) {
        (true, _) => "; it is complete",
        (false, true) => "; some answers could not be used, see `sendoff barrier why`",
        (false, false) => "",
    };
    format.answer(
        &Reconciled::new(id, &found),
        &format!(
            "the probe found {} of barrier {}{next}",
            counted(found.resolved(), "lost acknowledgement"),
            shown(id.id()),
        ),
    )?;
    Ok(Exit::Done)
}

async fn change(
    configuration: &Configuration,
    id: &BarrierId,
    operation: &'static str,
    change: &Change,
) -> Result<Changed, Failure> {
    let store = open(configuration).await?;
    or_failure(&store, operation, store.barriers()?.change_barrier(id, change).await)
}

fn print_change(format: Format, changed: &Changed, mut text: String) -> CommandResult {
    if changed.complete {
        text.push_str("; it is complete");
    }
    format.answer(changed, &text)?;
    Ok(Exit::Done)
}
