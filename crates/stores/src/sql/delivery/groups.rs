//! The statements that give deliveries their groups, list the due groups and claim from them.

use sendoff_core::store::delivery::{DeliveryState, Exchange, GroupWant, QueueScan};
use serde_json::json;

use super::claim;
use super::statement::{Param, Sql};
use crate::sql::dialect::Dialect;

/// The time of a delivery `f`, as the index of groups has it.
fn ready_at(sql: &Sql) -> &'static str {
    if sql.dialect == Dialect::Postgres { "coalesce(f.ready_at, -1)" } else { "f.ready_at" }
}

/// The text after `FROM` that reads the ready deliveries `f` of a queue that have a group, between two times.
fn due_in_groups(sql: &Sql, queue: &str, from: &str, until: &str) -> String {
    format!(
        "{} WHERE f.queue = {queue} AND f.group_name IS NOT NULL AND {at} >= 0 AND {at} >= {from} AND {at} <= {until}",
        sql.deliveries("f", "group"),
        at = ready_at(sql),
    )
}

/// The text after `FROM` that reads all due deliveries `f` of a queue, oldest first.
fn due(sql: &Sql, queue: &str, from: &str) -> String {
    format!(
        "{} WHERE f.queue = {queue} AND f.ready_at >= {from} AND f.ready_at <= {} ORDER BY f.ready_at, f.seq",
        sql.deliveries("f", "ready"),
        sql.now(),
    )
}

/// The same for one group.
fn due_in_group(sql: &Sql, queue: &str, group: &str, from: &str) -> String {
    format!(
        "{} AND f.group_name = {group} ORDER BY {}, f.seq",
        due_in_groups(sql, queue, from, sql.now()),
        ready_at(sql)
    )
}

/// Returns the time of a queue's oldest due delivery, its seq if it has no group, and the present time.
pub(super) fn oldest_due(sql: &Sql, scan: &QueueScan) -> String {
    let queue = sql.text(scan.queue.as_str());
    let from = sql.integer(scan.from.as_microsecond());

    format!(
        "SELECT f.ready_at, CASE WHEN f.group_name IS NULL THEN f.seq END, {} FROM {} LIMIT 1",
        sql.now(),
        due(sql, &queue, &from)
    )
}

/// Returns a page of a queue's due groups in order, each with the time of its oldest delivery.
pub(super) fn page(sql: &Sql, scan: &QueueScan) -> String {
    let queue = sql.text(scan.queue.as_str());
    let from = sql.integer(scan.from.as_microsecond());
    let groups_max = sql.count(scan.groups_max);
    let due_by = sql.integer(scan.due_by.map_or(i64::MAX, |time| time.as_microsecond()));
    let until = format!("{}({due_by}, {})", sql.least(), sql.now());
    let due = due_in_groups(sql, &queue, &from, &until);
    let start = match &scan.after_group {
        Some(group) => format!("f.group_name > {}", sql.text(group.as_str())),
        None => "f.group_name >= ''".to_owned(),
    };

    // MySQL cannot start a correlated search in the middle of an index, but it can skip from group to group by itself.
    if sql.dialect == Dialect::MySql {
        return format!(
            "SELECT f.group_name, min(f.ready_at) FROM {} WHERE f.queue = {queue} AND {start} AND f.ready_at BETWEEN {from} AND {until}
              GROUP BY f.queue, f.group_name ORDER BY f.queue, f.group_name LIMIT {groups_max}",
            sql.deliveries("f", "group"),
        );
    }

    let first = |of: &str| {
        format!("(SELECT f.group_name FROM {due} AND {of} ORDER BY f.group_name LIMIT 1)")
    };
    format!(
        "WITH RECURSIVE g (name, n) AS (SELECT {}, 1 UNION ALL SELECT {}, n + 1 FROM g WHERE name IS NOT NULL AND n < {groups_max})
         SELECT name, (SELECT f.ready_at FROM {} LIMIT 1) FROM g WHERE name IS NOT NULL ORDER BY n",
        first(&start),
        first("f.group_name > g.name"),
        due_in_group(sql, &queue, "g.name", &from),
    )
}

/// Claims the wants of the exchange's grant, if `is_granted` holds.
pub(super) fn claim(sql: &Sql, exchange: &Exchange, is_granted: &str) -> String {
    let (grouped, plain): (Vec<_>, Vec<_>) =
        exchange.grant.wants.iter().partition(|want| want.group.is_some());

    let mut parts = Vec::new();
    for wants in [plain, grouped].iter().filter(|wants| !wants.is_empty()) {
        match sql.dialect {
            Dialect::Postgres => parts.push(candidates_of_all(sql, wants)),
            Dialect::MySql | Dialect::Sqlite => {
                // SQLite allows only 500 terms in one union.
                for chunk in wants.chunks(100) {
                    let each = Vec::from_iter(chunk.iter().map(|want| candidates_of(sql, want)));
                    parts.push(format!("SELECT * FROM ({}) c", each.join(" UNION ALL ")));
                }
            }
        }
    }

    let seqs = format!(
        "SELECT seq FROM (SELECT seq, sum(size) OVER (ORDER BY ready_at, seq ROWS UNBOUNDED PRECEDING) - size AS bytes FROM ({}) c) c
          WHERE bytes < {} AND {is_granted}",
        parts.join(" UNION ALL "),
        sql.count(exchange.bytes_max.max(1)),
    );
    claim::claim(sql, exchange, &seqs)
}

fn candidates_of(sql: &Sql, want: &GroupWant) -> String {
    let queue = sql.text(want.queue.as_str());
    let from = sql.integer(want.from.as_microsecond());
    let rows = match &want.group {
        Some(group) => due_in_group(sql, &queue, &sql.text(group.as_str()), &from),
        None => due(sql, &queue, &from),
    };

    format!(
        "SELECT * FROM (SELECT f.seq, f.size, f.ready_at FROM {rows} LIMIT {} {}) c",
        sql.count(want.rows_max),
        sql.skip_locked()
    )
}

/// For PostgreSQL, whose statements must not vary with the number of wants. Either all wants have a group, or none has.
fn candidates_of_all(sql: &Sql, wants: &[&GroupWant]) -> String {
    let rows_max = wants.iter().map(|want| i64::try_from(want.rows_max).unwrap_or(i64::MAX));
    let wanted = sql.table([
        ("name", Param::texts(wants.iter().map(|want| want.queue.as_str()))),
        (
            "wanted_group",
            Param::texts(wants.iter().map(|want| want.group.as_deref().unwrap_or_default())),
        ),
        ("since", Param::integers(wants.iter().map(|want| want.from.as_microsecond()))),
        ("rows_max", Param::integers(rows_max)),
    ]);
    let rows = match wants[0].group {
        Some(_) => due_in_group(sql, "v.name", "v.wanted_group", "v.since"),
        None => due(sql, "v.name", "v.since"),
    };

    format!(
        "SELECT c.* FROM {wanted} CROSS JOIN LATERAL (SELECT f.seq, f.size, f.ready_at FROM {rows} LIMIT v.rows_max {}) c",
        sql.skip_locked()
    )
}

/// Merges these columns of the subscriber's first deliveries `f` after a seq, for each of the states.
fn of_subscriber(
    sql: &Sql,
    columns: &str,
    subscriber: &str,
    states: &[DeliveryState],
    after: i64,
    rows_max: u32,
) -> String {
    let subscriber = sql.text(subscriber);
    let after = sql.integer(after);
    let rows_max = sql.count(rows_max);

    let parts = states.iter().map(|state| {
        let rows = sql.in_order(
            "subscriber",
            &subscriber,
            &after,
            &format!("AND f.state = '{}'", state.as_str()),
        );
        format!("SELECT * FROM (SELECT {columns} FROM {rows} LIMIT {rows_max}) s")
    });
    Vec::from_iter(parts).join(" UNION ALL ")
}

/// Returns the seqs of the subscriber's next deliveries in order, with the size of each that has no group.
pub(super) fn next_deliveries(sql: &Sql, subscriber: &str, after: i64, rows_max: u32) -> String {
    let columns = "f.seq, CASE WHEN f.group_name IS NULL THEN f.size END AS size";

    format!(
        "SELECT seq, size FROM ({}) p ORDER BY seq LIMIT {}",
        of_subscriber(sql, columns, subscriber, DeliveryState::ALL, after, rows_max),
        sql.count(rows_max),
    )
}

/// Returns the seq and headers of those of the deliveries that still have no group.
pub(super) fn headers(sql: &Sql, seqs: impl Iterator<Item = i64>) -> String {
    format!(
        "SELECT d.seq, d.headers FROM {} {} WHERE d.group_name IS NULL",
        sql.table([("wanted_seq", Param::integers(seqs))]),
        sql.join(&sql.deliveries("d", "seq"), "d", "d.seq = v.wanted_seq"),
    )
}

/// Gives each of these deliveries its group, unless it has one or is locked.
pub(super) fn assign(sql: &Sql, groups: &[(i64, String)]) -> String {
    let seqs = || Param::integers(groups.iter().map(|(seq, _)| *seq));

    let group = match sql.dialect {
        Dialect::Postgres => {
            let names = Param::texts(groups.iter().map(|(_, name)| name.as_str()));
            format!("({})[array_position({}, d.seq)]", sql.array(names), sql.array(seqs()))
        }
        Dialect::MySql => {
            let cases = groups
                .iter()
                .map(|(seq, name)| format!("WHEN {seq} THEN {} ", sql.text(name.as_str())));
            format!("CASE d.seq {}END", String::from_iter(cases))
        }
        Dialect::Sqlite => {
            let by_seq = groups.iter().map(|(seq, name)| (format!("s{seq}"), json!(name)));
            let by_seq = serde_json::Value::from_iter(by_seq).to_string();
            format!("json_extract({}, '$.s' || d.seq)", sql.text(by_seq.as_str()))
        }
    };

    // On PostgreSQL, a stronger lock would fail the check of a running handler's claim.
    let lock = match sql.dialect {
        Dialect::Postgres => "FOR NO KEY UPDATE SKIP LOCKED",
        Dialect::MySql | Dialect::Sqlite => sql.skip_locked(),
    };
    let unlocked = format!(
        "SELECT f.seq FROM {} WHERE f.seq {} AND f.group_name IS NULL {lock}",
        sql.deliveries("f", "seq"),
        sql.is_in(seqs()),
    );
    sql.update(&unlocked, &format!("group_name = {group}"))
}

/// Returns the largest groups, and how many unclaimed deliveries each has.
pub(super) fn largest(sql: &Sql, subscriber: &str, count_max: u32, groups_max: usize) -> String {
    let states = [DeliveryState::Waiting, DeliveryState::Retrying];

    format!(
        "SELECT group_name, count(*) FROM ({}) p WHERE group_name IS NOT NULL AND claim IS NULL
          GROUP BY group_name ORDER BY 2 DESC, 1 LIMIT {}",
        of_subscriber(sql, "f.group_name, f.claim", subscriber, &states, 0, count_max),
        sql.count(groups_max),
    )
}
