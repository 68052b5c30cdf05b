//! Publish results, and the sweep.

use std::time::Duration;

use sendoff_core::store::{PublishResult, QuarantineReason};

use super::{BY_SEQ, IS_OF_KEY, Literal, NEVER, NOW, join, list};
use crate::key_expiry::{generated_id, outlasts_inboxes};
use crate::sql::time::micros;

/// Fails at once if one of the rows is locked. A lock wait cannot be shorter than a second.
pub(in crate::mysql) fn lock_now(results: &[PublishResult]) -> String {
    let seqs = list(results.iter().map(|result| result.seq));
    format!("SELECT seq FROM {BY_SEQ} WHERE seq IN ({seqs}) FOR UPDATE NOWAIT")
}

/// Deletes published rows. After a failover a seq can belong to another message, so ids must match.
pub(in crate::mysql) fn delete(published: &[&PublishResult]) -> String {
    let ids = published.iter().filter_map(|result| result.id.as_deref().map(Literal));
    let unnamed = published.iter().filter(|result| result.id.is_none()).map(|one| one.seq);
    format!(
        "DELETE o FROM {BY_SEQ} WHERE seq IN ({}) AND (id IN ({}) OR seq + 0 IN ({}))",
        list(published.iter().map(|result| result.seq)),
        list(ids),
        list(unnamed)
    )
}

pub(in crate::mysql) fn count_and_commit(published: u64) -> String {
    if published == 0 {
        return "COMMIT".to_owned();
    }
    format!(
        "INSERT INTO sendoff_tally (slot, published, published_at) VALUES (CONNECTION_ID() % 32, {published}, {NOW})
         ON DUPLICATE KEY UPDATE published = published + {published}, published_at = {NOW}; COMMIT"
    )
}

/// Applies one of the following assignments to rows that are not quarantined.
pub(in crate::mysql) fn update(assignments: &str, seqs: &[i64]) -> String {
    let seqs = list(seqs);
    format!("UPDATE {BY_SEQ} SET {assignments} WHERE seq IN ({seqs}) AND quarantined_at IS NULL")
}

pub(in crate::mysql) fn retry(after: Duration, attempts: u32, error: &str) -> String {
    let (after, error) = (micros(after).min(NEVER / 2), Literal(error));
    format!("retry_at = {NOW} + {after}, attempts = {attempts}, last_error = {error}, held = FALSE")
}

pub(in crate::mysql) fn quarantine(reason: QuarantineReason, error: &str) -> String {
    format!(
        "quarantined_at = {NOW}, quarantine_reason = {}, last_error = {}, retry_at = NULL,
         held = FALSE",
        Literal(reason.as_str()),
        Literal(error)
    )
}

pub(in crate::mysql) fn park() -> String {
    format!("retry_at = {NEVER}, held = FALSE")
}

/// A failure in row-lock mode, after which the row can be claimed again at once.
pub(in crate::mysql) fn fail(counts: bool, error: &str) -> String {
    format!("attempts = attempts + {counts}, last_error = {}", Literal(error))
}

/// Which keys a scan covers.
#[derive(Clone, Copy)]
pub(in crate::mysql) enum KeysPast {
    Horizon,
    /// The horizon, and then the inbox's retention.
    Inbox,
}

/// The next old deduplication keys: time, seq, id, source, and whether the key [has expired](crate::key_expiry).
pub(in crate::mysql) fn expired_keys(
    (sent_at, seq): (i64, i64),
    horizon: Duration,
    past: KeysPast,
    limit: usize,
) -> String {
    let before = match past {
        KeysPast::Horizon => "@before",
        KeysPast::Inbox => "@past_inbox",
    };
    let kept_from = if outlasts_inboxes(horizon) { "@past_inbox" } else { "@before" };

    format!(
        "SET @before = {NOW} - {};
         SELECT @before - COALESCE(MAX(keep_for), 0) INTO @past_inbox FROM sendoff_inbox_retention;
         SELECT k.sent_at, k.seq, k.id, k.source, CASE
                WHEN o.seq IS NOT NULL THEN 0
                WHEN k.sent_at >= {kept_from}
                 AND (k.id NOT LIKE {} OR EXISTS (SELECT 1 FROM sendoff_outbox_subscriber)) THEN 0
                WHEN (SELECT 1 FROM sendoff_outbox_delivery d FORCE INDEX (by_id)
                       WHERE d.id = k.id AND d.source = k.source LIMIT 1) THEN 0
                WHEN (SELECT 1 FROM sendoff_outbox_subscriber s STRAIGHT_JOIN sendoff_inbox i FORCE INDEX (PRIMARY)
                       WHERE i.consumer = s.name AND i.source = k.source AND i.id = k.id LIMIT 1) THEN 0
                ELSE 1 END
           FROM sendoff_message_key k FORCE INDEX (by_time)
           LEFT JOIN {BY_SEQ} ON {IS_OF_KEY}
          WHERE k.sent_at < {before}
            AND (k.sent_at > {sent_at} OR (k.sent_at = {sent_at} AND k.seq > {seq}))
          ORDER BY k.sent_at, k.seq LIMIT {limit}",
        micros(horizon),
        generated_id!(),
    )
}

fn keys<'a>(keys: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> String {
    let key = |(id, source)| format!("(id = {} AND source = {})", Literal(id), Literal(source));
    let keys = join(keys.map(key), " OR ").unwrap_or_else(|| "FALSE".to_owned());
    format!("sendoff_message_key k FORCE INDEX (PRIMARY) WHERE sent_at < @before AND ({keys})")
}

/// Skips keys that a sender has locked by sending a duplicate. Waiting for it could deadlock.
pub(in crate::mysql) fn lock_keys<'a>(of: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> String {
    format!("SELECT sent_at, seq, id, source FROM {} FOR UPDATE SKIP LOCKED", keys(of))
}

pub(in crate::mysql) fn delete_keys<'a>(of: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> String {
    format!("DELETE k FROM {}", keys(of))
}

/// The next blockers, and whether each one's message is gone.
pub(in crate::mysql) fn blockers(after: i64, limit: usize) -> String {
    format!(
        "SELECT b.seq, o.seq IS NULL FROM sendoff_outbox_blocker b FORCE INDEX (PRIMARY)
           LEFT JOIN {BY_SEQ} ON o.seq = b.seq WHERE b.seq > {after} ORDER BY b.seq LIMIT {limit}"
    )
}
