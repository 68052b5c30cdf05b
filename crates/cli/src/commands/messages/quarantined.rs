//! Translates `sendoff messages` for consumers and polled tables, which offer only a quarantine.

use sendoff_core::{Error, Result};
use sendoff_server::operations::messages::Selection;

use crate::arguments::{
    ChangeArguments, FilterArguments, InboxArguments, ListArguments, ListMessagesArguments,
    MessagesCommand, QuarantineCommand, ResolveArguments, ShowQuarantinedArguments,
};
use crate::configuration::Configuration;
use crate::confirm::{CONFIRMING, has_terminal};

const READING: &str = "reading the command line";

/// The quarantine command that does the work, if there is one.
pub(super) fn translate(
    configuration: &Configuration,
    command: &MessagesCommand,
) -> Result<Option<QuarantineCommand>> {
    let applies = |inbox: &InboxArguments, suits_table: bool| {
        // clap waives this requirement when --layout is given.
        if inbox.consumer.is_some() && !inbox.inbox {
            return Err(Error::invalid(READING, "--consumer needs --inbox"));
        }
        Ok(inbox.inbox || (suits_table && configuration.layout()?.is_some()))
    };
    Ok(Some(match command {
        MessagesCommand::Show { message, quarantined, inbox } if *quarantined || inbox.inbox => {
            refuse(inbox, &[("--bodies", message.bodies)])?;
            let (show, inbox) = (message.show.clone(), inbox.clone());
            QuarantineCommand::Show(ShowQuarantinedArguments { show, inbox })
        }
        MessagesCommand::List(which) if applies(&which.inbox, which.filter.state.is_some())? => {
            list(which)?
        }
        MessagesCommand::Discard { inbox, which } if applies(inbox, !which.all)? => {
            discard(inbox, which)?
        }
        MessagesCommand::Retry(which)
            if which.id.is_some() && configuration.layout()?.is_some() =>
        {
            QuarantineCommand::Requeue(selection(
                &InboxArguments { inbox: false, consumer: None },
                which,
            )?)
        }
        _ => return Ok(None),
    }))
}

fn list(arguments: &ListMessagesArguments) -> Result<QuarantineCommand> {
    let ListMessagesArguments { inbox, after, limit, filter } = arguments;
    refuse_filters(inbox, filter)?;
    refuse(inbox, &[("--reason", filter.reason.is_some()), ("--source", filter.source.is_some())])?;
    let after = after.as_deref().map_or(Ok(0), str::parse).map_err(|_| {
        Error::invalid(READING, "--after is not the number that the previous page printed")
    })?;
    Ok(QuarantineCommand::List(ListArguments { inbox: inbox.clone(), after, limit: *limit }))
}

fn discard(inbox: &InboxArguments, arguments: &ChangeArguments) -> Result<QuarantineCommand> {
    let (which, yes) = (selection(inbox, arguments)?, arguments.yes);
    if !yes && !has_terminal() {
        return Err(
            Error::invalid(CONFIRMING, "there is no terminal to ask at").advice("pass --yes")
        );
    }
    Ok(QuarantineCommand::Discard { which, yes })
}

fn selection(inbox: &InboxArguments, arguments: &ChangeArguments) -> Result<ResolveArguments> {
    let ChangeArguments { id, seq, up_to, after, limit, dry_run, yes: _, filter, all: _, wait: _ } =
        arguments;
    refuse_filters(inbox, filter)?;
    let flags = [
        ("--source without an id", filter.source.is_some() && id.is_none()),
        ("--seq", !seq.is_empty()),
        ("--up-to", up_to.is_some()),
        ("--after", after.is_some()),
        ("--limit", *limit != Selection::LIMIT_DEFAULT),
        ("--dry-run", *dry_run),
    ];
    refuse(inbox, &flags)?;
    Ok(ResolveArguments {
        inbox: inbox.clone(),
        id: id.clone(),
        source: filter.source.clone(),
        all: id.is_none() && filter.reason.is_none(),
        reason: filter.reason.clone(),
    })
}

fn refuse_filters(inbox: &InboxArguments, filter: &FilterArguments) -> Result<()> {
    let FilterArguments { state, topic, key, error, subscriber, reason: _, source: _ } = filter;
    let flags = [
        (
            "a --state other than quarantined",
            state.as_ref().is_some_and(|one| one != "quarantined"),
        ),
        ("--topic", topic.is_some()),
        ("--key", key.is_some()),
        ("--subscriber", subscriber.is_some()),
        ("--error", error.is_some()),
    ];
    refuse(inbox, &flags)
}

/// Ignoring a flag would select more messages than the operator meant.
fn refuse(inbox: &InboxArguments, flags: &[(&str, bool)]) -> Result<()> {
    let Some((flag, _)) = flags.iter().find(|(_, is_given)| *is_given) else { return Ok(()) };
    let (place, all) = if inbox.inbox {
        ("the consumers' quarantine", "--inbox")
    } else {
        ("a polled external table", "--state quarantined")
    };
    Err(Error::invalid(READING, format!("{flag} does not apply to {place}"))
        .advice(format!("find the message with `sendoff messages list {all}`, then name its id")))
}
