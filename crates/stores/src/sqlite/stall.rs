//! Reads the facts for stall detection.

use sendoff_core::store::{ProgressCheck, Stall, StallCause};

use super::admin::text;
use super::error::Failure;
use super::worker::{Session, Worker};
use super::{schema, sql, write_lock};
use crate::sql::locks::{LASTING, SEARCHING, lasting};
use crate::sql::outbox::age;

pub(super) fn check(session: &Session<'_>) -> Result<ProgressCheck, Failure> {
    session.read(|tx| {
        let mut check = ProgressCheck::default();
        let missing = schema::schema(tx)?.missing;
        if !missing.is_empty() {
            let detail = format!("the schema lacks {}", missing.join(", "));
            check.fault = Some(Stall::new(StallCause::Schema, detail));
            return Ok(check);
        }
        let now = Session::now(tx)?;
        let (since, failure, has_pause, idle, first): (Option<i64>, _, _, _, Option<i64>) =
            tx.prepare_cached(sql::STALL_PROGRESS)?.query_row([now], |row| {
                Ok((row.get(0)?, text(row, 1)?, row.get(2)?, row.get(3)?, row.get(4)?))
            })?;
        let has_relay = tx.prepare_cached(sql::STATS_LEASED)?.query_row([now], |row| row.get(0))?;
        check.has_due = Some(since.is_some());
        check.oldest_due = since.map(|since| age(now, since));
        check.position = first.map(|seq| seq.to_string());
        check.published =
            tx.prepare_cached(sql::STATS_PUBLISHED)?.query_row([], |row| row.get(0))?;
        check.hint = write_lock::stall(&session.file.path)
            .or_else(|| crate::stall::hint(has_relay, failure.as_deref(), has_pause));
        crate::stall::record_last_publish(&mut check, idle);
        Ok(check)
    })
}

/// Finds a process that keeps the write lock while nothing is committed.
pub(super) async fn delivery_locks(thread: &Worker) -> sendoff_core::Result<Vec<Stall>> {
    let look = || {
        thread.run(SEARCHING, |session| {
            let version: i64 =
                session.connection.query_row(sql::DATA_VERSION, [], |row| row.get(0))?;
            Ok(Vec::from_iter(write_lock::stall(&session.file.path).map(|lock| (lock, version))))
        })
    };
    Ok(lasting(LASTING, look).await?.into_iter().map(|(lock, _)| lock).collect())
}
