//! The queries on batches' barriers, their lists and their waiting commands.

use std::collections::BTreeSet;
use std::time::Duration;

use sendoff_core::barrier::LIVES;
use sendoff_core::message::TopicPattern;
use sendoff_core::store::delivery::{BatchBarrier, BatchCommand, BatchMember, Cancellation};

use crate::sql::delivery::read::{duration, text};
use crate::sql::delivery::statement::{Param, Sql};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

/// Whether the barrier `b` may have members that are not resolved.
const IS_UNFINISHED: &str = "coalesce(b.reason, '') NOT IN ('all', 'unmet')";

/// A subquery for a value of the barrier `b` that has this id now.
pub(super) fn value_of(sql: &Sql, value: &str, tenant: &str, id: &str) -> String {
    let (index, latest) = match sql.dialect {
        Dialect::MySql => ("FORCE INDEX (by_id)", "ORDER BY b.no DESC LIMIT 1"),
        Dialect::Postgres => ("", "AND NOT b.gone"),
        Dialect::Sqlite => ("INDEXED BY sendoff_barrier_id", "AND NOT b.gone"),
    };
    format!(
        "(SELECT {value} FROM sendoff_barrier b {index} WHERE b.tenant = {tenant} AND b.id = {id} {latest})"
    )
}

/// A subquery for a value of the member `m` that has a message's id. `no` is the barrier's number.
pub(super) fn member_value(sql: &Sql, value: &str, no: &str, id: &str) -> String {
    let (index, name) = match sql.dialect {
        Dialect::MySql => ("FORCE INDEX (PRIMARY)", id.to_owned()),
        Dialect::Postgres => ("", format!("convert_to({id}, 'UTF8')")),
        Dialect::Sqlite => ("", format!("CAST({id} AS BLOB)")),
    };
    format!(
        "(SELECT {value} FROM sendoff_barrier_member m {index} WHERE m.barrier = {no} AND m.name = {name})"
    )
}

/// Whether the outbox has a command with one of these actions for a barrier.
pub(super) fn has_command(sql: &Sql, id: &str, actions: &[&str]) -> String {
    let places = commands(sql, id, actions);
    let found = Vec::from_iter(places.iter().map(|rows| format!("(SELECT 1 FROM {rows} LIMIT 1)")));
    format!("coalesce({}, 0) = 1", found.join(", "))
}

/// For each index of the outbox, the text after `FROM` that reads such commands `o`.
pub(super) fn commands(sql: &Sql, id: &str, actions: &[&str]) -> Vec<String> {
    let prefix = BatchCommand::KEY_PREFIX;
    let key = match sql.dialect {
        Dialect::MySql => format!("concat('{prefix}', {id})"),
        Dialect::Postgres | Dialect::Sqlite => format!("('{prefix}' || {id})"),
    };
    // Only SQLite has an index of commands. Elsewhere, ready, held and postponed rows have an index each.
    let places = match sql.dialect {
        Dialect::Postgres => {
            let lane = format!("sendoff_outbox o WHERE o.lane = (get_byte(decode(md5({key}), 'hex'), 3) & 63)");
            ["o.retry_at IS NULL AND NOT o.held", "o.held", "o.retry_at IS NOT NULL"].map(|state| format!("{lane} AND {state}")).into()
        }
        Dialect::MySql => {
            let (queue, hash) = ("sendoff_outbox o FORCE INDEX (queue)", format!("CAST(CONV(LEFT(SHA2({key}, 256), 15), 16, 10) AS SIGNED)"));
            vec![
                format!("{queue} WHERE o.state = 'ready' AND o.place = CRC32({key}) % 64"),
                format!("{queue} WHERE o.state = 'held' AND o.place = {hash}"),
                format!("sendoff_outbox_blocker k FORCE INDEX (by_key) STRAIGHT_JOIN sendoff_outbox o FORCE INDEX (PRIMARY) ON o.seq = k.seq WHERE k.key_hash = {hash}"),
            ]
        }
        Dialect::Sqlite => vec![
            "sendoff_outbox o INDEXED BY sendoff_outbox_command WHERE o.topic < '$sendoff.barrier/'".to_owned(),
        ],
    };
    let topics =
        Vec::from_iter(actions.iter().map(|action| format!("'$sendoff.barrier.{action}'")))
            .join(", ");
    let found = places.iter().map(|place| {
        format!("{place} AND o.`key` = {key} AND o.topic IN ({topics}) AND o.quarantined_at IS NULL AND o.due_at IS NULL")
    });
    found.collect()
}

pub(super) fn by_id(sql: &Sql, tenant: &str, ids: &[&str]) -> String {
    let (tenant, skip) = (sql.text(tenant), Cancellation::Skip.as_str());
    let [parent, answered_by, expires_in, mut cancellation] = [
        "b.parent_id",
        "b.answered_by",
        &time_left(sql),
        &format!("coalesce(b.cancellation, CASE WHEN b.state = 'cancelled' THEN '{skip}' END)"),
    ]
    .map(|value| value_of(sql, value, &tenant, "v.id"));
    // PostgreSQL cancels in the caller's transaction.
    if sql.dialect != Dialect::Postgres {
        cancellation = format!(
            "CASE WHEN NOT {} THEN {cancellation} WHEN {} THEN '{}' ELSE coalesce({cancellation}, '{skip}') END",
            has_command(sql, "v.id", &["cancel", "abort"]),
            has_command(sql, "v.id", &["abort"]),
            Cancellation::Abort.as_str(),
        );
    }
    let table = sql.table([("id", Param::texts(ids.iter().copied()))]);
    format!("SELECT v.id, {parent}, {answered_by}, {expires_in}, {cancellation} FROM {table}")
}

pub(super) fn to_barrier(mut row: Fields) -> (String, BatchBarrier) {
    let (id, mut barrier) = (text(&mut row), BatchBarrier::default());
    barrier.parent = row.lossy_text();
    let topics: Vec<String> = serde_json::from_str(&text(&mut row)).unwrap_or_default();
    barrier.answered_by =
        topics.iter().filter_map(|topic| TopicPattern::lenient(topic).ok()).collect();
    barrier.expires_in = duration(&mut row);
    barrier.cancellation = row.lossy_text().as_deref().map(Cancellation::parse);
    (id, barrier)
}

pub(super) fn expiry(sql: &Sql, id: &str) -> String {
    format!("SELECT {}", value_of(sql, &time_left(sql), "''", &sql.text(id)))
}

fn time_left(sql: &Sql) -> String {
    format!("CASE WHEN {IS_UNFINISHED} THEN {} - {} END", sql.time("b.expires_at"), sql.now())
}

/// Whether the member `m` has succeeded.
pub(super) fn has_succeeded(sql: &Sql) -> &'static str {
    if sql.dialect == Dialect::MySql { "m.state = -1" } else { "m.ok" }
}

/// Returns 1 or 0 for each member in order, and null if it is not listed.
pub(super) fn have_succeeded(sql: &Sql, members: &[&BatchMember]) -> String {
    let is_ok = has_succeeded(sql);
    format!(
        "SELECT {} FROM (SELECT v.n, v.id, {} AS no FROM {} {}) w ORDER BY w.n",
        member_value(sql, &format!("CASE WHEN {is_ok} THEN 1 ELSE 0 END"), "w.no", "w.id"),
        value_of(sql, "b.no", "''", "v.batch"),
        sql.table([
            ("n", Param::integers((0..).take(members.len()))),
            ("batch", Param::texts(members.iter().map(|one| one.batch.as_str()))),
            ("id", Param::texts(members.iter().map(|one| one.id.as_str()))),
        ]),
        sql.fence(),
    )
}

/// The text after `FROM` that reads the batches `b` that expire within this time. Further conditions may follow it.
pub(super) fn by_expiry(sql: &Sql, within: Duration) -> String {
    let (within, now) = (sql.micros(within), sql.now());
    let rows = match sql.dialect {
        Dialect::Postgres => format!(
            "WHERE NOT b.gone AND b.expires_at > '-infinity'
               AND b.expires_at <= statement_timestamp() + {within} * interval '1 microsecond'"
        ),
        Dialect::MySql => format!("FORCE INDEX (by_expiry) WHERE b.expires_at <= {now} + {within}"),
        Dialect::Sqlite => format!(
            "INDEXED BY sendoff_barrier_end WHERE NOT b.gone AND b.expires_at <= {now} + {within}"
        ),
    };
    format!("sendoff_barrier b {rows} AND octet_length(b.tenant) = 0")
}

/// Returns each id and state.
pub(super) fn expiring(sql: &Sql, within: Duration) -> String {
    format!(
        "SELECT b.id, b.state FROM {} AND {IS_UNFINISHED} ORDER BY b.expires_at LIMIT 100",
        by_expiry(sql, within)
    )
}

pub(super) fn renew(sql: &Sql, ids: &BTreeSet<&str>) -> String {
    let table = sql.table([("id", Param::texts(ids.iter().copied()))]);
    let numbers = format!("SELECT {} AS no FROM {table}", value_of(sql, "b.no", "''", "v.id"));
    let set = || format!("SET expires_at = {} + {}", sql.now(), sql.micros(LIVES));
    match sql.dialect {
        // A relay's role may not update barriers.
        Dialect::Postgres => format!("SELECT sendoff_barrier_renew(ARRAY({numbers}))"),
        Dialect::MySql => format!(
            "UPDATE ({numbers} {}) s STRAIGHT_JOIN sendoff_barrier r FORCE INDEX (PRIMARY) ON r.no = s.no {}",
            sql.fence(),
            set()
        ),
        Dialect::Sqlite => format!("UPDATE sendoff_barrier {} WHERE no IN ({numbers})", set()),
    }
}
