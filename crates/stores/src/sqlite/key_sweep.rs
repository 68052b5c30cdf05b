//! Deletes the message keys (source and id) that [have expired](crate::key_expiry).

use std::sync::atomic::{AtomicI64, Ordering};

use rusqlite::Connection;

use super::error::Failure;
use super::sql;
use super::worker::Session;
use crate::key_expiry::outlasts_inboxes;
use crate::sql::outbox::later;

/// A scan reads at most this multiple of the keys that it may delete, so that keys that have to stay
/// are not read again by every sweep.
const SCAN_FACTOR: u32 = 4;

/// The seqs after which the two scans go on.
#[derive(Debug, Default)]
pub(super) struct KeyCursors {
    past_horizon: AtomicI64,
    past_inbox: AtomicI64,
}

/// The scans hold no write lock. A message never returns under its old seq, so their result stays true.
pub(super) fn sweep(
    session: &Session<'_>,
    rows_max: u32,
    cursors: &KeyCursors,
) -> Result<u64, Failure> {
    let horizon = session.file.options.horizon;
    let expired = session.read(|snapshot| {
        let keep_for: i64 =
            snapshot.prepare_cached(sql::INBOX_KEEP_FOR)?.query_row([], |row| row.get(0))?;
        let past_horizon = Session::now(snapshot)?.saturating_sub(later(0, horizon));
        let past_inbox = past_horizon.saturating_sub(keep_for);
        let kept_from = if outlasts_inboxes(horizon) { past_inbox } else { past_horizon };

        let cursor = &cursors.past_horizon;
        let mut expired = scan(snapshot, cursor, past_horizon, kept_from, rows_max)?;

        // That scan may take days to pass the keys that stay for an inbox.
        let room = rows_max.saturating_sub(u32::try_from(expired.len()).unwrap_or(u32::MAX));
        if room > 0 && cursor.load(Ordering::Relaxed) != 0 {
            expired.extend(scan(snapshot, &cursors.past_inbox, past_inbox, kept_from, room)?);
        }
        Ok(expired)
    })?;

    session.write(|tx| {
        let mut deleted = 0;
        for seq in &expired {
            deleted += tx.prepare_cached(sql::SWEEP_DELETE)?.execute([seq])? as u64;
        }
        Ok(deleted)
    })
}

/// Finds expired keys among those sent before `before`. Seq order is time order, so old keys come
/// first, and the scan restarts once it reaches a recent one.
fn scan(
    snapshot: &Connection,
    cursor: &AtomicI64,
    before: i64,
    kept_from: i64,
    rows_max: u32,
) -> Result<Vec<i64>, Failure> {
    let window = rows_max.saturating_mul(SCAN_FACTOR);
    let mut after = cursor.load(Ordering::Relaxed);
    let mut statement = snapshot.prepare_cached(sql::SWEEP_WINDOW)?;
    let mut keys = statement.query((after, window, before, kept_from))?;

    let mut expired = Vec::new();
    let mut scanned = 0;
    let mut goes_on = false;
    while let Some(key) = keys.next()? {
        after = key.get(0)?;
        scanned += 1;
        if key.get(2)? {
            expired.push(after);
        }

        let is_full = expired.len() >= rows_max as usize;
        goes_on = key.get::<_, bool>(1)? && (is_full || scanned == window);
        if is_full {
            break;
        }
    }

    cursor.store(if goes_on { after } else { 0 }, Ordering::Relaxed);
    Ok(expired)
}
