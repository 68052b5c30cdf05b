//! Actions on unpublished messages, and the history of failed attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::store::{ActionPlan, ActionRequest, FailedAttempt, PublishFailure};

use super::pause::IS_PAUSED;
use super::trigger::Keys;
use super::{BY_SEQ, IS_OF_KEY, Literal, NEVER, NOW, admin, list};
use crate::sql::time::micros;

const IS_INTERNAL: &str = "LEFT(o.topic, 9) = '$sendoff.'";

/// The seq of the message with an id and source, if it can be cancelled. It takes no lock,
/// since locking a row that is gone could lock the end of the table.
pub(in crate::mysql) fn find_delayed(keys: Keys) -> String {
    format!(
        "SELECT k.seq FROM {} k STRAIGHT_JOIN {BY_SEQ} ON {IS_OF_KEY}
          WHERE k.id = ? AND k.source = ? AND o.due_at > {NOW} AND NOT ({IS_INTERNAL})",
        keys.table()
    )
}

/// Precedes [`cancel`], which reads the clock before it waits for any lock.
pub(in crate::mysql) const LOCK_ONE: &str =
    "SELECT headers FROM sendoff_outbox WHERE seq = ? FOR UPDATE";

pub(in crate::mysql) fn cancel() -> String {
    format!("DELETE FROM sendoff_outbox WHERE seq = ? AND due_at > {NOW}")
}

pub(in crate::mysql) fn delete_expired() -> String {
    format!("DELETE FROM sendoff_action_request WHERE expires_at <= {NOW} LIMIT 10000")
}

/// Excludes leases and fenced settlements, but not claims, which may last long.
pub(in crate::mysql) const LOCK_LANES: &str =
    "SELECT lane FROM sendoff_lane ORDER BY lane LOCK IN SHARE MODE";

/// Each row's seq, source, id and state, and whether it is internal and leased.
pub(in crate::mysql) fn rows(seqs: &[i64]) -> String {
    format!(
        "SELECT o.seq, o.source, o.id,
            CASE WHEN o.quarantined_at IS NOT NULL THEN 'quarantined' WHEN o.held THEN 'held'
                 WHEN o.retry_at = {NEVER} THEN IF({IS_PAUSED}, 'paused', 'postponed')
                 WHEN o.retry_at > {NOW} THEN 'retrying'
                 WHEN o.retry_at IS NULL AND o.due_at > {NOW} THEN 'due_later' ELSE 'ready' END,
            {IS_INTERNAL}, l.owner IS NOT NULL AND NOT (o.retry_at <=> {NEVER})
           FROM {BY_SEQ} LEFT JOIN sendoff_lane l ON l.lane = o.lane
           LEFT JOIN sendoff_outbox_blocker b FORCE INDEX (PRIMARY) ON b.seq = o.seq
          WHERE o.seq IN ({})",
        list(seqs)
    )
}

/// Locks and returns those of the rows that exist and are not locked.
pub(in crate::mysql) fn lock_free(seqs: &[i64]) -> String {
    format!("SELECT seq FROM {BY_SEQ} WHERE seq IN ({}) FOR UPDATE SKIP LOCKED", list(seqs))
}

/// The plan's writes, except those to the blockers of removed rows.
pub(in crate::mysql) fn apply(plan: &ActionPlan) -> Vec<String> {
    let handover = format!("CONCAT('action:', {NOW})");
    let statements = [
        (&plan.handovers, request(&plan.handovers, ActionRequest::HANDOVER_FOR, &handover)),
        (&plan.notices, request(&plan.notices, ActionRequest::NOTICE_FOR, "NULL")),
        (&plan.requeue, admin::requeue(&plan.requeue)),
        (&plan.hasten, hasten(&plan.hasten)),
        (&plan.quarantine, quarantine(&plan.quarantine)),
        (&plan.delete, format!("DELETE o FROM {BY_SEQ} WHERE seq IN ({})", list(&plan.delete))),
    ];
    statements.into_iter().filter(|(seqs, _)| !seqs.is_empty()).map(|(_, sql)| sql).collect()
}

fn request(seqs: &[i64], lasts: Duration, mark: &str) -> String {
    let expires_at = format!("{NOW} + {}", micros(lasts));
    format!(
        "INSERT INTO sendoff_action_request (seq, expires_at, lane, `key`, mark)
         SELECT o.seq, {expires_at}, o.lane, o.`key`, {mark} FROM {BY_SEQ} WHERE o.seq IN ({})
         ON DUPLICATE KEY UPDATE expires_at = {expires_at},
             mark = IF({mark} IS NULL, NULL, COALESCE(mark, {mark}))",
        list(seqs)
    )
}

fn hasten(seqs: &[i64]) -> String {
    let seqs = list(seqs);
    format!(
        "UPDATE {BY_SEQ} SET retry_at = IF(retry_at IS NULL, NULL, {NOW}), due_at = LEAST(due_at, {NOW})
          WHERE seq IN ({seqs});
         UPDATE sendoff_outbox_blocker FORCE INDEX (PRIMARY) SET mark = NULL WHERE seq IN ({seqs})"
    )
}

fn quarantine(seqs: &[i64]) -> String {
    format!(
        "UPDATE {BY_SEQ}
            SET quarantined_at = {NOW}, quarantine_reason = 'operator', retry_at = NULL, held = FALSE
          WHERE seq IN ({})",
        list(seqs)
    )
}

/// The unexpired requests: seq, lane, key, expiry, mark, and whether the row is still to be parked.
pub(in crate::mysql) fn requests() -> String {
    format!(
        "SELECT r.seq, r.lane, r.`key`, r.expires_at, r.mark,
                r.mark IS NOT NULL AND NOT (o.retry_at <=> {NEVER})
           FROM sendoff_action_request r
           LEFT JOIN {BY_SEQ} ON o.seq = r.seq AND o.quarantined_at IS NULL
          WHERE r.expires_at > {NOW} AND (r.mark IS NULL OR o.seq IS NOT NULL)
          ORDER BY r.expires_at DESC LIMIT {}",
        ActionRequest::READ_MAX
    )
}

/// How long after a failure, and after each check, a sweep looks whether the message is gone.
const FIRST_CHECK: Duration = Duration::from_secs(60);
const NEXT_CHECK: Duration = Duration::from_secs(3_600);

/// Adds to the rows' histories and raises their attempts. Rows that failed alike share statements.
pub(in crate::mysql) fn record_failures(failures: &[PublishFailure]) -> Vec<String> {
    let mut groups: BTreeMap<_, Vec<i64>> = BTreeMap::new();
    for one in failures {
        groups.entry((one.attempts, &one.error, &one.response)).or_default().push(one.seq);
    }
    let (check_at, kept) = (format!("{NOW} + {}", micros(FIRST_CHECK)), FailedAttempt::KEPT_MAX);
    let statements = groups.into_iter().map(|((attempts, error, response), seqs)| {
        let (seqs, response) = (list(seqs), list(response.iter().map(Literal)));
        format!(
            "INSERT INTO sendoff_failure (seq, check_at, failures, last_response)
             SELECT o.seq, {check_at},
                    JSON_ARRAY(JSON_OBJECT('at', {NOW}, 'error', CONVERT({} USING utf8mb4))), {response}
               FROM {BY_SEQ} WHERE o.seq IN ({seqs})
             ON DUPLICATE KEY UPDATE check_at = {check_at}, last_response = VALUES(last_response),
                 failures = JSON_REMOVE(JSON_MERGE_PRESERVE(VALUES(failures), failures), '$[{kept}]');
             UPDATE {BY_SEQ} SET attempts = {attempts} WHERE seq IN ({seqs}) AND attempts < {attempts}",
            Literal(error)
        )
    });
    statements.collect()
}

/// The histories that are due for a check, and whether each one's message is gone.
pub(in crate::mysql) fn failures_to_check(limit: usize) -> String {
    format!(
        "SELECT h.seq, o.seq IS NULL FROM sendoff_failure h FORCE INDEX (by_check)
           LEFT JOIN {BY_SEQ} ON o.seq = h.seq WHERE h.check_at <= {NOW}
          ORDER BY h.check_at LIMIT {limit}"
    )
}

pub(in crate::mysql) fn sweep_failures(gone: &[i64], kept: &[i64]) -> String {
    format!(
        "DELETE h FROM sendoff_failure h FORCE INDEX (PRIMARY) WHERE seq IN ({});
         UPDATE sendoff_failure FORCE INDEX (PRIMARY) SET check_at = {NOW} + {} WHERE seq IN ({})",
        list(gone),
        micros(NEXT_CHECK),
        list(kept)
    )
}
