//! The queries that list and count messages.

use sendoff_core::store::delivery::{HandlingFilter, HandlingState};

use super::record::{self, DELIVERIES, OUTBOX, OUTCOMES};
use super::scans::{self, CUT_AT, Filter, Scan};
use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;

/// What a list takes besides its filter, as SQL.
pub(super) struct Page {
    pub(super) state: String,
    pub(super) after: String,
    pub(super) max_rows: String,
    /// A condition.
    pub(super) with_bodies: String,
}

/// Returns the page's records, each with the cursor `next`, and one more row that has only that cursor.
///
/// The cursor has a seq for each part, so a part in which few rows match does not hold up the others.
/// A scan that was cut short ends with a *stop*. The rows below it wait for a later page, since a gap may precede them.
pub(super) fn list(sql: &Sql, filter: &Filter, page: &Page) -> String {
    let Page { max_rows, with_bodies, .. } = page;
    let scans = scans::all(sql, filter);
    let found = Vec::from_iter(scans.iter().map(|scan| matches_and_stop(sql, scan, filter, page)));

    let is_within_limit = format!("c.stops = 0 AND c.place <= {max_rows}");
    let size =
        format!("CASE WHEN {with_bodies} AND {is_within_limit} THEN {} ELSE 0 END", size(sql));
    let is_listed = format!("{is_within_limit} AND c.bytes < {}", HandlingFilter::BODY_BYTES_MAX);

    let positions =
        [OUTBOX, DELIVERIES, OUTCOMES].map(|part| next_position(sql, page, part, &is_listed));
    let next = match sql.dialect {
        Dialect::Postgres | Dialect::MySql => {
            format!("concat_ws('-', {})", positions.join(",\n        "))
        }
        Dialect::Sqlite => positions.join("\n        || '-' || "),
    };

    format!(
        "WITH found AS (
    SELECT 0 AS part, 0 AS seq, 1 AS is_stop
    UNION ALL {}
), numbered AS (
    SELECT c.*, row_number() OVER w AS n, sum(c.is_stop) OVER (w ROWS UNBOUNDED PRECEDING) AS stops
      FROM found c WINDOW w AS (PARTITION BY c.part ORDER BY c.seq DESC)
), placed AS (
    SELECT c.*, row_number() OVER (ORDER BY CASE WHEN c.stops = 0 THEN 0 ELSE 1 END, c.part, c.seq DESC) AS place
      FROM numbered c WHERE c.n <= {max_rows} + 1
), sized AS (
    SELECT c.*, {size} AS size FROM placed c
), summed AS (
    SELECT c.*, sum(c.size) OVER (ORDER BY c.place ROWS UNBOUNDED PRECEDING) - c.size AS bytes FROM sized c
), continued AS (
    SELECT c.*, {next} AS next FROM summed c
)
SELECT {},
       nullif(c.next, '0-0-0') AS next
FROM continued c
  {}
WHERE c.part = 0 OR ({is_listed})
ORDER BY c.place
",
        found.join("\n    UNION ALL "),
        record::select(&record::records(sql, with_bodies)),
        record::joins(sql),
    )
}

/// A part that the page did not reach keeps its position, because messages may yet move into it from an earlier part.
fn next_position(sql: &Sql, page: &Page, part: u8, is_listed: &str) -> String {
    // For `max`, MariaDB would read the whole window again at each row.
    let max_of_unlisted = |condition: &str, value: &str| {
        let value = format!("CASE WHEN {condition} AND NOT ({is_listed}) THEN {value} ELSE 0 END");
        format!("first_value({value}) OVER (ORDER BY {value} DESC)")
    };

    let after_page = max_of_unlisted(
        &format!("c.part = {part}"),
        &format!("c.seq + 1{}", offset(sql, part, '+')),
    );
    if part == OUTBOX {
        return after_page;
    }

    let was_full_before = max_of_unlisted(&format!("c.part < {part} AND c.stops = 0"), "1");
    format!(
        "CASE WHEN {was_full_before} = 1 THEN {} ELSE {after_page} END",
        stored_position(sql, &page.after, part)
    )
}

fn matches_and_stop(sql: &Sql, scan: &Scan, filter: &Filter, page: &Page) -> String {
    let Page { state, after, .. } = page;
    let states = Vec::from_iter(scan.states.iter().map(|state| format!("'{state}'"))).join(", ");
    let is_wanted = if scan.serves_all {
        format!("({state} IS NULL OR {state} IN ({states}))")
    } else {
        format!("{state} IN ({states})")
    };
    let rows = scan.query(sql, filter, &is_wanted, state, &position(sql, after, scan.part));

    // PostgreSQL keeps a subquery's order, and without a sort it stops reading once it has enough matches.
    let order = if sql.dialect == Dialect::Postgres { "" } else { "ORDER BY s.seq DESC" };
    format!(
        "SELECT {}, s.seq, CASE WHEN s.n = {CUT_AT} THEN 1 ELSE 0 END FROM (SELECT s.seq, s.n FROM (SELECT s.*, row_number() OVER ({order}) AS n FROM (
        {rows}
    ) s) s WHERE s.is_match = 1 OR s.n = {CUT_AT} {order} LIMIT {}) s",
        scan.part,
        HandlingFilter::LIMIT_MAX + 1,
    )
}

/// On PostgreSQL, a test's drain gives outcomes negative seqs, down to -2^53. A cursor has no negative numbers.
fn offset(sql: &Sql, part: u8, sign: char) -> String {
    match (sql.dialect, part) {
        (Dialect::Postgres, OUTCOMES) => format!(" {sign} 10000000000000000"),
        _ => String::new(),
    }
}

/// The seq below which a part continues.
fn position(sql: &Sql, after: &str, part: u8) -> String {
    stored_position(sql, after, part) + &offset(sql, part, '-')
}

fn stored_position(sql: &Sql, after: &str, part: u8) -> String {
    let stored = match sql.dialect {
        Dialect::Postgres => format!("split_part({after}, '-', {part})::bigint"),
        Dialect::MySql => {
            format!(
                "CAST(substring_index(substring_index({after}, '-', {part}), '-', -1) AS SIGNED)"
            )
        }
        Dialect::Sqlite => {
            format!("json_extract('[' || replace({after}, '-', ',') || ']', '$[{}]')", part - 1)
        }
    };
    format!("coalesce({stored}, {})", HandlingFilter::FIRST_POSITION)
}

/// The size of the headers and body of the row `c`.
fn size(sql: &Sql) -> String {
    let of_message = match sql.dialect {
        Dialect::Postgres => "octet_length(o.headers::text) + octet_length(o.body)",
        Dialect::MySql => "o.size",
        Dialect::Sqlite => "length(CAST(o.headers AS BLOB)) + length(CAST(o.body AS BLOB))",
    };
    format!(
        "coalesce(CASE c.part WHEN {OUTBOX} THEN (SELECT {of_message} FROM sendoff_outbox o WHERE o.seq = c.seq)
        WHEN {DELIVERIES} THEN (SELECT d.size FROM sendoff_outbox_delivery d WHERE d.seq = c.seq) END, 0)"
    )
}

/// Returns each state, its count, and 1 if a scan for it was cut short.
pub(super) fn count(sql: &Sql, filter: &Filter) -> String {
    let scans = scans::all(sql, filter);
    let everything = i64::MAX.to_string();

    let mut counts = Vec::new();
    for state in HandlingState::listed() {
        for scan in scans.iter().filter(|scan| scan.states.contains(&state)) {
            counts.push(format!(
                "SELECT '{state}' AS state, coalesce(sum(s.is_match), 0) AS messages, count(*) AS searched FROM (
        {}
    ) s",
                scan.query(sql, filter, "", &format!("'{state}'"), &everything)
            ));
        }
    }

    format!(
        "SELECT c.state, {} AS messages, CASE WHEN max(c.searched) = {CUT_AT} THEN 1 ELSE 0 END AS is_capped FROM (
    {}
) c GROUP BY c.state ORDER BY {}
",
        sql.to_integer("sum(c.messages)"),
        counts.join("\n    UNION ALL "),
        record::rank("c.state"),
    )
}
