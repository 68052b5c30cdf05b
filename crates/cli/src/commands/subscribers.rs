//! `sendoff subscribers`: lists the subscribers of workers, or removes one.

use sendoff::message::TopicPattern;
use sendoff::{Error, ErrorKind};
use serde_json::json;

use crate::arguments::SubscribersCommand;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::log;
use crate::output::{Format, cell, table};
use crate::store::Store;
use crate::worker::{Registry, topics_of};

pub(crate) async fn run(
    configuration: &Configuration,
    command: &SubscribersCommand,
    format: Format,
) -> CommandResult {
    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let registry = Registry::of(&store)?;
    match command {
        SubscribersCommand::List => list(&registry, format).await,
        SubscribersCommand::Remove { name } => remove(&registry, name, format).await,
    }
}

async fn list(registry: &Registry, format: Format) -> CommandResult {
    let (mut values, mut rows) = (Vec::new(), Vec::new());
    for (name, topics) in registry.load().await? {
        let topics: Vec<&str> = topics.iter().map(TopicPattern::as_str).collect();
        values.push(json!({ "name": name, "topics": topics }));
        rows.push(vec![name, cell(Some(&topics.join(", ")))]);
    }
    let text = if rows.is_empty() {
        "no subscribers".to_owned()
    } else {
        table(&["NAME", "TOPICS"], &rows)
    };
    format.answer(&json!({ "subscribers": values }), &text)?;
    Ok(Exit::Done)
}

async fn remove(registry: &Registry, name: &str, format: Format) -> CommandResult {
    if !registry.remove(name).await? {
        let error = Error::new(ErrorKind::NotFound, "removing a subscriber");
        let error = error.detail("there is none with this name");
        return Err(error.advice("`sendoff subscribers list` lists them").into());
    }
    log::change("remove_subscriber", json!({ "name": name }), 1);
    let topics = topics_of(name)?;
    let text = format!(
        "removed {name}; to delete the messages that still wait for it, run \
         `sendoff messages discard --topic '{topics}'`"
    );
    format.answer(&json!({ "removed": name, "topics": topics.as_str() }), &text)?;
    Ok(Exit::Done)
}
