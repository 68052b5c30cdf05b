//! A migration as one `DO` block, for other tools to apply.
//!
//! The block is atomic with or without a transaction. It can also skip itself, which keeps an old
//! migration from replacing the functions of a newer one.

use md5::{Digest, Md5};

use crate::postgres::migrations::usable_from;
use crate::postgres::schema_name::SchemaName;
use crate::postgres::sql::{self, ownership};

/// The version that added the column `usable_from`.
const RECORDS_USABLE_FROM: u32 = 3;
/// From this version on, a block takes the lease lock before any table, as relays do. Earlier blocks are released.
const WAITS_FOR_CLAIMS: u32 = 11;
/// For the default schema, earlier blocks are released files in `schema/`, and must not change.
const SHARES_SCHEMA: u32 = 13;
/// How those files revoke privileges. They take everything in the schema to be Sendoff's.
const RELEASED_REVOKE: &str = "DO $$ DECLARE f regprocedure; BEGIN \
    FOR f IN SELECT p.oid FROM pg_catalog.pg_proc p \
              WHERE p.pronamespace = to_regnamespace('sendoff') \
                AND p.proname NOT IN ('send', 'send_json', 'send_text') \
                AND pg_has_role(p.proowner, 'USAGE') \
    LOOP EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f); END LOOP; \
    REVOKE ALL ON SCHEMA sendoff FROM PUBLIC; END $$";

pub(in crate::postgres) fn statements(name: &SchemaName, version: u32, text: &str) -> Vec<String> {
    let restrict = ownership::restrict_functions(name, version);
    let body = if version < SHARES_SCHEMA && *name == SchemaName::default() {
        format!("{text}\n{RELEASED_REVOKE}")
    } else {
        let check =
            if version == 1 { ownership::require_free_names() + ";\n" } else { String::new() };
        format!(
            "DECLARE caller_strings text := current_setting('standard_conforming_strings'); BEGIN
SET LOCAL standard_conforming_strings = on;
{check}{text}
{restrict};
PERFORM set_config('standard_conforming_strings', caller_strings, true);
END"
        )
    };
    let mut statements = vec![block(name, version, &body, &record(version, text))];
    // This also runs if the block skips itself. The clients rely on it being the last statement.
    statements.extend((version >= SHARES_SCHEMA).then_some(restrict));
    statements.into_iter().map(|statement| name.sql_of(statement)).collect()
}

fn block(name: &SchemaName, version: u32, body: &str, record: &str) -> String {
    let lock = sql::migration_lock(name).replacen("SELECT", "PERFORM", 1);
    let mut claims = String::new();
    if version >= WAITS_FOR_CLAIMS {
        claims = sql::lease_lock(name).replacen("SELECT", "PERFORM", 1) + ";\n";
    }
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

{body};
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
        let usable_from = usable_from(version);
        format!("(version, checksum, usable_from) VALUES ({version}, '{checksum}', {usable_from})")
    };
    format!("INSERT INTO sendoff.schema_version {row}")
}
