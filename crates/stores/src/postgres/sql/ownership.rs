//! SQL that tells Sendoff's objects from the application's, which may share the schema, and keeps
//! them private.

use crate::postgres::migrations::{self, DROPPED_FUNCTIONS, RELATIONS, VERSION};
use crate::postgres::schema_name::SchemaName;
use crate::postgres::sql::migration_lock;

/// Whether `pg_class c` is one of the relations `$names`, or a partition of `kept`.
macro_rules! is_our_relation {
    ($names:literal) => {
        concat!(
            "c.relnamespace = to_regnamespace('sendoff')
        AND (c.relispartition AND c.relname ~ '^kept_[0-9]+t[0-9]+' OR c.relname = ANY (",
            $names,
            "::text[]))"
        )
    };
}

/// Whether `pg_proc p` is one of the functions `$names`, which are names or signatures.
macro_rules! is_our_function {
    ($names:literal) => {
        concat!(
            "p.pronamespace = to_regnamespace('sendoff')
        AND ARRAY[p.proname::text, p.proname || '(' || oidvectortypes(p.proargtypes) || ')'] && ",
            $names,
            "::text[]"
        )
    };
}

/// Anyone may execute these. They run with the caller's privileges.
macro_rules! public_functions {
    () => {
        "'send', 'send_json', 'send_text', 'replace_on_copy'"
    };
}

/// No role gets these. They run only from a trigger or another function, or for the tables' owner.
macro_rules! owner_functions {
    () => {
        "'record_keys', 'skip_recorded_version', 'barrier_guard', 'outbox_lower_floors', 'outbox_wake', 'wake_on_send', 'outbox_check_listing',
    'barrier_headers_refusal', 'barrier_create_checked'"
    };
}

/// The functions up to a version, so that its printed SQL stays the same in later releases.
pub(in crate::postgres) fn functions(version: u32) -> Vec<&'static str> {
    // The host role's grants create `index_roots`.
    migrations::functions(version).into_iter().chain(["index_roots()"]).collect()
}

fn array(names: &[&str]) -> String {
    let lines: Vec<String> = names.chunks(5).map(|line| line.join("', '")).collect();
    format!("ARRAY[\n            '{}']", lines.join("',\n            '"))
}

/// Replaces `$relations` and `$functions` with arrays of their names.
pub(in crate::postgres) fn with_names(template: &str, version: u32) -> String {
    template
        .replace("$relations", &array(RELATIONS))
        .replace("$functions", &array(&functions(version)))
}

/// Revokes the EXECUTE that PUBLIC has by default, as on a new function or one restored without
/// privileges. That entry is the first in an ACL, whereas a deliberate grant is appended and stays.
/// It takes no lock unless there is something to revoke.
pub(in crate::postgres) fn restrict_functions(schema: &SchemaName, version: u32) -> String {
    let template = concat!(
        "DO $$ DECLARE f regprocedure; who text; BEGIN
    FOR f, who IN SELECT p.oid, coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC')
       FROM pg_catalog.pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) WITH ORDINALITY AS a
      WHERE ",
        is_our_function!("$functions"),
        "
        AND pg_has_role(p.proowner, 'USAGE') AND current_setting('transaction_read_only') = 'off'
        AND (a.grantee = 0 AND a.ordinality = 1 AND p.proname NOT IN (",
        public_functions!(),
        ")
             OR a.grantee <> p.proowner AND p.proname = 'record_keys')
    LOOP
        $lock;
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', f, who);
    END LOOP;
END $$"
    );
    let lock = migration_lock(schema).replacen("SELECT", "PERFORM", 1);
    with_names(template, version).replace("$lock", &lock)
}

/// Stops a first migration that would adopt an application's table or replace its function. The send
/// functions have defaults, so they would also take calls from an overload that starts with text.
pub(in crate::postgres) fn require_free_names() -> String {
    let template = concat!(
        "DO $$ DECLARE taken text[] := ARRAY(
     SELECT c.relname FROM pg_catalog.pg_class c
      WHERE ",
        is_our_relation!("$relations"),
        "
      UNION SELECT p.proname FROM pg_catalog.pg_proc p
      WHERE ",
        is_our_function!("$functions"),
        "
         OR p.pronamespace = to_regnamespace('sendoff') AND p.proargtypes[0] IN ('text'::regtype, 'varchar'::regtype)
        AND p.proname IN ('send', 'send_json', 'send_text', 'emit', 'emit_bytes')
      ORDER BY 1);
BEGIN
    -- With either of these, the names are Sendoff's already.
    IF taken <> '{}' AND NOT taken && '{record_keys,message_key_sweep}' THEN
        RAISE check_violation USING MESSAGE = format(
            'Sendoff needs names that are taken in this schema: %s; choose another schema', array_to_string(taken, ', '));
    END IF;
END $$"
    );

    // The first migrations also create the functions that a later one drops.
    template
        .replace("$relations", &array(RELATIONS))
        .replace("$functions", &array(&[&functions(VERSION), DROPPED_FUNCTIONS].concat()))
}

/// The privileges on relations $1, functions $2 and the schema that are too wide, as they would
/// follow REVOKE. Whoever can create an overload can have Sendoff's functions call it. On Supabase,
/// default privileges open `public` to `anon`, the role of requests without a login.
pub(in crate::postgres) const TOO_WIDE: &str = concat!(
    "SELECT format('EXECUTE ON FUNCTION %s', p.oid::regprocedure), \
            coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC') \
       FROM pg_catalog.pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) AS a \
      WHERE ",
    is_our_function!("$2"),
    " AND (a.grantee IN (0, to_regrole('anon')) AND p.proname NOT IN (",
    public_functions!(),
    ") OR a.grantee <> p.proowner AND p.proname = 'record_keys') \
     UNION SELECT format('%s ON %s', a.privilege_type, c.oid::regclass), \
            coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC') \
       FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute t ON t.attrelid = c.oid, \
            aclexplode(c.relacl || t.attacl) AS a \
      WHERE a.grantee IN (0, to_regrole('anon')) AND ",
    is_our_relation!("$1"),
    " UNION SELECT 'CREATE ON SCHEMA sendoff', 'PUBLIC' \
      WHERE has_schema_privilege('public', to_regnamespace('sendoff'), 'CREATE') \
      ORDER BY 1, 2"
);
