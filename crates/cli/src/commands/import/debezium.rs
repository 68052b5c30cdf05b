//! `sendoff import debezium`: prints the `sendoff.toml` that replaces a connector.

use std::collections::BTreeMap;
use std::path::Path;

use sendoff::debezium::{self, Properties};
use sendoff::text::{self, escape};
use sendoff::{Error, ErrorKind, Result};
use serde_json::json;

use crate::arguments::ImportDebeziumArguments;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, counted};

const OPERATION: &str = "importing a Debezium connector";

pub(crate) fn run(
    ImportDebeziumArguments { file, worker }: &ImportDebeziumArguments,
    format: Format,
) -> CommandResult {
    let worker = worker.as_deref().map(read).transpose()?.unwrap_or_default();
    match debezium::import(read(file)?, worker) {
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

fn read(path: &Path) -> Result<Properties> {
    let text = if path == "-" {
        text::read(std::io::stdin(), text::FILE_BYTES_MAX)
    } else {
        text::read_file(path)
    };
    text.map_err(|error| Error::new(ErrorKind::Invalid, OPERATION).caused_by(error))
        .and_then(|text| Properties::parse(&text))
        .map_err(|error| error.subject(path.display().to_string()))
}
