//! Reads the state of the scripts' uploads from the host's tables and buckets, for `sendoff
//! verify`.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags, OptionalExtension, Transaction};
use sendoff_core::Result;

use super::sender::{add_time, name};
use super::{SOURCE, ScenarioFolder, TENANT, document, sql};
use crate::demo::sqlite::failed;

const OPERATION: &str = "reading the uploads of scripts";

/// Where a barrier's continuation is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Continuation {
    /// In the outbox.
    Waits,
    /// A script has handled it.
    Handled,
    /// Neither in the outbox nor handled.
    Nowhere,
}

/// A document of an upload whose order was handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Document {
    /// Acknowledged, with success or failure.
    Resolved(bool),
    /// Waiting to be written, with the partner, or answered but not yet acknowledged.
    UnderWay,
    /// Not in the store, so it is either a file or lost.
    OutOfStore,
    /// Lost: neither it nor a reply exists, or its reply was seen but resolved nothing.
    Nowhere,
}

/// The state of a submitted upload.
#[derive(Debug)]
pub(crate) enum Upload {
    /// The order is in the outbox.
    Ordered,
    /// Its barrier may have expired, so it is not checked.
    Expired,
    /// The order was handled.
    Sent {
        /// The documents, by number.
        documents: Vec<(u32, Document)>,
        /// Where the continuation is, once the barrier has ended.
        continuation: Option<Continuation>,
    },
    /// Lost: the order is gone and there is no barrier.
    Nowhere,
}

/// The host's store and buckets.
pub(crate) struct StateReader {
    connection: Connection,
    folder: ScenarioFolder,
}

impl StateReader {
    /// Opens the store, or returns `None` if there is none.
    pub(crate) fn open(folder: ScenarioFolder) -> Result<Option<Self>> {
        let path = folder.database();
        if !path.is_file() {
            return Ok(None);
        }
        // After a crash SQLite must recover its log, which needs write access.
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let opened = Connection::open_with_flags(&path, flags).and_then(|connection| {
            connection.busy_timeout(Duration::from_secs(5))?;
            if !connection.table_exists(None, "batches")? {
                return Ok(None);
            }
            add_time(&connection)?;
            Ok(Some(connection))
        });
        let opened =
            opened.map_err(|error| failed(OPERATION, error).subject(path.display().to_string()))?;
        Ok(opened.map(|connection| Self { connection, folder }))
    }

    /// Returns every upload with its name.
    pub(crate) fn uploads(&mut self) -> Result<Vec<(String, Upload)>> {
        let failed = |error| failed(OPERATION, error);
        let transaction = self.connection.transaction().map_err(failed)?;
        let found = read(&transaction).map_err(failed)?;
        transaction.finish().map_err(failed)?;
        // Check files after the snapshot: a document that had left the store was a file by then.
        let is_there =
            |folder: PathBuf, upload: &str, name: String| folder.join(upload).join(name).exists();
        let uploads = found.into_iter().map(|(name, mut upload)| {
            if let Upload::Sent { documents, .. } = &mut upload {
                for (number, place) in documents.iter_mut() {
                    if *place == Document::OutOfStore {
                        // The partner writes its reply before removing the document.
                        let there = is_there(self.folder.documents(), &name, document(*number))
                            || is_there(self.folder.answers(), &name, answer(*number));
                        *place = if there { Document::UnderWay } else { Document::Nowhere };
                    }
                }
            }
            (name, upload)
        });
        Ok(uploads.collect())
    }
}

/// Whether the host has seen a document's reply.
fn is_seen(transaction: &Transaction<'_>, upload: &str, number: u32) -> rusqlite::Result<bool> {
    let key = format!("seen\0{TENANT}\0Acks\0{upload}/{}", answer(number));
    count(transaction, sql::IS_SEEN, [key.as_bytes()])
}

fn answer(number: u32) -> String {
    format!("doc-{number}.json")
}

/// Reads the tables. A document that is in none of them may still be a file.
fn read(transaction: &Transaction<'_>) -> rusqlite::Result<Vec<(String, Upload)>> {
    let mut keys = transaction.prepare(sql::OUTBOX_KEYS)?;
    let on_the_way: HashSet<String> =
        keys.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<_>>()?;
    let mut uploads = Vec::new();
    let mut select = transaction.prepare(sql::UPLOADS)?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let (number, documents): (i64, u32) = (row.get(0)?, row.get(1)?);
        let name = name(number);
        let upload = match read_one(transaction, &name, documents, &on_the_way)? {
            Upload::Nowhere if row.get(2)? => Upload::Expired,
            upload => upload,
        };
        uploads.push((name, upload));
    }
    Ok(uploads)
}

fn count(
    transaction: &Transaction<'_>,
    sql: &str,
    parameters: impl rusqlite::Params,
) -> rusqlite::Result<bool> {
    let mut count = transaction.prepare_cached(sql)?;
    Ok(count.query_row(parameters, |row| row.get::<_, i64>(0))? > 0)
}

fn read_one(
    transaction: &Transaction<'_>,
    name: &str,
    documents: u32,
    on_the_way: &HashSet<String>,
) -> rusqlite::Result<Upload> {
    if count(transaction, sql::OUTBOX_HAS_ID, (SOURCE, name))? {
        return Ok(Upload::Ordered);
    }
    let mut barrier = transaction.prepare_cached(sql::BARRIER)?;
    let barrier = barrier
        .query_row([name], |row| {
            let no: i64 = row.get(0)?;
            let (state, continuation): (String, Option<String>) = (row.get(1)?, row.get(2)?);
            Ok((no, state, continuation, row.get::<_, bool>(3)?))
        })
        .optional()?;
    let Some((no, state, continuation, gone)) = barrier else { return Ok(Upload::Nowhere) };
    if gone {
        return Ok(Upload::Expired);
    }
    let mut members = transaction.prepare_cached(sql::MEMBERS)?;
    let outcomes: HashMap<String, Option<bool>> = members
        .query_map([no], |row| Ok((row.get(0)?, row.get(1)?)))?
        .collect::<rusqlite::Result<_>>()?;
    let documents = (1..=documents).map(|number| {
        let way = |bucket: &str, file: String| {
            on_the_way.contains(&format!("{TENANT}/{bucket}/{name}/{file}"))
        };
        let place = match outcomes.get(&document(number)).copied().flatten() {
            Some(ok) => Document::Resolved(ok),
            None if way("In", document(number)) || way("Acks", answer(number)) => {
                Document::UnderWay
            }
            // The reply's event is gone without having resolved the member.
            None if is_seen(transaction, name, number)? => Document::Nowhere,
            None => Document::OutOfStore,
        };
        Ok((number, place))
    });
    let documents = documents.collect::<rusqlite::Result<_>>()?;
    let continuation = match (state.as_str(), continuation) {
        ("open", _) => None,
        (_, None) => Some(Continuation::Nowhere),
        (_, Some(id)) if count(transaction, sql::IS_HANDLED, [&id])? => Some(Continuation::Handled),
        (_, Some(id)) if count(transaction, sql::OUTBOX_HAS_ID, ("sendoff.barrier", &id))? => {
            Some(Continuation::Waits)
        }
        (_, Some(_)) => Some(Continuation::Nowhere),
    };
    Ok(Upload::Sent { documents, continuation })
}
