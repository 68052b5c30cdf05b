//! Keeps two databases from reading one group or queue, where each would take the other's messages.
//!
//! The first database that reads records its id at the broker, and the others refuse to read.

use sendoff_core::consumer::Checkpoints;
use sendoff_core::{Error, ErrorKind};

/// The parameter `owner`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Ownership {
    #[default]
    FirstReader,
    /// The database with this id replaces the recorded owner.
    Given(String),
    /// No owner is recorded or checked.
    Unchecked,
}

impl Ownership {
    pub(crate) fn parse(value: Option<&str>) -> Result<Self, String> {
        let is_id =
            |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());

        match value {
            None => Ok(Self::FirstReader),
            Some("any") => Ok(Self::Unchecked),
            Some(id) if is_id(id) => Ok(Self::Given(id.to_ascii_lowercase())),
            Some(_) => Err("`owner` is neither a database's id nor `any`".to_owned()),
        }
    }

    /// `None` if there is nothing to record or check.
    pub(crate) fn owner(&self, checkpoints: &Checkpoints) -> Option<Owner> {
        let id = checkpoints.database_id().filter(|_| *self != Self::Unchecked)?;
        let takes_over = matches!(self, Self::Given(given) if given == id);
        Some(Owner { id: id.to_owned(), takes_over })
    }
}

/// The consumer's database.
#[derive(Debug, Clone)]
pub(crate) struct Owner {
    pub(crate) id: String,
    pub(crate) takes_over: bool,
}

impl Owner {
    /// `kind` is the broker's word for what is read, such as `group`.
    pub(crate) fn refusal(&self, kind: &str, name: &str) -> Error {
        Error::new(ErrorKind::Denied, "subscribing")
            .detail(format!("the {kind} {name} belongs to another database"))
            .advice(format!(
                "give each database its own {kind}; if the other one no longer reads it, add \
                 owner={} to the URL to take it over",
                self.id
            ))
    }
}
