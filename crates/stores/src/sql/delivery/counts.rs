//! Counts deliveries by state, queue and reason.

use std::collections::BTreeMap;

use sendoff_core::Result;
use sendoff_core::store::delivery::{DeliveryCount, DeliveryState};

use super::read::{IS_WAITING, duration, first_in_line, is_time, number, text};
use super::statement::Sql;
use super::{Deliveries, Purpose};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

const GROUP: &str = "state, queue, quarantine_reason";

/// The states of a delivery that holds up the rest of its line.
const HOLDING: [DeliveryState; 3] =
    [DeliveryState::Retrying, DeliveryState::Parked, DeliveryState::Quarantined];

impl Deliveries {
    pub(super) async fn read_counts(&self, count_max: u32) -> Result<Vec<DeliveryCount>> {
        // Pairing held deliveries with their holders takes a search for each row, so it starts from the smaller side.
        let mut answer =
            self.query(Purpose::Inspect, |sql| has_fewer_waiting(sql, count_max)).await?;
        let starts_from_waiting = answer.first_mut().is_some_and(|row| number::<i64>(row) == 1);

        self.query(Purpose::Inspect, |sql| counts(sql, count_max, starts_from_waiting))
            .await
            .map(to_counts)
    }
}

fn in_state(sql: &Sql, state: DeliveryState) -> String {
    sql.in_order("state", &format!("'{}'", state.as_str()), "0", "")
}

/// Returns 1 if fewer deliveries wait than are in some holding state. The waiting ones are then below `count_max` too.
fn has_fewer_waiting(sql: &Sql, count_max: u32) -> String {
    let limit = sql.count(count_max);
    let count = |state| {
        format!(
            "(SELECT count(*) FROM (SELECT 1 AS one FROM {} LIMIT {limit}) c)",
            in_state(sql, state)
        )
    };

    format!(
        "SELECT CASE WHEN holding = 0 THEN 0 WHEN {} < holding THEN 1 END FROM (SELECT {}({}) AS holding {}) h",
        count(DeliveryState::Waiting),
        sql.greatest(),
        HOLDING.map(count).join(", "),
        sql.fence(),
    )
}

/// Whether the handler asked for the latest retry. Invalid JSON must not fail the statement.
fn was_requested(sql: &Sql) -> String {
    match sql.dialect {
        Dialect::MySql => {
            let json = "CONVERT(failures USING utf8mb4)";
            format!(
                "CASE WHEN json_valid({json}) THEN CAST(json_extract({json}, '$[0].asked') AS BINARY) END = 'true'"
            )
        }
        Dialect::Sqlite => {
            "CASE WHEN json_valid(failures) THEN json_type(failures, '$[0].asked') END = 'true'"
                .to_owned()
        }
        // PostgreSQL 15 cannot test text for being JSON. Neither pattern can match inside a string,
        // whose quotes are escaped.
        Dialect::Postgres => {
            let next_entry = sql.text(r#"\}\s*,\s*\{\s*"\w"#);
            let asked = sql.text(r#""asked"\s*:\s*true"#);
            format!(
                "CASE WHEN strpos(failures, '\"asked\"') > 0 THEN (regexp_split_to_array(failures, {next_entry}))[1] ~ {asked} END"
            )
        }
    }
}

/// One statement, so that a delivery cannot pass between two counts.
fn counts(sql: &Sql, count_max: u32, starts_from_waiting: bool) -> String {
    let limit = sql.count(count_max);
    let now = sql.now();
    let was_requested = was_requested(sql);
    let is_time = is_time("sent_at");
    let count = |kind: &str, rows: &str| {
        format!(
            "SELECT {GROUP}, '{kind}', count(*), {now} - min(CASE WHEN {is_time} THEN sent_at END), min(seq) FROM (
                SELECT {GROUP}, seq,
                       CASE WHEN state = 'retrying' AND (attempts = 0 AND coalesce(inherited_failures, 0) = 0 OR {was_requested})
                              OR state = 'waiting' AND run_at > {now}
                            THEN run_at ELSE coalesce(inherited_since, sent_at) END AS sent_at
                  FROM {rows} LIMIT {limit}
             ) c GROUP BY {GROUP}"
        )
    };
    // A holder's failures are left out, so its age counts even if its handler asked for the latest retry.
    let count_held = |holders: String| {
        let rows = format!(
            "(SELECT h.state, h.queue, h.quarantine_reason, h.seq, h.sent_at, h.run_at, h.attempts,
                     h.inherited_failures, h.inherited_since, '[]' AS failures FROM {holders} LIMIT {limit}) holders"
        );
        count("behind", &rows)
    };

    let ready = format!("{} WHERE ready_at IS NOT NULL", sql.deliveries("f", "ready"));
    let mut parts = vec![count("ready", &ready)];
    parts.extend(DeliveryState::ALL.iter().map(|state| count("all", &in_state(sql, *state))));

    if starts_from_waiting {
        parts.push(count_held(holders_of_waiting(sql, &limit)));
    } else {
        parts.extend(HOLDING.map(|state| count_held(holders_in(sql, state, &limit))));
    }
    parts.join(" UNION ALL ")
}

/// The text after `FROM` that has the holder `h` of each held delivery.
fn holders_of_waiting(sql: &Sql, limit: &str) -> String {
    format!(
        "(SELECT {} AS seq FROM (SELECT line, ready_at FROM {} LIMIT {limit}) d WHERE d.ready_at IS NULL {}) w {}",
        first_in_line(sql, "seq"),
        in_state(sql, DeliveryState::Waiting),
        sql.fence(),
        sql.join(
            &sql.deliveries("h", "seq"),
            "h",
            "h.seq = w.seq AND coalesce(h.state, '') <> 'waiting'"
        ),
    )
}

/// The same for the holders in one state. A ready delivery is known to be first in its line.
fn holders_in(sql: &Sql, state: DeliveryState, limit: &str) -> String {
    format!(
        "(SELECT * FROM (SELECT {GROUP}, seq, line, ready_at, sent_at, run_at, attempts, inherited_failures, inherited_since FROM {} LIMIT {limit}) d
           WHERE d.ready_at IS NOT NULL OR d.seq = {} LIMIT {limit}) h {}",
        in_state(sql, state),
        first_in_line(sql, "seq"),
        sql.join(&sql.deliveries("f", "line"), "f", &format!("f.line = h.line {IS_WAITING}")),
    )
}

fn to_counts(rows: Vec<Fields>) -> Vec<DeliveryCount> {
    let mut groups = BTreeMap::<_, DeliveryCount>::new();
    for mut row in rows {
        let key = (DeliveryState::parse(&text(&mut row)), text(&mut row), row.lossy_text());
        let group = groups.entry(key.clone()).or_default();
        (group.state, group.queue, group.reason) = key;

        let kind = text(&mut row);
        let count: u64 = number(&mut row);
        let age = duration(&mut row);
        match kind.as_str() {
            // A delivery with an invalid state shares the group of the waiting ones.
            "ready" => group.ready += count,
            "behind" => group.behind = count,
            _ => (group.deliveries, group.first_seq) = (count, number(&mut row)),
        }
        if kind == "ready" || group.state == DeliveryState::Retrying {
            group.oldest = group.oldest.max(age);
        }
    }
    groups.into_values().collect()
}
