//! The statements that each role is allowed and denied.

use sendoff_stores::postgres::Role;

const SEND: &str = "INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at) \
                    VALUES ('i', 's', 't', 'k', '{}', 'b', now())";
const SEND_FUNCTION: &str = "SELECT sendoff.send('t', key => 'k', body => 'b')";
const SEND_JSON: &str = "SELECT sendoff.send_json('t')";
const SEND_TEXT: &str = "SELECT sendoff.send_text('t')";
const READ: &str = "SELECT id FROM sendoff.outbox";
const CREATE: &str = "SELECT sendoff.barrier_create('b', ARRAY['m'])";
const CREATE_WITH_HEADERS: &str = "SELECT sendoff.barrier_create_with_headers('b', '{m}', '{}')";
const ACK: &str = "SELECT sendoff.barrier_ack('made', 'm')";
const STATUS: &str = "SELECT sendoff.barrier_status('made')";
const CANCEL: &str = "SELECT sendoff.barrier_cancel('', 'made')";
const CHANGE: &str = "SELECT sendoff.barrier_change('made', 'seal')";
const RESULTS: &str = "SELECT sendoff.barrier_results('made')";
const CHECKED_ACK: &str = "SELECT sendoff.barrier_check(sendoff.barrier_ack('made', 'm')), \
                                  sendoff.barrier_ack('made', 7)";
const READ_STATE: &str = "DO $$ BEGIN IF NOT sendoff.barrier_status('made') ? 'state_value' \
                          THEN RAISE insufficient_privilege; END IF; END $$";
const ADMIT_FUNCTION: &str = "SELECT sendoff.inbox_admit('c', 's', 'i')";
const CLOSE: &str = "SELECT sendoff.barrier_close(1, 1, 'deadline')";
const LIST: &str = "SELECT sendoff.barrier_list('', NULL, 10)";
const MARK: &str = "UPDATE sendoff.outbox SET retry_at = now(), held = false, holds = true, attempts = 1, \
                    quarantined_at = NULL, quarantine_reason = NULL, last_error = 'e'";
const DELETE: &str = "DELETE FROM sendoff.outbox WHERE seq = 0";
const READ_RETENTION: &str = "SELECT keeps FROM sendoff.retention";
const SET_RETENTION: &str = "INSERT INTO sendoff.retention AS r (keeps) VALUES (true) \
                        ON CONFLICT (one) DO UPDATE SET keeps = true, keep_for = r.keep_for";
const INSERT_RETAINED: &str = "INSERT INTO sendoff.kept (published_at, n, seq, created_at, attempts, id, source, \
                                              topic, headers, body) \
                    VALUES (now(), 1, 1, now(), 0, 'i', 's', 't', '{}', 'b')";
const READ_RETAINED: &str = "SELECT id FROM sendoff.kept";
const RESEND: &str = "SELECT sent FROM sendoff.resend(ARRAY[now()], ARRAY[1::bigint])";
const ROTATE_PARTITIONS: &str = "SELECT sendoff.keep_turn()";
const ADMIT: &str = "INSERT INTO sendoff.inbox (consumer, source, id) VALUES ('c', 's', 'i') \
                     ON CONFLICT (consumer, source, id) DO NOTHING";
const QUARANTINE_INBOX: &str = "INSERT INTO sendoff.inbox_quarantine \
                                   (consumer, source, id, topic, headers, body, reason, error, attempts) \
                               VALUES ('c', 's', 'i', 't', '{}', '', 'permanent', 'e', 1)";
const SET_INBOX_RETENTION: &str = "INSERT INTO sendoff.inbox_retention (keep_for) VALUES (interval '1 day') \
                          ON CONFLICT (one) DO UPDATE SET keep_for = excluded.keep_for";
const ITEMS: &str = "SELECT value FROM sendoff.item";
const PUT_ITEM: &str = "INSERT INTO sendoff.item (tenant, key, value, version) VALUES ('t', 'k', '1', 'v') \
                        ON CONFLICT (tenant, key) DO UPDATE SET value = '2'";
const DELETE_ITEM: &str = "DELETE FROM sendoff.item";
const ABORT: &str = "SELECT sendoff.outbox_abort('i')";
const GRANT_LIMIT: &str = "INSERT INTO sendoff.outbox_limit VALUES (1, 0, 0, 0, 'crm', '', '')";
const EXPIRE_LIMIT: &str = "DELETE FROM sendoff.outbox_limit WHERE changed_at < 0";
const SET_GROUP: &str = "UPDATE sendoff.outbox_delivery SET group_name = ''";
const LIST_MESSAGES: &str = "SELECT sendoff.outbox_list_messages(), sendoff.outbox_count_messages(), \
                                    sendoff.outbox_message_details('i')";
const LIST_BODIES: &str = "SELECT sendoff.outbox_list_messages(with_bodies => true)";
const READ_BODY: &str = "SELECT sendoff.outbox_message_details('i', with_bodies => true)";
const KEEP_RESULT: &str = "SELECT sendoff.delivery_keep_result(1, 1, '7')";
const LANE: &str = "UPDATE sendoff.lane SET floor = 0";

/// Statements that none of the usual roles may run.
pub(crate) const DENIED_TO_ALL: &[&str] = &[
    "SELECT sendoff.emit('t')",
    "SELECT sendoff.emit_bytes('t')",
    "CREATE TABLE sendoff.mine (x integer)",
    "CREATE FUNCTION sendoff.mine() RETURNS integer LANGUAGE sql AS 'SELECT 1'",
    "ALTER TABLE sendoff.outbox DISABLE TRIGGER outbox_record_keys",
    "ALTER TABLE sendoff.outbox ADD COLUMN x integer",
    "DROP TABLE sendoff.tally",
    "DROP SCHEMA sendoff CASCADE",
    "TRUNCATE sendoff.outbox",
    "LOCK TABLE sendoff.schema_version IN ACCESS EXCLUSIVE MODE",
    "CREATE TRIGGER t AFTER INSERT ON sendoff.outbox EXECUTE FUNCTION sendoff.record_keys()",
    "CREATE INDEX ON sendoff.outbox (topic)",
    "INSERT INTO sendoff.outbox (seq, id, source, topic) OVERRIDING SYSTEM VALUE \
     VALUES (7, 'i', 's', 't')",
    "INSERT INTO sendoff.outbox (id, source, topic, held) VALUES ('i', 's', 't', true)",
    "INSERT INTO sendoff.outbox (id, source, topic, attempts) VALUES ('i', 's', 't', 3)",
    "INSERT INTO sendoff.outbox (id, source, topic, quarantined_at) VALUES ('i', 's', 't', now())",
    "INSERT INTO sendoff.outbox (id, source, topic, created_at) VALUES ('i', 's', 't', now())",
    "UPDATE sendoff.outbox SET body = 'other'",
    "UPDATE sendoff.outbox SET topic = 'other'",
    "UPDATE sendoff.outbox SET key = 'other'",
    "UPDATE sendoff.outbox SET created_at = now()",
    "INSERT INTO sendoff.message_key (id, source, seq) VALUES ('i', 's', 1)",
    "UPDATE sendoff.message_key SET id = 'other'",
    "INSERT INTO sendoff.schema_version (version, checksum) VALUES (99, '')",
    "DELETE FROM sendoff.schema_version",
    "INSERT INTO sendoff.lane (lane) VALUES (64)",
    "DELETE FROM sendoff.lane",
    "UPDATE sendoff.barrier SET state = 'complete'",
    "DELETE FROM sendoff.barrier",
    "UPDATE sendoff.barrier_member SET ok = true",
    "INSERT INTO sendoff.barrier_member (barrier, place, name) VALUES (1, 1, 'x')",
    "DELETE FROM sendoff.barrier_evidence",
    "UPDATE sendoff.kept SET body = 'other'",
    "DELETE FROM sendoff.kept",
    "TRUNCATE sendoff.kept",
    "DROP TABLE sendoff.kept_rest",
    "DELETE FROM sendoff.kept_rest",
    "DELETE FROM sendoff.kept_partition",
    "DELETE FROM sendoff.retention",
    "INSERT INTO sendoff.resent VALUES (1)",
    "SELECT nextval('sendoff.outbox_seq_seq')",
    "SELECT setval('sendoff.outbox_seq_seq', 1)",
];

/// The statements that one role may and may not run.
pub(crate) struct Rights {
    pub(crate) role: Role,
    pub(crate) may: &'static [&'static str],
    pub(crate) may_not: &'static [&'static str],
}

pub(crate) const RIGHTS: &[Rights] = &[
    Rights {
        role: Role::Writer,
        may: &[SEND, SEND_FUNCTION, SEND_JSON, SEND_TEXT, "SELECT sendoff.cancel('i')"],
        may_not: &[
            ABORT,
            LIST_MESSAGES,
            KEEP_RESULT,
            ITEMS,
            PUT_ITEM,
            DELETE_ITEM,
            READ,
            "SELECT count(*) FROM sendoff.outbox",
            "SELECT id FROM sendoff.message_key",
            "SELECT version FROM sendoff.schema_version",
            "SELECT lane FROM sendoff.lane",
            "SELECT last_response FROM sendoff.failure",
            "INSERT INTO sendoff.outbox (id, source, topic) VALUES ('i', 's', 't') RETURNING seq",
            "SELECT last_value FROM sendoff.outbox_seq_seq",
            "SELECT id FROM sendoff.barrier",
            CREATE,
            CREATE_WITH_HEADERS,
            ACK,
            STATUS,
            CANCEL,
            CLOSE,
            LIST,
            MARK,
            DELETE,
            LANE,
            READ_RETENTION,
            SET_RETENTION,
            INSERT_RETAINED,
            READ_RETAINED,
            RESEND,
            ROTATE_PARTITIONS,
            "SELECT sendoff.barrier_resolve_one('', 'made', 'm', true, '{}', '', NULL)",
            "SELECT sendoff.barrier_finish(1, 'complete', 'all')",
            "SELECT sendoff.barrier_micros(now())",
        ],
    },
    Rights {
        role: Role::Canceller,
        may: &[ABORT],
        may_not: &[
            SEND,
            READ,
            DELETE,
            LIST_MESSAGES,
            "SELECT id FROM sendoff.outbox_abort",
            "DELETE FROM sendoff.outbox_delivery",
        ],
    },
    Rights {
        role: Role::Acker,
        may: &[
            ACK,
            "SELECT sendoff.barrier_ack('made', 'm'::bytea)",
            CHECKED_ACK,
            STATUS,
            "SELECT sendoff.barrier_resolve_one('', 'made', 'm', true, '{}', '', NULL)",
        ],
        may_not: &[
            ITEMS,
            PUT_ITEM,
            DELETE_ITEM,
            SEND,
            SEND_FUNCTION,
            SEND_JSON,
            SEND_TEXT,
            READ,
            CREATE,
            CREATE_WITH_HEADERS,
            CANCEL,
            CLOSE,
            LIST,
            MARK,
            DELETE,
            LANE,
            SET_RETENTION,
            READ_RETAINED,
            RESEND,
            ROTATE_PARTITIONS,
            "SELECT name FROM sendoff.barrier_member",
            "SELECT sendoff.barrier_page('', 'made', 'resolved', '', 10)",
            "SELECT sendoff.barrier_state('', 'made')",
            READ_STATE,
            CHANGE,
            RESULTS,
            ADMIT_FUNCTION,
            "SELECT sendoff.barrier_reopen('', 'made', ARRAY['m'::bytea])",
        ],
    },
    Rights {
        role: Role::Coordinator,
        may: &[
            CREATE,
            CREATE_WITH_HEADERS,
            "SELECT sendoff.barrier_create('b', '{m}')",
            ACK,
            CHECKED_ACK,
            STATUS,
            READ_STATE,
            CANCEL,
            CHANGE,
            RESULTS,
            LIST,
            "SELECT incarnation FROM sendoff.barrier",
        ],
        may_not: &[
            ABORT,
            LIST_MESSAGES,
            ITEMS,
            PUT_ITEM,
            DELETE_ITEM,
            SEND,
            SEND_FUNCTION,
            SEND_JSON,
            SEND_TEXT,
            READ,
            CLOSE,
            MARK,
            DELETE,
            LANE,
            SET_RETENTION,
            READ_RETAINED,
            RESEND,
            ROTATE_PARTITIONS,
            "SELECT handed FROM sendoff.barrier",
            "SELECT name FROM sendoff.barrier_member",
            "SELECT sendoff.barrier_give_up(1, 1, '', 10)",
            "SELECT sendoff.barrier_sweep(10)",
        ],
    },
    Rights {
        role: Role::Consumer,
        may: &[
            LIST_MESSAGES,
            KEEP_RESULT,
            ADMIT,
            ADMIT_FUNCTION,
            "DELETE FROM sendoff.inbox",
            "INSERT INTO sendoff.inbox_claim (consumer, id, token) VALUES ('c', 'i', '')",
            "SELECT keep_for FROM sendoff.inbox_retention",
            QUARANTINE_INBOX,
            "DELETE FROM sendoff.inbox_quarantine",
        ],
        may_not: &[
            ABORT,
            LIST_BODIES,
            READ_BODY,
            ITEMS,
            PUT_ITEM,
            DELETE_ITEM,
            SEND,
            SEND_FUNCTION,
            SEND_JSON,
            SEND_TEXT,
            READ,
            CREATE,
            CREATE_WITH_HEADERS,
            ACK,
            STATUS,
            CANCEL,
            CLOSE,
            LIST,
            MARK,
            DELETE,
            LANE,
            SET_RETENTION,
            READ_RETAINED,
            RESEND,
            ROTATE_PARTITIONS,
            "UPDATE sendoff.inbox SET handled_at = now()",
            SET_INBOX_RETENTION,
        ],
    },
    Rights {
        role: Role::Relay,
        may: &[
            EXPIRE_LIMIT,
            READ,
            MARK,
            DELETE,
            LANE,
            CLOSE,
            READ_RETENTION,
            INSERT_RETAINED,
            READ_RETAINED,
            ROTATE_PARTITIONS,
            "DELETE FROM sendoff.resent",
            "SELECT last_value FROM sendoff.outbox_seq_seq",
            "SELECT version FROM sendoff.schema_version",
            "SELECT sendoff.barrier_sweep(10)",
            "INSERT INTO sendoff.tally VALUES (1)",
            "DELETE FROM sendoff.tally",
            "UPDATE sendoff.total SET published = 0",
            "DELETE FROM sendoff.message_key",
            "DELETE FROM sendoff.inbox",
            "DELETE FROM sendoff.inbox_claim",
        ],
        may_not: &[
            GRANT_LIMIT,
            SET_GROUP,
            ABORT,
            ITEMS,
            PUT_ITEM,
            DELETE_ITEM,
            SEND,
            SEND_FUNCTION,
            SEND_JSON,
            SEND_TEXT,
            CREATE,
            CREATE_WITH_HEADERS,
            CANCEL,
            SET_RETENTION,
            RESEND,
            ADMIT,
            QUARANTINE_INBOX,
            SET_INBOX_RETENTION,
        ],
    },
    Rights {
        role: Role::Host,
        may: &[
            GRANT_LIMIT,
            EXPIRE_LIMIT,
            SET_GROUP,
            ABORT,
            KEEP_RESULT,
            SEND,
            SEND_FUNCTION,
            SEND_JSON,
            SEND_TEXT,
            READ,
            CREATE,
            CREATE_WITH_HEADERS,
            ACK,
            STATUS,
            CANCEL,
            CLOSE,
            LIST,
            MARK,
            DELETE,
            LANE,
            READ_RETENTION,
            INSERT_RETAINED,
            READ_RETAINED,
            ROTATE_PARTITIONS,
            ADMIT,
            ITEMS,
            PUT_ITEM,
            DELETE_ITEM,
            "SELECT tenant FROM sendoff.item LIMIT 1 FOR UPDATE",
            "SELECT sendoff.barrier_sweep(10)",
            "INSERT INTO sendoff.tally VALUES (1)",
            "DELETE FROM sendoff.inbox",
        ],
        may_not: &[
            SET_RETENTION,
            RESEND,
            QUARANTINE_INBOX,
            SET_INBOX_RETENTION,
            "UPDATE sendoff.inbox SET handled_at = now()",
            "TRUNCATE sendoff.item",
        ],
    },
    Rights {
        role: Role::Operator,
        may: &[
            ABORT,
            LIST_MESSAGES,
            LIST_BODIES,
            READ_BODY,
            ITEMS,
            READ,
            MARK,
            DELETE,
            CREATE,
            CREATE_WITH_HEADERS,
            ACK,
            CANCEL,
            LIST,
            STATUS,
            CLOSE,
            READ_RETENTION,
            SET_RETENTION,
            READ_RETAINED,
            RESEND,
            ROTATE_PARTITIONS,
            SET_INBOX_RETENTION,
            "UPDATE sendoff.inbox_quarantine SET requeued_at = now()",
            "DELETE FROM sendoff.inbox_quarantine",
        ],
        may_not: &[
            PUT_ITEM,
            DELETE_ITEM,
            SEND,
            SEND_FUNCTION,
            SEND_JSON,
            SEND_TEXT,
            LANE,
            INSERT_RETAINED,
            ADMIT,
            QUARANTINE_INBOX,
            "DELETE FROM sendoff.inbox",
            "DELETE FROM sendoff.resent",
            "DELETE FROM sendoff.message_key",
        ],
    },
];
