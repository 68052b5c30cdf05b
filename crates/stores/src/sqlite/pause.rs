//! Manages pauses and resumes parked rows.

use std::sync::Arc;

use async_trait::async_trait;
use rusqlite::{Connection, OptionalExtension};
use sendoff_core::Result;
use sendoff_core::store::{
    Pause, PauseAdmin, PauseScope, PauseStatus, ResumeRequest, ResumeResult,
};

use super::error::Failure;
use super::store::SqliteStore;
use super::worker::Session;
use super::{sql, value};
use crate::sql::admin as decode;
use crate::sql::value::Value;

/// The most park marks examined per call. There is one for each pause and each target.
const MARKS_MAX: usize = 10_000;

/// Reads the pauses and resumes parked rows. Takes the write lock only if there are rows to resume.
pub(super) async fn resume(store: &SqliteStore, request: &ResumeRequest) -> Result<ResumeResult> {
    const OPERATION: &str = "resuming parked messages";
    let request = Arc::new(request.clone());
    let asked = Arc::clone(&request);
    let (pauses, resumable) = store
        .fetches
        .run(OPERATION, move |session| {
            session.read(|tx| {
                let pauses = pauses(tx)?;
                let resumable = resumable(tx, &asked, &pauses)?;
                Ok((pauses, resumable))
            })
        })
        .await?;
    if resumable.is_empty() {
        return Ok(ResumeResult { pauses, recalled: 0 });
    }
    let resumed = store
        .writes
        .run(OPERATION, move |session| session.write(|tx| unpark(tx, &request, &resumable)))
        .await?;
    Ok(ResumeResult { pauses, recalled: resumed })
}

/// Returns the marks to resume, each with its row limit.
fn resumable(
    tx: &Connection,
    request: &ResumeRequest,
    pauses: &[Pause],
) -> std::result::Result<Vec<(String, usize)>, Failure> {
    let mut resumable = Vec::new();
    let mut last = String::new();
    for _ in 0..MARKS_MAX {
        let next: Option<String> =
            tx.prepare_cached(sql::MARK_AFTER)?.query_row([&last], |row| row.get(0))?;
        let Some(mark) = next else { break };
        let rows_max = request.rows_to_resume(&mark, pauses);
        if rows_max > 0 {
            resumable.push((mark.clone(), rows_max));
        }
        last = mark;
    }
    Ok(resumable)
}

fn unpark(
    tx: &Connection,
    request: &ResumeRequest,
    resumable: &[(String, usize)],
) -> std::result::Result<u64, Failure> {
    let now = Session::now(tx)?;
    let owned: Option<i64> = tx
        .prepare_cached(sql::LANE_HELD_BY)?
        .query_row([request.relay.as_str()], |row| row.get(0))
        .optional()?;
    if owned.is_none() {
        return Ok(0);
    }
    let mut resumed = 0;
    for (mark, rows_max) in resumable {
        let seqs = tx
            .prepare_cached(sql::OF_MARK)?
            .query_map((mark, rows_max), |row| row.get(0))?
            .collect::<rusqlite::Result<Vec<i64>>>()?;
        for seq in seqs {
            let changed = tx.prepare_cached(sql::UNPARK)?.execute((seq, now))?;
            resumed += u64::try_from(changed).unwrap_or(0);
            tx.prepare_cached(sql::UNMARK)?.execute([seq])?;
        }
    }
    Ok(resumed)
}

pub(super) fn pauses(tx: &Connection) -> std::result::Result<Vec<Pause>, Failure> {
    Ok(value::query(tx, sql::PAUSES, Vec::new())?.iter_mut().filter_map(decode::pause).collect())
}

#[async_trait]
impl PauseAdmin for SqliteStore {
    async fn pause(&self, scope: &PauseScope, reason: &str) -> Result<bool> {
        let (kind, name) = (scope.kind(), scope.name().to_owned());
        let reason = Pause::clean_reason(reason);
        self.writes
            .run("pausing messages", move |session| {
                session.write(|tx| {
                    let now = Session::now(tx)?;
                    let mut pause = tx.prepare_cached(sql::PAUSE)?;
                    let begun = pause.execute((kind, &name, &reason, now))? == 1;
                    if !begun {
                        tx.prepare_cached(sql::PAUSE_REASON)?.execute((kind, &name, &reason))?;
                    }
                    Ok(begun)
                })
            })
            .await
    }

    async fn resume(&self, scope: Option<&PauseScope>) -> Result<u64> {
        let kind = scope.map(PauseScope::kind);
        let name = scope.map(|scope| scope.name().to_owned());
        self.writes
            .run("resuming messages", move |session| {
                session.write(|tx| {
                    let ended = tx.prepare_cached(sql::RESUME)?.execute((kind, name))?;
                    Ok(u64::try_from(ended).unwrap_or(0))
                })
            })
            .await
    }

    async fn pauses(&self) -> Result<Vec<PauseStatus>> {
        count_parked(self, sql::NO_LIMIT).await
    }

    async fn pauses_up_to(&self, count_max: u32) -> Result<Vec<PauseStatus>> {
        count_parked(self, count_max.into()).await
    }
}

async fn count_parked(store: &SqliteStore, limit: i64) -> Result<Vec<PauseStatus>> {
    let limit = vec![Value::Integer(limit)];
    decode::pause_statuses(store.query("reading the pauses", sql::PAUSE_COUNTS, limit).await?)
}
