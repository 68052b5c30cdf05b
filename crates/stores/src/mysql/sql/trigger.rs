//! The trigger that keeps ids unique, and the index that takes its place where it is turned off.
//!
//! Send each `CREATE TRIGGER` alone. MySQL would store a semicolon that follows it.

pub(in crate::mysql) const TRIGGER: &str = "sendoff_outbox_record_key";

/// Does the trigger's work while that is replaced.
pub(in crate::mysql) const STAND_IN: &str = "sendoff_outbox_record_key_stand_in";

const RECORD_KEY: &str = "INSERT INTO sendoff_message_key (id, source, seq, sent_at)
    VALUES (NEW.id, NEW.source, NEW.seq, NEW.created_at)";

/// The name and body of each visible trigger, and whether another account defined it.
pub(in crate::mysql) const LIST: &str = "SELECT trigger_name, action_statement,
        CAST(definer AS BINARY) <> CAST(CURRENT_USER() AS BINARY)
      FROM information_schema.triggers
     WHERE event_object_schema = DATABASE() AND event_object_table = 'sendoff_outbox'";

/// Always fails. The server checks the privileges before it looks for the table.
pub(in crate::mysql) const PROBE: &str =
    "CREATE TRIGGER sendoff_probe AFTER INSERT ON sendoff_no_such_table FOR EACH ROW DO 0";

pub(in crate::mysql) fn create(has_stand_in: bool) -> String {
    let order = if has_stand_in { format!("PRECEDES {STAND_IN}") } else { String::new() };
    format!(
        "CREATE TRIGGER {TRIGGER} AFTER INSERT ON sendoff_outbox FOR EACH ROW {order} {RECORD_KEY}"
    )
}

/// It runs after the trigger, if there is one, and accepts the key that was recorded for this row.
///
/// The upsert locks the key exclusively. After a failed insert, the `SELECT` would have to upgrade a
/// shared lock, and two senders of the same duplicate would deadlock. The last insert raises 1062.
pub(in crate::mysql) fn create_stand_in() -> String {
    format!(
        "CREATE TRIGGER {STAND_IN} AFTER INSERT ON sendoff_outbox FOR EACH ROW BEGIN
            {RECORD_KEY} ON DUPLICATE KEY UPDATE seq = seq;
            IF NOT EXISTS (SELECT 1 FROM sendoff_message_key WHERE id = NEW.id
                AND source = NEW.source AND seq = NEW.seq AND sent_at = NEW.created_at)
            THEN {RECORD_KEY}; END IF;
        END"
    )
}

/// The stand-in as one statement. Alone, it refuses a duplicate with error 1048 instead of 1062.
pub(in crate::mysql) fn create_simple_stand_in() -> String {
    format!(
        "CREATE TRIGGER {STAND_IN} AFTER INSERT ON sendoff_outbox FOR EACH ROW {RECORD_KEY}
    ON DUPLICATE KEY UPDATE seq = IF(seq = NEW.seq AND sent_at = NEW.created_at, seq, NULL)"
    )
}

pub(in crate::mysql) fn drop(name: &str) -> String {
    format!("DROP TRIGGER {name}")
}

pub(in crate::mysql) fn drop_if_exists(name: &str) -> String {
    format!("DROP TRIGGER IF EXISTS {name}")
}

/// Records the messages that were sent while there was no trigger.
pub(in crate::mysql) const RECORD_MISSING_KEYS: &str =
    "INSERT INTO sendoff_message_key (id, source, seq, sent_at)
     SELECT o.id, o.source, o.seq, o.created_at FROM sendoff_outbox o
     ON DUPLICATE KEY UPDATE seq = o.seq, sent_at = o.created_at";

/// Returns a row if the trigger is turned off. Any user of the outbox can see its indexes.
pub(in crate::mysql) const HAS_INDEX: &str = "SELECT 1 FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox'
      AND index_name = 'sendoff_unique_id'";

pub(in crate::mysql) const ADD_INDEX: &str =
    "ALTER TABLE sendoff_outbox ADD UNIQUE INDEX sendoff_unique_id (id, source)";

/// Only MariaDB has `ADD INDEX IF NOT EXISTS`.
pub(in crate::mysql) fn add_index_if_missing() -> Vec<String> {
    vec![
        format!("SET @sendoff_sql = IF(EXISTS ({HAS_INDEX}),\n    'DO 0', '{ADD_INDEX}')"),
        "PREPARE sendoff_statement FROM @sendoff_sql".to_owned(),
        "EXECUTE sendoff_statement".to_owned(),
        "DEALLOCATE PREPARE sendoff_statement".to_owned(),
    ]
}

pub(in crate::mysql) const DROP_INDEX: &str =
    "ALTER TABLE sendoff_outbox DROP INDEX sendoff_unique_id";

/// Where messages are looked up by id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::mysql) enum Keys {
    /// The table that the trigger fills.
    Recorded,
    /// The outbox itself, when the trigger is turned off.
    Outbox,
}

impl Keys {
    /// A table with the columns `id`, `source`, `seq` and `sent_at`.
    pub(super) fn table(self) -> &'static str {
        match self {
            Self::Recorded => "sendoff_message_key",
            Self::Outbox => "(SELECT id, source, seq, created_at AS sent_at FROM sendoff_outbox)",
        }
    }
}
