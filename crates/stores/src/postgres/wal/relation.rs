//! Decides whether a relation in the stream holds outbox rows, and how to read them. The stream
//! describes a relation as it was when a row was written, and the catalog as it is now.

use sendoff_core::store::TableColumn;
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::connection::OPERATION;
use super::pgoutput::Relation;
use super::project::{Column, Format, OPTIONAL, Projection};
use super::source::Source;
use crate::postgres::sql::publication as sql;

/// The outbox table, as it was when reading began.
pub(super) struct Table {
    id: i64,
    name: String,
    /// Relations that are known to hold its rows.
    pub(super) members: Vec<u32>,
}

impl Table {
    pub(super) fn new(facts: &Row) -> Self {
        Self {
            id: facts.try_get("table_id").unwrap_or(0),
            name: facts.try_get("name").unwrap_or_default(),
            members: facts.get("relations"),
        }
    }

    /// Returns `None` for another table of the publication. Fails if the layout no longer fits the
    /// table, so that the rows stay in the slot until it is corrected.
    pub(super) async fn projection<'a>(
        &self,
        source: &'a Source,
        relation: &Relation<'_>,
    ) -> Result<Option<Projection<'a>>> {
        let Some(external) = &source.external else { return Ok(None) };
        if !self.includes(source, relation).await? {
            return Ok(None);
        }
        let current = source.columns(self.id).await?;
        let project = |columns: &[(&str, u32)]| {
            let columns = columns.iter().map(|column| describe(*column, &current)).collect();
            external.project(columns)
        };
        let as_written = project(&relation.columns);
        if as_written.check(&[]).is_ok() {
            return Ok(Some(as_written));
        }
        let own = source.columns(relation.id.into()).await?;
        let renamed = project(&current_names(&relation.columns, &own));
        if renamed.check(&[]).is_err()
            && let Err(why) = external.project(current).check(&[])
        {
            let error = source.error(ErrorKind::SchemaMissing, format!("{}: {why}", self.name));
            return Err(error.advice("fix the table or the layout"));
        }
        Ok(Some(if renamed.check(&OPTIONAL).is_ok() { renamed } else { as_written }))
    }

    async fn includes(&self, source: &Source, relation: &Relation<'_>) -> Result<bool> {
        let Relation { id, schema, name, columns } = relation;
        if self.members.contains(id) {
            return Ok(true);
        }
        let rows = source
            .catalog
            .read(OPERATION, sql::MEMBERSHIP, &[id, &self.id, schema, name, &self.name])
            .await?;
        let is = |column: usize| rows.iter().any(|row| row.get::<_, bool>(column));
        if is(0) || !is(1) {
            return Ok(is(0));
        }
        // Only its columns are left to identify a dropped child.
        let inherited = source.columns(self.id).await?;
        Ok(inherited.iter().all(|column| has(columns, &column.definition.name)))
    }
}

fn has(columns: &[(&str, u32)], wanted: &str) -> bool {
    columns.iter().any(|(name, _)| *name == wanted)
}

/// Gives renamed columns their current names. Column numbers are never reused, so a column that
/// directly follows a matched one, then and now, is the same column.
fn current_names<'a>(then: &[(&'a str, u32)], now: &'a [Column]) -> Vec<(&'a str, u32)> {
    let find = |name: &str| now.iter().find(|column| column.definition.name == name);
    let mut previous = Some(0);
    let rename = |&(name, type_id): &(&'a str, u32)| {
        let column = find(name).or_else(|| {
            let next = now.iter().find(|column| Some(column.number - 1) == previous)?;
            (!has(then, &next.definition.name)).then_some(next)
        });
        previous = column.map(|column| column.number);
        (column.map_or(name, |column| column.definition.name.as_str()), type_id)
    };
    then.iter().map(rename).collect()
}

/// The catalog's description of a column, unless it has changed since the row was written.
fn describe((name, type_id): (&str, u32), current: &[Column]) -> Column {
    let same =
        current.iter().find(|column| column.definition.name == name && column.type_id == type_id);
    same.cloned().unwrap_or_else(|| {
        let mut definition = TableColumn::default();
        definition.name = name.to_owned();
        definition.type_name = Type::from_oid(type_id).unwrap_or(Type::TEXT).name().to_owned();
        (definition.type_modifier, definition.nullable) = (-1, true);
        Column { format: Format::of(&definition.type_name), definition, type_id, number: 0 }
    })
}
