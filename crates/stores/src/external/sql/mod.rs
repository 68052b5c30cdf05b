//! The statements that relay a layout's table.

pub(crate) mod admin;
mod checks;
mod held;
pub(crate) mod hidden;

use sendoff_core::Result;
use sendoff_core::store::Excluded;

use super::catalog::ValueKind;
use super::engine::{Statements, Texts};
use super::layout::Kind;
use super::operand::Operand;
use super::state::{Assignment, State};
use super::syntax::Claim;
use super::terms::Terms;
use crate::sql::dialect::Dialect;

/// The column in which a claim says why a row cannot be read.
pub(crate) const FAULT: &str = "sendoff_fault";

/// What a query reads of each row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Message,
    /// Only what it takes to quarantine a row on which an expression fails.
    Key,
}

/// Returns the expression's value as `c0`.
pub(crate) fn select(expression: &str) -> String {
    format!("SELECT {expression} AS c0")
}

/// Counts the messages that removing a layout's table would lose.
pub(crate) fn unpublished(table: &str) -> String {
    format!("SELECT count(*) FROM {table} t WHERE t.published_at IS NULL")
}

#[cfg(feature = "postgres")]
impl super::syntax::Syntax {
    /// The FROM, WHERE and ORDER BY clauses for the pending rows, without consulting the catalog.
    pub(crate) fn pending_rows(&'static self, layout: &super::layout::Layout) -> String {
        Terms::new(self, layout, Default::default(), None).due_rows("")
    }
}

impl Terms {
    /// The relay's statements.
    pub(crate) fn statements(&self) -> Result<Statements> {
        let (table, typed, state) = (&self.table, self.syntax.typed, &self.state);
        let (header, data) = (typed(":header", "jsonb"), typed(":data", "bytea"));
        let emit = format!(
            "INSERT INTO {table} (source, id, header, data) VALUES (:source, :id, {header}, {data})"
        );
        let failure = |sets: &[Assignment]| {
            // The statement must use the parameter even if the table has no column for it.
            let rows = format!(":seq AND {} IS NOT NULL", typed(":error", "text"));
            (!sets.is_empty()).then(|| self.change(sets, &rows))
        };
        let many = self.syntax.any_seq.map(|any| self.change(&state.on_published, any));
        let (quarantine, failed) = (failure(&state.on_quarantined), failure(&state.on_failed));
        let texts = Texts {
            name: self.layout.name(),
            is_layout: true,
            emit: (self.layout.kind == Kind::Messaging).then_some(emit.as_str()),
            claim: &self.claim(&self.unheld(Reading::Message), Reading::Message),
            published: &self.change(&state.on_published, ":seq"),
            published_many: many.as_deref(),
            quarantine: quarantine.as_deref(),
            failed: failed.as_deref(),
            count: Some(&self.count(Reading::Message)),
        };
        Statements::check(&texts, self.syntax.dialect)
    }

    /// Updates the rows with these keys, or deletes them if there is nothing to set.
    fn change(&self, sets: &[Assignment], keys: &str) -> String {
        let (table, key) = (&self.table, &self.key.sql);
        match (sets, key.strip_prefix("t.")) {
            ([], Some(column)) => format!("DELETE FROM {table} WHERE {column} = {keys}"),
            ([], None) => format!("{} FROM {table} AS t WHERE {key} = {keys}", self.syntax.delete),
            _ => format!("UPDATE {table} AS t SET {} WHERE {key} = {keys}", joined(sets)),
        }
    }

    /// With [`Reading::Key`], rows that a key's expression holds back are counted as due.
    pub(crate) fn count(&self, reading: Reading) -> String {
        let (table, State { pending, quarantined, .. }) = (&self.table, &self.state);
        let count = |rows: &str| format!("(SELECT count(*) FROM {table} t WHERE {rows})");
        let mut sql =
            format!("SELECT {} AS pending, {} AS quarantined", count(pending), count(quarantined));

        let is_unheld = self.is_unheld(reading);
        let due: Vec<String> = self.is_due().into_iter().chain(is_unheld.clone()).collect();
        if !due.is_empty() {
            sql += &format!(", {} AS due", count(&format!("{pending} AND {}", due.join(" AND "))));
        }
        if let Some(is_unheld) = is_unheld {
            sql += &format!(", {} AS held", count(&format!("{pending} AND NOT {is_unheld}")));
        }

        if let Some(age) = self.age() {
            sql += &format!(", (SELECT {age} {} LIMIT 1) AS oldest_due_ms", self.claimable(""));
        }
        sql
    }

    fn age(&self) -> Option<String> {
        let kind = &self.layout.kind;
        (!matches!(kind, Kind::Mapped(_))).then(|| (self.syntax.age)(*kind == Kind::Messaging))
    }

    /// Claims the due rows that also meet `filter`, which is empty or begins with `AND`.
    pub(crate) fn claim(&self, filter: &str, reading: Reading) -> String {
        let (columns, weight) = self.selected(reading);
        (self.syntax.claim)(&Claim {
            table: &self.table,
            key: &self.key.sql,
            order: &self.sort(),
            pending: &self.state.pending,
            columns: &columns,
            from: &self.claimable(filter),
            weight: &weight,
            sharing: self.layout.sharing,
        })
    }

    /// A filter that skips the JSON arrays `:rows` and, if the layout has a message key, `:keys`.
    pub(crate) fn except(&self, excluded: &Excluded) -> String {
        let rows = (!excluded.rows.is_empty()).then(|| (self.key.clone(), ":rows"));
        let keys = self.value(&self.mapping.key).filter(|_| !excluded.keys.is_empty());
        let mut filter = String::new();
        for (operand, list) in rows.into_iter().chain(keys.map(|key| (key, ":keys"))) {
            let (text, list) = (self.text(&operand.sql), (self.syntax.elements)(list));
            filter += &format!(" AND ({} IS NULL OR {text} NOT IN ({list}))", operand.sql);
        }
        filter
    }

    /// A filter for the row `:seq`.
    pub(crate) fn only(&self) -> String {
        format!(" AND {} = :seq", self.key.sql)
    }

    /// Reads what a claim would, without locks.
    pub(crate) fn peek(&self, filter: &str, reading: Reading, rows_max: u32) -> String {
        format!("SELECT {} {} LIMIT {rows_max}", self.selected(reading).0, self.claimable(filter))
    }

    /// Returns a row if the row `:seq` is pending.
    pub(crate) fn still_pending(&self) -> String {
        self.any(&format!("{}{}", self.state.pending, self.only()))
    }

    /// Returns a row if any meets the condition.
    pub(crate) fn any(&self, condition: &str) -> String {
        format!("SELECT 1 AS found FROM {} t WHERE {condition} LIMIT 1", self.table)
    }

    /// Selects the first due row, with `columns` added.
    pub(crate) fn first_due(&self, columns: &str) -> String {
        let age = self.age().map(|age| format!(", {age} AS oldest_due_ms")).unwrap_or_default();
        let name = self.text(&self.key.sql);
        let from = self.due_rows(&self.unheld(Reading::Message));
        format!("SELECT 1 AS pending, {name} AS first_pending{age}{columns} {from} LIMIT 1")
    }

    /// The FROM, WHERE and ORDER BY clauses for the due rows.
    fn due_rows(&self, filter: &str) -> String {
        let is_due = self.is_due().map(|is_due| format!(" AND {is_due}")).unwrap_or_default();
        let order = match self.sort().join(", ") {
            none if none.is_empty() => none,
            sort => format!(" ORDER BY {sort}"),
        };
        format!("FROM {} t WHERE {}{is_due}{filter}{order}", self.table, self.state.pending)
    }

    fn claimable(&self, filter: &str) -> String {
        if (&self.layout.kind, self.syntax.dialect) != (&Kind::BabelQueue, Dialect::Postgres) {
            return self.due_rows(filter);
        }
        // This selects the index on (status, id). With an equality, the planner may walk the
        // primary key past every published row.
        let table = &self.table;
        format!(
            "FROM {table} t WHERE t.status = ANY ('{{pending}}'){filter} ORDER BY t.status, t.id"
        )
    }

    /// The columns that a claim selects, and their size.
    fn selected(&self, reading: Reading) -> (String, String) {
        let text = |value: &str| (self.syntax.typed)(value, "text");
        let size = |value: &str| format!("coalesce(octet_length({value}), 0)");
        match self.layout.kind {
            Kind::Messaging => {
                let weight = format!("{} + {}", size("t.data"), size(&text("t.header")));
                return ("t.seq, t.header, t.data".to_owned(), weight);
            }
            Kind::BabelQueue => {
                return ("t.id AS seq, t.queue, t.body, t.attempts".to_owned(), size("t.body"));
            }
            Kind::Mapped(_) => {}
        }
        let mut columns = self.as_seq(&self.key);
        if reading == Reading::Key {
            let (none, why) = (text("''"), text("'an SQL expression of the layout fails on it'"));
            columns +=
                &format!(", {none} AS id, {none} AS topic, {none} AS body, {why} AS {FAULT}");
            if let Some(key) = self.key_column() {
                columns +=
                    &format!(", {} AS {}", text(&key), self.syntax.dialect.identifier("key"));
            }
            return (columns, "0".to_owned());
        }
        let body = self.resolver().value(&self.mapping.body);
        let weight = size(&text(&body.sql));
        let body = match (self.syntax.dialect, body.kind()) {
            (Dialect::Postgres, Some(ValueKind::Other)) => text(&body.sql),
            _ => body.sql,
        };
        columns +=
            &format!(", {} AS id, {} AS topic, {body} AS body", self.id_text(), self.topic());
        let plain = |setting: &Option<String>| self.value(setting).map(|operand| operand.sql);
        let as_text = |setting: &Option<String>| plain(setting).map(|sql| text(&sql));
        for (value, name) in [
            (as_text(&self.mapping.source), "source"),
            (as_text(&self.mapping.key), "key"),
            (as_text(&self.mapping.event_type), "event_type"),
            // Not converted: a bad value must fail its own row, not the statement.
            (plain(&self.mapping.headers), "headers"),
            (plain(&self.mapping.attempts), "attempts"),
            (self.due_fault(), FAULT),
        ] {
            let name = self.syntax.dialect.identifier(name);
            columns.extend(value.map(|value| format!(", {value} AS {name}")));
        }
        (columns, weight)
    }

    /// Selects a key as `seq`, in a form that can be passed back as a parameter.
    fn as_seq(&self, key: &Operand) -> String {
        let (value, text) = (&key.sql, (self.syntax.typed)(&key.sql, "text"));
        match (self.syntax.dialect, key.kind()) {
            (Dialect::Postgres, Some(ValueKind::Integer | ValueKind::BigInteger)) => {
                format!("{value} AS seq")
            }
            // The server converts it back, whatever its type.
            (Dialect::Postgres, _) => format!("{text} AS seq"),
            _ => format!("{value} AS seq, {text} AS seq_text"),
        }
    }

    fn due_fault(&self) -> Option<String> {
        let tests: Vec<_> =
            self.due.iter().filter_map(|due| self.times.unreadable(&due.sql)).collect();
        (!tests.is_empty())
            .then(|| format!("CASE WHEN {} THEN 'its due time is no time' END", tests.join(" OR ")))
    }
}

fn joined(sets: &[Assignment]) -> String {
    sets.iter().map(|set| set.sql.as_str()).collect::<Vec<_>>().join(", ")
}
