//! Finds the tables that a slot serves, when patterns name them.
//!
//! The slot is registered for one of them. The others are listed in its recorded definition, so that
//! a change to any of them is a gap.

use sendoff_core::store::Finding;
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;

use super::connection::OPERATION;
use super::project::identifying_columns;
use super::source::Source;
use crate::postgres::engine::SYNTAX;
use crate::postgres::sql::publication as sql;

const NAMES_SHOWN: usize = 20;

/// A table that matches.
pub(super) struct Matched {
    pub(super) id: i64,
    /// Qualified and quoted.
    pub(super) name: String,
    patterns: Vec<String>,
}

impl Source {
    pub(super) fn patterns(&self) -> Vec<String> {
        self.options.tables.iter().map(|pattern| format!("^(?:{pattern})$")).collect()
    }

    /// The tables that match, starting with the one that the slot is registered for. A recorded
    /// table matches even if it has lost a column, so that its rows are not skipped.
    pub(super) async fn matched(&self) -> Result<Vec<Matched>> {
        let Some(external) = self.external.as_ref().filter(|_| !self.options.tables.is_empty())
        else {
            return Ok(Vec::new());
        };
        let recorded = match self.registration().await {
            Err(error) if matches!(error.kind(), ErrorKind::SchemaMissing | ErrorKind::Denied) => {
                None
            }
            slot => slot?.map(|slot| [vec![slot.table_id], slot.other_tables].concat()),
        };
        let (recorded, columns) =
            (recorded.unwrap_or_default(), identifying_columns(&external.layout));
        let (patterns, own) = (self.patterns(), self.outbox.connector.schema().as_str());
        let skips = self.options.skips_children;
        let parameters = [&patterns as _, &own as _, &columns as _, &recorded as _, &skips as _];
        let rows = self.catalog.read(OPERATION, sql::MATCHING, &parameters).await?;
        let matched =
            |row: &Row| Matched { id: row.get(0), name: row.get(1), patterns: row.get(2) };
        Ok(rows.iter().map(matched).collect())
    }

    /// The facts of every table but the one in `facts`.
    pub(super) async fn other_facts(&self, facts: &Row) -> Result<Vec<Row>> {
        let mut others = Vec::new();
        for table in self.matched().await? {
            if facts.get::<_, Option<i64>>("table_id") != Some(table.id) {
                others.push(self.facts_of(Some(&table.name)).await?);
            }
        }
        others.retain(|facts| facts.get::<_, Option<i64>>("table_id").is_some());
        Ok(others)
    }

    /// Lists the tables, or names a pattern that matches none.
    pub(super) async fn examine_patterns(&self) -> Result<Option<Finding>> {
        const CHECK: &str = "wal-tables";
        let tables = self.matched().await?;
        for (given, pattern) in self.options.tables.iter().zip(self.patterns()) {
            if !tables.iter().any(|table| table.patterns.contains(&pattern)) {
                let found = format!("no table with the layout's topic and body matches {given}");
                return Ok(Some(Finding::failure(
                    CHECK,
                    found,
                    "correct wal.tables or the layout",
                )));
            }
        }
        let names: Vec<_> = tables.iter().take(NAMES_SHOWN).map(|it| it.name.as_str()).collect();
        let more = if tables.len() > NAMES_SHOWN { ", ..." } else { "" };
        let found = format!("tables that match: {} ({}{more})", tables.len(), names.join(", "));
        Ok((!tables.is_empty()).then(|| Finding::ok(CHECK, found)))
    }

    /// Whether the table in `facts` is read without its inheritance children.
    pub(super) fn is_alone(&self, facts: &Row) -> bool {
        self.options.skips_children && facts.get("is_plain")
    }

    /// The FROM, WHERE and ORDER BY clauses for the pending rows of the table in `facts`.
    pub(super) fn pending_rows(&self, facts: &Row) -> Option<String> {
        let clauses = SYNTAX.pending_rows(&self.external.as_ref()?.layout);
        let (only, name) = (
            if self.is_alone(facts) { "ONLY " } else { "" },
            facts.try_get::<_, &str>("name").ok()?,
        );
        Some(format!("FROM {only}{name} t WHERE {}", clauses.split_once(" t WHERE ")?.1))
    }

    /// What a recorded definition has to cover besides the registered table.
    pub(super) fn watch_list(&self, others: &[Row]) -> String {
        let line = |facts: &Row| {
            format!("\n{}\t{}\t", facts.get::<_, i64>("table_id"), facts.get::<_, &str>("name"))
        };
        let marker = if self.options.skips_children { "\nskip" } else { "" };
        others.iter().map(line).fold(marker.to_owned(), |list, line| list + &line)
    }
}

/// The names of the tables, for a statement.
pub(super) fn names(facts: &Row, others: &[Row]) -> Option<String> {
    let names = [facts].into_iter().chain(others).map(|facts| facts.get::<_, Option<&str>>("name"));
    Some(names.collect::<Option<Vec<_>>>()?.join(", "))
}
