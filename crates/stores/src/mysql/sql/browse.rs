//! Bounded scans for listings and counts.

use sendoff_core::store::{MessageCursor, MessageDetails};

use super::holds::{KEY_HASH, blocker_of_outer};
use super::pause::IS_PAUSED;
use super::{BY_SEQ, BY_STATE, Literal, NEVER, NOW, join};
use crate::sql::browse::{Index, Scan};

pub(in crate::mysql) const LANES: u32 = 64;

const BY_MARK: &str = "sendoff_outbox_blocker FORCE INDEX (by_mark)";

/// The run, number, name and seq of the next rows of an index. `@now` is the time.
fn entries(index: Index, after: &MessageCursor, limit: u32) -> String {
    let MessageCursor { number, seq, .. } = after;
    let name = Literal(&after.name);
    let in_place = |state: &str, place: &str| {
        format!(
            "(SELECT place AS run, 0 AS number, '' AS name, seq FROM {BY_STATE}
               WHERE state = '{state}' AND place = {place} AND seq > {seq}
               ORDER BY seq LIMIT {limit})"
        )
    };
    let by_place = |state: &str, range: &str| {
        format!(
            "SELECT 0 AS run, place AS number, '' AS name, seq FROM {BY_STATE}
              WHERE state = '{state}' {range}
                AND (place > {number} OR (place = {number} AND seq > {seq}))
              ORDER BY place, seq LIMIT {limit}"
        )
    };
    match index {
        Index::Outbox => format!(
            "SELECT 0 AS run, 0 AS number, '' AS name, seq FROM {BY_SEQ}
              WHERE seq > {seq} ORDER BY seq LIMIT {limit}"
        ),
        Index::Quarantine => in_place("quarantined", "0"),
        Index::Ready => {
            let lanes = (0..LANES).map(|lane| in_place("ready", &lane.to_string()));
            join(lanes, " UNION ALL ").unwrap_or_default()
        }
        Index::Timed => by_place("waiting", ""),
        Index::Overdue | Index::NonBlocking => by_place("waiting", "AND place <= @now"),
        Index::Future => by_place("waiting", "AND place > @now"),
        Index::Failed => format!(
            "SELECT 0 AS run, 0 AS number, '' AS name, seq FROM (
                (SELECT seq FROM {BY_MARK} WHERE mark IS NULL LIMIT {limit})
                UNION (SELECT seq FROM sendoff_failure LIMIT {limit})) f LIMIT {limit}"
        ),
        Index::Held => by_place("held", ""),
        Index::HeldByKey => in_place("held", &KEY_HASH.replace("o.`key`", &name.to_string())),
        Index::Parked => format!(
            "SELECT 0 AS run, 0 AS number, mark AS name, seq FROM {BY_MARK}
              WHERE mark > {name} OR (mark = {name} AND seq > {seq})
              ORDER BY mark, seq LIMIT {limit}"
        ),
    }
}

/// Two statements. The second returns the columns of a [`Scan`].
pub(in crate::mysql) fn scan(scan: &Scan<'_>) -> String {
    let Scan { index, after, limit, needs_error, topic_prefix, .. } = *scan;
    let equals = |column: &str, value: Option<&str>| {
        value.map(|value| format!("AND {column} = {}", Literal(value))).unwrap_or_default()
    };
    let listed_before = if index == Index::NonBlocking {
        "WHEN o.retry_at IS NULL OR EXISTS (SELECT 1 FROM sendoff_outbox_blocker b WHERE b.seq = o.seq)
           OR EXISTS (SELECT 1 FROM sendoff_failure f WHERE f.seq = o.seq) THEN NULL"
    } else {
        ""
    };
    format!(
        "SET @now = {NOW};
         SELECT * FROM (
            SELECT e.seq, e.number, e.name,
                   ROW_NUMBER() OVER (PARTITION BY e.run ORDER BY e.name, e.number, e.seq) AS n,
                   CASE WHEN o.state = 'parked' THEN IF(
                            (SELECT {IS_PAUSED} FROM sendoff_outbox_blocker b WHERE b.seq = o.seq),
                            'paused', 'postponed')
                        {listed_before}
                        WHEN o.state <> 'waiting' THEN o.state
                        WHEN o.retry_at IS NOT NULL
                        THEN IF(o.attempts > 0 OR o.last_error IS NOT NULL, 'retrying', 'ready')
                        WHEN o.due_at > @now THEN 'due_later'
                        WHEN o.seq IS NOT NULL THEN 'ready' END AS word,
                   o.source, o.topic, o.`key`, o.last_error, o.quarantine_reason
              FROM ({}) e LEFT JOIN {BY_SEQ} ON o.seq = e.seq) scanned
          WHERE n = {limit} OR (LEFT(topic, {}) = {}
            AND (NOT {needs_error} OR last_error IS NOT NULL) {} {} {})",
        entries(index, after, limit),
        topic_prefix.len(),
        Literal(topic_prefix),
        equals("CAST(word AS BINARY)", scan.state),
        equals("`key`", scan.key),
        equals("quarantine_reason", scan.reason),
    )
}

/// The columns of [`crate::sql::browse::Browse::extras`].
pub(in crate::mysql) fn extras(seq: i64) -> String {
    format!(
        "SELECT o.quarantined_at,
                (SELECT b.mark FROM sendoff_outbox_blocker b WHERE b.seq = o.seq AND o.retry_at = {NEVER}),
                ({}), LEFT(o.headers, {}), h.failures, h.last_response
           FROM {BY_SEQ} LEFT JOIN sendoff_failure h ON h.seq = o.seq WHERE o.seq = {seq}",
        blocker_of_outer("seq"),
        MessageDetails::HEADERS_BYTES_MAX
    )
}
