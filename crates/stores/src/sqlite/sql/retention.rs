//! Statements for retention, recent messages, schema compatibility and `doctor`.

/// The oldest version whose programs may use the newest applied one. Needs schema version 3.
pub(in crate::sqlite) const USABLE_FROM: &str = "SELECT coalesce(usable_from, version) FROM sendoff_schema_version ORDER BY version DESC LIMIT 1";

pub(in crate::sqlite) const USABLE_FROM_WRITE: &str =
    "UPDATE sendoff_schema_version SET usable_from = ?2 WHERE version = ?1";

pub(in crate::sqlite) const RETENTION: &str =
    "SELECT keeps, keep_for FROM sendoff_retention WHERE one = 1";

pub(in crate::sqlite) const RETENTION_WRITE: &str =
    "INSERT INTO sendoff_retention (one, keeps, keep_for) VALUES (1, ?1, coalesce(?2, 604800000000))
     ON CONFLICT (one) DO UPDATE SET keeps = excluded.keeps, keep_for = coalesce(?2, keep_for)";

/// Retains row ?1, published at ?2 by relay ?3, unless its id differs from ?4. Skips internal tasks
/// and resent messages.
pub(in crate::sqlite) const RETAIN: &str = "INSERT INTO sendoff_kept
        (published_at, seq, created_at, due_at, attempts, id, source, topic, key, headers, body, relay, target)
    SELECT ?2, seq, created_at, due_at, attempts, id, source, topic, key, headers, body, ?3,
           (SELECT r.target FROM sendoff_relay r WHERE r.id = ?3)
      FROM sendoff_outbox
     WHERE seq = ?1 AND (?4 IS NULL OR CAST(id AS TEXT) = ?4) AND substr(topic, 1, 9) <> '$sendoff.'
       AND NOT EXISTS (SELECT 1 FROM sendoff_resent m WHERE m.seq = ?1)";

/// Deletes the resend marker of row ?1, unless the row's id differs from ?2.
pub(in crate::sqlite) const RESENT_DELETE: &str = "DELETE FROM sendoff_resent WHERE seq = ?1
    AND NOT EXISTS (SELECT 1 FROM sendoff_outbox WHERE seq = ?1 AND CAST(id AS TEXT) <> ?2)";

/// Deletes up to ?2 retained messages published before ?1.
pub(in crate::sqlite) const RETAINED_SWEEP: &str = "DELETE FROM sendoff_kept WHERE n IN (
    SELECT n FROM sendoff_kept INDEXED BY sendoff_kept_time WHERE published_at < ?1
     ORDER BY published_at, n, seq LIMIT ?2)";

/// Deletes the resend markers of rows that have left the outbox, among the ?1 oldest.
pub(in crate::sqlite) const RESENT_SWEEP: &str = "DELETE FROM sendoff_resent WHERE seq IN (
    SELECT r.seq FROM (SELECT seq FROM sendoff_resent ORDER BY seq LIMIT ?1) AS r
     WHERE NOT EXISTS (SELECT 1 FROM sendoff_outbox o WHERE o.seq = r.seq))";

/// Messages published before this time have expired, whether or not a sweep has deleted them.
macro_rules! retained_since {
    () => {
        concat!("coalesce((SELECT ", now!(), " - keep_for FROM sendoff_retention), 0)")
    };
}

/// Up to ?4 retained messages before the cursor (?1, ?2, ?3), newest first.
pub(in crate::sqlite) const RETAINED_NEWEST: &str = concat!(
    "SELECT published_at, n, seq, id, source, topic, key, octet_length(body), created_at, attempts,
            target
       FROM sendoff_kept INDEXED BY sendoff_kept_time
      WHERE (published_at, n, seq) < (?1, ?2, ?3) AND published_at >= ",
    retained_since!(),
    " ORDER BY published_at DESC, n DESC, seq DESC LIMIT ?4"
);

/// Up to ?7 retained messages in order of first publish: published from ?1 and before ?2, with the
/// id ?3, after the cursor (?4, ?5, ?6).
macro_rules! retained {
    ($scope:literal) => {
        concat!(
            "SELECT published_at, n, seq, id, source, topic, key, octet_length(body), created_at,
                    attempts, target
               FROM sendoff_kept ",
            $scope,
            "   AND published_at >= max(coalesce(?1, 0), coalesce(?4, 0), ",
            retained_since!(),
            ")
                AND published_at < coalesce(?2, 9223372036854775807)
                AND (?4 IS NULL OR (published_at, n, seq) > (?4, ?5, ?6))
              ORDER BY published_at, n, seq LIMIT ?7"
        )
    };
}

pub(in crate::sqlite) const RETAINED: &str = retained!("WHERE ?3 IS NULL");
pub(in crate::sqlite) const RETAINED_BY_ID: &str =
    retained!("INDEXED BY sendoff_kept_id WHERE id = ?3");

/// For the retained message published at ?1 with seq ?2: its `n`, and whether the outbox has a
/// message with the same source and id. Returns no row if it is not retained.
pub(in crate::sqlite) const RETAINED_IS_PENDING: &str = "SELECT c.n, EXISTS (
        SELECT 1 FROM sendoff_message_key m JOIN sendoff_outbox o USING (seq, id, source)
         WHERE m.id = c.id AND m.source = c.source)
      FROM sendoff_kept c WHERE c.published_at = ?1 AND c.seq = ?2";

/// Frees the source and id of the retained message whose `n` is ?1.
pub(in crate::sqlite) const PAIR_FORGET: &str = "DELETE FROM sendoff_message_key
    WHERE (id, source) = (SELECT id, source FROM sendoff_kept WHERE n = ?1)";

/// Reinserts the retained message whose `n` is ?1 into the outbox. One that is older than the outbox's id
/// keeps the source that it was first published with.
pub(in crate::sqlite) const RESEND: &str =
    "INSERT INTO sendoff_outbox (id, source, topic, key, headers, body)
     SELECT id, source, topic, key,
            CASE WHEN source IN ('app', 'sql', 'sendoff') AND json_valid(headers)
                  AND created_at < (SELECT made_at FROM sendoff_outbox_identity)
                 THEN json_patch(headers, '{\"sendoff-plain-source\":\"true\"}') ELSE headers END,
            body
       FROM sendoff_kept WHERE n = ?1";

pub(in crate::sqlite) const RESENT_WRITE: &str =
    "INSERT OR IGNORE INTO sendoff_resent (seq) VALUES (?1)";

/// The ?1 most recently sent messages, with the columns of [`super::FIND`]. For one that has left
/// the outbox, details come from its retained copy, if any.
pub(in crate::sqlite) const RECENT: &str = concat!(
    "SELECT k.id, k.source, k.sent_at, sendoff_outbox.seq, coalesce(sendoff_outbox.topic, p.topic),
            coalesce(sendoff_outbox.key, p.key),
            coalesce(octet_length(sendoff_outbox.body), octet_length(p.body)),
            sendoff_outbox.created_at, sendoff_outbox.due_at, retry_at,
            coalesce(sendoff_outbox.attempts, p.attempts), last_error, held, quarantined_at,
            CASE WHEN held AND sendoff_outbox.key IS NOT NULL THEN (",
    blocker_of_outer!("id"),
    ") END,
            (SELECT owner FROM sendoff_lane WHERE lane = 0 AND ",
    lease_end!(),
    " > ?2),
            ",
    is_paused!(),
    ", k.seq
       FROM (SELECT * FROM sendoff_message_key ORDER BY seq DESC LIMIT ?1) AS k
       LEFT JOIN sendoff_outbox ON sendoff_outbox.seq = k.seq
        AND sendoff_outbox.id = k.id AND sendoff_outbox.source = k.source
       LEFT JOIN sendoff_kept p
         ON sendoff_outbox.seq IS NULL AND p.n = (
            SELECT max(n) FROM sendoff_kept WHERE id = k.id AND source = k.source)
      ORDER BY k.seq"
);

pub(in crate::sqlite) const BODY: &str =
    "SELECT coalesce(substr(CAST(body AS BLOB), 1, ?2), x'') FROM sendoff_outbox WHERE seq = ?1";

/// Ids in quarantine, oldest first.
pub(in crate::sqlite) const EXAMINE_QUARANTINED: &str = "SELECT id
    FROM sendoff_outbox INDEXED BY sendoff_outbox_quarantine
    WHERE quarantined_at IS NOT NULL ORDER BY seq LIMIT 5";

/// Ids of blockers, oldest first, among the oldest 500 quarantined and 500 retrying rows.
pub(in crate::sqlite) const EXAMINE_HOLDING: &str = "SELECT b.id FROM (
        SELECT * FROM (SELECT id, seq, key, holds FROM sendoff_outbox INDEXED BY sendoff_outbox_quarantine
                        WHERE quarantined_at IS NOT NULL ORDER BY seq LIMIT 500)
        UNION ALL
        SELECT * FROM (SELECT id, seq, key, holds FROM sendoff_outbox INDEXED BY sendoff_outbox_stop
                        WHERE retry_at IS NOT NULL AND quarantined_at IS NULL AND NOT held AND holds
                        ORDER BY seq LIMIT 500)) AS b
      WHERE b.holds AND (SELECT 1 FROM sendoff_outbox h INDEXED BY sendoff_outbox_held
                          WHERE h.held AND h.key = b.key)
      ORDER BY b.seq LIMIT 5";

/// The versions of the relays that are live at ?1.
pub(in crate::sqlite) const EXAMINE_VERSIONS: &str =
    "SELECT DISTINCT version FROM sendoff_relay WHERE lease_until > ?1";
