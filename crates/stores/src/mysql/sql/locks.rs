//! Tests rows and tables for locks, and names their holders.

use super::{NOW, list};

/// A row that workers need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::mysql) enum LockedRow {
    /// The row that every write to deliveries locks first.
    DeliveryWrites,
    /// The lanes, which every lease call locks first.
    Leases,
    Delivery(i64),
    /// The inbox row of the delivery with this seq.
    Inbox(i64),
}

impl LockedRow {
    fn table(self) -> &'static str {
        match self {
            Self::DeliveryWrites => "sendoff_outbox_worker",
            Self::Leases => "sendoff_lane",
            Self::Delivery(_) => "sendoff_outbox_delivery",
            Self::Inbox(_) => "sendoff_inbox",
        }
    }

    pub(in crate::mysql) fn select(self) -> String {
        let condition = match self {
            Self::DeliveryWrites => "id = ''".to_owned(),
            Self::Leases => "true".to_owned(),
            Self::Delivery(seq) => format!("seq = {seq}"),
            Self::Inbox(seq) => [("consumer", "subscriber"), ("source", "source"), ("id", "id")]
                .map(|(own, of)| {
                    format!(
                        "{own} = (SELECT d.{of} FROM sendoff_outbox_delivery d WHERE d.seq = {seq})"
                    )
                })
                .join(" AND "),
        };
        format!("SELECT 0 FROM {} FORCE INDEX (PRIMARY) WHERE {condition}", self.table())
    }

    /// Waits for the row, because MariaDB lists a lock only while another session waits for it.
    pub(in crate::mysql) fn wait(self) -> String {
        format!("{} FOR UPDATE /*M! WAIT 1 */ /*!80000 NOWAIT */", self.select())
    }

    /// The holder's connection id and description. It needs the PROCESS privilege, and on MySQL also
    /// SELECT on `performance_schema`. Start times are in the system's time zone.
    pub(in crate::mysql) fn holder(self) -> String {
        let table = self.table();
        let row = match self {
            Self::Delivery(seq) => format!("lock_data = '{seq}'"),
            Self::DeliveryWrites | Self::Leases | Self::Inbox(_) => {
                "lock_type = 'RECORD'".to_owned()
            }
        };
        format!(
            "SELECT p.id, CONCAT(p.user, '@', p.host, ', open for ',
                        TIMESTAMPDIFF(SECOND, t.trx_started, CONVERT_TZ(NOW(), '+00:00', 'SYSTEM')), ' s')
               FROM information_schema.innodb_trx t JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id
              WHERE t.trx_state <> 'LOCK WAIT' AND t.trx_rows_locked > 0 AND t.trx_id IN (
                    /*M! SELECT lock_trx_id FROM information_schema.innodb_locks
                          WHERE lock_table = CONCAT('`', DATABASE(), '`.`{table}`') */
                    /*!80000 SELECT engine_transaction_id FROM performance_schema.data_locks
                          WHERE object_schema = DATABASE() AND object_name = '{table}' */
                            AND {row})
              ORDER BY p.db <=> DATABASE() DESC, t.trx_started LIMIT 1"
        )
    }
}

/// Whether the writes to deliveries have stopped, and whether the relays' leases have expired. A busy
/// store has the shared rows locked most of the time, so they are tested only then.
pub(in crate::mysql) fn silences() -> String {
    format!(
        "SELECT NOT EXISTS (SELECT 1 FROM sendoff_outbox_worker WHERE id = '' AND seen_at > {NOW} - 3000000),
                NOT EXISTS (SELECT 1 FROM sendoff_relay WHERE lease_until > {NOW})"
    )
}

pub(in crate::mysql) fn deliveries(seqs: &[i64]) -> String {
    format!(
        "SELECT seq FROM sendoff_outbox_delivery FORCE INDEX (PRIMARY) WHERE seq IN ({})",
        list(seqs)
    )
}

/// Returns the query's rows that are not locked, and then all its rows.
pub(in crate::mysql) fn unlocked_and_all(query: &str) -> String {
    format!("{query} FOR UPDATE SKIP LOCKED; {query}")
}

/// Waits for any table lock that keeps workers from reading or writing. It locks no row.
pub(in crate::mysql) fn open_delivery_tables() -> String {
    let query =
        "SELECT 1 FROM sendoff_outbox_delivery, sendoff_outbox_subscriber, sendoff_outbox_worker,
        sendoff_outbox_fanned_out, sendoff_outbox_outcome, sendoff_outbox_activity,
        sendoff_outbox_result, sendoff_outbox_abort, sendoff_outbox_limit LIMIT 0";
    format!("{query}; {query} FOR UPDATE")
}

/// Like [`LockedRow::holder`], for a lock on one of Sendoff's tables. MariaDB records these only if
/// `performance_schema` and its metadata lock instrument are on.
pub(in crate::mysql) const TABLE_HOLDER: &str = "SELECT t.processlist_id, CONCAT(t.processlist_user, '@', t.processlist_host)
    FROM performance_schema.metadata_locks l JOIN performance_schema.threads t ON t.thread_id = l.owner_thread_id
    WHERE l.object_schema = DATABASE() AND l.object_name LIKE 'sendoff%'
      AND l.lock_type IN ('SHARED_READ_ONLY', 'SHARED_NO_WRITE', 'SHARED_NO_READ_WRITE', 'EXCLUSIVE')
    ORDER BY l.lock_status LIMIT 1";
