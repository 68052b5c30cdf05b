//! Grants for each role. `sendoff_role` and the default role names are placeholders.

/// Lists Sendoff's objects for the rest of the transaction, so that a script names them only once.
pub(in crate::postgres) const OUR_OBJECTS: &str = concat!(
    "DO $$ BEGIN
    PERFORM set_config('grants.relations', array_agg(c.oid)::text, true) FROM pg_catalog.pg_class c
      WHERE c.relkind IN ('r', 'p', 'S') AND ",
    is_our_relation!("$relations"),
    ";
    PERFORM set_config('grants.functions', array_agg(p.oid)::text, true) FROM pg_catalog.pg_proc p
      WHERE pg_has_role(p.proowner, 'USAGE') AND ",
    is_our_function!("$functions"),
    ";
END $$;
"
);

/// An owner of the schema or outbox whose privileges the current user lacks; whether the user can
/// create roles; the user's name; which of the roles $1 are missing; and which are superusers or
/// owners.
pub(in crate::postgres) const ROLES_RIGHTS: &str = "SELECT \
        (SELECT pg_get_userbyid(o)::text FROM unnest(ARRAY[n.nspowner, c.relowner]) AS o \
          WHERE NOT pg_has_role(o, 'USAGE') LIMIT 1), \
        (SELECT r.rolcreaterole OR r.rolsuper FROM pg_catalog.pg_roles r WHERE r.rolname = current_user), \
        current_user::text, \
        ARRAY(SELECT g FROM unnest($1::text[]) AS g \
               WHERE NOT EXISTS (SELECT 1 FROM pg_catalog.pg_roles r WHERE r.rolname = g)), \
        ARRAY(SELECT r.rolname::text FROM pg_catalog.pg_roles r \
               WHERE r.rolname = ANY ($1) AND (r.rolsuper OR r.oid IN (n.nspowner, c.relowner))) \
      FROM pg_catalog.pg_namespace n JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid \
     WHERE n.oid = to_regnamespace('sendoff') AND c.relname = 'outbox' AND c.relkind = 'r'";

/// Creates the role if it is missing, and revokes its privileges on Sendoff's objects.
macro_rules! reset {
    () => {
        "    IF to_regrole('sendoff_role') IS NULL THEN CREATE ROLE sendoff_role NOLOGIN; END IF;
    EXECUTE format('REVOKE ALL ON %s FROM sendoff_role',
                   array_to_string(current_setting('grants.relations')::regclass[], ', '));
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM sendoff_role',
                   array_to_string(current_setting('grants.functions')::regprocedure[], ', '));
"
    };
}

pub(in crate::postgres) const RESET_ROLE: &str = concat!("DO $$ BEGIN\n", reset!(), "END $$;\n");

/// While a slot is set up, a relay that may write checkpoints keeps what WAL mode needs. Other
/// relays do not get that, because it would let them send.
pub(in crate::postgres) const RESET_RELAY: &str = concat!(
    "DO $$ DECLARE reads_wal boolean := EXISTS (SELECT FROM sendoff.wal_slot) AND EXISTS (
    SELECT FROM pg_catalog.pg_class c, aclexplode(c.relacl) AS a
     WHERE c.oid = to_regclass('sendoff.wal_slot') AND a.grantee = to_regrole('sendoff_role')
       AND a.privilege_type = 'UPDATE');
BEGIN
",
    reset!(),
    "    IF reads_wal THEN
        GRANT INSERT ON sendoff.outbox TO sendoff_role;
        GRANT INSERT, UPDATE, DELETE ON sendoff.wal_slot, sendoff.emit_slot TO sendoff_role;
    END IF;
END $$;
"
);

/// Grants the functions whose name is `$op` (`IN` or `NOT IN`) `$names`, with all their overloads.
macro_rules! functions {
    ($role:literal, except $names:literal) => {
        functions!($role, "NOT IN", concat!("\n    ", owner_functions!(), ",\n    ", $names))
    };
    ($role:literal, $op:literal, $names:expr) => {
        concat!(
            "DO $$ DECLARE f regprocedure; BEGIN
    FOR f IN SELECT p.oid FROM pg_catalog.pg_proc p
              WHERE p.oid = ANY (current_setting('grants.functions')::oid[]) AND p.proname ",
            $op,
            " (",
            $names,
            ")
    LOOP EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO ",
            $role,
            "', f); END LOOP;
END $$;
"
        )
    };
}

/// Sends, cancels delayed messages, and reads nothing.
pub(in crate::postgres) const WRITER: &str = concat!(
    "\
GRANT USAGE ON SCHEMA sendoff TO sendoff_writer;
GRANT INSERT (id, source, topic, key, headers, body, due_at) ON sendoff.outbox TO sendoff_writer;
",
    functions!("sendoff_writer", "IN", "'send', 'send_json', 'send_text', 'cancel'")
);

/// The trigger is the setting, so that it costs nothing while it is off.
/// A `WHEN` clause would cost more than it saves, because PostgreSQL parses it again for every statement.
pub(in crate::postgres) const GUARD_BARRIERS: &str = "\
SET LOCAL lock_timeout = '2s';
CREATE OR REPLACE TRIGGER outbox_barrier_guard BEFORE INSERT ON sendoff.outbox FOR EACH ROW
    EXECUTE FUNCTION sendoff.barrier_guard();
";

pub(in crate::postgres) const UNGUARD_BARRIERS: &str = "\
SET LOCAL lock_timeout = '2s';
DROP TRIGGER IF EXISTS outbox_barrier_guard ON sendoff.outbox;
";

/// The roles that may send but not coordinate, unless barriers are guarded against them.
pub(in crate::postgres) const UNGUARDED_WRITERS: &str = "SELECT DISTINCT a.grantee::regrole::text \
      FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute t ON t.attrelid = c.oid AND t.attname = 'topic', \
           aclexplode(c.relacl || t.attacl) AS a, pg_catalog.pg_proc p \
     WHERE c.oid = to_regclass('sendoff.outbox') AND a.privilege_type = 'INSERT' AND a.grantee <> 0 \
       AND p.pronamespace = c.relnamespace AND p.proname = 'barrier_seal' \
       AND NOT has_function_privilege(a.grantee, p.oid, 'EXECUTE') \
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger g \
                        WHERE g.tgrelid = c.oid AND g.tgname = 'outbox_barrier_guard' AND g.tgenabled IN ('O', 'A')) \
     ORDER BY 1";

/// Aborts any source's messages, and reads nothing.
pub(in crate::postgres) const CANCELLER: &str = concat!(
    "GRANT USAGE ON SCHEMA sendoff TO sendoff_canceller;\n",
    functions!("sendoff_canceller", "IN", "'outbox_abort'")
);

/// Emits, and reads nothing.
pub(in crate::postgres) const EMITTER: &str = concat!(
    "GRANT USAGE ON SCHEMA sendoff TO sendoff_emitter;\n",
    functions!("sendoff_emitter", "IN", "'emit', 'emit_bytes'")
);

macro_rules! acking {
    () => {
        "
    'barrier_ack', 'barrier_ack_run', 'barrier_check', 'barrier_status', 'barrier_run',
    'barrier_unusable', 'barrier_resolve', 'barrier_resolve_one', 'barrier_names', 'barrier_witness'"
    };
}

/// Acknowledges barrier members and reads barrier status.
pub(in crate::postgres) const ACKER: &str = concat!(
    "GRANT USAGE ON SCHEMA sendoff TO sendoff_acker;\n",
    functions!("sendoff_acker", "IN", acking!())
);

/// Creates, changes and reads barriers, and acknowledges members.
pub(in crate::postgres) const COORDINATOR: &str = concat!(
    "\
GRANT USAGE ON SCHEMA sendoff TO sendoff_coordinator;
GRANT SELECT (tenant, id, gone, incarnation, epoch, probe) ON sendoff.barrier TO sendoff_coordinator;
",
    functions!(
        "sendoff_coordinator",
        "IN",
        concat!(
            "
    'barrier_create', 'barrier_insert', 'barrier_change', 'barrier_grow', 'barrier_seal',
    'barrier_cancel', 'barrier_reopen', 'barrier_results', 'barrier_state', 'barrier_list',
    'barrier_page', 'barrier_late', 'barrier_reasons', 'barrier_abort', 'barrier_answered_by',
    'barrier_create_with_headers',",
            acking!()
        )
    )
);

/// Admits, claims and quarantines deliveries.
pub(in crate::postgres) const CONSUMER: &str = "\
GRANT USAGE ON SCHEMA sendoff TO sendoff_consumer;
GRANT SELECT ON sendoff.inbox_retention, sendoff.schema_version, sendoff.outbox_identity TO sendoff_consumer;
GRANT SELECT, INSERT, DELETE ON sendoff.inbox TO sendoff_consumer;
GRANT INSERT ON sendoff.barrier_result TO sendoff_consumer;
GRANT SELECT, INSERT, UPDATE, DELETE ON sendoff.inbox_claim, sendoff.inbox_quarantine
    TO sendoff_consumer;
GRANT EXECUTE ON FUNCTION sendoff.inbox_admit, sendoff.inbox_prune, sendoff.delivery_begin, sendoff.delivery_check_claim,
    sendoff.delivery_keep_result, sendoff.outbox_message_status, sendoff.outbox_message_details,
    sendoff.outbox_list_messages, sendoff.outbox_count_messages TO sendoff_consumer;
";

/// Grants SELECT on every table and sequence except tenants' items.
macro_rules! tables_but_items {
    ($role:literal) => {
        concat!(
            "DO $$ DECLARE t regclass; BEGIN
    FOR t IN SELECT c.oid FROM pg_catalog.pg_class c
              WHERE c.oid = ANY (current_setting('grants.relations')::oid[]) AND c.relname <> 'item'
    LOOP EXECUTE format('GRANT SELECT ON %s TO ",
            $role,
            "', t); END LOOP;
END $$;
"
        )
    };
}

/// The privileges needed for publishing, except on functions.
macro_rules! publishing {
    ($role:literal) => {
        concat!(
            "GRANT USAGE ON SCHEMA sendoff TO ",
            $role,
            ";
",
            tables_but_items!($role),
            "GRANT INSERT, UPDATE, DELETE ON sendoff.relay, sendoff.tally, sendoff.failure, sendoff.outbox_subscriber TO ",
            $role,
            ";
GRANT UPDATE ON sendoff.lane, sendoff.total TO ",
            $role,
            ";
GRANT DELETE ON sendoff.outbox, sendoff.message_key, sendoff.resent, sendoff.inbox,
    sendoff.inbox_claim, sendoff.outbox_floor, sendoff.outbox_result, sendoff.outbox_abort, sendoff.outbox_limit,
    sendoff.outbox_fanned_out, sendoff.outbox_worker, sendoff.outbox_outcome, sendoff.outbox_activity TO ",
            $role,
            ";
GRANT INSERT, UPDATE (run_at, ready_at) ON sendoff.outbox_delivery TO ",
            $role,
            ";
GRANT INSERT ON sendoff.kept, sendoff.outbox_fanned_out TO ",
            $role,
            ";
GRANT UPDATE (held, holds, parked, attempts, retry_at, quarantined_at, quarantine_reason, last_error)
    ON sendoff.outbox TO ",
            $role,
            ";
GRANT UPDATE (kept_at) ON sendoff.message_key TO ",
            $role,
            ";
"
        )
    };
}

/// Reads messages and deletes published ones, but cannot change their content. Retention partitions
/// are written through the parent table, so only its privileges matter.
///
/// Like all roles, it revokes nothing, so a name used for several roles gets all their privileges.
pub(in crate::postgres) const RELAY: &str = concat!(
    publishing!("sendoff_relay"),
    functions!(
        "sendoff_relay",
        except "'send', 'send_json', 'send_text', 'cancel', 'emit', 'emit_bytes', 'resend',
    'barrier_create', 'barrier_insert', 'barrier_grow', 'barrier_seal', 'barrier_cancel', 'barrier_reopen',
    'barrier_abort', 'barrier_answered_by', 'barrier_create_with_headers', 'outbox_forget_subscriber', 'outbox_abort'"
    )
);

/// Changes and deletes deliveries, but not their content. A quarantine may insert a give-up delivery.
macro_rules! delivering {
    ($role:literal) => {
        concat!(
            "GRANT INSERT, DELETE, UPDATE (line, run_at, ready_at, claim, attempts, disconnects, suspicion, quarantined_at,
    queue, state, worker, quarantine_reason, failures, stack, error_detail,
    inherited_failures, inherited_since, overtaken, claimed_at, started_at, group_name) ON sendoff.outbox_delivery TO ",
            $role,
            ";\nGRANT INSERT, UPDATE, DELETE ON sendoff.outbox_schedule TO ",
            $role,
            ";\nGRANT INSERT ON sendoff.outbox_outcome TO ",
            $role,
            ";\n"
        )
    };
}

/// Runs workers and scripts. Publishes like a relay and commits steps, which send, admit to the inbox, write
/// tenants' items and use barriers like a coordinator.
pub(in crate::postgres) const HOST: &str = concat!(
    publishing!("sendoff_host"),
    delivering!("sendoff_host"),
    "\
GRANT INSERT (id, source, topic, key, headers, body, due_at) ON sendoff.outbox TO sendoff_host;
GRANT INSERT ON sendoff.inbox, sendoff.barrier_result, sendoff.outbox_floor TO sendoff_host;
GRANT INSERT, UPDATE ON sendoff.outbox_worker, sendoff.outbox_activity, sendoff.outbox_limit TO sendoff_host;
GRANT UPDATE (settled_at) ON sendoff.outbox_abort TO sendoff_host;
GRANT SELECT, INSERT, UPDATE, DELETE ON sendoff.item TO sendoff_host;
",
    functions!("sendoff_host", except "'emit', 'emit_bytes', 'resend'")
);

/// Reads everything, acts on messages and repairs barriers. An action locks lanes, and revokes
/// expired leases.
pub(in crate::postgres) const OPERATOR: &str = concat!(
    tables_but_items!("sendoff_operator"),
    delivering!("sendoff_operator"),
    "\
GRANT USAGE ON SCHEMA sendoff TO sendoff_operator;
GRANT SELECT ON sendoff.item TO sendoff_operator;
GRANT INSERT, UPDATE, DELETE ON sendoff.pause, sendoff.action_request TO sendoff_operator;
GRANT UPDATE (owner, epoch, lease_until) ON sendoff.lane TO sendoff_operator;
GRANT INSERT, UPDATE ON sendoff.retention, sendoff.inbox_retention, sendoff.outbox_outcome_retention TO sendoff_operator;
GRANT DELETE ON sendoff.outbox, sendoff.outbox_subscriber TO sendoff_operator;
GRANT UPDATE, DELETE ON sendoff.inbox_quarantine TO sendoff_operator;
GRANT UPDATE (held, holds, parked, attempts, retry_at, quarantined_at, quarantine_reason, last_error,
    due_at) ON sendoff.outbox TO sendoff_operator;
",
    functions!("sendoff_operator", except "'send', 'send_json', 'send_text', 'cancel', 'emit', 'emit_bytes'")
);
