//! Claimed rows, and the statements that record their publish results.

use std::collections::HashMap;
use std::sync::Arc;

use sendoff_core::store::{
    Cell, ClaimRequest, ClaimResult, ClaimedRow, Content, ExternalRow, Mark, ReadRow, Refused,
    Unreadable, clean_error,
};
use sendoff_core::{Error, ErrorKind, Message, Result};

use super::engine::Statements;
use super::named_sql::{NamedSql, Params};
use super::names::printable;
use super::sql::FAULT;
use super::state::HOLD_MARK;
use super::table::RowKeys;

pub(crate) const CLAIMING: &str = "claiming messages";
pub(crate) const MARKING: &str = "marking messages";

/// A row's message, unless the statement or the reader finds fault with it.
pub(crate) fn decode(row: &ExternalRow, reader: &dyn ReadRow) -> Result<Message, Unreadable> {
    row.text(FAULT)?.map_or_else(|| reader.read(row), Err)
}

/// A row's key as text. For a binary key, a layout selects that too.
pub(crate) fn row_name(row: &ExternalRow) -> Option<String> {
    let is_binary = matches!(row.get("seq"), Some(Cell::Bytes(_)));
    let columns: &[&str] = if is_binary { &["seq_text", "id"] } else { &["seq"] };
    row.text(columns.iter().find(|column| row.get(column).is_some())?).ok()?
}

/// Names the required columns that the result of `claim_row` lacks.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) fn missing_columns(names: &[String], reader: &dyn ReadRow) -> Option<String> {
    let required = reader.columns().iter().filter(|column| column.required);
    let faults: Vec<String> = std::iter::once("seq")
        .chain(required.map(|column| column.name))
        .filter(|wanted| names.iter().all(|name| name != wanted))
        .map(|wanted| format!("it has no column {wanted}"))
        .collect();
    let (names, list) = (names.join(", "), faults.join("; "));
    (!faults.is_empty())
        .then(|| format!("the result of claim_row has the columns [{names}]: {list}"))
}

/// The result of `claim_row` does not have the columns that the reader needs.
pub(crate) fn wrong_columns(address: &str, why: String) -> Error {
    Error::invalid(CLAIMING, why)
        .subject(address)
        .advice("give the columns these names in the statement's result")
}

/// The rows of one claim.
pub(crate) struct Batch {
    pub(crate) rows: Vec<ClaimedRow>,
    pub(crate) keys: RowKeys,
    pub(crate) statements: Arc<Statements>,
}

/// The statement that records one row's publish result.
pub(crate) struct Marking<'a> {
    pub(crate) seq: i64,
    pub(crate) statement: &'a NamedSql,
    pub(crate) params: Params,
    #[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "only for arrays"))]
    pub(crate) row: &'a Cell,
    shown: &'a str,
    state: &'static str,
}

impl Batch {
    /// Decodes as many rows as the request allows, and the first one regardless of its size.
    pub(crate) fn read(
        address: &str,
        rows: Vec<ExternalRow>,
        reader: &dyn ReadRow,
        request: &ClaimRequest,
        statements: Arc<Statements>,
    ) -> Result<Self> {
        let (mut claimed, mut names) =
            (Vec::with_capacity(rows.len()), HashMap::with_capacity(rows.len()));
        let mut bytes: usize = 0;
        for (number, row) in (1..).zip(rows.into_iter().take(request.rows_max)) {
            bytes = bytes.saturating_add(row.size_bytes());
            if bytes > request.bytes_max && !claimed.is_empty() {
                break;
            }
            let name = match row.get("seq") {
                Some(name @ (Cell::Integer(_) | Cell::Text(_) | Cell::Bytes(_))) => name.clone(),
                // The rows before it can still be published.
                _ if !claimed.is_empty() => break,
                _ => return Err(Error::invalid(CLAIMING, "a row's seq is NULL").subject(address)),
            };
            let seq = match name {
                Cell::Integer(seq) => seq,
                // A non-numeric key is replaced by the row's position in this claim.
                _ => number,
            };
            // Without this column, the relay counts attempts itself.
            let attempts = row.get("attempts").map(|_| {
                let attempts = row.integer("attempts").ok().flatten().unwrap_or(0);
                u32::try_from(attempts).unwrap_or(0)
            });
            let content = match decode(&row, reader) {
                Ok(message) => Content::Message(Arc::new(message)),
                Err(why) => Content::Undecodable(why),
            };
            let key = match &content {
                Content::Message(message) => message.key().map(Arc::from),
                _ => row.text("key").ok().flatten().filter(|key| !key.is_empty()).map(Arc::from),
            };
            claimed.push(ClaimedRow { seq, key, attempts, age: None, content });
            names.entry(seq).or_insert((name, row_name(&row)));
        }
        Ok(Self { rows: claimed, keys: Arc::new(names), statements })
    }

    /// The statements to run for `marks`, and the rows that the table cannot quarantine.
    pub(crate) fn markings<'a>(
        &'a self,
        address: &str,
        marks: &[Mark],
    ) -> (Vec<Marking<'a>>, Option<Refused>) {
        let (statements, mut markings, mut refused) = (&*self.statements, Vec::new(), None);
        for mark in marks {
            let name = self.keys.get(&mark.seq);
            let row = name.map_or(&Cell::Null, |(row, _)| row);
            let shown = name.and_then(|(_, text)| text.as_deref()).unwrap_or_default();
            let mut params = vec![("seq", row.clone())];
            let (state, statement) = match &mark.verdict {
                ClaimResult::Published => ("published", Some(&statements.published)),
                // The table's other users would mistake an outage for a failure of this message.
                ClaimResult::Failed { counts: false, .. } => continue,
                ClaimResult::Failed { error, .. } => {
                    params.push(("error", Cell::Text(clean_error(error))));
                    ("failed", statements.failed.as_ref())
                }
                ClaimResult::Quarantined { reason, error } => {
                    let reason = format!("{}: {}", reason.as_str(), clean_error(error));
                    if statements.quarantine.is_none() {
                        Refused::add(&mut refused, mark.seq, || {
                            no_quarantine(address, &printable(shown), &reason)
                        });
                    }
                    params
                        .extend(["reason", "error"].map(|name| (name, Cell::Text(reason.clone()))));

                    let has_key =
                        self.rows.iter().any(|row| row.seq == mark.seq && row.key.is_some());
                    let hold = if has_key { HOLD_MARK } else { "" };
                    params.push(("hold", Cell::Text(hold.to_owned())));
                    ("quarantined", statements.quarantine.as_ref())
                }
            };
            let Some(statement) = statement else { continue };
            markings.push(Marking { seq: mark.seq, statement, params, row, shown, state });
        }
        (markings, refused)
    }
}

impl Marking<'_> {
    pub(crate) fn is_published(&self) -> bool {
        self.state == "published"
    }

    /// The error for a statement that did not change exactly one row.
    pub(crate) fn miscounted(&self, changed: u64) -> Error {
        let (row, state) = (printable(self.shown), self.state);
        Error::new(ErrorKind::Unexpected, MARKING)
            .detail(format!("marking row {row} {state} changed {changed} rows, want 1"))
            .advice("check the statement, and the table's triggers and policies")
    }
}

/// The table rejected the statement that records a failure.
pub(crate) fn unmarkable(error: Error) -> Error {
    error.advice(
        "published rows were marked; check the lengths, types and constraints of the table's status \
         and error columns",
    )
}

fn no_quarantine(address: &str, row: &str, reason: &str) -> Error {
    let detail = format!(
        "row {row} can never be published ({reason}), and the table has no quarantine column"
    );
    Error::invalid("quarantining a message", detail).subject(address).advice(
        "fix or delete the row; with a quarantine_reason column the relay quarantines such rows",
    )
}
