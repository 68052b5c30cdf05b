//! `sendoff import debezium`: prints the `sendoff.toml` that replaces a connector.

use std::collections::BTreeMap;
use std::path::Path;

use sendoff::debezium::Source;
use sendoff::text::{self, escape};
use sendoff::{Error, ErrorKind, Result};
use serde_json::json;

use crate::arguments::ImportDebeziumArguments;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, counted};

const OPERATION: &str = "importing a Debezium connector";

pub(crate) fn run(
    ImportDebeziumArguments { file, worker, name, set }: &ImportDebeziumArguments,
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
        Ok(import) => {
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
