//! Decides whether a relation in the stream holds outbox rows, and how to read them. The stream
//! describes a relation as it was when a row was written, and the catalog as it is now.

use sendoff_core::store::TableColumn;
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::connection::OPERATION;
use super::pgoutput::Relation;
use super::project::{Column, Format, OPTIONAL, Projection, identifying_columns};
use super::source::{External, Source};
use super::tables::Matched;
use crate::postgres::sql::publication as sql;

/// The outbox table, as it was when reading began.
pub(super) struct Table {
    id: i64,
    name: String,
    /// Relations that are known to hold its rows.
    pub(super) members: Vec<u32>,
    /// Whether its inheritance children are ignored.
    is_alone: bool,
    /// The tables that match a pattern.
    matched: Vec<Matched>,
}

impl Table {
    pub(super) async fn new(source: &Source, facts: &Row) -> Result<Self> {
        let (is_alone, mut members) =
            (source.is_alone(facts), facts.get::<_, Vec<u32>>("relations"));
        let id = facts.try_get("table_id").unwrap_or(0);
        members.retain(|member| !is_alone || i64::from(*member) == id);
        Ok(Self {
            id,
            name: facts.try_get("name").unwrap_or_default(),
            members,
            is_alone,
            matched: source.matched().await?,
        })
    }

    /// Returns `None` for another table of the publication. Fails if the layout no longer fits the
    /// table, so that the rows stay in the slot until it is corrected.
    pub(super) async fn projection<'a>(
        &self,
        source: &'a Source,
        relation: &Relation<'_>,
    ) -> Result<Option<Projection<'a>>> {
        let Some(external) = &source.external else { return Ok(None) };
        let Some(id) = self.table_of(source, external, relation).await? else { return Ok(None) };
        let current = source.columns(id).await?;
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
            let Relation { schema, name, .. } = relation;
            let name = if id == self.id { self.name.clone() } else { format!("{schema}.{name}") };
            let error = source.error(ErrorKind::SchemaMissing, format!("{name}: {why}"));
            return Err(error.advice("fix the table or the layout"));
        }
        Ok(Some(if renamed.check(&OPTIONAL).is_ok() { renamed } else { as_written }))
    }

    /// The outbox table that a relation is, or is part of.
    async fn table_of(
        &self,
        source: &Source,
        external: &External,
        relation: &Relation<'_>,
    ) -> Result<Option<i64>> {
        if !source.options.tables.is_empty() {
            let Relation { id, schema, name, columns } = relation;
            let (name, patterns) = (format!("{schema}.{name}"), source.patterns());
            let parameters =
                [id as _, &source.options.skips_children as _, &name as _, &patterns as _];
            let lineage = source.catalog.read(OPERATION, sql::LINEAGE, &parameters).await?;
            let ancestors: Vec<i64> = lineage.first().map(|row| row.get(0)).unwrap_or_default();
            if let Some(table) = self.matched.iter().find(|table| ancestors.contains(&table.id)) {
                return Ok(Some(table.id));
            }
            // It was created or dropped since reading began.
            if lineage.iter().any(|row| row.get(1))
                && *schema != source.outbox.connector.schema().as_str()
                && identifying_columns(&external.layout).iter().all(|name| has(columns, name))
            {
                return Ok(Some((*id).into()));
            }
        }
        Ok(self.includes(source, relation).await?.then_some(self.id))
    }

    async fn includes(&self, source: &Source, relation: &Relation<'_>) -> Result<bool> {
        let Relation { id, schema, name, columns } = relation;
        if self.members.contains(id) {
            return Ok(true);
        }
        let parent = if self.is_alone { 0 } else { self.id };
        let rows = source
            .catalog
            .read(OPERATION, sql::MEMBERSHIP, &[id, &parent, schema, name, &self.name])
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
