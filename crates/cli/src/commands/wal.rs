//! `sendoff wal`: sets up, checks, parks and drops a replication slot.

use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, Grade, OutboxStore};
use sendoff_stores::postgres::{WalDrop, WalInit};
use serde_json::json;

use super::doctor;
use crate::arguments::WalCommand;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::output::Format;

pub(crate) async fn run(
    configuration: &Configuration,
    command: &WalCommand,
    format: Format,
) -> CommandResult {
    let store = crate::wal::open(configuration)?;
    let name = &store.options().slot;
    let findings = match *command {
        WalCommand::Init { snapshot, skip_existing, accept_gap } => {
            let mut init = WalInit::default();
            init.snapshot = snapshot;
            init.skip_existing = skip_existing;
            init.accept_gap = accept_gap;

            store.init(init).await?
        }
        WalCommand::Status => {
            let mut findings = store.examine(&Limits::default()).await;
            // Monitoring relies on this exit code, so who can publish is left to `doctor`.
            findings.retain(|finding| finding.check != "wal-publishers");
            findings
        }
        WalCommand::Park => {
            let survives_upgrade = Box::pin(store.park()).await?;
            let next = if survives_upgrade {
                "pg_upgrade will keep it; afterwards run `sendoff wal init --accept-gap`"
            } else {
                "pg_upgrade drops it before PostgreSQL 17, so keep the writers stopped until \
                 `sendoff wal init --accept-gap` has run on the new server"
            };
            format.answer(
                &json!({ "slot": name, "survives_upgrade": survives_upgrade }),
                &format!("slot {name} is parked; {next}"),
            )?;
            return Ok(Exit::Done);
        }
        WalCommand::Drop { force, keep_slot } => {
            let (how, done) = match (keep_slot, force) {
                (true, _) => {
                    (WalDrop::KeepSlot, "is no longer tracked, and retains WAL until it is read")
                }
                (_, true) => (WalDrop::Force, "was dropped"),
                _ => (WalDrop::IfDrained, "was dropped"),
            };
            // After a restore, a slot of this name may still serve the original database.
            let slots = store.replication_slots().await.unwrap_or_default();
            let is_lost = slots
                .iter()
                .any(|slot| slot.slot == *name && slot.gap.is_some() && slot.retained_bytes == 0);
            let done = if is_lost {
                "was already lost to this database, and is no longer tracked"
            } else {
                done
            };
            let found = store.drop_slot(how).await?;
            let text = format!(
                "slot {name} {}",
                if found { done } else { "is not set up; nothing changed" }
            );
            format.answer(
                &json!({ "slot": name, "found": found, "dropped": found && !keep_slot }),
                &text,
            )?;
            return Ok(Exit::Done);
        }
    };
    // If this fails, the findings say why.
    let slots = store.replication_slots().await.unwrap_or_default();
    let slot = slots.iter().find(|slot| slot.slot == *name);
    let worst = findings.iter().map(|finding| finding.grade).max().unwrap_or(Grade::Ok);
    format.answer(
        &json!({ "worst": worst, "findings": findings, "slot": slot }),
        &doctor::text(&findings),
    )?;
    Ok(if worst == Grade::Failure { Exit::Failures } else { Exit::Done })
}
