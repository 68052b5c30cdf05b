//! What operators read and change.

use sendoff_core::store::Which;

use super::holds::{BLOCKERS, FIRST_RETRYING_BLOCKER, blocker_of_outer};
use super::pause::IS_PAUSED;
use super::trigger::Keys;
use super::{BY_SEQ, BY_STATE, IS_OF_KEY, Literal, NEVER, NOW, list};

/// The quarantine in seq order. All its rows have the same `place`.
const QUARANTINE: &str = "state = 'quarantined' AND place = 0";

/// The columns of a message's status. `o` is its row, if any, and `names` has its id and source.
fn status(names: &str, sent_at: &str) -> String {
    format!(
        "{names}.id, {names}.source, {names}.seq, {names}.{sent_at}, o.lane, o.topic, o.`key`,
         o.size - COALESCE(LENGTH(o.headers), 0), o.due_at, o.due_at > {NOW}, o.retry_at,
         o.attempts, o.last_error, o.held, o.quarantined_at, IF(o.held, ({}), NULL),
         (SELECT l.owner FROM sendoff_lane l WHERE l.lane = o.lane AND {is_leased}),
         (SELECT {IS_PAUSED} FROM sendoff_outbox_blocker b WHERE b.seq = o.seq AND o.retry_at = {NEVER}),
         o.quarantine_reason",
        blocker_of_outer("id"),
        is_leased = super::lease::is_leased(),
    )
}

fn status_by_key(keys: Keys, rest: &str) -> String {
    format!(
        "SELECT {} FROM {} k
           LEFT JOIN {BY_SEQ} ON {IS_OF_KEY} {rest}",
        status("k", "sent_at"),
        keys.table()
    )
}

fn has_id(id: &str, source: Option<&str>) -> String {
    let source = source.map(|source| format!("AND k.source = {}", Literal(source)));
    format!("k.id = {} {}", Literal(id), source.unwrap_or_default())
}

pub(in crate::mysql) fn find(keys: Keys, id: &str, source: Option<&str>) -> String {
    status_by_key(keys, &format!("WHERE {} ORDER BY k.source", has_id(id, source)))
}

pub(in crate::mysql) fn recent(keys: Keys, limit: u32) -> String {
    let order = match keys {
        Keys::Recorded => "k.sent_at DESC, k.seq DESC",
        Keys::Outbox => "k.seq DESC",
    };
    status_by_key(keys, &format!("ORDER BY {order} LIMIT {limit}"))
}

pub(in crate::mysql) fn bodies(seqs: &[i64], bytes_max: u32) -> String {
    format!("SELECT seq, LEFT(body, {bytes_max}) FROM {BY_SEQ} WHERE seq IN ({})", list(seqs))
}

/// The status of these rows in seq order, then the key hash if the row is a blocker, and with
/// `has_headers` the headers.
pub(in crate::mysql) fn describe(seqs: impl Iterator<Item = i64>, has_headers: bool) -> String {
    format!(
        "SELECT {}, (SELECT b.key_hash FROM sendoff_outbox_blocker b WHERE b.seq = o.seq), {}
           FROM {BY_SEQ} WHERE o.seq IN ({}) ORDER BY o.seq",
        status("o", "created_at"),
        if has_headers { "o.headers" } else { "NULL" },
        list(seqs)
    )
}

/// For each key hash, a query for the hash and its held rows, counted up to `limit`.
pub(in crate::mysql) fn count_held(hashes: impl Iterator<Item = i64>, limit: u32) -> Vec<String> {
    let count = |hash| {
        format!(
            "SELECT {hash}, COUNT(*) FROM (
                SELECT 1 FROM {BY_STATE} WHERE state = 'held' AND place = {hash} LIMIT {limit}) h"
        )
    };
    hashes.map(count).collect()
}

/// The seqs and lanes of the next quarantined rows that match.
pub(in crate::mysql) fn quarantined(keys: Keys, which: &Which, after: i64, limit: u32) -> String {
    let rows = match which {
        Which::All => format!("{BY_STATE} WHERE"),
        Which::Reason(reason) => {
            format!("{BY_STATE} WHERE quarantine_reason = {} AND", Literal(reason.as_str()))
        }
        Which::Id { id, source } => format!(
            "{} k STRAIGHT_JOIN {BY_SEQ} ON {IS_OF_KEY}
             WHERE {} AND",
            keys.table(),
            has_id(id, source.as_deref())
        ),
    };
    format!(
        "SELECT o.seq, o.lane FROM {rows} {QUARANTINE} AND o.seq > {after}
          ORDER BY o.seq LIMIT {limit}"
    )
}

/// The seqs and lanes of the quarantined rows among these.
pub(in crate::mysql) fn quarantined_among(seqs: &[i64]) -> String {
    format!(
        "SELECT o.seq, o.lane FROM {BY_SEQ} WHERE o.seq IN ({}) AND quarantined_at IS NOT NULL ORDER BY o.seq",
        list(seqs)
    )
}

/// A requeued row stays its key's blocker, and its retry time makes fetches find it.
/// The last statement's count is the number requeued. A row that an operator quarantined blocked
/// nothing: it keeps its key's order again, or is delayed again if it is not due yet.
pub(in crate::mysql) fn requeue(seqs: &[i64]) -> String {
    let seqs = list(seqs);
    format!(
        "SET @now = {NOW};
         INSERT IGNORE INTO sendoff_outbox_blocker (seq, key_hash) SELECT o.seq, {} FROM {BY_SEQ}
          WHERE o.seq IN ({seqs}) AND quarantine_reason = 'operator' AND COALESCE(due_at, 0) <= @now;
         UPDATE {BY_SEQ}
            SET retry_at = IF(due_at > @now AND quarantine_reason = 'operator', NULL, @now),
                quarantined_at = NULL, quarantine_reason = NULL, attempts = 0
          WHERE seq IN ({seqs}) AND quarantined_at IS NOT NULL",
        super::holds::KEY_HASH
    )
}

pub(in crate::mysql) fn discard(seqs: &[i64]) -> String {
    format!("DELETE o FROM {BY_SEQ} WHERE seq IN ({}) AND quarantined_at IS NOT NULL", list(seqs))
}

/// The key hashes of the first `scan_max` held rows, as `k.place` with their counts as `k.n`.
fn held_keys(scan_max: u32) -> String {
    format!(
        "(SELECT place, COUNT(*) AS n FROM (
            SELECT place FROM {BY_STATE} WHERE state = 'held' LIMIT {scan_max}) h GROUP BY place) k"
    )
}

/// The reason, quarantined rows, held rows and lowest seq, counting `limit` rows of each kind.
pub(in crate::mysql) fn quarantine_groups(limit: u32) -> String {
    format!(
        "SELECT reason, SUM(messages), SUM(behind), MIN(seq) FROM (
            (SELECT quarantine_reason AS reason, 1 AS messages, 0 AS behind, seq
               FROM {BY_STATE} WHERE {QUARANTINE} ORDER BY seq LIMIT {limit})
            UNION ALL
            SELECT (SELECT f.quarantine_reason FROM {BLOCKERS} WHERE b.key_hash = k.place LIMIT 1),
                   0, k.n, NULL FROM {}
         ) counted GROUP BY reason HAVING SUM(messages) > 0 ORDER BY reason",
        held_keys(limit)
    )
}

/// The seqs of the blockers with the most held rows, and of the first retrying one, with counts.
pub(in crate::mysql) fn holders(limit: u32, count_max: u32) -> String {
    format!(
        "(SELECT (SELECT b.seq FROM {BLOCKERS} WHERE b.key_hash = k.place LIMIT 1), k.n
            FROM {} ORDER BY k.n DESC, k.place LIMIT {limit})
         UNION ALL SELECT ({FIRST_RETRYING_BLOCKER}), 0",
        held_keys(count_max)
    )
}

/// The id, leased lanes, start, version and target of each live relay.
pub(in crate::mysql) fn relays() -> String {
    format!(
        "SELECT r.id,
                (SELECT COUNT(*) FROM sendoff_lane l WHERE l.owner = r.id AND l.lease_until > {NOW}),
                r.started_at, r.version, r.target
           FROM sendoff_relay r WHERE r.lease_until > {NOW} ORDER BY r.id LIMIT 1000"
    )
}
