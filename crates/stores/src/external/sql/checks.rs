//! The queries that sample a layout's table.

use crate::external::terms::Terms;

/// How many rows a search for repeated values reads.
const SAMPLE_ROWS: u32 = 10_000;

/// `v0 AS c0, v1 AS c1, ...`
fn numbered(values: impl Iterator<Item = String>) -> String {
    let named = values.enumerate().map(|(at, value)| format!("{value} AS c{at}"));
    named.collect::<Vec<_>>().join(", ")
}

impl Terms {
    /// Some rows' values as text, in the columns `c0`, `c1` and so on.
    pub(crate) fn sample(&self, values: &[String]) -> String {
        let columns = numbered(values.iter().map(|value| self.text(value)));
        format!("SELECT {columns} FROM {} t LIMIT 100", self.table)
    }

    /// The ids, as `c0`, of the next rows that have no source of their own.
    pub(crate) fn next_ids_without_source(&self) -> String {
        let source = self.value(&self.mapping.source);
        let filter =
            source.map(|source| format!(" AND {} IS NULL", source.sql)).unwrap_or_default();

        format!("SELECT {} AS c0 {} LIMIT 100", self.id_text(), self.due_rows(&filter))
    }

    /// Returns a row if two of the rows that meet the condition agree in all these values.
    pub(crate) fn repeats(&self, values: &[String], condition: &str) -> String {
        let groups: Vec<String> = (0..values.len()).map(|at| format!("c{at}")).collect();
        format!(
            "SELECT 1 AS found FROM (SELECT {} FROM {} t WHERE {condition} LIMIT {SAMPLE_ROWS}) s \
              GROUP BY {} HAVING count(*) > 1 LIMIT 1",
            numbered(values.iter().cloned()),
            self.table,
            groups.join(", ")
        )
    }
}
