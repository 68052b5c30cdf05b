//! Reads what committed from the shop's tables, for `sendoff verify`.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use sendoff_core::Result;

use super::order::Order;
use super::writer::read_order;
use super::{SOURCE, sql};
use crate::demo::sqlite::failed;

const OPERATION: &str = "reading the committed orders";

/// A message's state in the outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InOutbox {
    /// To be published.
    Pending,
    /// Behind an earlier message with its key.
    Held,
    /// In quarantine.
    Quarantined,
}

/// An upload's state, read from its barrier's rows.
#[derive(Debug)]
pub(crate) struct UploadState {
    pub(crate) id: String,
    /// How many documents were sent.
    pub(crate) documents: u32,
    /// The barrier's state.
    pub(crate) state: String,
    /// Whether its continuation is in the outbox.
    pub(crate) continuation_waits: bool,
    /// Each document's name, its outcome if it has one, and whether it was marked missing.
    pub(crate) members: Vec<(String, Option<bool>, bool)>,
}

/// Reads the shop's tables.
#[derive(Debug)]
pub(crate) struct StateReader(Connection);

impl StateReader {
    /// Opens the database with write access, which SQLite needs to recover its log after a crash.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        Connection::open_with_flags(path, flags)
            .and_then(|connection| {
                connection.busy_timeout(Duration::from_secs(5))?;
                Ok(Self(connection))
            })
            .map_err(|error| failed(OPERATION, error).subject(path.display().to_string()))
    }

    /// Reads orders and outbox in one snapshot. Passes the orders to `each` in commit order, and
    /// returns the outbox's messages by id.
    pub(crate) fn snapshot(
        &mut self,
        each: impl FnMut(Order),
    ) -> Result<HashMap<String, InOutbox>> {
        let failed = |error| failed(OPERATION, error);
        let transaction = self.0.transaction().map_err(failed)?;
        read_after(&transaction, 0, each).map_err(failed)?;
        let outbox = read_outbox(&transaction).map_err(failed)?;
        transaction.finish().map_err(failed)?;
        Ok(outbox)
    }

    /// Reads the uploads in one snapshot.
    pub(crate) fn uploads(&mut self) -> Result<Vec<UploadState>> {
        let failed = |error| failed(OPERATION, error);
        let transaction = self.0.transaction().map_err(failed)?;
        let uploads = read_uploads(&transaction).map_err(failed)?;
        transaction.finish().map_err(failed)?;
        Ok(uploads)
    }

    /// Counts the rows of each query in one snapshot. `None` for the data of a demo without billing.
    pub(crate) fn count_rows<'q>(
        &mut self,
        queries: impl Iterator<Item = &'q str>,
    ) -> Result<Option<Vec<u64>>> {
        let failed = |error| failed("reading what the handlers wrote", error);
        let transaction = self.0.transaction().map_err(failed)?;
        if !transaction.table_exists(None, "invoices").map_err(failed)? {
            return Ok(None);
        }

        let mut counts = Vec::new();
        for query in queries {
            let select = format!("SELECT count(*) FROM ({query})");
            let count: i64 =
                transaction.query_row(&select, [], |row| row.get(0)).map_err(failed)?;
            counts.push(count.unsigned_abs());
        }
        Ok(Some(counts))
    }

    /// Passes the orders that committed after order `number` to `each`.
    pub(crate) fn orders_after(&self, number: i64, each: impl FnMut(Order)) -> Result<()> {
        read_after(&self.0, number, each).map_err(|error| failed(OPERATION, error))
    }
}

fn read_after(
    connection: &Connection,
    number: i64,
    mut each: impl FnMut(Order),
) -> rusqlite::Result<()> {
    let mut select = connection.prepare(sql::ORDERS_AFTER)?;
    for order in select.query_map([number], read_order)? {
        each(order?);
    }
    Ok(())
}

fn read_uploads(connection: &Connection) -> rusqlite::Result<Vec<UploadState>> {
    // An older data directory has no such table.
    let is_there = connection.table_exists(None, "batches")?;
    if !is_there {
        return Ok(Vec::new());
    }
    let mut members = connection.prepare(sql::UPLOAD_MEMBERS)?;
    let mut waits = connection.prepare(sql::IS_IN_OUTBOX)?;
    let mut select = connection.prepare(sql::UPLOADS)?;
    let mut rows = select.query([])?;
    let mut uploads = Vec::new();
    while let Some(row) = rows.next()? {
        let no: i64 = row.get(2)?;
        let continuation: Option<String> = row.get(4)?;
        let continuation_waits = match continuation {
            Some(id) => waits.query_row([id], |row| row.get::<_, i64>(0))? > 0,
            None => false,
        };
        uploads.push(UploadState {
            id: row.get(0)?,
            documents: row.get(1)?,
            state: row.get(3)?,
            continuation_waits,
            members: members
                .query_map([no], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?
                .collect::<rusqlite::Result<_>>()?,
        });
    }
    Ok(uploads)
}

fn read_outbox(connection: &Connection) -> rusqlite::Result<HashMap<String, InOutbox>> {
    let mut select = connection.prepare(sql::OUTBOX_IDS)?;
    let rows = select.query_map([SOURCE], |row| {
        let place = match (row.get(1)?, row.get(2)?) {
            (_, true) => InOutbox::Quarantined,
            (true, false) => InOutbox::Held,
            (false, false) => InOutbox::Pending,
        };
        Ok((row.get(0)?, place))
    })?;
    rows.collect()
}
