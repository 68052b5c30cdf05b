//! The index scans that lists and counts consist of.
//!
//! The statement has every scan, and a filter's values turn off those that it does not need. Each scan reads
//! a bounded number of rows, newest first, and says whether it was cut short.
//!
//! Choosing among small statements would put that rule into five languages.

use sendoff_core::store::delivery::HandlingFilter;
use sendoff_core::store::delivery::HandlingState::{
    self, Delayed, Discarded, Handled, Quarantined, Retrying, Running, Skipped, Superseded, Waiting,
};

use super::record::{self, DELIVERIES, OUTBOX, OUTCOMES};
use super::topics;
use crate::sql::delivery::fan_out;
use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;

/// A scan that finds this many rows was cut short.
pub(super) const CUT_AT: u32 = HandlingFilter::SEARCHED_MAX + 1;

/// The filter's values as SQL. Each may be null.
pub(super) struct Filter {
    pub(super) subscriber: String,
    pub(super) topic: String,
    pub(super) key: String,
}

pub(super) struct Scan {
    pub(super) part: u8,
    /// It serves a search for one of these states.
    pub(super) states: &'static [HandlingState],
    /// Whether it serves a search for all states too.
    pub(super) serves_all: bool,
    /// What else the filter must meet.
    guard: String,
    table: &'static str,
    index: &'static str,
    /// The indexed column before the seq, and its value.
    prefix: Option<(&'static str, String)>,
    /// A further condition that the index serves.
    condition: String,
    /// False if the index finds few rows, in another order than that of their seqs.
    is_ordered: bool,
}

pub(super) fn all(sql: &Sql, filter: &Filter) -> Vec<Scan> {
    let mut scans = of_outbox(sql, filter);
    scans.extend(of_deliveries(filter));
    scans.extend(of_outcomes(filter));
    scans
}

fn of_outbox(sql: &Sql, filter: &Filter) -> Vec<Scan> {
    let scan = |states| Scan::new(OUTBOX, "sendoff_outbox", "seq", states);

    // An outbox may hold millions of delayed messages. The others are usually few, and then found without reading those.
    let undelayed = undelayed(sql, filter);
    let are_few = format!("(SELECT count(*) FROM ({undelayed}) u) < {CUT_AT}");

    let (index, condition) = match sql.dialect {
        Dialect::MySql => ("queue", "o.state = 'quarantined' AND o.place = 0"),
        Dialect::Postgres | Dialect::Sqlite => ("quarantine", "o.quarantined_at IS NOT NULL"),
    };

    vec![
        Scan { serves_all: true, ..scan(&[Delayed]) },
        Scan { guard: format!("NOT {are_few}"), ..scan(&[Waiting]) },
        Scan { guard: are_few, condition: undelayed, is_ordered: false, ..scan(&[Waiting]) },
        Scan { index, condition: condition.to_owned(), ..scan(&[Quarantined]) },
    ]
}

/// Returns at least the seqs of the waiting messages, unless it returns [`CUT_AT`] or more.
fn undelayed(sql: &Sql, filter: &Filter) -> String {
    let now = sql.now();
    let is_unblocked = "quarantined_at IS NULL AND NOT held";

    let ranges = if sql.dialect == Dialect::MySql {
        // A target's retries are among the delayed messages here, and only a subscriber's list can do without them.
        let until =
            format!("CASE WHEN {} IS NULL THEN {} ELSE {now} END", filter.subscriber, i64::MAX);
        vec![
            ("queue", "state IN ('ready', 'held', 'parked')".to_owned()),
            ("queue", format!("state = 'waiting' AND place <= {until}")),
        ]
    } else {
        let is_due = match sql.dialect {
            Dialect::Postgres => "lane = ANY (ARRAY(SELECT l.lane FROM sendoff_lane l)) AND coalesce(retry_at, due_at) <= statement_timestamp()".to_owned(),
            _ => format!("coalesce(retry_at, due_at) <= {now}"),
        };
        vec![
            ("ready", format!("due_at IS NULL AND retry_at IS NULL AND {is_unblocked}")),
            (
                "waiting",
                format!(
                    "(due_at IS NOT NULL OR retry_at IS NOT NULL) AND {is_unblocked} AND {is_due}"
                ),
            ),
            ("held", "held".to_owned()),
            ("blockers", "retry_at IS NOT NULL OR quarantined_at IS NOT NULL".to_owned()),
        ]
    };

    let ranges = ranges.into_iter().map(|(index, condition)| {
        let table = table(sql, "sendoff_outbox", "w", index);
        format!("SELECT seq FROM (SELECT w.seq FROM {table} WHERE {condition} LIMIT {CUT_AT}) w")
    });
    Vec::from_iter(ranges).join("\n                UNION ")
}

fn of_deliveries(Filter { subscriber, key, .. }: &Filter) -> Vec<Scan> {
    let scan = |index, states| Scan {
        serves_all: true,
        ..Scan::new(DELIVERIES, "sendoff_outbox_delivery", index, states)
    };

    let mut scans = vec![
        Scan {
            guard: format!("{key} IS NOT NULL"),
            prefix: Some(("`key`", key.clone())),
            ..scan("key", &[Quarantined, Retrying, Running, Waiting])
        },
        Scan {
            serves_all: false,
            guard: format!("{key} IS NULL"),
            condition: "d.claim IS NOT NULL".to_owned(),
            is_ordered: false,
            ..scan("claim", &[Running])
        },
    ];

    let stored_states: [(&str, &[HandlingState]); 4] = [
        ("waiting", &[Waiting]),
        ("parked", &[Waiting]),
        ("retrying", &[Retrying]),
        ("quarantined", &[Quarantined]),
    ];
    for (stored, states) in stored_states {
        scans.push(Scan {
            guard: format!("{key} IS NULL AND {subscriber} IS NOT NULL"),
            prefix: Some(("subscriber", subscriber.clone())),
            condition: format!("d.state = '{stored}'"),
            ..scan("subscriber", states)
        });
        scans.push(Scan {
            guard: format!("{key} IS NULL AND {subscriber} IS NULL"),
            prefix: Some(("state", format!("'{stored}'"))),
            ..scan("state", states)
        });
    }
    scans
}

fn of_outcomes(Filter { subscriber, topic, key }: &Filter) -> Vec<Scan> {
    let scan = |index, states| Scan {
        serves_all: true,
        ..Scan::new(OUTCOMES, "sendoff_outbox_outcome", index, states)
    };

    let mut scans = vec![
        Scan {
            guard: format!("{key} IS NOT NULL"),
            prefix: Some(("`key`", key.clone())),
            ..scan("key", &[Discarded, Skipped, Superseded, Handled])
        },
        Scan {
            guard: format!("{key} IS NULL AND {subscriber} IS NOT NULL"),
            prefix: Some(("subscriber", subscriber.clone())),
            ..scan("subscriber", &[Handled])
        },
        Scan {
            guard: format!("{key} IS NULL AND {subscriber} IS NULL AND {topic} IS NOT NULL"),
            prefix: Some(("topic", topic.clone())),
            ..scan("topic", &[Handled])
        },
        Scan {
            guard: format!("{key} IS NULL AND {subscriber} IS NULL AND {topic} IS NULL"),
            ..scan("seq", &[Handled])
        },
    ];

    let rare_states: [&[HandlingState]; 3] = [&[Discarded], &[Skipped], &[Superseded]];
    scans.extend(rare_states.map(|states| Scan {
        serves_all: false,
        guard: format!("{key} IS NULL"),
        prefix: Some(("outcome", format!("'{}'", states[0]))),
        condition: "e.outcome IN ('discarded', 'skipped', 'superseded')".to_owned(),
        ..scan("outcome", states)
    }));
    scans
}

fn table(sql: &Sql, table: &str, alias: &str, index: &str) -> String {
    match index {
        "queue" => format!("{table} AS {alias} FORCE INDEX (queue)"),
        _ => sql.indexed(table, alias, index),
    }
}

impl Scan {
    fn new(
        part: u8,
        table: &'static str,
        index: &'static str,
        states: &'static [HandlingState],
    ) -> Self {
        Self {
            part,
            states,
            serves_all: false,
            guard: String::new(),
            table,
            index,
            prefix: None,
            condition: String::new(),
            is_ordered: true,
        }
    }

    fn alias(&self) -> &'static str {
        match self.part {
            OUTBOX => "o",
            DELIVERIES => "d",
            _ => "e",
        }
    }

    /// Returns the seq of each row below `before`, and `is_match`. It runs only if `is_wanted`, unless that is empty.
    /// `state` may be null.
    pub(super) fn query(
        &self,
        sql: &Sql,
        filter: &Filter,
        is_wanted: &str,
        state: &str,
        before: &str,
    ) -> String {
        let alias = self.alias();
        let guard = and([is_wanted, &self.guard]);
        let (rows, range, order) = self.range(sql, before);

        // SQLite may test a constant condition for every row, but it evaluates a limit once.
        let (conditions, limit) = match sql.dialect {
            Dialect::Sqlite => (range, format!("CASE WHEN {guard} THEN {CUT_AT} ELSE 0 END")),
            Dialect::Postgres | Dialect::MySql => (and([&guard, &range]), CUT_AT.to_string()),
        };
        format!(
            "SELECT {alias}.seq, CASE WHEN {} THEN 1 ELSE 0 END AS is_match
          FROM {rows} WHERE {conditions} ORDER BY {order} DESC LIMIT {limit}",
            self.is_match(sql, filter, state),
        )
    }

    /// Returns the text after `FROM`, the condition and the order.
    fn range(&self, sql: &Sql, before: &str) -> (String, String, String) {
        let alias = self.alias();
        let table = table(sql, self.table, alias, self.index);
        let seq = format!("{alias}.seq");

        match &self.prefix {
            None if !self.is_ordered && self.part == OUTBOX => {
                let rows =
                    format!("({}) u {}", self.condition, sql.join(&table, alias, "o.seq = u.seq"));
                (rows, format!("u.seq < {before}"), "u.seq".to_owned())
            }
            // The sums keep the planner from reading the whole table in seq order.
            None if !self.is_ordered => (
                table,
                format!("{} AND {seq} + 0 < {before}", self.condition),
                format!("{seq} + 0"),
            ),
            None => (table, and([&self.condition, &format!("{seq} < {before}")]), seq),
            // With an equality, the planner may scan the primary key instead.
            Some((column, value)) if sql.dialect == Dialect::Postgres => {
                let range = format!(
                    "({alias}.{column}, {seq}) < ({value}, {before}) AND {alias}.{column} >= {value}"
                );
                (table, and([&self.condition, &range]), format!("{alias}.{column} DESC, {seq}"))
            }
            Some((column, value)) => {
                let range = format!("{alias}.{column} = {value} AND {seq} < {before}");
                (table, and([&self.condition, &range]), seq)
            }
        }
    }

    fn is_match(
        &self,
        sql: &Sql,
        Filter { subscriber, topic, key }: &Filter,
        state: &str,
    ) -> String {
        let alias = self.alias();
        let equals =
            |value: &str, wanted: &str| format!("({wanted} IS NULL OR {value} = {wanted})");
        let is_own = equals(&format!("{alias}.subscriber"), subscriber);

        let (own_state, is_listed) = match self.part {
            OUTBOX => {
                let is_taken = topics::is_taken(sql, &format!("s.name = {subscriber}"));
                let is_own = format!("({subscriber} IS NULL OR {is_taken})");
                let is_listed = and([topics::IS_ORDINARY, &is_own, &fan_out::is_unseen(sql)]);
                (record::outbox_state(sql, "o."), is_listed)
            }
            DELIVERIES => (record::delivery_state("d."), format!("{is_own} AND d.give_up IS NULL")),
            _ => (record::outcome_state("e."), is_own),
        };

        and([
            &equals(&format!("{alias}.topic"), topic),
            &equals(&format!("{alias}.`key`"), key),
            &equals(&own_state, state),
            &is_listed,
        ])
    }
}

/// Joins the conditions that are not empty.
fn and<const N: usize>(conditions: [&str; N]) -> String {
    let conditions = Vec::from_iter(conditions.into_iter().filter(|one| !one.is_empty()));
    if conditions.is_empty() { "true".to_owned() } else { conditions.join(" AND ") }
}
