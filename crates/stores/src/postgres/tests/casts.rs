//! Checks that every statement parameter has a cast, which supplies its type behind a pooler.

use tokio_postgres::types::Type;

use crate::postgres::sql;
use crate::postgres::statement::types_of;
use crate::sql::browse::Index;

#[test]
fn every_parameter_has_a_cast() {
    for (name, text) in [
        ("any_work", sql::ANY_WORK),
        ("count_stuck", sql::COUNT_STUCK),
        ("describe", sql::browse::DESCRIBE),
        ("extras", sql::browse::EXTRAS),
        ("scan", sql::browse::scan(Index::Outbox)),
        ("retained_newest", sql::RETAINED_NEWEST),
        ("discard", sql::DISCARD),
        ("examine_relays", sql::EXAMINE_RELAYS),
        ("examine_standbys", sql::EXAMINE_STANDBYS),
        ("examine_transactions", sql::EXAMINE_TRANSACTIONS),
        ("find", sql::FIND),
        ("quick", sql::FETCH_QUICK),
        ("hold", sql::HOLD),
        ("hold_followers", sql::HOLD_FOLLOWERS),
        ("inbox_claim", sql::INBOX_CLAIM),
        ("inbox_claim_extend", sql::INBOX_CLAIM_EXTEND),
        ("inbox_claim_forget", sql::INBOX_CLAIM_FORGET),
        ("inbox_claim_release", sql::INBOX_CLAIM_RELEASE),
        ("inbox_claim_remember", sql::INBOX_CLAIM_REMEMBER),
        ("inbox_claim_seen", sql::INBOX_CLAIM_SEEN),
        ("load_checkpoint", sql::LOAD_CHECKPOINT),
        ("save_checkpoint", sql::SAVE_CHECKPOINT),
        ("inbox_discard", sql::INBOX_DISCARD),
        ("inbox_first_in_line", sql::INBOX_FIRST_IN_LINE),
        ("inbox_put_in_line", sql::INBOX_PUT_IN_LINE),
        ("inbox_quarantined", sql::INBOX_QUARANTINED),
        ("inbox_requeue", sql::INBOX_REQUEUE),
        ("inbox_requeued", sql::INBOX_REQUEUED),
        ("inbox_retention_write", sql::INBOX_RETENTION_WRITE),
        ("inbox_settle", sql::INBOX_SETTLE),
        ("retained", sql::RETAINED),
        ("last_seq", sql::LAST_SEQ),
        ("renew_heartbeat", sql::RENEW_HEARTBEAT),
        ("lease", sql::LEASE),
        ("fetch_global", sql::FETCH_GLOBAL),
        ("fetch_ready", sql::FETCH_READY),
        ("fetch_ready_small", sql::FETCH_READY_SMALL),
        ("fetch_roots", sql::FETCH_ROOTS),
        ("fetch_roots_ready", sql::FETCH_ROOTS_READY),
        ("fetch_waiting", sql::FETCH_WAITING),
        ("release_orphaned_holds", sql::RELEASE_ORPHANED_HOLDS),
        ("pause_statuses", sql::PAUSE_STATUSES),
        ("promote", sql::PROMOTE),
        ("quarantined", sql::QUARANTINED),
        ("release", sql::RELEASE),
        ("resend", sql::RESEND),
        ("retention_write", sql::RETENTION_WRITE),
        ("requeue", sql::REQUEUE),
        ("requeue_listed", sql::REQUEUE_LISTED),
        ("roles_rights", sql::ROLES_RIGHTS),
        ("schema_changed", sql::SCHEMA_CHANGED),
        ("schema_missing", sql::SCHEMA_MISSING),
        ("schema_record", sql::SCHEMA_RECORD),
        ("inbox_quarantine", sql::INBOX_QUARANTINE),
        ("settle", sql::SETTLE),
        ("settle_retaining", sql::SETTLE_RETAINING),
        ("settle_published", sql::SETTLE_PUBLISHED),
        ("settle_published_retaining", sql::SETTLE_PUBLISHED_RETAINING),
        ("stats_capped", sql::STATS_CAPPED),
        ("still_open", sql::STILL_OPEN),
        ("sweep_inbox", sql::SWEEP_INBOX),
        ("sweep_keys", sql::SWEEP_KEYS),
        ("sweep_resent", sql::SWEEP_RESENT),
        ("sweep_counters", sql::SWEEP_COUNTERS),
    ] {
        let types = types_of(text);
        assert!(!types.contains(&Type::UNKNOWN), "{name}: {types:?}");
    }
}

#[test]
fn every_parameter_of_an_action_has_a_cast() {
    use sql::action::{
        APPLY, CANCELLED, LOCK_LANES, LOCK_ROWS, RECORD_FAILURES, REQUEST, REQUESTS, ROWS,
    };
    for text in [APPLY, CANCELLED, LOCK_LANES, LOCK_ROWS, RECORD_FAILURES, REQUEST, REQUESTS, ROWS]
    {
        assert!(!types_of(text).contains(&Type::UNKNOWN), "{text}");
    }
}
