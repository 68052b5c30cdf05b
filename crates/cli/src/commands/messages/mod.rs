//! `sendoff messages`: the one place to list, show and act on messages.

mod change;
mod list;
mod quarantined;

use sendoff_core::Error;
use sendoff_core::store::MessageAction;

use super::{quarantine, resend, show, tail};
use crate::arguments::{MessagesCommand, QuarantineCommand};
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Failure};
use crate::output::Format;
use crate::store::Store;

pub(crate) async fn run(
    configuration: &Configuration,
    command: &MessagesCommand,
    format: Format,
) -> CommandResult {
    if let Some(command) = quarantined::translate(configuration, command)? {
        return quarantine::run(configuration, &command, format).await;
    }
    let act = async |action, which| {
        change::run(&outbox(configuration).await?, action, which, format).await
    };
    match command {
        MessagesCommand::List(arguments) => {
            list::list(&outbox(configuration).await?, arguments, format).await
        }
        MessagesCommand::Count(filter) => {
            list::count(&outbox(configuration).await?, filter, format).await
        }
        MessagesCommand::Show { message, .. } => {
            Box::pin(show::run(configuration, message, format)).await
        }
        MessagesCommand::Tail(arguments) => tail::run(configuration, arguments, format).await,
        MessagesCommand::Resend(arguments) => resend::run(configuration, arguments, format).await,
        MessagesCommand::Requeue { which, subscriber: Some(name) } => {
            change::requeue(&outbox(configuration).await?, which, name, format).await
        }
        MessagesCommand::Requeue { which, subscriber: None } => {
            quarantine::run(configuration, &QuarantineCommand::Requeue(which.clone()), format).await
        }
        MessagesCommand::Retry(which) => act(MessageAction::Retry, which).await,
        MessagesCommand::Quarantine(which) => act(MessageAction::Quarantine, which).await,
        MessagesCommand::Discard { which, .. } => act(MessageAction::Discard, which).await,
        MessagesCommand::Cancel(which) => act(MessageAction::Cancel, which).await,
    }
}

/// Opens Sendoff's own outbox, unless the configuration names a polled table.
async fn outbox(configuration: &Configuration) -> Result<Store, Failure> {
    if configuration.layout()?.is_some() {
        let detail = "in a polled external table, only quarantined rows can be listed or changed";
        let advice = "use `sendoff messages list --state quarantined`, `show ID`, `requeue`, `discard ID` \
                      or `discard --state quarantined`; or --layout none for Sendoff's outbox";
        return Err(Error::invalid("reading the command line", detail).advice(advice).into());
    }
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    Ok(store)
}
