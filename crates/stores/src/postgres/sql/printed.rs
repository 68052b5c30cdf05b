//! A migration as one `DO` block, for other tools to apply.
//!
//! The block is atomic with or without a transaction. It can also skip itself, which keeps an old
//! migration from replacing the functions of a newer one.

use md5::{Digest, Md5};

use crate::postgres::migrations::USABLE_FROM;
use crate::postgres::schema_name::SchemaName;
use crate::postgres::sql;

/// The version that added the column `usable_from`.
const RECORDS_USABLE_FROM: u32 = 3;
/// From this version on, a block takes the lease lock before any table, as relays do. Earlier blocks are released.
const WAITS_FOR_CLAIMS: u32 = 11;

pub(in crate::postgres) fn block(name: &SchemaName, version: u32, text: &str) -> String {
    let lock = sql::migration_lock(name).replacen("SELECT", "PERFORM", 1);
    let mut claims = String::new();
    if version >= WAITS_FOR_CLAIMS {
        claims = sql::lease_lock(name).replacen("SELECT", "PERFORM", 1) + ";\n";
    }
    let (private, record) = (sql::PRIVATE, record(version, text));
    format!(
        "DO $migration$
DECLARE
    applied_version integer := 0;
    caller_lock_timeout text := current_setting('lock_timeout');
BEGIN
{lock};
IF to_regclass('sendoff.schema_version') IS NOT NULL THEN
    SELECT coalesce(max(v.version), 0) INTO applied_version FROM sendoff.schema_version v;
END IF;
IF applied_version >= {version} THEN
    RETURN;
ELSIF applied_version + 1 < {version} THEN
    RAISE EXCEPTION 'cannot apply version {version} of the Sendoff schema to version %', applied_version
        USING HINT = 'Apply the earlier versions first. After loading a schema-only dump, apply them all again.';
END IF;

-- Senders queue behind a statement that waits for a table lock, so wait briefly and try again.
FOR lock_attempt IN 1..60 LOOP BEGIN
{claims}PERFORM set_config('lock_timeout', '500ms', true);

{text}
{private};
{record};
PERFORM set_config('lock_timeout', caller_lock_timeout, true);
RETURN;
EXCEPTION WHEN lock_not_available THEN
    IF lock_attempt = 60 THEN RAISE; END IF;
    PERFORM pg_sleep(1);
END; END LOOP;
END
$migration$"
    )
}

fn record(version: u32, text: &str) -> String {
    let checksum = hex::encode(Md5::digest(text));
    let row = if version < RECORDS_USABLE_FROM {
        format!("(version, checksum) VALUES ({version}, '{checksum}')")
    } else {
        let usable_from = USABLE_FROM.min(version);
        format!("(version, checksum, usable_from) VALUES ({version}, '{checksum}', {usable_from})")
    };
    format!("INSERT INTO sendoff.schema_version {row}")
}
