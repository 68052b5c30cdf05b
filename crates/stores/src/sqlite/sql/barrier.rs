//! Statements on barriers.
//!
//! Lists of names are passed as one JSON array of hex strings, so the same prepared statement
//! serves any batch size.

use crate::sql::barrier::batch::select_is_batch;
use crate::sql::barrier::header::header_columns;
use crate::sql::barrier::tasks::select_nested;

/// Pending members: the condition of the index `sendoff_barrier_member_pending`.
macro_rules! is_pending {
    () => {
        "resolved_at IS NULL AND NOT missing"
    };
}

/// Takes the write lock without changing anything. Otherwise a transaction that reads first fails
/// at once with `SQLITE_BUSY_SNAPSHOT` when it writes after another one has committed.
pub(in crate::sqlite) const LOCK: &str = "DELETE FROM sendoff_barrier WHERE no = -1";

pub(in crate::sqlite) const BEGIN_CALL: &str = "SAVEPOINT sendoff_barrier";
pub(in crate::sqlite) const END_CALL: &str = "RELEASE sendoff_barrier";
pub(in crate::sqlite) const UNDO_CALL: &str =
    "ROLLBACK TO sendoff_barrier; RELEASE sendoff_barrier";

pub(in crate::sqlite) const HEADER: &str = concat!(
    "SELECT no, ",
    header_columns!(),
    " FROM sendoff_barrier INDEXED BY sendoff_barrier_id
      WHERE tenant = ?1 AND id = ?2 AND NOT gone"
);

pub(in crate::sqlite) const LIST: &str = "SELECT id
    FROM sendoff_barrier INDEXED BY sendoff_barrier_id
    WHERE tenant = ?1 AND id > ?2 AND NOT gone ORDER BY id LIMIT ?3";

pub(in crate::sqlite) const MARK_GONE: &str = "UPDATE sendoff_barrier SET gone = 1
    WHERE tenant = ?1 AND id = ?2 AND NOT gone";

pub(in crate::sqlite) const INSERT: &str = concat!(
    "INSERT INTO sendoff_barrier (",
    header_columns!(),
    ", state_value)
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20)
    RETURNING no"
);

pub(in crate::sqlite) const STATE_VALUE: &str =
    "SELECT state_value FROM sendoff_barrier WHERE no = ?1";

pub(in crate::sqlite) const IN_OUTBOX: &str = "SELECT EXISTS (
    SELECT 1 FROM sendoff_message_key k JOIN sendoff_outbox o USING (seq, id, source)
     WHERE k.id = ?2 AND k.source = ?1
    UNION ALL SELECT 1 FROM sendoff_outbox_delivery WHERE id = ?2 AND source = ?1)";

// Groups.

pub(in crate::sqlite) const GROUP_COUNTS: &str =
    "SELECT grp, pending, ok, failed, missing, last_ack_at
    FROM sendoff_barrier_group WHERE barrier = ?1";

/// Adds deltas, which may be negative, to a group's counts.
pub(in crate::sqlite) const COUNT: &str = "INSERT INTO sendoff_barrier_group
    (barrier, grp, pending, ok, failed, missing, last_ack_at) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)
    ON CONFLICT (barrier, grp) DO UPDATE SET
        pending = pending + excluded.pending,
        ok = ok + excluded.ok,
        failed = failed + excluded.failed,
        missing = missing + excluded.missing,
        last_ack_at = coalesce(max(last_ack_at, excluded.last_ack_at),
                               last_ack_at, excluded.last_ack_at)";

pub(in crate::sqlite) const COUNT_GIVEN_UP: &str = "UPDATE sendoff_barrier_group
    SET missing = missing + pending, pending = 0 WHERE barrier = ?1";

pub(in crate::sqlite) const COUNT_REOPENED: &str = "UPDATE sendoff_barrier_group
    SET pending = pending + failed + missing, failed = 0, missing = 0 WHERE barrier = ?1";

// Members.

pub(in crate::sqlite) const ADD: &str = "INSERT OR IGNORE INTO sendoff_barrier_member
    (barrier, name, grp) SELECT ?1, unhex(value), ?3 FROM json_each(?2)";

/// The CROSS JOIN fixes the join order: one lookup for each requested name.
pub(in crate::sqlite) const FIND: &str =
    "SELECT m.name, m.grp, m.resolved_at, m.outcome, m.channel, m.missing
    FROM json_each(?2) j CROSS JOIN sendoff_barrier_member m
    WHERE m.barrier = ?1 AND m.name = unhex(j.value)";

pub(in crate::sqlite) const IS_BATCH: &str =
    select_is_batch!("CAST(name AS TEXT)", "sendoff_message_key", "AND NOT b.gone");

pub(in crate::sqlite) const SET_FINAL: &str = "UPDATE sendoff_barrier_member SET final_outcome = ?1
    WHERE barrier = ?2 AND name IN (SELECT unhex(value) FROM json_each(?3)) AND final_outcome IS NULL";

pub(in crate::sqlite) const SET_LAST_FAILURE: &str =
    "UPDATE sendoff_barrier_member SET last_failure = ?1
    WHERE barrier = ?2 AND name IN (SELECT unhex(value) FROM json_each(?3))";

pub(in crate::sqlite) const REPAIRABLE: &str = "SELECT name FROM sendoff_barrier_member
    WHERE barrier = ?1 AND name IN (SELECT unhex(value) FROM json_each(?2))
      AND ok = 0 AND channel = 'worker' AND final_outcome IS NULL";

pub(in crate::sqlite) const PENDING_FINAL: &str =
    "SELECT name, final_outcome FROM sendoff_barrier_member INDEXED BY sendoff_barrier_member_pending
    WHERE barrier = ?1 AND name > ?2 AND resolved_at IS NULL AND NOT missing AND final_outcome IS NOT NULL
    ORDER BY name LIMIT 1000";

/// Each element is an array of name, ok and outcome. Every row conflicts, so nothing is inserted.
/// `UPDATE FROM` cannot fix its join order, and scans all members if the statistics say there are few.
pub(in crate::sqlite) const RESOLVE: &str = concat!(
    "INSERT INTO sendoff_barrier_member (barrier, name, grp, ok, outcome)
     SELECT m.barrier, m.name, m.grp, j.value ->> 1, j.value ->> 2
       FROM json_each(?2) j CROSS JOIN sendoff_barrier_member m
      WHERE m.barrier = ?1 AND m.name = unhex(j.value ->> 0)
     ON CONFLICT (barrier, name) DO UPDATE
        SET resolved_at = ?3, channel = ?4, ok = excluded.ok, outcome = excluded.outcome
      WHERE ",
    is_pending!(),
    " RETURNING name, grp, ok"
);

pub(in crate::sqlite) const RESOLVE_ONE: &str = concat!(
    "UPDATE sendoff_barrier_member
        SET resolved_at = ?3, channel = ?4, ok = ?5, outcome = ?6
      WHERE barrier = ?1 AND name = ?2 AND ",
    is_pending!(),
    " RETURNING name, grp, ok"
);

pub(in crate::sqlite) const GIVE_UP: &str =
    concat!("UPDATE sendoff_barrier_member SET missing = 1 WHERE barrier = ?1 AND ", is_pending!());

pub(in crate::sqlite) const REOPEN_ALL: &str = "UPDATE sendoff_barrier_member
    SET resolved_at = NULL, ok = NULL, outcome = NULL, channel = NULL, missing = 0
    WHERE barrier = ?1 AND (ok = 0 OR missing)";

pub(in crate::sqlite) const REOPEN: &str = "UPDATE sendoff_barrier_member
    SET resolved_at = NULL, ok = NULL, outcome = NULL, channel = NULL, missing = 0
    WHERE barrier = ?1 AND name IN (SELECT unhex(value) FROM json_each(?2)) AND (ok = 0 OR missing)";

pub(in crate::sqlite) const ANY_FAILED: &str = "SELECT EXISTS (SELECT 1
       FROM sendoff_barrier_member INDEXED BY sendoff_barrier_member_failed
      WHERE barrier = ?1 AND ok = 0 AND channel <> ?2)";

pub(in crate::sqlite) const ANY_PENDING: &str = concat!(
    "SELECT EXISTS (SELECT 1
       FROM sendoff_barrier_member INDEXED BY sendoff_barrier_member_pending
      WHERE barrier = ?1 AND ",
    is_pending!(),
    ")"
);

pub(in crate::sqlite) const NAMES: &str = "SELECT name FROM sendoff_barrier_member
    WHERE barrier = ?1 AND name > ?2 ORDER BY name LIMIT ?3";

pub(in crate::sqlite) const NAMES_PENDING: &str = concat!(
    "SELECT name FROM sendoff_barrier_member INDEXED BY sendoff_barrier_member_pending
      WHERE barrier = ?1 AND name > ?2 AND ",
    is_pending!(),
    " ORDER BY name LIMIT ?3"
);

pub(in crate::sqlite) const RESOLVED_SINCE: &str =
    "SELECT count(*) FROM sendoff_barrier_member WHERE barrier = ?1 AND resolved_at > ?2";

/// A page of members, in the order of their names.
macro_rules! page {
    ($index:literal, $which:expr) => {
        concat!(
            "SELECT name, resolved_at, outcome, channel FROM sendoff_barrier_member ",
            $index,
            " WHERE barrier = ?1 AND name > ?2 AND ",
            $which,
            " ORDER BY name LIMIT ?3"
        )
    };
}

pub(in crate::sqlite) const PAGE_RESOLVED: &str = page!("", "resolved_at IS NOT NULL");
pub(in crate::sqlite) const PAGE_FAILED: &str =
    page!("INDEXED BY sendoff_barrier_member_failed", "ok = 0");
pub(in crate::sqlite) const PAGE_MISSING: &str =
    page!("INDEXED BY sendoff_barrier_member_missing", "missing");
pub(in crate::sqlite) const PAGE_PENDING: &str =
    page!("INDEXED BY sendoff_barrier_member_pending", is_pending!());

/// One member, by the primary key.
pub(in crate::sqlite) const PAGE_ONLY: &str =
    "SELECT name, resolved_at, outcome, channel FROM sendoff_barrier_member
      WHERE barrier = ?1 AND name = ?2 LIMIT ?3";

// Rejected acknowledgements.

pub(in crate::sqlite) const EVIDENCE_ADD: &str = "INSERT INTO sendoff_barrier_evidence
    (barrier, at, kind, member, near, ok, channel)
    SELECT no, ?3, ?4, ?5, ?6, ?7, ?8 FROM sendoff_barrier INDEXED BY sendoff_barrier_id
     WHERE tenant = ?1 AND id = ?2 AND NOT gone";

/// Deletes all but the latest `?3` records.
pub(in crate::sqlite) const EVIDENCE_CAP: &str = "DELETE FROM sendoff_barrier_evidence
    WHERE barrier = (SELECT no FROM sendoff_barrier INDEXED BY sendoff_barrier_id
                      WHERE tenant = ?1 AND id = ?2 AND NOT gone)
      AND seq <= (SELECT seq FROM sendoff_barrier_evidence INDEXED BY sendoff_barrier_evidence_of
                   WHERE barrier = (SELECT no FROM sendoff_barrier INDEXED BY sendoff_barrier_id
                                     WHERE tenant = ?1 AND id = ?2 AND NOT gone)
                   ORDER BY seq DESC LIMIT 1 OFFSET ?3)";

pub(in crate::sqlite) const EVIDENCE: &str = "SELECT at, kind, member, near, ok, channel
    FROM sendoff_barrier_evidence WHERE barrier = (
        SELECT no FROM sendoff_barrier INDEXED BY sendoff_barrier_id
         WHERE tenant = ?1 AND id = ?2 AND NOT gone) ORDER BY seq";

// The sweep.

/// A barrier to delete: a newer one has taken its id, or it has expired and its continuation has
/// left the outbox.
pub(in crate::sqlite) const EXPIRED: &str =
    "SELECT no FROM sendoff_barrier INDEXED BY sendoff_barrier_gone WHERE gone
     UNION ALL
     SELECT no FROM sendoff_barrier b INDEXED BY sendoff_barrier_end
      WHERE expires_at <= ?1 AND NOT gone AND NOT EXISTS (
            SELECT 1 FROM sendoff_message_key k JOIN sendoff_outbox o USING (seq, id, source)
             WHERE k.id = b.continuation_id AND k.source = ?2
            UNION ALL SELECT 1 FROM sendoff_outbox_delivery d WHERE d.id = b.continuation_id AND d.source = ?2)
     LIMIT 1";

pub(in crate::sqlite) const SWEEP_MEMBERS: &str = "DELETE FROM sendoff_barrier_member
    WHERE barrier = ?1 AND name IN (
        SELECT name FROM sendoff_barrier_member WHERE barrier = ?1 ORDER BY name LIMIT ?2)";

pub(in crate::sqlite) const SWEEP_EVIDENCE: &str =
    "DELETE FROM sendoff_barrier_evidence WHERE barrier = ?1";
pub(in crate::sqlite) const SWEEP_GROUPS: &str =
    "DELETE FROM sendoff_barrier_group WHERE barrier = ?1";
pub(in crate::sqlite) const SWEEP_HEADER: &str = "DELETE FROM sendoff_barrier WHERE no = ?1";

/// Open, sealed barriers after `?1` that have not expired at `?3`, and whether each has no pending
/// members.
pub(in crate::sqlite) const STUCK: &str = concat!(
    "SELECT no, tenant, id, NOT EXISTS (SELECT 1
            FROM sendoff_barrier_member m INDEXED BY sendoff_barrier_member_pending
           WHERE m.barrier = b.no AND ",
    is_pending!(),
    ") FROM sendoff_barrier b INDEXED BY sendoff_barrier_open
      WHERE state = 'open' AND sealed AND NOT gone AND no > ?1 AND expires_at > ?3
      ORDER BY no LIMIT ?2"
);

/// See `CommandStore::commands`. It scans the outbox, but only for a barrier that is open at its
/// deadline.
pub(in crate::sqlite) const COMMANDS: &str = "SELECT seq, topic, body FROM sendoff_outbox
    WHERE key = ?1 AND instr(topic, ?2) = 1 AND seq > ?3 AND created_at <= ?4
      AND due_at IS NULL AND quarantined_at IS NULL
    ORDER BY seq LIMIT ?5";

pub(in crate::sqlite) const COMMAND_KEYS: &str = "SELECT DISTINCT key FROM sendoff_outbox
    WHERE instr(topic, ?1) = 1 AND created_at <= ?2 AND due_at IS NULL AND quarantined_at IS NULL";

pub(in crate::sqlite) const NESTED: &str =
    select_nested!(" CROSS JOIN", "INDEXED BY sendoff_barrier_end", "NOT p.gone");

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use crate::sqlite::sql;

    /// Returns the query plan of a statement, one line per step.
    fn plan(connection: &Connection, statement: &str) -> Vec<String> {
        let mut explained = connection.prepare(&format!("EXPLAIN QUERY PLAN {statement}")).unwrap();
        for parameter in 1..=explained.parameter_count() {
            explained.raw_bind_parameter(parameter, "[]").unwrap();
        }
        let mut rows = explained.raw_query();
        let mut steps = Vec::new();
        while let Some(row) = rows.next().unwrap() {
            steps.push(row.get(3).unwrap());
        }
        steps
    }

    #[test]
    fn no_statement_of_an_acknowledgement_scans_members() {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch(sql::VERSION_TABLE).unwrap();
        for (version, migration) in (1_u32..).zip(sql::MIGRATIONS) {
            for (_, _, add) in sql::columns::ADDED.iter().filter(|(of, ..)| *of == version) {
                connection.execute_batch(add).unwrap();
            }
            connection.execute_batch(migration).unwrap();
        }
        let statements = [
            super::HEADER,
            super::GROUP_COUNTS,
            super::FIND,
            super::RESOLVE,
            super::RESOLVE_ONE,
            super::REOPEN,
            super::IN_OUTBOX,
            super::PAGE_ONLY,
        ];
        for statement in statements {
            for step in plan(&connection, statement) {
                let whole_key = ["name=?", "grp", "(tenant=? AND id=?)", "id=? AND", "rowid=?"];
                let walks = (step.starts_with("SCAN") || step.starts_with("SEARCH"))
                    && (step.contains("sendoff_barrier_member") || step.contains(" m USING"))
                    && !whole_key.iter().any(|key| step.contains(key));
                assert!(!walks, "{step} in {statement}");
                assert!(!step.starts_with("SCAN sendoff"), "{step} in {statement}");
            }
        }
        // The pending check and each page need a single index lookup.
        for statement in [super::ANY_PENDING, super::NAMES_PENDING, super::PAGE_PENDING] {
            let steps = plan(&connection, statement);
            assert!(
                steps.iter().any(|step| step.contains("sendoff_barrier_member_pending (barrier=?")),
                "{steps:?}"
            );
            assert!(!steps.iter().any(|step| step.contains("TEMP B-TREE")), "{steps:?}");
        }
    }
}
