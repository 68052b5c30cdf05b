//! The migrations and their bookkeeping.

use super::trigger::HAS_INDEX;
use super::{Literal, NOW};

/// The version that installs the trigger, or the index that takes its place.
pub(in crate::mysql) const TRIGGER_VERSION: u32 = 4;

/// Version n is the nth file. Each must create its tables with `IF NOT EXISTS`.
pub(in crate::mysql) const MIGRATIONS: &[&str] = &[
    // One per line.
    include_str!("../migrations/0001_outbox.sql"),
    include_str!("../migrations/0002_barrier.sql"),
    include_str!("../migrations/0003_inbox.sql"),
    include_str!("../migrations/0004_trigger.sql"),
    include_str!("../migrations/0005_actions.sql"),
    include_str!("../migrations/0006_progress.sql"),
    include_str!("../migrations/0007_lease.sql"),
    include_str!("../migrations/0008_items.sql"),
    include_str!("../migrations/0009_deliveries.sql"),
    concat!(
        include_str!("../migrations/0010_batches.sql"),
        "\n",
        include_str!("../migrations/0010_schedules.sql")
    ),
    concat!(
        include_str!("../migrations/0011_schedules.sql"),
        "\n",
        include_str!("../migrations/0011_batches.sql")
    ),
    concat!(
        include_str!("../migrations/0012_deliveries.sql"),
        "\n",
        include_str!("../migrations/0012_limits.sql"),
        "\n",
        include_str!("../migrations/0012_batches.sql")
    ),
    concat!(
        include_str!("../migrations/0013_fence.sql"),
        "\n",
        include_str!("../migrations/0013_identity.sql"),
        "\n",
        include_str!("../migrations/0013_quarantine.sql")
    ),
];

pub(in crate::mysql) const VERSION_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS sendoff_schema_version (
    version INT UNSIGNED NOT NULL PRIMARY KEY,
    checksum VARBINARY(64) NOT NULL,
    usable_from INT UNSIGNED,
    applied_at BIGINT NOT NULL
) ENGINE = InnoDB";

pub(in crate::mysql) const TABLES: &str = "SELECT CAST(table_name AS BINARY)
    FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name LIKE 'sendoff%'";

/// Whether the user or a role may see triggers, which the server hides without this privilege.
pub(in crate::mysql) const GRANTS: &str = "SHOW GRANTS";

pub(in crate::mysql) const DATABASE: &str = "SELECT DATABASE()";

pub(in crate::mysql) const LANES: &str = "SELECT COUNT(*) FROM sendoff_lane";

pub(in crate::mysql) const VERSIONS: &str =
    "SELECT version, checksum, usable_from FROM sendoff_schema_version ORDER BY version";

/// The names of the tables that exist after all migrations.
pub(in crate::mysql) fn tables() -> impl Iterator<Item = &'static str> {
    let lines = MIGRATIONS.iter().flat_map(|text| text.lines());
    let created = lines
        .filter_map(|line| line.strip_prefix("CREATE TABLE IF NOT EXISTS ")?.split(' ').next());

    created.filter_map(|name| match name {
        "sendoff_progress" => None,
        "sendoff_blocker" => Some("sendoff_outbox_blocker"),
        name => Some(name),
    })
}

/// The statements before and after a migration's `CREATE TRIGGER`, which is never run as written.
pub(in crate::mysql) fn around_trigger(text: &str) -> Option<(&str, &str)> {
    let (before, rest) = text.split_once("\nCREATE TRIGGER ")?;
    Some((before, rest.split_once(';')?.1))
}

/// Named locks are server-wide, and last until the connection closes.
pub(in crate::mysql) fn lock(seconds: u128) -> String {
    format!("SELECT GET_LOCK(CONCAT('sendoff_migrate_', CRC32(DATABASE())), {seconds})")
}

pub(in crate::mysql) fn record(version: u32, checksum: &str) -> String {
    let usable_from = usable_from(version);
    format!(
        "INSERT INTO sendoff_schema_version VALUES ({version}, {}, {usable_from}, {NOW})
         ON DUPLICATE KEY UPDATE usable_from = {usable_from}",
        Literal(checksum)
    )
}

/// The oldest schema version whose programs can use this one, as an expression.
fn usable_from(version: u32) -> String {
    match version {
        ..TRIGGER_VERSION => "1".to_owned(),
        // The programs before that version need the trigger, whose place the index can take.
        TRIGGER_VERSION..13 => format!("IF(EXISTS ({HAS_INDEX}), {TRIGGER_VERSION}, 1)"),
        13.. => "13".to_owned(),
    }
}

/// Senders and workers queue behind DDL that waits for their table, so it must not wait long.
pub(in crate::mysql) const SHORTEN_LOCK_WAIT: &str =
    "SET @lock_wait = @@lock_wait_timeout; SET SESSION lock_wait_timeout = 1";

pub(in crate::mysql) const RESTORE_LOCK_WAIT: &str = "SET SESSION lock_wait_timeout = @lock_wait";
