//! `sendoff import debezium`: prints the `sendoff.toml` that replaces a connector.

use std::collections::BTreeMap;
use std::path::Path;

use sendoff_core::text::{self, escape};
use sendoff_core::{Error, ErrorKind, Result};
use sendoff_formats::debezium::{Import, Source};
use serde_json::json;

use crate::arguments::ImportDebeziumArguments;
use crate::exit::{CommandResult, Exit};
use crate::layout::new_source;
use crate::output::{Format, counted};
use crate::redact::masked;

const OPERATION: &str = "importing a Debezium connector";

pub(crate) fn run(
    ImportDebeziumArguments { file, worker, name, to, set }: &ImportDebeziumArguments,
    format: Format,
) -> CommandResult {
    let mut source = read(file, |text| Source::parse(text, name.as_deref()))?;
    if let Some(worker) = worker {
        read(worker, |text| source.read_worker(text))?;
    }
    let matched: Vec<_> = set.iter().map(|(name, value)| (name, source.set(name, value))).collect();
    let import = source.import(&|_| None);
    for (name, is_matched) in matched {
        if !is_matched || import.as_ref().is_ok_and(|import| import.ignored.contains(name)) {
            let warning =
                format!("--set {name} matches no variable, and no option that has an effect");
            let text = format!("warning: {}", escape(&warning));
            format.answer_on_stderr(&json!({ "warning": warning }), &text)?;
        }
    }
    match import {
        Ok(mut import) => {
            if let Some(to) = to {
                replace_target(&mut import, to);
            }
            import.settings.push(("source", new_source("debezium")));

            let toml = import.to_toml();
            let settings = BTreeMap::from_iter(import.settings);
            let value = json!({
                "toml": toml, "settings": settings, "notes": import.notes, "ignored": import.ignored,
            });
            format.answer(&value, &toml)?;
            Ok(Exit::Done)
        }
        Err(unsupported) => {
            for one in &unsupported {
                format
                    .answer_on_stderr(one, &escape(&format!("{}: {}", one.option, one.reason)))?;
            }
            let detail = format!("cannot honour {}", counted(unsupported.len() as u64, "option"));
            Err(Error::invalid(OPERATION, detail).advice("see the list above").into())
        }
    }
}

fn replace_target(import: &mut Import, to: &str) {
    import.settings.retain(|(key, _)| *key != "to");
    // These describe the connector's own target.
    import.notes.retain(|note| {
        !note.contains("`to` or SENDOFF_TO") && !note.starts_with("The URL has the worker's")
    });
    match masked(to) {
        shown if shown == to => import.settings.push(("to", to.to_owned())),
        shown => import.notes.push(format!("{shown} has a secret. Set it in SENDOFF_TO.")),
    }
}

fn read<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T>) -> Result<T> {
    let text = if path == "-" {
        text::read(std::io::stdin(), text::FILE_BYTES_MAX)
    } else {
        text::read_file(path)
    };
    text.map_err(|error| Error::new(ErrorKind::Invalid, OPERATION).caused_by(error))
        .and_then(|text| parse(&text))
        .map_err(|error| error.subject(path.display().to_string()))
}
