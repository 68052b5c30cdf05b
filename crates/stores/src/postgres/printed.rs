//! The migrations as SQL for other tools.

use sendoff_core::Result;

use super::migrations::MIGRATIONS;
use super::schema_name::SchemaName;
use super::sql::printed::statements;
use crate::printed;

pub(super) fn migrations(name: &SchemaName, from: u32) -> Result<Vec<String>> {
    let versions = MIGRATIONS.map(|(version, text)| statements(name, version, text));
    printed::format("PostgreSQL", &versions, from)
}
