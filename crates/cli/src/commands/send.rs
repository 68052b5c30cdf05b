//! `sendoff send`: writes messages to the outbox, in its own transactions.

mod body;
mod due;
mod line_reader;
mod lines;

use sendoff_core::{Error, Headers, Message, Outbox, Result};
use serde_json::json;

use crate::arguments::SendArguments;
use crate::configuration::{Configuration, settings};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, counted, shown};
use crate::store::Store;

/// A message's fields, except its body.
#[derive(Debug)]
struct Envelope {
    outbox: Outbox,
    topic: String,
    key: Option<String>,
    id: Option<String>,
    headers: Headers,
    due_at: Option<sendoff_core::time::Timestamp>,
    body_bytes_max: usize,
}

impl Envelope {
    fn read(configuration: &Configuration, arguments: &SendArguments) -> Result<Self> {
        let limits = configuration.limits()?;
        let source = configuration.text(&settings::SOURCE).unwrap_or_default();
        Ok(Self {
            outbox: Outbox::new(source).with_limits(limits),
            topic: arguments.topic.clone(),
            key: arguments.key.clone(),
            id: arguments.id.clone(),
            headers: headers(&arguments.headers)?,
            due_at: arguments.at.as_deref().map(due::parse).transpose()?,
            body_bytes_max: limits.body_bytes_max,
        })
    }

    /// Builds a message with this body.
    fn message(&self, body: Vec<u8>) -> Result<Message> {
        let mut builder =
            self.outbox.message(self.topic.clone()).headers(self.headers.clone()).body(body);
        if let Some(key) = &self.key {
            builder = builder.key(key.clone());
        }
        if let Some(id) = &self.id {
            builder = builder.id(id.clone());
        }
        if let Some(due_at) = self.due_at {
            builder = builder.due_at(due_at);
        }
        builder.build()
    }
}

/// Reads the values of `--header`.
pub(super) fn headers(pairs: &[String]) -> Result<Headers> {
    let mut headers = Headers::new();
    for pair in pairs {
        let Some((name, value)) = pair.split_once('=') else {
            return Err(Error::invalid(
                "reading --header",
                format!("`{}` has no `=`", shown(pair)),
            )
            .advice("write --header name=value"));
        };
        if headers.get(name).is_some() {
            let detail = format!("the header `{}` is given twice", shown(name));
            return Err(Error::invalid("reading --header", detail)
                .advice("combine the values into one header"));
        }
        headers.set(name, value);
    }
    Ok(headers)
}

/// A relay adds the outbox's id to the default source, but only the SQL stores have one.
fn check_source(
    configuration: &Configuration,
    arguments: &SendArguments,
    store: &Store,
) -> Result<()> {
    let has_outbox_id = store.deliveries().is_ok();
    if has_outbox_id || arguments.id.is_none() || configuration.set(&settings::SOURCE).is_some() {
        return Ok(());
    }

    let detail =
        "on this store, a chosen id with the default source could be taken for another sender's";
    Err(Error::invalid("reading --id", detail).advice("name the sender with --source"))
}

/// Sends one message, or one for each line of standard input.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &SendArguments,
    format: Format,
) -> CommandResult {
    let envelope = Envelope::read(configuration, arguments)?;
    // Validate the message before opening the store or reading the body.
    envelope.message(Vec::new())?;
    let store = Store::open(configuration, false)?;
    check_source(configuration, arguments, &store)?;
    store.check_schema_if_allowed().await?;
    if arguments.lines {
        return lines::send(&store, envelope, arguments, format).await;
    }
    let body = body::read(arguments, envelope.body_bytes_max)?;
    let message = envelope.message(body)?;
    store
        .admin()
        .send_all(std::slice::from_ref(&message))
        .await
        .map_err(|error| store.explain(error))?;
    format.answer(
        &json!({
            "sent": 1,
            "id": message.id(),
            "source": message.source(),
            "topic": message.topic(),
        }),
        &format!(
            "sent {} ({} to {})",
            message.id(),
            counted(u64::try_from(message.body().len()).unwrap_or(u64::MAX), "byte"),
            message.topic()
        ),
    )?;
    Ok(Exit::Done)
}
