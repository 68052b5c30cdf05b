//! SQL for the script scenario: its own table, and direct reads of the host's tables.
//!
//! `sendoff verify` reads the tables itself, so that it does not depend on the store that it
//! checks.

/// The submitted uploads, numbered in commit order.
pub(super) const CREATE: &str = "\
CREATE TABLE IF NOT EXISTS batches (
  number    INTEGER PRIMARY KEY AUTOINCREMENT,
  documents INTEGER NOT NULL,
  at        INTEGER NOT NULL DEFAULT 0
) STRICT";

/// Upgrades a table without timestamps. Its existing rows count as old.
pub(super) const ADD_TIME: &str = "ALTER TABLE batches ADD COLUMN at INTEGER NOT NULL DEFAULT 0";

pub(super) const INSERT: &str =
    "INSERT INTO batches (documents, at) VALUES (?1, unixepoch()) RETURNING number";

/// Counts only the last six days, because older barriers and inbox rows are about to expire.
pub(super) const COUNT: &str = "SELECT count(*) FROM batches WHERE at > unixepoch() - 6 * 86400";

/// A continuation enters the inbox in the same commit as the script that handles it.
pub(super) const COUNT_FINISHED: &str = "\
SELECT count(*) FROM sendoff_inbox WHERE consumer = 'host.acme' AND source = 'sendoff.barrier'
AND handled_at > (unixepoch() - 6 * 86400) * 1000000";

/// The last column says whether the upload's barrier may have been deleted after its week.
pub(super) const UPLOADS: &str =
    "SELECT number, documents, at < unixepoch() - 7 * 86400 FROM batches ORDER BY number";

/// An upload's barrier, even if it has expired.
pub(super) const BARRIER: &str = "\
SELECT no, state, continuation_id, gone FROM sendoff_barrier
WHERE tenant = 'acme' AND id = ?1 ORDER BY no DESC LIMIT 1";

pub(super) const MEMBERS: &str =
    "SELECT CAST(name AS TEXT), ok FROM sendoff_barrier_member WHERE barrier = ?1";

pub(super) const OUTBOX_HAS_ID: &str =
    "SELECT count(*) FROM sendoff_outbox WHERE source = ?1 AND id = ?2";

/// Object writes and object events have the message key `TENANT/BUCKET/KEY`.
pub(super) const OUTBOX_KEYS: &str =
    "SELECT key FROM sendoff_outbox WHERE key LIKE 'acme/%' AND topic LIKE 'acme.$%'";

pub(super) const IS_HANDLED: &str = "\
SELECT count(*) FROM sendoff_inbox
WHERE consumer = 'host.acme' AND source = 'sendoff.barrier' AND id = ?1";

/// The host records the objects that it has seen as items of the empty tenant.
pub(super) const IS_SEEN: &str = "SELECT count(*) FROM sendoff_item WHERE tenant = '' AND key = ?1";
