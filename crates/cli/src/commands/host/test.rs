//! `sendoff host test`: runs scripts on sample events against a temporary store.
//!
//! Each call commits as it would on a host, so the next event sees its effects, but nothing is
//! published. The real buckets are read but never written.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use sendoff_core::barrier::{AckBatch, MemberAnswer};
use sendoff_core::step::{BarrierOperation, ItemWrite, Step, StepEnd, StepSnapshot, StepStore};
use sendoff_core::store::OutboxAdmin;
use sendoff_core::text::{self, escape};
use sendoff_core::{Error, ErrorKind, Message, Result};
use sendoff_script::host::{Sample, Simulation, Simulator};
use sendoff_script::{LogLine, Ran, Request, describe_request};
use sendoff_server::json::misread;
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use serde_json::{Value, json};

use super::file::HostFile;
use super::resources::Resources;
use crate::arguments::HostTestArguments;
use crate::exit::{CommandResult, Exit};
use crate::output::Format;

const OPERATION: &str = "testing scripts";
const EVENTS_BYTES_MAX: usize = 64 << 20;

/// A store that records its latest commit.
#[derive(Debug)]
struct RecordingStore {
    store: Arc<SqliteStore>,
    last: Mutex<Step>,
}

impl RecordingStore {
    /// Returns and clears the recorded commit.
    fn take(&self) -> Step {
        std::mem::take(&mut self.last.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[async_trait]
impl StepStore for RecordingStore {
    async fn snapshot<'a>(&'a self) -> Result<Box<dyn StepSnapshot + 'a>> {
        self.store.snapshot().await
    }

    async fn commit(&self, step: &Step) -> Result<StepEnd> {
        let end = self.store.commit(step).await?;
        if matches!(end, StepEnd::Committed) {
            *self.last.lock().unwrap_or_else(PoisonError::into_inner) = step.clone();
        }
        Ok(end)
    }

    async fn keep_refused(&self, batch: &AckBatch, answers: &[MemberAnswer]) -> Result<()> {
        self.store.keep_refused(batch, answers).await
    }

    async fn sweep_items(&self, rows_max: u32) -> Result<u64> {
        self.store.sweep_items(rows_max).await
    }
}

pub(super) async fn run(
    file: &HostFile,
    arguments: &HostTestArguments,
    format: Format,
) -> CommandResult {
    let resident = file.resident(&arguments.tenant, &mut Resources::default()).await?;
    let scratch = tempfile::Builder::new().prefix("sendoff-host-test-").tempdir();
    let scratch = scratch.map_err(|error| failed(&std::env::temp_dir(), error))?;
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    let store = Arc::new(SqliteStore::open(&scratch.path().join("test.db"), options)?);
    store.migrate().await?;
    let steps = Arc::new(RecordingStore { store: Arc::clone(&store), last: Mutex::default() });
    let mut simulator = Simulator::new(resident, store, steps.clone())?;
    let mut exit = Exit::Done;
    let events = read(&arguments.events).map_err(|error| failed(&arguments.events, error))?;
    for (number, line) in (1..).zip(events.lines()) {
        if line.trim().is_empty() {
            continue;
        }
        let sample: Sample = serde_json::from_str(line).map_err(|error| {
            Error::invalid(OPERATION, format!("line {number} of the events: {}", misread(&error)))
        })?;
        let strip = |request: &mut Request| file.strip_credentials(&arguments.tenant, request);
        let Simulation { logs, result, warning, .. } =
            simulator.run(sample, &number.to_string(), strip).await;
        let (logs, step) = (logged(&logs), steps.take());
        let (mut value, mut text) = match result {
            Ok((script, ran)) => {
                let effects = effects(&script, &ran, &logs, &step);
                let text = format!("{number}: {}\n", describe(&effects));
                (json!({ "line": number, "did": effects }), text)
            }
            Err(error) => {
                exit = Exit::Failed;
                let log_text: String =
                    logs.iter().map(|line| format!("\n  log {}", escape(line))).collect();
                let text = format!("{number}: {}{log_text}\n", escape(&error.to_string()));
                (json!({ "line": number, "error": error.to_string(), "logs": logs }), text)
            }
        };
        if let Some(warning) = warning {
            value["warning"] = warning.into();
            text.push_str(&format!("  warning {warning}\n"));
        }
        format.answer(&value, &text)?;
    }
    Ok(exit)
}

fn failed(path: &Path, error: std::io::Error) -> Error {
    Error::new(ErrorKind::Invalid, OPERATION).subject(path.display().to_string()).caused_by(error)
}

/// Reads the events file, or standard input for `-`.
fn read(path: &Path) -> std::io::Result<String> {
    if path == Path::new("-") {
        return text::read(std::io::stdin(), EVENTS_BYTES_MAX);
    }
    text::read(std::fs::File::open(path)?, EVENTS_BYTES_MAX)
}

fn logged(lines: &[LogLine]) -> Vec<String> {
    lines.iter().map(|line| format!("{} {}", line.level, line.text)).collect()
}

/// Describes a call's effects as JSON.
fn effects(script: &str, ran: &Ran, logs: &[String], step: &Step) -> Value {
    let returned: Value = (ran.returned.as_deref())
        .and_then(|returned| serde_json::from_str(returned).ok())
        .unwrap_or_default();
    json!({
        "script": script,
        "returned": returned,
        "duplicate": ran.repeated,
        "logs": logs,
        "sends": step.messages.iter().map(send).collect::<Vec<_>>(),
        "items": step.items.iter().map(item).collect::<Vec<_>>(),
        "barriers": step.acts.iter().map(operation_json).collect::<Vec<_>>(),
        "data_ops": ran.usage.data_ops,
    })
}

fn send(message: &Message) -> Value {
    let mut send = json!({
        "topic": message.topic(),
        "key": message.key(),
        "object": message.headers().get("sendoff-object"),
        "url": null,
        "body": String::from_utf8_lossy(message.body()),
    });
    for (name, value) in describe_request(message).unwrap_or_default() {
        send[name] = value;
    }
    send
}

fn item(write: &ItemWrite) -> Value {
    let key = String::from_utf8_lossy(write.key());
    match write {
        ItemWrite::Put { item, .. } => json!({ "put": key, "value": item.value }),
        ItemWrite::Delete { .. } => json!({ "delete": key }),
    }
}

fn operation_json(operation: &BarrierOperation) -> Value {
    match operation {
        BarrierOperation::Create { plan, .. } => {
            json!({ "create": plan.id().id(), "members": plan.members().len() })
        }
        BarrierOperation::Ack { batch, told: result } => json!({
            "ack": batch.id.id(),
            "member": batch.acks.first().map(|ack| ack.member.to_string()),
            "complete": result.as_ref().is_ok_and(|result| result.complete),
        }),
        BarrierOperation::Change { id, told: result, .. } => json!({
            "change": id.id(),
            "complete": result.as_ref().is_ok_and(|result| result.complete),
        }),
    }
}

fn describe(effects: &Value) -> String {
    let mut text = effects["script"].as_str().unwrap_or_default().to_owned();
    for (what, list) in
        [("log", "logs"), ("send", "sends"), ("item", "items"), ("barrier", "barriers")]
    {
        for one in effects[list].as_array().into_iter().flatten() {
            let one = one.as_str().map_or_else(|| one.to_string(), str::to_owned);
            text.push_str(&format!("\n  {what} {}", escape(&one)));
        }
    }
    if effects["duplicate"] == true {
        text.push_str("\n  duplicate of an earlier event; nothing was applied");
    } else if !effects["returned"].is_null() {
        text.push_str(&format!("\n  returned {}", escape(&effects["returned"].to_string())));
    }
    text
}
