//! The migrations and their bookkeeping.

use super::{Literal, NOW};

/// Version n is the nth file. Each must create its tables and triggers with `IF NOT EXISTS`.
pub(in crate::mysql) const MIGRATIONS: &[&str] = &[
    // One per line.
    include_str!("../migrations/0001_outbox.sql"),
    include_str!("../migrations/0002_barrier.sql"),
    include_str!("../migrations/0003_inbox.sql"),
];

pub(in crate::mysql) const VERSION_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS sendoff_schema_version (
    version INT UNSIGNED NOT NULL PRIMARY KEY,
    checksum VARBINARY(64) NOT NULL,
    usable_from INT UNSIGNED,
    applied_at BIGINT NOT NULL
) ENGINE = InnoDB";

/// The names of tables and triggers.
pub(in crate::mysql) const OBJECTS: &str = "SELECT CAST(table_name AS BINARY)
      FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name LIKE 'sendoff%'
    UNION ALL SELECT CAST(trigger_name AS BINARY)
      FROM information_schema.triggers
     WHERE event_object_schema = DATABASE() AND event_object_table = 'sendoff_outbox'";

/// Whether the user or a role may see triggers, which the server hides without this privilege.
pub(in crate::mysql) const GRANTS: &str = "SHOW GRANTS";

pub(in crate::mysql) const DATABASE: &str = "SELECT DATABASE()";

pub(in crate::mysql) const LANES: &str = "SELECT COUNT(*) FROM sendoff_lane";

pub(in crate::mysql) const VERSIONS: &str =
    "SELECT version, checksum, usable_from FROM sendoff_schema_version ORDER BY version";

/// The names of the objects of one kind that the migrations create.
pub(in crate::mysql) fn created(kind: &'static str) -> impl Iterator<Item = &'static str> {
    MIGRATIONS.iter().flat_map(|text| text.lines()).filter_map(move |line| {
        let rest = line.strip_prefix("CREATE ")?.strip_prefix(kind)?;
        rest.strip_prefix(" IF NOT EXISTS ")?.split([' ', '(']).next()
    })
}

/// Named locks are server-wide, and last until the connection closes.
pub(in crate::mysql) fn lock(seconds: u128) -> String {
    format!("SELECT GET_LOCK(CONCAT('sendoff_migrate_', CRC32(DATABASE())), {seconds})")
}

pub(in crate::mysql) fn record(version: u32, checksum: &str, usable_from: u32) -> String {
    format!(
        "INSERT INTO sendoff_schema_version VALUES ({version}, {}, {usable_from}, {NOW})
         ON DUPLICATE KEY UPDATE version = version",
        Literal(checksum)
    )
}
