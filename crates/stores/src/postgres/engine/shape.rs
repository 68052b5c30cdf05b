//! Maps the columns of a claim's result to their decoders.

use std::sync::Arc;

use sendoff_core::store::{Cell, ColumnKind, ExternalColumn, ExternalRow, ReadRow};
use tokio_postgres::{Column, Row};

use super::wire::Read;
use crate::external::sql;

/// The columns that a claim returns in addition to the reader's.
const SEQ: ExternalColumn = ExternalColumn::required("seq", ColumnKind::Text);
const ATTEMPTS: ExternalColumn = ExternalColumn::optional("attempts", ColumnKind::Integer);
const FAULT: ExternalColumn = ExternalColumn::optional(sql::FAULT, ColumnKind::Text);

/// The columns to read, with their positions and decoders.
#[derive(Debug)]
pub(super) struct Shape {
    columns: Arc<[String]>,
    reads: Vec<(usize, Read)>,
}

impl Shape {
    /// Matches the result's columns to the reader's. The error lists every mismatch.
    pub(super) fn of(found: &[Column], reader: &dyn ReadRow) -> Result<Self, String> {
        let mut faults = Vec::new();
        let (mut columns, mut reads) = (Vec::new(), Vec::new());
        let wanted = [SEQ, ATTEMPTS, FAULT].into_iter().chain(reader.columns().iter().copied());
        for column in wanted {
            let Some(at) = found.iter().position(|found| found.name() == column.name) else {
                if column.required {
                    faults.push(format!("it has no column {}", column.name));
                }
                continue;
            };
            let ty = found.get(at).map(Column::type_);
            match ty.and_then(|ty| Some((ty, Read::of(ty)?))) {
                Some((_, read)) if read.satisfies(column.kind) => {
                    columns.push(column.name.to_owned());
                    reads.push((at, read));
                }
                _ => faults.push(format!(
                    "its column {} is of type {}, and has to be {}",
                    column.name,
                    ty.map_or("unknown", |ty| ty.name()),
                    column.kind.as_str()
                )),
            }
        }
        if faults.is_empty() {
            return Ok(Self { columns: columns.into(), reads });
        }
        let names: Vec<&str> = found.iter().map(Column::name).collect();
        Err(format!(
            "the result of claim_row has the columns [{}]: {}",
            names.join(", "),
            faults.join("; ")
        ))
    }

    /// Decodes a row.
    pub(super) fn row(&self, row: &Row) -> Result<ExternalRow, tokio_postgres::Error> {
        let cells: Result<Vec<Cell>, _> =
            self.reads.iter().map(|(at, read)| read.cell(row, *at)).collect();
        Ok(ExternalRow::new(Arc::clone(&self.columns), cells?))
    }
}
