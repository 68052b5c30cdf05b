//! SQL for fetches.

/// The last allocated seq. Run it before the fetch whose snapshot it is compared with.
pub(in crate::postgres) const LAST_SEQ: &str = "SELECT CASE WHEN is_called THEN last_value ELSE last_value - 1 END FROM sendoff.outbox_seq_seq";

/// The virtual xid and, if it has one, the 64-bit xid of each transaction that has locked both the
/// outbox and its sequence for writing. `pg_dump` may lock the sequence alone.
pub(in crate::postgres) const OPEN_SENDERS: &str = "SELECT l.virtualtransaction, \
            min(s.xmax8 + ((l.transactionid::text::bigint - s.xmax8 + 2147483648) & 4294967295) - 2147483648) \
       FROM pg_catalog.pg_locks l, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS xmax8 OFFSET 0) s \
      WHERE l.granted AND (l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' \
         OR l.mode = 'RowExclusiveLock' \
        AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())) \
      GROUP BY l.virtualtransaction \
     HAVING bool_or(l.relation = (SELECT to_regclass('sendoff.outbox'))) \
        AND bool_or(l.relation = (SELECT to_regclass('sendoff.outbox_seq_seq')))";

/// The xids among $1 that have not ended.
pub(in crate::postgres) const STILL_OPEN: &str = "SELECT x FROM unnest($1::bigint[]) AS x \
      WHERE NOT pg_visible_in_snapshot(x::text::xid8, pg_current_snapshot())";

/// The columns of a fetch result, as `fetch.rs` reads them. `mark` is null except in headers and, in
/// results that mix ready and waiting rows, in the waiting ones.
///
/// States: -1 header, 0 message, 1 blocked, 2 over the byte limit (no body).
macro_rules! row_columns {
    () => {
        row_columns!("NULL::bigint")
    };
    ($mark:literal) => {
        concat!(
            "CASE WHEN NOT r.fits THEN 2 WHEN r.blocked THEN 1 ELSE 0 END::smallint, r.seq, ",
            $mark,
            ", r.lane, r.attempts, r.blocker, r.key, r.id, r.source, r.topic, \
         CASE WHEN r.fits AND NOT r.blocked THEN r.headers END, \
         CASE WHEN r.fits AND NOT r.blocked THEN r.body END, r.due_at, r.since"
        )
    };
}

/// Yields 1 if a row has no lane yet.
macro_rules! any_unassigned {
    () => {
        "(SELECT 1 FROM sendoff.outbox o WHERE o.lane < 0 ORDER BY o.seq LIMIT 1)"
    };
}

/// The first lane that has a waiting row. Earlier lanes need no search, and most outboxes have no such row at all.
///
/// Under an old snapshot this reads the dead entries of those lanes, so a statement should run it only once.
macro_rules! first_waiting_lane {
    () => {
        concat!(
            "(SELECT o.lane FROM sendoff.outbox o WHERE ",
            is_waiting!("o"),
            " ORDER BY o.lane, coalesce(o.retry_at, o.due_at) LIMIT 1)"
        )
    };
}

/// Whether any row follows the earliest of the positions $2. If none does, no lane needs a search.
macro_rules! any_new_row {
    () => {
        "(SELECT true FROM sendoff.outbox o \
           WHERE o.seq > (SELECT min(after) FROM unnest($2::bigint[]) AS after) ORDER BY o.seq LIMIT 1)"
    };
}

/// Yields 0 if there is a subscriber.
macro_rules! any_subscriber {
    () => {
        "(SELECT 0 FROM sendoff.outbox_subscriber s ORDER BY s.name LIMIT 1)"
    };
}

pub(in crate::postgres) const ASSIGN_LANES: &str = "SELECT sendoff.lanes_assign(5000)";

/// After a restore, this lets commands find the rows.
pub(in crate::postgres) const ASSIGN_ALL_LANES: &str = "DO $$ BEGIN \
    IF current_setting('transaction_read_only') = 'off' THEN PERFORM sendoff.lanes_assign(NULL); END IF; \
    EXCEPTION WHEN insufficient_privilege THEN NULL; END $$";

/// `$commit` is whether `since` is a commit time. The header's own `since` is the current time, and
/// its `attempts` is `any_unassigned`, or else `any_subscriber`.
macro_rules! header_nulls {
    ($commit:expr) => {
        concat!(
            "NULL::smallint, coalesce(",
            any_unassigned!(),
            ", ",
            any_subscriber!(),
            "), ",
            $commit,
            ", NULL::text, NULL::text, NULL::text, \
         NULL::text, NULL::jsonb, NULL::bytea, NULL::timestamptz, clock_timestamp()"
        )
    };
}

/// Whether the server tracks commit times. Evaluated once per fetch.
macro_rules! tracks_commit_times {
    () => {
        "current_setting('track_commit_timestamp') = 'on'"
    };
}

/// When ready row `o` became available: its commit time if known, else its creation time.
macro_rules! since {
    () => {
        concat!(
            "CASE WHEN (SELECT ",
            tracks_commit_times!(),
            ") THEN coalesce(pg_xact_commit_timestamp(o.xmin), o.created_at) ELSE o.created_at END"
        )
    };
}

/// Whether row `o` has at most `$bytes` bytes. Does not read the body.
macro_rules! is_small {
    ($bytes:literal) => {
        concat!("octet_length(o.body) + pg_column_size(o.headers) <= ", $bytes, "::bigint")
    };
}

/// The FROM clause shared by both ready-row fetches. Yields rows lane by lane.
///
/// Checking whether a row is blocked costs two index probes, nearly as much as reading it. So each
/// lane is first checked for any blocker or held row: a few failed keys slow only their own lanes,
/// and with none the cost is two probes of an empty index. The lane check avoids EXISTS, which the
/// planner may answer by reading all held rows.
macro_rules! ready_rows {
    ($weight:expr) => {
        concat!(
            "FROM ( \
                SELECT u.lane, u.after, \
                       EXISTS (SELECT 1 FROM sendoff.outbox b WHERE ",
            blocks!("b"),
            ") AND (SELECT true FROM sendoff.outbox b WHERE b.lane = u.lane AND ",
            blocks!("b"),
            " LIMIT 1) IS TRUE AS blocks, \
                       EXISTS (SELECT 1 FROM sendoff.outbox b WHERE b.held) AND ( \
                          SELECT true FROM sendoff.outbox b WHERE b.lane = u.lane AND b.held LIMIT 1) \
                       IS TRUE AS holds \
                  FROM unnest($1::smallint[], $2::bigint[]) AS u (lane, after) WHERE ",
            any_new_row!(),
            " OFFSET 0) AS l \
             CROSS JOIN LATERAL ( \
                SELECT o.seq, o.lane, o.attempts, false AS blocker, o.key, o.id, o.source, o.topic, \
                       o.headers, o.body, o.due_at, \
                       ",
            since!(),
            " AS since, ",
            $weight,
            is_blocked!("o.seq", "l.blocks", "l.holds"),
            " AS blocked, generate_series(l.lane::int, l.lane::int) \
                  FROM sendoff.outbox o \
                 WHERE (o.lane, o.seq) > (l.lane, l.after) AND o.lane <= l.lane AND ",
            is_ready!("o"),
            " AND o.seq NOT IN (SELECT k FROM unnest($3::bigint[]) AS k) \
                 ORDER BY o.lane, o.seq LIMIT $5::bigint) AS p \
             LIMIT $4::bigint"
        )
    };
}

macro_rules! header_row {
    () => {
        concat!(
            "SELECT (-1)::smallint, NULL::bigint, NULL::bigint, ",
            header_nulls!(tracks_commit_times!()),
            " UNION ALL SELECT "
        )
    };
}

macro_rules! header_and_columns {
    () => {
        concat!(header_row!(), row_columns!())
    };
}

/// Microseconds until the next waiting row in lanes $1 is due, ignoring those in `$known`.
/// `$filter` is a condition on the lanes `l`.
macro_rules! next_due {
    ($known:literal) => {
        next_due!($known, "true")
    };
    ($known:literal, $filter:literal) => {
        concat!(
            "(extract(epoch FROM (SELECT min(t.at) \
               FROM unnest($1::smallint[]) AS l (lane) \
              CROSS JOIN LATERAL ( \
                SELECT coalesce(o.retry_at, o.due_at) AS at FROM sendoff.outbox o \
                 WHERE o.lane = l.lane AND coalesce(o.retry_at, o.due_at) > now() \
                   AND coalesce(o.retry_at, o.due_at) < 'infinity' AND ",
            is_waiting!("o"),
            " AND o.seq NOT IN (SELECT k FROM unnest(",
            $known,
            "::bigint[]) AS k) \
                 ORDER BY coalesce(o.retry_at, o.due_at), o.seq LIMIT 1) AS t WHERE ",
            $filter,
            ") - now()) * 1000000)::bigint"
        )
    };
}

/// Opens two subqueries that weigh the rows `p` and mark those that fit in `$bytes`. The caller
/// continues with `FROM` and defines the window `w`.
macro_rules! weighed_rows {
    ($bytes:literal) => {
        concat!(
            " FROM (SELECT c.*, sum(c.weight) OVER w <= ",
            $bytes,
            "::bigint OR sum(c.weight) OVER w = c.weight AS fits, \
                    sum(c.weight) OVER w - c.weight <= ",
            $bytes,
            " OR count(*) FILTER (WHERE c.weight > 0) OVER w <= 2 AS near \
              FROM (SELECT p.*, CASE WHEN p.blocked THEN 0 \
                    ELSE octet_length(p.body) + pg_column_size(p.headers) END AS weight "
        )
    };
}

/// Fetches ready rows without a running total, assuming, as is usual, that none exceeds an even
/// share of the bytes. Takes the parameters of [`FETCH_READY`], except that $6 is the share. A
/// larger row is returned without its body in state 2, and the caller must use [`FETCH_READY`].
pub(in crate::postgres) const FETCH_READY_SMALL: &str = concat!(
    header_and_columns!(),
    " FROM (SELECT p.*, p.small OR p.blocked AS fits ",
    ready_rows!(concat!(is_small!("$6"), " AS small, ")),
    ") AS r",
);

/// Whether a relay has work, and whether any row is held. $1 lanes, $2 their positions, $3 how many
/// microseconds ahead a waiting row counts, $4 whether to look for held rows.
///
/// Each ORDER BY selects the matching partial index. With an equality on the lane, the planner may
/// scan the primary key for ready rows instead.
///
/// The lanes are searched one by one only if the outbox has a new row, or a waiting one.
pub(in crate::postgres) const ANY_WORK: &str = concat!(
    "SELECT EXISTS (",
    any_unassigned!(),
    " UNION ALL SELECT 1 FROM sendoff.pause \
     UNION ALL SELECT 1 FROM sendoff.action_request r WHERE r.expires_at > now() \
     UNION ALL SELECT 1 FROM sendoff.outbox_seq_seq s \
      WHERE s.last_value - (NOT s.is_called)::integer < ANY ($2::bigint[]) \
     UNION ALL (SELECT 1 FROM sendoff.outbox o WHERE o.parked IS NOT NULL ORDER BY o.parked LIMIT 1) \
     UNION ALL SELECT 1 FROM unnest($1::smallint[], $2::bigint[]) AS l (lane, after) \
      CROSS JOIN LATERAL ( \
        SELECT 1 FROM sendoff.outbox o \
         WHERE (o.lane, o.seq) > (l.lane, l.after) AND o.lane <= l.lane AND ",
    is_ready!("o"),
    " ORDER BY o.lane, o.seq LIMIT 1) AS w \
      WHERE ",
    any_new_row!(),
    " UNION ALL SELECT 1 FROM unnest($1) AS l (lane) \
      CROSS JOIN LATERAL ( \
        SELECT 1 FROM sendoff.outbox o WHERE o.lane = l.lane \
           AND coalesce(o.retry_at, o.due_at) <= now() + $3::bigint * interval '1 microsecond' AND ",
    is_waiting!("o"),
    " ORDER BY coalesce(o.retry_at, o.due_at) LIMIT 1) AS w \
      WHERE l.lane >= ",
    first_waiting_lane!(),
    "), \
     $4::boolean AND (SELECT true FROM sendoff.outbox o WHERE o.held ORDER BY o.lane, o.key LIMIT 1) IS NOT NULL",
);

/// Whether a quick fetch returns the content of row `o`.
macro_rules! is_wanted {
    () => {
        concat!(is_ready!("o"), " AND o.lane = ANY ($5::smallint[])")
    };
}

/// The quick fetch: the next rows by seq, in any state. $1 after this seq, $2 known seqs, $3 row
/// limit, $4 byte limit per row, $5 lanes.
///
/// On a nearly empty outbox it finds everything at less than half the cost of [`FETCH_READY_SMALL`],
/// which seeks in every lane. A statement's startup and teardown cost grows with its size, so there
/// is no header either. The usual fetch columns are followed by the server's time, whether
/// `since` is a commit time, and `any_subscriber`. State 3 means not ready, or not in these lanes.
pub(in crate::postgres) const FETCH_QUICK: &str = concat!(
    "SELECT CASE WHEN NOT (",
    is_wanted!(),
    ") THEN 3 WHEN ",
    // With so few rows, check each directly instead of probing the whole index first.
    is_blocked!("o.seq", "true", "true"),
    " THEN 1 WHEN ",
    is_small!("$4"),
    " THEN 0 ELSE 2 END::smallint, o.seq, NULL, o.lane, o.attempts, false, o.key, o.id, o.source, o.topic, \
     CASE WHEN ",
    is_wanted!(),
    " AND ",
    is_small!("$4"),
    " THEN o.headers END, CASE WHEN ",
    is_wanted!(),
    " AND ",
    is_small!("$4"),
    " THEN o.body END, o.due_at, ",
    since!(),
    ", clock_timestamp(), ",
    tracks_commit_times!(),
    ", ",
    any_subscriber!(),
    " FROM sendoff.outbox o \
      WHERE o.seq > $1::bigint AND o.seq <> ALL ($2::bigint[]) \
      ORDER BY o.seq LIMIT $3::bigint",
);

/// Fetches ready rows. $1 lanes, $2 their positions, $3 known seqs, $4 row limit, $5 rows per lane
/// (both include one extra row, to detect truncation), $6 byte limit.
///
/// Each lane seeks to its `after` in the ready index and stops at its limit. The window sums sizes
/// in that order without detoasting, and a body is read only if its row fits. The first row over
/// the byte limit is returned without its body, to signal that there is more.
pub(in crate::postgres) const FETCH_READY: &str = concat!(
    header_and_columns!(),
    weighed_rows!("$6"),
    ready_rows!(""),
    ") AS c \
        WINDOW w AS (ROWS UNBOUNDED PRECEDING)) AS r \
     WHERE r.near",
);

/// Fetches waiting rows that are due. $1 lanes, $2 known seqs, $3 row limit, $4 rows per lane, $5
/// byte limit.
///
/// Rows are ordered by due time across lanes, but reading $3 rows from every lane would cost many
/// times more. So only $4 are read per lane. If a lane has more, the result ends before its first
/// unread row, which keeps the order correct.
///
/// The header has the number of rows omitted (`seq`) and the microseconds until the next row is due
/// (`mark`).
pub(in crate::postgres) const FETCH_WAITING: &str = concat!(
    "WITH first_waiting AS MATERIALIZED ",
    first_waiting_lane!(),
    ", found AS MATERIALIZED ( \
        SELECT f.seq, f.at, f.n \
          FROM unnest($1::smallint[]) AS l (lane) \
         CROSS JOIN LATERAL ( \
            SELECT d.seq, d.at, row_number() OVER () AS n FROM ( \
                SELECT o.seq, coalesce(o.retry_at, o.due_at) AS at \
                  FROM sendoff.outbox o \
                 WHERE o.lane = l.lane AND coalesce(o.retry_at, o.due_at) <= now() AND ",
    is_waiting!("o"),
    " AND o.seq NOT IN (SELECT k FROM unnest($2::bigint[]) AS k) \
                 ORDER BY coalesce(o.retry_at, o.due_at), o.seq LIMIT $4::bigint + 1) AS d) AS f \
         WHERE l.lane >= (SELECT lane FROM first_waiting) \
     ), chosen AS MATERIALIZED ( \
        SELECT f.seq, f.at FROM found f \
         WHERE ((f.at, f.seq) < (SELECT m.at, m.seq FROM found m WHERE m.n > $4::bigint \
                                  ORDER BY m.at, m.seq LIMIT 1)) IS NOT FALSE \
         ORDER BY f.at, f.seq LIMIT $3::bigint \
     ) \
     SELECT (-1)::smallint, (SELECT count(*) FROM found) - (SELECT count(*) FROM chosen), ",
    next_due!("$2", "l.lane >= (SELECT lane FROM first_waiting)"),
    ", ",
    header_nulls!("false"),
    " UNION ALL SELECT ",
    row_columns!(),
    weighed_rows!("$5"),
    "FROM chosen h \
             CROSS JOIN LATERAL ( \
                SELECT o.seq, h.at, o.lane, o.attempts, o.retry_at IS NOT NULL AND o.holds AS blocker, o.key, \
                       greatest(o.due_at, o.created_at) AS since, o.id, o.source, o.topic, o.headers, o.body, o.due_at, ",
    // A row that is due for the first time joins the end of its key's order. A retrying row keeps
    // the position it got when it was sent.
    is_blocked!("CASE WHEN o.retry_at IS NULL THEN 9223372036854775807 ELSE o.seq END"),
    " AS blocked \
                  FROM sendoff.outbox o WHERE o.seq = h.seq OFFSET 0) AS p) AS c \
        WINDOW w AS (ORDER BY c.at, c.seq ROWS UNBOUNDED PRECEDING)) AS r \
     WHERE r.near",
);

/// The next rows of key `k` that match an index's predicate. Only an index on lane, key and seq can
/// supply this order; see `is_ready`.
macro_rules! next_of_key {
    ($predicate:expr) => {
        concat!(
            "(SELECT o.seq, o.lane, o.attempts, false AS blocker, o.key, \
                     greatest(o.due_at, o.created_at) AS since, o.id, o.source, o.topic, o.headers, \
                     o.body, o.due_at, ",
            blocks!("o"),
            " AS blocked, \
                     generate_series(k.lane::int, k.lane::int) \
                FROM sendoff.outbox o \
               WHERE o.lane = k.lane AND (o.key, o.seq) > (k.key, k.after) AND o.key <= k.key AND ",
            $predicate,
            " ORDER BY o.key, o.seq LIMIT k.rows)"
        )
    };
}

/// Fetches held rows and blockers. $1 lanes, $2 keys, $3 their positions, $4 their row limits, $5
/// byte limit, applied as in [`FETCH_READY`].
pub(in crate::postgres) const FETCH_HELD: &str = concat!(
    "SELECT (-1)::smallint, NULL::bigint, NULL::bigint, ",
    header_nulls!("false"),
    " UNION ALL SELECT ",
    row_columns!(),
    weighed_rows!("$5"),
    "FROM unnest($1::smallint[], $2::text[], $3::bigint[], $4::bigint[]) \
                   AS k (lane, key, after, rows) \
             CROSS JOIN LATERAL (",
    next_of_key!("o.held"),
    " UNION ALL ",
    next_of_key!(concat!(blocks!("o"), " AND o.held IS NOT TRUE")),
    " ORDER BY seq LIMIT k.rows) AS p) AS c \
        WINDOW w AS (ROWS UNBOUNDED PRECEDING)) AS r \
     WHERE r.near",
);
