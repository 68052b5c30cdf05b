//! XML 1.0 with namespaces. An element is a plain table, so it can also be stored as JSON.

mod encoding;
mod find;
mod read;
mod rules;
mod write;

pub(crate) use encoding::detect;
pub(crate) use find::Path;
pub(crate) use read::read;
pub(crate) use write::{Doctype, Writing, write};
