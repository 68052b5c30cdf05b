//! `sendoff import`: prints the `sendoff.toml` that replaces another tool's configuration.

use std::collections::BTreeMap;
use std::path::Path;

use sendoff::debezium::{self, Properties};
use sendoff::text::{self, escape};
use sendoff::{Error, ErrorKind, Result};
use serde_json::json;

use crate::arguments::ImportVerb;
use crate::exit::{Ending, Exit};
use crate::output::{Form, counted};

const DOING: &str = "importing a Debezium connector";

pub(crate) fn run(ImportVerb::Debezium { file, worker }: &ImportVerb, form: Form) -> Ending {
    let worker = worker.as_deref().map(read).transpose()?.unwrap_or_default();
    match debezium::import(read(file)?, worker) {
        Ok(import) => {
            let toml = import.to_toml();
            let settings = BTreeMap::from_iter(import.settings);
            let value = json!({
                "toml": toml, "settings": settings, "notes": import.notes, "ignored": import.ignored,
            });
            form.answer(&value, &toml)?;
            Ok(Exit::Done)
        }
        Err(unsupported) => {
            for one in &unsupported {
                form.remark(one, &escape(&format!("{}: {}", one.option, one.reason)))?;
            }
            let detail = format!("cannot honour {}", counted(unsupported.len() as u64, "option"));
            Err(Error::invalid(DOING, detail).advice("see the list above").into())
        }
    }
}

fn read(path: &Path) -> Result<Properties> {
    let text = if path == "-" {
        text::read(std::io::stdin(), text::FILE_BYTES_MAX)
    } else {
        text::read_file(path)
    };
    text.map_err(|error| Error::new(ErrorKind::Invalid, DOING).caused_by(error))
        .and_then(|text| Properties::parse(&text))
        .map_err(|error| error.subject(path.display().to_string()))
}
