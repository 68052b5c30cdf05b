//! CSV.

mod read;
mod scan;
mod write;

pub(crate) use read::{Reading, read};
pub(crate) use scan::{COLUMNS_MAX, delimiter};
pub(crate) use write::{Writing, write};
