//! `sendoff subscribers`: lists the subscribers of workers, or removes one.

use sendoff::message::{SUBSCRIBER_PREFIX, TopicPattern};
use sendoff::store::delivery::Subscribers;
use sendoff::{Error, ErrorKind, worker};
use serde_json::json;

use crate::arguments::SubscribersCommand;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::log;
use crate::output::{Format, cell, table};
use crate::store::Store;

pub(crate) async fn run(
    configuration: &Configuration,
    command: &SubscribersCommand,
    format: Format,
) -> CommandResult {
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;

    match command {
        SubscribersCommand::List => list(&store, format).await,
        SubscribersCommand::Remove { name } => remove(&store, name, format).await,
    }
}

async fn list(store: &Store, format: Format) -> CommandResult {
    let (mut values, mut rows) = (Vec::new(), Vec::new());
    let all = worker::subscribers(store).await?;
    for (name, topics) in all.iter() {
        let topics: Vec<&str> = topics.iter().map(TopicPattern::as_str).collect();
        values.push(json!({ "name": name, "topics": topics }));
        rows.push(vec![name.to_owned(), cell(Some(&topics.join(", ")))]);
    }
    let text = if rows.is_empty() {
        "no subscribers".to_owned()
    } else if all.has_targets() {
        format!(
            "{}\n\nMessages also wait for a relay or worker with a target. If that is gone for good, run \
             `sendoff subscribers remove {}`.",
            table(&["NAME", "TOPICS"], &rows),
            Subscribers::RELAYS
        )
    } else {
        table(&["NAME", "TOPICS"], &rows)
    };
    format.answer(&json!({ "subscribers": values }), &text)?;
    Ok(Exit::Done)
}

async fn remove(store: &Store, name: &str, format: Format) -> CommandResult {
    if !worker::remove_subscriber(store, name).await? {
        let error = Error::new(ErrorKind::NotFound, "removing a subscriber");
        let error = error.detail("there is none with this name");
        return Err(error.advice("`sendoff subscribers list` lists them").into());
    }
    log::change("remove_subscriber", json!({ "name": name }), 1);
    if name.contains('.') {
        format.answer(
            &json!({ "removed": name }),
            "messages no longer wait for a relay with a target",
        )?;
        return Ok(Exit::Done);
    }
    let topics = format!("{SUBSCRIBER_PREFIX}{name}.>");
    let text = format!(
        "removed {name}; to delete the messages that still wait for it, run \
         `sendoff messages discard --topic '{topics}'`"
    );
    format.answer(&json!({ "removed": name, "topics": topics.as_str() }), &text)?;
    Ok(Exit::Done)
}
