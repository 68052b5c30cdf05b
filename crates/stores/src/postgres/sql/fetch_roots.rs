//! SQL for fetching each root separately. A root is the part of a topic before its first dot.

/// When row `o` is due, or `-infinity` if it is ready. Never null, so that queries use a range that
/// only the roots index can serve.
macro_rules! due {
    () => {
        "coalesce(o.retry_at, o.due_at, '-infinity'::timestamptz)"
    };
}

/// The roots index's predicate.
macro_rules! roots_predicate {
    () => {
        "o.quarantined_at IS NULL AND NOT o.held"
    };
}

/// Whether the roots index exists.
pub(in crate::postgres) const HAS_ROOTS_INDEX: &str =
    "SELECT to_regclass('sendoff.outbox_roots') IS NOT NULL";

/// The definition of the roots index.
macro_rules! roots_index {
    () => {
        "CREATE INDEX IF NOT EXISTS outbox_roots ON sendoff.outbox \
            (split_part(topic, '.', 1), coalesce(retry_at, due_at, '-infinity'::timestamptz), seq) \
            WHERE quarantined_at IS NULL AND NOT held"
    };
}

/// Creates the roots index, through the owner's function if there is one. It is not in the
/// migrations, so that outboxes without per-root fetches do not pay to maintain it.
pub(in crate::postgres) const ROOTS_INDEX: &str = concat!(
    "DO $$ BEGIN \
        IF EXISTS (SELECT 1 FROM pg_catalog.pg_proc p \
                    WHERE p.pronamespace = to_regnamespace('sendoff') AND p.proname = 'index_roots') THEN \
            PERFORM sendoff.index_roots(); \
        ELSE \
            SET LOCAL lock_timeout = '200ms'; ",
    roots_index!(),
    "; END IF; END $$"
);

/// A function that creates the index for the host role, which lacks the privilege.
pub(in crate::postgres) const ROOTS_INDEXER: &str = concat!(
    "\
CREATE OR REPLACE FUNCTION sendoff.index_roots() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms'
    AS $$ BEGIN ",
    roots_index!(),
    "; END $$;
REVOKE ALL ON FUNCTION sendoff.index_roots() FROM PUBLIC;
"
);

/// The first rows of root `r.root` within `$range`. Each has its position (`n`), its creation time,
/// the time it joins its key's order if it is due for the first time, and whether it exceeds the
/// root's share.
///
/// Rows of other lanes are skipped. The scan stops at $9 rows, and the last one also ends the
/// share.
macro_rules! first_rows {
    ($waiting:literal, $range:expr) => {
        concat!(
            "SELECT r.root, ",
            $waiting,
            " AS waiting, p.seq, p.n, p.made_at, p.has_key, p.joins_at, \
                    p.place = $9::bigint OR p.n > $6::bigint \
                    OR (p.n > 1 AND p.bytes > $7::bigint) AS over \
               FROM roots r CROSS JOIN LATERAL ( \
                 SELECT q.*, row_number() OVER w AS n, sum(q.weight) OVER w AS bytes FROM ( \
                    SELECT * FROM ( \
                       SELECT t.*, row_number() OVER (ORDER BY t.at, t.seq) AS place FROM ( \
                          SELECT o.seq, ",
            due!(),
            " AS at, o.lane, o.created_at AS made_at, \
                                 o.key IS NOT NULL AS has_key, \
                                 CASE WHEN o.retry_at IS NULL \
                                      THEN greatest(o.due_at, o.created_at) END AS joins_at, \
                                 octet_length(o.body) + pg_column_size(o.headers) AS weight \
                            FROM sendoff.outbox o \
                           WHERE split_part(o.topic, '.', 1) = r.root AND ",
            roots_predicate!(),
            " AND ",
            $range,
            " ORDER BY ",
            due!(),
            ", o.seq LIMIT $9::bigint) AS t) AS a \
                     WHERE a.lane = ANY ($1::smallint[]) OR a.place = $9::bigint \
                     ORDER BY a.at, a.seq LIMIT $6::bigint + 1) AS q \
                 WINDOW w AS (ORDER BY q.at, q.seq ROWS UNBOUNDED PRECEDING)) AS p \
              WHERE r.root IS NOT NULL"
        )
    };
}

/// The roots, found by seeking from one to the next.
macro_rules! roots {
    () => {
        concat!(
            "WITH RECURSIVE roots AS ( \
                SELECT (SELECT split_part(o.topic, '.', 1) FROM sendoff.outbox o WHERE ",
            roots_predicate!(),
            " ORDER BY split_part(o.topic, '.', 1) LIMIT 1) AS root \
                UNION ALL \
                SELECT (SELECT split_part(o.topic, '.', 1) FROM sendoff.outbox o \
                         WHERE split_part(o.topic, '.', 1) > r.root AND ",
            roots_predicate!(),
            " ORDER BY split_part(o.topic, '.', 1) LIMIT 1) \
                  FROM roots r WHERE r.root IS NOT NULL \
             )"
        )
    };
}

/// Compares due time and seq as a row value, which only the roots index can serve. With a condition
/// on seq alone, a plan made after vacuuming a nearly empty outbox would use the primary key, and
/// read and sort every row.
macro_rules! first_ready_rows {
    () => {
        first_rows!(
            "false",
            concat!(
                "$8::boolean AND (",
                due!(),
                ", o.seq) > ('-infinity'::timestamptz, (SELECT min(a) FROM unnest($2::bigint[]) AS a)) AND ",
                due!(),
                " <= '-infinity'"
            )
        )
    };
}

/// Two headers as in [`super::FETCH_GLOBAL`]. Omitted rows keep the low watermarks from advancing.
macro_rules! headers {
    ($next_due:expr) => {
        concat!(
            header_row!(),
            "(-2)::smallint, \
             CASE WHEN EXISTS (SELECT 1 FROM found f WHERE f.over) \
                    OR (SELECT count(*) FROM chosen) >= $4::bigint THEN 3 ELSE 0 END::bigint, ",
            $next_due,
            ", ",
            header_nulls!("false"),
        )
    };
}

/// Fetches the first ready rows of each root. Takes the parameters of [`FETCH_ROOTS`] except the
/// last. Most fetches need no more, and a statement half the size starts in half the time.
pub(in crate::postgres) const FETCH_ROOTS_READY: &str = concat!(
    roots!(),
    ", found AS MATERIALIZED ( ",
    first_ready_rows!(),
    " ), chosen AS MATERIALIZED ( \
        SELECT f.seq, f.n FROM found f \
         WHERE NOT f.over AND f.seq NOT IN (SELECT k FROM unnest($3::bigint[]) AS k) \
         ORDER BY f.n, f.seq LIMIT $4::bigint \
     ) ",
    headers!("NULL::bigint"),
    " UNION ALL SELECT ",
    row_columns!("r.waiting"),
    chosen_rows!("c.n, c.seq"),
);

/// Fetches the first rows of each root. $1 lanes, $2 their positions, $3 known seqs, $4 row limit,
/// $5 byte limit, $6 rows and $7 bytes per root, $8 whether to read ready rows, $9 scan limit per
/// root, $10 whether to read waiting rows.
///
/// Ready rows come first. A row that becomes due is ordered after rows sent before then, and a retry
/// after lower seqs. Neither is returned while any of those in its root are omitted.
pub(in crate::postgres) const FETCH_ROOTS: &str = concat!(
    roots!(),
    ", found AS MATERIALIZED ( ",
    first_ready_rows!(),
    " UNION ALL ",
    first_rows!(
        "true",
        concat!("$10::boolean AND ", due!(), " > '-infinity' AND ", due!(), " <= now()")
    ),
    " ), behind AS MATERIALIZED ( \
        SELECT f.root, min(f.made_at) AS made_at, min(f.seq) AS seq FROM found f \
         WHERE f.over AND NOT f.waiting GROUP BY f.root \
     ), chosen AS MATERIALIZED ( \
        SELECT f.seq, f.n FROM found f \
         WHERE NOT f.over AND f.seq NOT IN (SELECT k FROM unnest($3::bigint[]) AS k) \
           AND NOT EXISTS (SELECT 1 FROM behind b WHERE b.root = f.root AND f.waiting AND f.has_key \
                              AND (b.seq < f.seq OR b.made_at <= f.joins_at)) \
         ORDER BY f.waiting, f.n, f.seq LIMIT $4::bigint \
     ) ",
    headers!(next_due!("$3")),
    " UNION ALL SELECT ",
    row_columns!("r.waiting"),
    chosen_rows!("c.waiting NULLS FIRST, c.n, c.seq"),
);
