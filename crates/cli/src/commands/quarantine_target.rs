//! Which quarantine a command acts on, and the errors specific to an external table's.

use sendoff_core::Error;
use sendoff_server::operations::quarantine::not_quarantined;

use crate::layout::Table;
use crate::output::shown;
use crate::store::{Store, quoted};

#[derive(Clone, Copy)]
pub(super) enum Quarantine<'a> {
    Outbox(&'a Store),
    /// Not read through `OutboxAdmin`, whose messages lack the JSON fields of a `TableRow`.
    Table(&'a Table),
    Inbox(&'a Store),
}

pub(super) fn not_for_tables(flag: &str) -> Error {
    let detail = format!("{flag} does not apply to an external table");
    Error::invalid("reading the command line", detail)
}

pub(super) fn row_not_quarantined(table: &Table, id: &str) -> Error {
    not_quarantined(id).subject(&table.shown).advice(format!(
        "`sendoff messages show {} --layout {}` says where it is, unless published rows are deleted",
        quoted(&shown(id)),
        table.layout.name()
    ))
}
