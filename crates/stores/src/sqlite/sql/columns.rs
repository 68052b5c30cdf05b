//! Columns that schema versions add to existing tables.

/// The version, an existence check and the `ALTER TABLE`. They run before that version's migration.
pub(in crate::sqlite) const ADDED: [(u32, &str, &str); 31] = [
    (
        3,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox') WHERE name = 'holds')",
        // Whether a failed row blocks later rows of its key. Rows that have already failed do.
        "ALTER TABLE sendoff_outbox ADD COLUMN holds INTEGER NOT NULL DEFAULT 1",
    ),
    (
        3,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_schema_version') WHERE name = 'usable_from')",
        "ALTER TABLE sendoff_schema_version ADD COLUMN usable_from INTEGER",
    ),
    (
        3,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_relay') WHERE name = 'version')",
        "ALTER TABLE sendoff_relay ADD COLUMN version TEXT",
    ),
    (
        3,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_relay') WHERE name = 'target')",
        "ALTER TABLE sendoff_relay ADD COLUMN target TEXT",
    ),
    (
        6,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox') WHERE name = 'failures')",
        "ALTER TABLE sendoff_outbox ADD COLUMN failures TEXT",
    ),
    (
        6,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox') WHERE name = 'last_response')",
        "ALTER TABLE sendoff_outbox ADD COLUMN last_response TEXT",
    ),
    (
        7,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_total') WHERE name = 'published_at')",
        "ALTER TABLE sendoff_total ADD COLUMN published_at INTEGER",
    ),
    (
        8,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_relay') WHERE name = 'lease_us')",
        "ALTER TABLE sendoff_relay ADD COLUMN lease_us INTEGER",
    ),
    (
        10,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_barrier') WHERE name = 'cancellation')",
        "ALTER TABLE sendoff_barrier ADD COLUMN cancellation TEXT",
    ),
    (
        10,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_barrier') WHERE name = 'answered_by')",
        "ALTER TABLE sendoff_barrier ADD COLUMN answered_by TEXT",
    ),
    (
        10,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_barrier_member') WHERE name = 'final_outcome')",
        "ALTER TABLE sendoff_barrier_member ADD COLUMN final_outcome TEXT",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_schedule') WHERE name = 'succeeded_at')",
        "ALTER TABLE sendoff_outbox_schedule ADD COLUMN succeeded_at INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_schedule') WHERE name = 'failed_at')",
        "ALTER TABLE sendoff_outbox_schedule ADD COLUMN failed_at INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_schedule') WHERE name = 'gave_up_at')",
        "ALTER TABLE sendoff_outbox_schedule ADD COLUMN gave_up_at INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_schedule') WHERE name = 'last_error')",
        "ALTER TABLE sendoff_outbox_schedule ADD COLUMN last_error TEXT",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'first_seq')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN first_seq INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'inherited_failures')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN inherited_failures INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'inherited_since')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN inherited_since INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'overtaken')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN overtaken INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_barrier_member') WHERE name = 'last_failure')",
        "ALTER TABLE sendoff_barrier_member ADD COLUMN last_failure TEXT",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_subscriber') WHERE name = 'added_at')",
        "ALTER TABLE sendoff_outbox_subscriber ADD COLUMN added_at INTEGER",
    ),
    (
        11,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_outcome') WHERE name = 'message_seq')",
        "ALTER TABLE sendoff_outbox_outcome ADD COLUMN message_seq INTEGER",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_barrier') WHERE name = 'continuation_headers')",
        "ALTER TABLE sendoff_barrier ADD COLUMN continuation_headers TEXT",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'created_at')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN created_at INTEGER",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'claimed_at')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN claimed_at INTEGER",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'started_at')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN started_at INTEGER",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_delivery') WHERE name = 'group_name')",
        "ALTER TABLE sendoff_outbox_delivery ADD COLUMN group_name TEXT",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_outcome') WHERE name = 'created_at')",
        "ALTER TABLE sendoff_outbox_outcome ADD COLUMN created_at INTEGER",
    ),
    (
        12,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_outcome') WHERE name = 'started_at')",
        "ALTER TABLE sendoff_outbox_outcome ADD COLUMN started_at INTEGER",
    ),
    (
        13,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_inbox_quarantine') WHERE name = 'line')",
        "ALTER TABLE sendoff_inbox_quarantine ADD COLUMN line INTEGER",
    ),
    (
        13,
        "SELECT EXISTS (SELECT 1 FROM pragma_table_info('sendoff_outbox_worker') WHERE name = 'version')",
        "ALTER TABLE sendoff_outbox_worker ADD COLUMN version TEXT",
    ),
];
