//! `[tenant.NAME.secrets]`: where a tenant's secrets are read from. Errors never quote a value.

use std::collections::BTreeMap;
use std::env::VarError;
use std::path::Path;

use sendoff_script::{Tenant, check_name};
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct SecretSources(BTreeMap<String, Source>);

#[derive(Debug, Deserialize)]
#[serde(try_from = "serde_json::Value")]
enum Source {
    Variable(String),
    File(String),
}

impl TryFrom<serde_json::Value> for Source {
    type Error = &'static str;

    fn try_from(written: serde_json::Value) -> Result<Self, Self::Error> {
        match written.as_str().and_then(|text| text.split_once(':')) {
            Some(("env", name)) if !name.is_empty() => Ok(Self::Variable(name.to_owned())),
            Some(("file", path)) if !path.is_empty() => Ok(Self::File(path.to_owned())),
            _ => {
                Err("a secret is env:VARIABLE or file:PATH; its value does not belong in this file")
            }
        }
    }
}

impl Source {
    fn read(&self, folder: &Path) -> Result<String, String> {
        let (text, place) = match self {
            Self::Variable(name) => {
                let text = std::env::var(name).map_err(|error| match error {
                    VarError::NotPresent => "is not set".to_owned(),
                    VarError::NotUnicode(_) => "is not UTF-8".to_owned(),
                });
                (text, format!("the variable {name}"))
            }
            Self::File(path) => {
                let path = folder.join(path);
                let text = sendoff_core::text::read_file(&path);
                let text = text.map_err(|error| format!("cannot be read: {error}"));
                (text, format!("the file {}", path.display()))
            }
        };
        // Editors and `echo` add a line ending.
        match text.as_deref().map(|text| text.trim_end_matches(['\r', '\n'])) {
            Ok("") => Err(format!("{place} is empty")),
            Ok(value) => Ok(value.to_owned()),
            Err(why) => Err(format!("{place} {why}")),
        }
    }
}

impl SecretSources {
    pub(super) fn check(&self) -> Result<(), String> {
        self.names().try_for_each(|name| {
            check_name("secret", name).map_err(|error| format!("secrets.{name}: {error}"))
        })
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Gives a tenant its secrets.
    pub(super) fn read_into(&self, tenant: &mut Tenant, folder: &Path) -> Result<(), String> {
        self.names().try_for_each(|name| {
            let set = tenant.set_secret(name, self.read(name, folder)?);
            set.map_err(|error| format!("secrets.{name}: {error}"))
        })
    }

    /// Reads a secret. Paths are relative to `folder`.
    pub(super) fn read(&self, name: &str, folder: &Path) -> Result<String, String> {
        let source = self.0.get(name).ok_or_else(|| format!("secrets.{name} is missing"))?;
        source.read(folder).map_err(|why| format!("secrets.{name}: {why}"))
    }
}
