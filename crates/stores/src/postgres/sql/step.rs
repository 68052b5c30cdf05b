//! SQL for tenants' items and step transactions.

use crate::postgres::schema_name::SchemaName;

/// Begins a consistent snapshot that does not block writers.
pub(in crate::postgres) const BEGIN_SNAPSHOT: &str =
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// Serializes a tenant's steps that read or write items, because a missing item has no row to lock.
/// The lock is held until the transaction ends, typically for milliseconds.
pub(in crate::postgres) fn item_lock(schema: &SchemaName) -> String {
    let of_schema = format!("pg_advisory_xact_lock({}", schema.lock(4_116_501_907_735_120_461));
    format!("SELECT {of_schema}::bigint # hashtextextended($1::text, 0))")
}

macro_rules! item_is_live {
    () => {
        "(i.expires_at IS NULL OR i.expires_at > clock_timestamp())"
    };
}

pub(in crate::postgres) const ITEM: &str = concat!(
    "SELECT i.key, i.value, i.version FROM sendoff.item i \
      WHERE i.tenant = $1::text AND i.key = $2::bytea AND ",
    item_is_live!()
);

/// Up to $5 items with keys from prefix $2, after $3 and before $4 if those are not null. The page
/// ends with the item at which the values total $6 bytes.
pub(in crate::postgres) const ITEMS: &str = concat!(
    "SELECT p.key, p.value, p.version FROM ( \
     SELECT i.key, i.value, i.version, \
            sum(octet_length(i.value)) OVER (ORDER BY i.key) - octet_length(i.value) AS before \
       FROM sendoff.item i \
      WHERE i.tenant = $1::text AND i.key >= $2::bytea \
        AND ($3::bytea IS NULL OR i.key > $3::bytea) \
        AND ($4::bytea IS NULL OR i.key < $4::bytea) AND ",
    item_is_live!(),
    " ORDER BY i.key LIMIT $5::bigint) AS p \
      WHERE p.before < $6::bigint ORDER BY p.key"
);

pub(in crate::postgres) const ITEMS_ALL: &str = concat!(
    "SELECT i.key, i.value FROM sendoff.item i WHERE i.tenant = $1::text AND ",
    item_is_live!(),
    " ORDER BY i.key"
);

/// Upserts items. $5 is each item's TTL in microseconds, or null. Keys must be distinct.
pub(in crate::postgres) const ITEMS_PUT: &str = "\
    INSERT INTO sendoff.item (tenant, key, value, version, expires_at) \
    SELECT $1::text, i.key, i.value, i.version, \
           clock_timestamp() + i.lives * interval '1 microsecond' \
      FROM unnest($2::bytea[], $3::text[], $4::text[], $5::bigint[]) AS i (key, value, version, lives) \
    ON CONFLICT (tenant, key) DO UPDATE \
       SET value = excluded.value, version = excluded.version, expires_at = excluded.expires_at";

pub(in crate::postgres) const ITEMS_DELETE: &str =
    "DELETE FROM sendoff.item i WHERE i.tenant = $1::text AND i.key = ANY ($2::bytea[])";

/// The only tenant whose items [`SUBSCRIBER_ITEMS_DELETE`] deletes.
pub(in crate::postgres) const SUBSCRIBERS_TENANT: &str = "$sendoff.subscribers";

pub(in crate::postgres) const SUBSCRIBER_ITEMS_DELETE: &str =
    "SELECT sendoff.outbox_forget_subscriber($1::bytea[])";

pub(in crate::postgres) const ITEMS_SWEEP: &str = "\
    WITH gone AS MATERIALIZED ( \
        SELECT i.tenant, i.key FROM sendoff.item i \
         WHERE i.expires_at IS NOT NULL AND i.expires_at <= clock_timestamp() \
         ORDER BY i.expires_at LIMIT $1::bigint FOR UPDATE SKIP LOCKED) \
    DELETE FROM sendoff.item i USING gone WHERE i.tenant = gone.tenant AND i.key = gone.key";
