//! Claims rows of an external table: takes the lease, reads, and marks in a short transaction.
//!
//! SQLite has one write lock, and holding it during a publish would block every sender. Nothing
//! is locked while rows are published; the lease keeps other relays out. A claim that has lost
//! the lease marks only the rows that it published.

use std::sync::Arc;

use async_trait::async_trait;
use rusqlite::{ErrorCode, Statement};
use sendoff_core::store::{
    ClaimRequest, ClaimResult, ClaimStore, Claimed, ClaimedRow, Excluded, Mark, Marked,
    ProgressCheck, ReadRow, Refused, RelayId, Stats,
};
use sendoff_core::{Error, ErrorKind, Result};

use super::SqliteEngine;
use super::lease::LeaseFile;
use super::values::{bound, execute, read};
use crate::external::claim::{
    Batch, CLAIMING, MARKING, missing_columns, unmarkable, wrong_columns,
};
use crate::external::count::count;
use crate::external::engine::Statements;
use crate::external::guard;
use crate::external::named_sql::{NamedSql, Params};
use crate::external::stall::check_progress;
use crate::external::table::{Locked, Table};
use crate::sqlite::error::Failure;
use crate::sqlite::worker::Session;
use crate::sqlite::write_lock;

/// Rows that are claimed under the lease.
struct EngineClaim<'a> {
    engine: &'a SqliteEngine,
    token: String,
    batch: Batch,
}

#[async_trait]
impl ClaimStore for SqliteEngine {
    fn address(&self) -> &str {
        &self.file.address
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        guard::claim(self, request, excluded).await
    }

    async fn news(&self) -> Result<()> {
        self.notifier.wait().await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        let mut check = check_progress(self).await?;
        let path = self.file.path.clone();
        check.hint = tokio::task::spawn_blocking(move || write_lock::stall(&path))
            .await
            .ok()
            .flatten()
            .or(check.hint);
        Ok(check)
    }

    fn default_batch(&self) -> usize {
        self.table.default_batch()
    }

    fn can_quarantine(&self) -> bool {
        self.table.can_quarantine()
    }

    fn holds_keys(&self) -> bool {
        self.table.holds_keys()
    }

    async fn count(&self) -> Result<Stats> {
        count(self).await
    }

    async fn leave(&self, relay: &RelayId) -> Result<()> {
        let (lease, relay) = (self.lease.clone(), relay.clone());
        let leave = move |session: &Session<'_>| {
            lease
                .lock()
                .and_then(|locked| locked.release(relay.as_str()))
                .map_err(|error| lease_failed(session, &lease, error))
        };
        self.writes.run("releasing the lease", leave).await
    }
}

pub(super) async fn lock<'a>(
    engine: &'a SqliteEngine,
    request: &ClaimRequest,
    statements: Arc<Statements>,
    sql: (NamedSql, Params),
) -> Result<Option<Locked<'a>>> {
    let (lease, table, asked) = (engine.lease.clone(), Arc::clone(&engine.table), request.clone());
    let read =
        move |session: &Session<'_>| claim(session, &lease, &table, &asked, statements, &sql);
    Ok(engine.writes.run(CLAIMING, read).await?.map(|(token, batch)| Locked {
        keys: Arc::clone(&batch.keys),
        claimed: Box::new(EngineClaim { engine, token, batch }),
    }))
}

fn claim(
    session: &Session<'_>,
    lease: &LeaseFile,
    table: &Table,
    request: &ClaimRequest,
    statements: Arc<Statements>,
    (statement, params): &(NamedSql, Params),
) -> Result<Option<(String, Batch)>, Failure> {
    let taken = lease
        .lock()
        .and_then(|mut locked| locked.take(request.relay.as_str(), request.lasts))
        .map_err(|error| lease_failed(session, lease, error))?;
    let Some(token) = taken else { return Ok(None) };
    let (address, reader) = (&session.file.address, &*table.reader);
    let rows = session.snapshot(|snapshot| {
        let mut prepared = snapshot.prepare_cached(&statement.text)?;
        let columns = shape(&prepared, reader).map_err(|why| wrong_columns(address, why))?;
        let mut found = prepared.query(bound(statement, params))?;
        let (mut rows, mut bytes) = (Vec::new(), 0_usize);
        while let Some(row) = found.next()? {
            let row = read(row, &columns)?;
            bytes = bytes.saturating_add(row.size_bytes());
            let is_enough = rows.len() >= request.rows_max || bytes > request.bytes_max;
            if is_enough && !rows.is_empty() {
                break;
            }
            rows.push(row);
        }
        Ok(rows)
    })?;
    let batch = Batch::read(address, rows, reader, request, statements)?;
    Ok((!batch.rows.is_empty()).then_some((token, batch)))
}

/// Returns the claim's column names, or every fault of the statement. SQLite reveals the types
/// only row by row.
pub(super) fn shape(
    statement: &Statement<'_>,
    reader: &dyn ReadRow,
) -> std::result::Result<Arc<[String]>, String> {
    let names: Vec<String> = statement.column_names().into_iter().map(str::to_owned).collect();
    let mut faults: Vec<String> = missing_columns(&names, reader).into_iter().collect();
    if !statement.readonly() {
        faults.push("the statement writes, and on SQLite a claim only reads".to_owned());
    }
    if faults.is_empty() { Ok(names.into()) } else { Err(faults.join("; ")) }
}

#[async_trait]
impl Claimed for EngineClaim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        &self.batch.rows
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { engine, token, batch } = *self;
        let (lease, marks) = (engine.lease.clone(), marks.to_vec());
        let mark = move |session: &Session<'_>| mark_all(session, (&lease, &token), &batch, marks);
        engine.writes.run(MARKING, mark).await
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}

/// Writes the marks in one transaction while the lease file is locked.
fn mark_all(
    session: &Session<'_>,
    (lease, token): (&LeaseFile, &str),
    batch: &Batch,
    mut marks: Vec<Mark>,
) -> Result<Marked, Failure> {
    let locked = lease.lock().map_err(|error| lease_failed(session, lease, error))?;
    let is_fenced = !locked.is(token);
    let mut fenced = Vec::new();
    if is_fenced {
        fenced.extend(marks.iter().map(|mark| mark.seq));
        marks.retain(|mark| matches!(mark.verdict, ClaimResult::Published));
    }
    let (markings, refused) = batch.markings(&session.file.address, &marks);
    let mut marked = Marked { published: 0, fenced, refused };
    session.transaction(|tx| {
        for mark in &markings {
            let is_published = mark.is_published();
            let wrong = match execute(tx, mark.statement, &mark.params) {
                Ok(1) => None,
                Ok(_) if is_fenced => continue,
                Ok(changed) => Some(mark.miscounted(changed)),
                // Only the statement is undone, unless the constraint rolls back the transaction.
                Err(rusqlite::Error::SqliteFailure(code, text))
                    if !is_published
                        && code.code == ErrorCode::ConstraintViolation
                        && !tx.is_autocommit() =>
                {
                    let text = text.unwrap_or_else(|| code.to_string());
                    Some(unmarkable(Error::new(ErrorKind::Unexpected, MARKING).detail(text)))
                }
                Err(error) => return Err(error.into()),
            };
            match wrong.map(|wrong| wrong.subject(session.file.address.as_str())) {
                None => marked.published += u64::from(is_published),
                Some(wrong) if is_published => return Err(wrong.into()),
                Some(wrong) => Refused::add(&mut marked.refused, mark.seq, || wrong),
            }
        }
        Ok(())
    })?;
    drop(locked);
    Ok(marked)
}

fn lease_failed(session: &Session<'_>, lease: &LeaseFile, error: std::io::Error) -> Failure {
    let kind = match error.kind() {
        std::io::ErrorKind::PermissionDenied => ErrorKind::Denied,
        std::io::ErrorKind::WouldBlock => ErrorKind::Locked,
        std::io::ErrorKind::StorageFull => ErrorKind::DiskFull,
        _ => ErrorKind::Unreachable,
    };
    let reported = Error::new(kind, "leasing the table")
        .subject(session.file.address.as_str())
        .detail(format!("the lease is the file {}", lease.path().display()));
    reported.advice("let the relays of this database write that file").caused_by(error).into()
}
