//! The migrations as SQL for other tools.

use sendoff_core::Result;

use super::migrations::MIGRATIONS;
use super::schema_name::SchemaName;
use super::sql::printed::block;
use crate::printed;

pub(super) fn migrations(name: &SchemaName, from: u32) -> Result<Vec<String>> {
    let versions = MIGRATIONS.map(|(version, text)| vec![name.sql_of(block(name, version, text))]);
    printed::format("PostgreSQL", &versions, from)
}
