//! SQL that inspects the schema and records migrations.

use crate::postgres::schema_name::SchemaName;

/// Serializes concurrent migrations.
pub(in crate::postgres) fn migration_lock(schema: &SchemaName) -> String {
    format!("SELECT pg_advisory_xact_lock({})", schema.lock(7_236_834_120_711_234_149))
}

/// Whether the version table exists.
pub(in crate::postgres) const SCHEMA_EXISTS: &str =
    "SELECT to_regclass('sendoff.schema_version') IS NOT NULL";
/// The schema version, and the oldest version whose programs can use it. `usable_from` is read
/// through JSON because schemas before version 3 lack the column.
pub(in crate::postgres) const SCHEMA_VERSION: &str = "SELECT coalesce(max(v.version), 0), \
        coalesce(max((to_jsonb(v) ->> 'usable_from')::integer) FILTER ( \
            WHERE v.version = (SELECT max(n.version) FROM sendoff.schema_version n)), max(v.version), 0) \
      FROM sendoff.schema_version v";

/// The versions in $1 whose recorded checksum does not match their text in $2.
pub(in crate::postgres) const SCHEMA_CHANGED: &str = "SELECT v.version \
       FROM unnest($1::integer[], $2::text[]) AS m (version, text) \
       JOIN sendoff.schema_version v USING (version) \
      WHERE v.checksum <> md5(m.text) ORDER BY v.version";
pub(in crate::postgres) const SCHEMA_RECORD: &str = "INSERT INTO sendoff.schema_version (version, checksum) \
     VALUES ($1::integer, md5($2::text)) \
     ON CONFLICT (version) DO UPDATE SET checksum = excluded.checksum";

/// Records that programs of version $2 or later can use version $1.
pub(in crate::postgres) const SCHEMA_USABLE: &str =
    "UPDATE sendoff.schema_version SET usable_from = $2::integer WHERE version = $1::integer";

/// The missing objects among relations $1, functions $2 and enabled outbox triggers $3. Also
/// reports a sequence that caches values. $4 is the quoted schema name.
pub(in crate::postgres) const SCHEMA_MISSING: &str = "SELECT $4::text || '.' || n FROM unnest($1::text[]) AS n \
      WHERE to_regclass($4 || '.' || n) IS NULL \
     UNION ALL SELECT $4 || '.' || split_part(n, '(', 1) || '()' FROM unnest($2::text[]) AS n \
      WHERE NOT EXISTS (SELECT 1 FROM pg_catalog.pg_proc p WHERE p.proname = split_part(n, '(', 1) \
                           AND p.pronamespace = to_regnamespace($4)) \
     UNION ALL SELECT 'the trigger ' || n FROM unnest($3::text[]) AS n \
      WHERE NOT EXISTS (SELECT 1 FROM pg_catalog.pg_trigger t WHERE t.tgname = n \
                           AND t.tgrelid = to_regclass($4 || '.outbox') AND t.tgenabled IN ('O', 'A')) \
     UNION ALL SELECT 'CACHE 1 on the sequence ' || $4 || '.outbox_seq_seq' \
      WHERE EXISTS (SELECT 1 FROM pg_catalog.pg_sequence s \
                     WHERE s.seqrelid = to_regclass($4 || '.outbox_seq_seq') AND s.seqcache <> 1)";
