//! The checks of `sendoff doctor`. They change nothing.

use async_trait::async_trait;
use rusqlite::Connection;
use sendoff_core::Error;
use sendoff_core::store::doctor::{
    BeginWith, COUNT_MAX, Limits, judge_schema, judge_stats, judge_versions,
};
use sendoff_core::store::{Doctor, Finding};

use super::admin::{stats, text};
use super::error::Failure;
use super::options::Synchronous;
use super::store::SqliteStore;
use super::worker::Session;
use super::{schema, sql};
use crate::sql::sequence;

/// A larger WAL, in bytes, is reported: a reader is probably preventing its truncation.
const LOG_BYTES_MAX: u64 = 256 << 20;

#[async_trait]
impl Doctor for SqliteStore {
    async fn examine(&self, limits: &Limits) -> Vec<Finding> {
        let limits = *limits;
        let examined =
            self.admin.run("checking the store", move |session| examine(session, &limits)).await;
        examined.unwrap_or_else(|error| vec![unreadable(&error)])
    }
}

fn unreadable(error: &Error) -> Finding {
    let next = error.what_next().unwrap_or("fix this, then run `sendoff doctor` again");
    Finding::failure("reachable", error.to_string(), next)
}

fn examine(session: &Session<'_>, limits: &Limits) -> Result<Vec<Finding>, Failure> {
    session.snapshot(|tx| {
        let mut findings = durability(session, tx)?;
        findings.extend([journal(tx)?, log(session)]);
        let schema = judge_schema(&schema::schema(tx)?);
        let is_usable = schema.next.is_none();
        findings.push(schema);
        if is_usable {
            findings.push(counters(tx)?);
            let now = Session::now(tx)?;
            let stats = stats(tx, COUNT_MAX.into())?;
            let is_due_capped = stats.pending >= COUNT_MAX.into();
            findings.extend(judge_stats(&stats, is_due_capped, &begin_with(tx)?, limits));
            findings.push(judge_versions(&versions(tx, now)?, env!("CARGO_PKG_VERSION")));
        }
        Ok(findings)
    })
}

fn counters(tx: &Connection) -> Result<Finding, Failure> {
    let mut behind = Vec::new();
    for counter in &sql::sequence::ALL {
        if tx.query_row(&sql::sequence::is_behind(counter), [], |row| row.get(0))? {
            behind.push((counter.name, sql::sequence::advance(counter)));
        }
    }
    Ok(sequence::finding(behind))
}

/// The checks that also apply to external tables.
pub(super) fn durability(session: &Session<'_>, tx: &Connection) -> Result<Vec<Finding>, Failure> {
    Ok(vec![
        reachable(session, tx)?,
        Finding::ok("server", format!("SQLite {}", rusqlite::version())),
        synchronous(session.file.options.synchronous),
    ])
}

/// Checks that the file is writable, since SQLite also opens read-only files.
fn reachable(session: &Session<'_>, tx: &Connection) -> Result<Finding, Failure> {
    const CHECK: &str = "reachable";
    let address = &session.file.address;
    if !tx.is_readonly("main")? {
        return Ok(Finding::ok(CHECK, format!("{address} is readable and writable")));
    }
    let next =
        "grant write access to the file and its folder, and check that the file system is writable";
    Ok(Finding::failure(CHECK, format!("{address} is read-only"), next))
}

fn journal(tx: &Connection) -> Result<Finding, Failure> {
    let mode: String = tx.query_row("PRAGMA journal_mode", [], |row| row.get(0))?;
    if mode == "wal" {
        return Ok(Finding::ok("journal-mode", "journal_mode is wal"));
    }
    Ok(Finding::warning(
        "journal-mode",
        format!("journal_mode is {mode}: readers and the writer wait for each other"),
        "run `sendoff migrate` to enable WAL; a restored dump does not keep it",
    ))
}

fn synchronous(synchronous: Synchronous) -> Finding {
    const CHECK: &str = "synchronous";
    match synchronous {
        Synchronous::Full => Finding::ok(
            CHECK,
            "FULL for this process; each sender's connection has its own setting",
        ),
        Synchronous::Normal => Finding::warning(
            CHECK,
            "NORMAL for this process: power loss can undo its latest commits",
            "set sqlite.synchronous = \"full\", and PRAGMA synchronous = FULL on sending \
             connections",
        ),
    }
}

fn log(session: &Session<'_>) -> Finding {
    let mut path = session.file.path.clone().into_os_string();
    path.push("-wal");
    let bytes = std::fs::metadata(path).map_or(0, |found| found.len());
    let found = format!("the WAL is {} MiB", bytes >> 20);
    if bytes <= LOG_BYTES_MAX {
        return Finding::ok("old-transactions", found);
    }
    Finding::warning(
        "old-transactions",
        format!("{found}: some connection keeps an old read transaction open"),
        "close that reader; later writes will truncate the WAL",
    )
}

/// Returns the oldest ids that are quarantined or that hold other messages.
fn begin_with(tx: &Connection) -> Result<BeginWith, Failure> {
    let ids = |text_of: &str| -> rusqlite::Result<Vec<String>> {
        let mut found = tx.prepare_cached(text_of)?;
        let ids = found.query_map([], |row| Ok(text(row, 0)?.unwrap_or_default()))?;
        ids.collect()
    };
    Ok(BeginWith {
        quarantined: ids(sql::EXAMINE_QUARANTINED)?,
        holding: ids(sql::EXAMINE_HOLDING)?,
    })
}

fn versions(tx: &Connection, now: i64) -> Result<Vec<Option<String>>, Failure> {
    let mut versions = tx.prepare_cached(sql::EXAMINE_VERSIONS)?;
    let versions =
        versions.query_map([now], |row| text(row, 0))?.collect::<rusqlite::Result<_>>()?;
    Ok(versions)
}
