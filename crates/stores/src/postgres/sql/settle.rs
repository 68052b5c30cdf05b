//! SQL for settlements.
//!
//! Each settlement has two forms: one deletes published rows, the other also retains them. The
//! first pays for the retention feature only by reading one settings row. If the setting does not
//! match the form, the statement changes nothing and reports that.

/// Retains the rows in `gone` as published by relay $2 at `$now` to `$target`. Skips internal tasks
/// and resent messages, which are already retained.
macro_rules! retain {
    ($now:literal, $target:literal, $and:literal) => {
        concat!(
            "marked AS ( \
            DELETE FROM sendoff.resent WHERE seq = ANY ($1) \
               AND (SELECT r.keeps FROM sendoff.retention r) IS TRUE RETURNING seq \
         ), kept AS ( \
            INSERT INTO sendoff.kept (published_at, n, seq, created_at, due_at, attempts, id, source, \
                                      topic, key, headers, body, relay, target) \
            SELECT ",
            $now,
            ", u.n::integer, g.seq, g.created_at, g.due_at, g.attempts, g.id, g.source, \
                   g.topic, g.key, g.headers, g.body, $2::text, ",
            $target,
            " FROM gone g JOIN unnest($1) WITH ORDINALITY AS u (seq, n) ON u.seq = g.seq \
             WHERE g.seq NOT IN (SELECT m.seq FROM marked m) \
               AND left(g.topic, 9) <> '$sendoff.'",
            $and,
            " )"
        )
    };
}

/// Whether the row's key has held rows. Checked per row only if its lane has any. Those checks
/// avoid EXISTS, which the planner may answer by reading all held rows.
macro_rules! has_held {
    ($row:literal) => {
        concat!(
            $row,
            ".key IS NOT NULL AND EXISTS (SELECT 1 FROM sendoff.outbox h WHERE h.held) \
             AND ",
            $row,
            ".lane = ANY (ARRAY(SELECT l.lane FROM sendoff.lane l WHERE ( \
                SELECT true FROM sendoff.outbox h WHERE h.held AND h.lane = l.lane LIMIT 1))) \
             AND (SELECT true FROM sendoff.outbox h WHERE h.held AND h.lane = ",
            $row,
            ".lane AND h.key = ",
            $row,
            ".key LIMIT 1)"
        )
    };
}

/// Whether a row is a published message rather than another one with the same seq; see
/// [`sendoff_core::store::PublishResult::id`]. The OR makes the planner hash the ids instead of joining.
macro_rules! is_same_message {
    ($ids:literal) => {
        concat!(
            "(",
            $ids,
            "::text[] IS NULL OR id IN (SELECT i FROM unnest(",
            $ids,
            "::text[]) AS i))"
        )
    };
}

/// The CTE `gone`, which deletes the published rows.
macro_rules! delete_published {
    (deletes, $ids:literal) => {
        concat!(
            "gone AS ( \
            DELETE FROM sendoff.outbox WHERE seq = ANY ($1::bigint[]) AND ",
            is_same_message!($ids),
            " AND (SELECT r.keeps FROM sendoff.retention r) IS NOT TRUE RETURNING lane, key, held, retry_at \
         )"
        )
    };
    (retains, $ids:literal) => {
        concat!(
            "gone AS ( \
            DELETE FROM sendoff.outbox WHERE seq = ANY ($1::bigint[]) AND ",
            is_same_message!($ids),
            " AND (SELECT r.keeps FROM sendoff.retention r) IS TRUE RETURNING * \
         ), ",
            retain!("now()", "(SELECT r.target FROM sendoff.relay r WHERE r.id = $2)", "")
        )
    };
}

/// Whether the retention setting matches this form of the statement.
macro_rules! retention_matches {
    (deletes) => {
        "(SELECT r.keeps FROM sendoff.retention r) IS NOT TRUE"
    };
    (retains) => {
        "(SELECT r.keeps FROM sendoff.retention r) IS TRUE"
    };
}

macro_rules! settle_published {
    ($retention:ident) => {
        concat!(
            "WITH ",
            delete_published!($retention, "$5"),
            ", counted AS ( \
                INSERT INTO sendoff.tally (published) SELECT count(*) FROM gone HAVING count(*) > 0 \
             ), k AS MATERIALIZED ( \
                SELECT DISTINCT lane, key FROM gone \
                 WHERE CASE WHEN held OR retry_at IS NOT NULL THEN key IS NOT NULL ELSE ",
            has_held!("gone"),
            " END \
             ), lowest AS MATERIALIZED (",
            stuck_rows!(
                " AND b.seq <> ALL ($1)",
                " AND o.seq NOT IN (SELECT g FROM unnest($1) AS g)",
                "1"
            ),
            "), promoted AS ( \
                UPDATE sendoff.outbox o SET held = false, retry_at = now(), holds = true \
                 WHERE o.seq = ANY (ARRAY(SELECT seq FROM lowest)) AND o.held IS NOT FALSE \
             ) \
             SELECT (SELECT count(*) FROM gone), ARRAY( \
                SELECT a.n FROM sendoff.lane l \
                  JOIN unnest($3::smallint[], $4::bigint[]) WITH ORDINALITY AS a (lane, epoch, n) \
                 USING (lane, epoch) \
                 WHERE l.owner = $2::text), ",
            retention_matches!($retention)
        )
    };
}

/// Settles successful publishes only. $1 seqs, $2 relay, $3 lanes, $4 their epochs, $5 message ids
/// or NULL. Returns the number of deleted rows, the positions (from 1) of the lanes that the relay
/// still owns at that epoch, and whether the retention setting matches.
///
/// A successful publish is valid under any owner, so no lane is locked. Keys left with held rows
/// and no blocker promote their lowest row.
pub(in crate::postgres) const SETTLE_PUBLISHED: &str = settle_published!(deletes);
pub(in crate::postgres) const SETTLE_PUBLISHED_RETAINING: &str = settle_published!(retains);

macro_rules! settle {
    ($retention:ident) => {
        concat!(
            "WITH fence AS MATERIALIZED ( \
        SELECT l.lane, l.epoch FROM sendoff.lane l \
         WHERE l.owner = $2::text AND l.lane = ANY ($3::smallint[]) \
         ORDER BY l.lane FOR NO KEY UPDATE \
     ), ours AS MATERIALIZED ( \
        SELECT lane, epoch, a.n FROM fence \
          JOIN unnest($3::smallint[], $4::bigint[]) WITH ORDINALITY AS a (lane, epoch, n) \
         USING (lane, epoch) \
     ), ",
            delete_published!($retention, "$14"),
            ", counted AS ( \
        INSERT INTO sendoff.tally (published) SELECT count(*) FROM gone HAVING count(*) > 0 \
     ), verdict AS MATERIALIZED ( \
        SELECT v.* FROM unnest($5::bigint[], $6::smallint[], $7::bigint[], $8::boolean[], \
                               $9::bigint[], $10::integer[], $11::text[], $12::text[], \
                               $13::boolean[]) \
               AS v (seq, lane, epoch, set_aside, wait, attempts, error, reason, holds) \
          JOIN ours USING (lane, epoch) \
     ), changed AS ( \
        UPDATE sendoff.outbox o SET \
               retry_at = CASE WHEN v.set_aside THEN NULL \
                               WHEN v.reason IS NOT NULL THEN timestamptz 'infinity' \
                               ELSE now() + v.wait * interval '1 microsecond' END, \
               parked = CASE WHEN NOT v.set_aside THEN v.reason END, \
               quarantined_at = CASE WHEN v.set_aside THEN now() END, \
               quarantine_reason = CASE WHEN v.set_aside THEN v.reason END, \
               held = false, \
               holds = v.holds, \
               attempts = coalesce(v.attempts, o.attempts), \
               last_error = CASE WHEN v.set_aside OR v.reason IS NULL THEN v.error \
                                 ELSE o.last_error END \
          FROM verdict v \
         WHERE o.seq = ANY ($5) AND o.seq = v.seq AND o.quarantined_at IS NULL AND ",
            retention_matches!($retention),
            " ) \
     SELECT (SELECT count(*) FROM gone), ARRAY(SELECT n FROM ours), ",
            retention_matches!($retention)
        )
    };
}

/// Settles all results except held ones. $1 to $4 are as in [`SETTLE_PUBLISHED`]. For unpublished
/// rows: $5 seqs, $6 lanes, $7 epochs, $8 whether to quarantine rather than retry, $9 delays in
/// microseconds, $10 attempt counts or NULL for no change, $11 errors, $12 quarantine reasons or,
/// if not quarantined, parking markers, $13 whether the row blocks others. $14 is the published
/// ids or NULL.
///
/// Lanes are locked in lane order. A takeover updates them, so it either comes first and changes
/// the epoch, or waits for this whole transaction.
pub(in crate::postgres) const SETTLE: &str = settle!(deletes);
pub(in crate::postgres) const SETTLE_RETAINING: &str = settle!(retains);

/// The rows in $2 to $4 (seqs, lanes, epochs) whose lane relay $1 still owns. An earlier statement
/// in the transaction has locked those lanes.
macro_rules! owned_rows {
    () => {
        "unnest($2::bigint[], $3::smallint[], $4::bigint[]) AS v (seq, lane, epoch) \
          JOIN sendoff.lane l ON l.lane = v.lane AND l.epoch = v.epoch AND l.owner = $1::text"
    };
}

/// Holds rows that a fetch found blocked, if they still are. $1 relay, $2 seqs, $3 lanes, $4
/// epochs.
pub(in crate::postgres) const HOLD: &str = concat!(
    "UPDATE sendoff.outbox AS h SET held = true WHERE h.seq = ANY (ARRAY( \
        SELECT o.seq FROM ",
    owned_rows!(),
    " CROSS JOIN LATERAL (SELECT * FROM sendoff.outbox o WHERE o.seq = v.seq OFFSET 0) AS o \
         WHERE o.quarantined_at IS NULL AND ",
    is_blocked!(
        "CASE WHEN o.due_at IS NOT NULL AND o.retry_at IS NULL \
                      THEN 9223372036854775807 ELSE o.seq END"
    ),
    "))",
);

/// Holds the ready rows that follow a failed row of their key. Takes the parameters of [`HOLD`],
/// and in $5 how many ready rows to search per lane, since they are not indexed by key. Later
/// fetches detect any blocked rows beyond that, so a key that has held rows is not searched again.
/// With subscribers it holds none, since a row is fanned out only when it is fetched.
pub(in crate::postgres) const HOLD_FOLLOWERS: &str = concat!(
    "WITH failed AS MATERIALIZED ( \
        SELECT b.lane, b.key, b.seq FROM ",
    owned_rows!(),
    " CROSS JOIN LATERAL (SELECT * FROM sendoff.outbox o WHERE o.seq = v.seq OFFSET 0) AS b \
         WHERE b.key IS NOT NULL AND ",
    blocks!("b"),
    " AND (",
    has_held!("b"),
    ") IS NOT TRUE AND ",
    any_subscriber!(),
    " IS NULL), follower AS MATERIALIZED ( \
        SELECT o.seq \
          FROM (SELECT lane, min(seq) AS first FROM failed GROUP BY lane) AS l \
         CROSS JOIN LATERAL ( \
            SELECT o.seq, o.key, generate_series(l.lane::int, l.lane::int) FROM sendoff.outbox o \
             WHERE (o.lane, o.seq) > (l.lane, l.first) AND o.lane <= l.lane AND ",
    is_ready!("o"),
    // A hash probe filters the rows first, and only the few that pass are compared.
    " ORDER BY o.lane, o.seq LIMIT $5::bigint) AS o \
         WHERE (o.key NOT IN (SELECT f.key FROM failed f)) IS FALSE \
           AND EXISTS (SELECT 1 FROM failed f WHERE f.key = o.key AND f.seq < o.seq) \
     ) \
     UPDATE sendoff.outbox o SET held = true WHERE o.seq = ANY (ARRAY(SELECT seq FROM follower))",
);

/// Releases the held rows of keys whose blocker was published, and lowers the lanes' low watermarks
/// to that blocker. $1 relay, $2 blocker seqs, $3 lanes, $4 epochs, $5 keys, $6 row limit per key.
/// Returns the number of released rows.
///
/// If a key has more held rows than the limit, its lowest row becomes the new blocker: it is due
/// now, and the relay reads the others in place.
pub(in crate::postgres) const RELEASE: &str = concat!(
    "WITH freed AS MATERIALIZED ( \
        SELECT v.lane, v.key, min(v.seq) AS seq \
          FROM unnest($2::bigint[], $3::smallint[], $4::bigint[], $5::text[]) \
               AS v (seq, lane, epoch, key) \
          JOIN sendoff.lane l ON l.lane = v.lane AND l.epoch = v.epoch AND l.owner = $1::text \
         GROUP BY v.lane, v.key \
     ), k AS MATERIALIZED ( \
        SELECT f.*, ( \
            SELECT true FROM sendoff.outbox o \
             WHERE o.held AND o.lane = f.lane AND o.key >= f.key AND o.key <= f.key \
             ORDER BY o.key, o.seq OFFSET $6::bigint LIMIT 1) IS TRUE AS too_many \
          FROM freed f \
     ), stuck AS MATERIALIZED (",
    stuck_rows!("", "CASE WHEN k.too_many THEN 1 ELSE $6::bigint END"),
    "), free AS MATERIALIZED ( \
        SELECT s.seq, s.n, k.too_many FROM stuck s JOIN k USING (lane, key) \
     ), floors AS ( \
        UPDATE sendoff.lane l SET floor = p.seq \
          FROM (SELECT k.lane, min(k.seq) AS seq FROM k GROUP BY k.lane) AS p \
         WHERE l.lane = p.lane AND l.floor > p.seq \
     ), released AS ( \
        UPDATE sendoff.outbox o \
           SET held = false, \
               retry_at = CASE WHEN o.seq = ANY (ARRAY(SELECT seq FROM free WHERE too_many AND n = 1)) \
                               THEN now() ELSE o.retry_at END, \
               holds = o.holds OR o.seq = ANY (ARRAY(SELECT seq FROM free WHERE too_many)) \
         WHERE o.seq = ANY (ARRAY(SELECT seq FROM free WHERE n = 1 OR NOT too_many)) RETURNING 1 \
     ) \
     SELECT count(*) FROM released",
);

/// Promotes the lowest held row of each key ($1 lanes, $2 keys) that has no blocker left. Run it in
/// the transaction that deleted the blockers or stopped them from blocking.
pub(in crate::postgres) const PROMOTE: &str = concat!(
    "WITH k AS MATERIALIZED ( \
        SELECT lane, key FROM ( \
            SELECT DISTINCT * FROM unnest($1::smallint[], $2::text[]) OFFSET 0) AS u (lane, key) \
         WHERE ",
    has_held!("u"),
    " \
     ), lowest AS MATERIALIZED (",
    stuck_rows!("", "1"),
    ") UPDATE sendoff.outbox o SET held = false, retry_at = now(), holds = true \
      WHERE o.seq = ANY (",
    unlocked!("lowest"),
    ") AND o.held IS NOT FALSE",
);
