//! The statements on the state of limits. The writers' lock keeps two changes of a limit apart.

use sendoff_core::store::delivery::{Exchange, Holder, StoredLimit};
use sendoff_core::time::Timestamp;

use super::read::{integer, number, text, time};
use super::statement::{Param, Sql};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

/// A subquery for the newest version of the limit with this name, which is null if there is none.
fn newest_version(name: &str) -> String {
    format!(
        "(SELECT n.version FROM sendoff_outbox_limit n WHERE n.name = {name} ORDER BY n.version DESC LIMIT 1)"
    )
}

/// Returns the time and the newest version of each limit, in the order given.
pub(super) fn read(sql: &Sql, names: &[String]) -> String {
    let wanted = sql.table([
        ("n", Param::integers((0..).take(names.len()))),
        ("name", Param::texts(names.iter().map(String::as_str))),
    ]);

    format!(
        "SELECT {}, l.version, l.next_at, l.details, l.tickets
           FROM (SELECT v.n, v.name, {} AS version FROM {wanted} {}) w {} ORDER BY w.n",
        sql.now(),
        newest_version("v.name"),
        sql.fence(),
        sql.left_join("sendoff_outbox_limit l", "l", "l.name = w.name AND l.version = w.version"),
    )
}

pub(super) fn to_limits(rows: Vec<Fields>) -> (Timestamp, Vec<StoredLimit>) {
    let mut now = Timestamp::default();
    let mut limits = Vec::new();

    for mut row in rows {
        now = time(&mut row).unwrap_or_default();

        let mut limit = StoredLimit::default();
        limit.version = number(&mut row);
        limit.next_at = time(&mut row).unwrap_or_default();
        limit.details = text(&mut row);
        limit.tickets = text(&mut row);
        limits.push(limit);
    }
    (now, limits)
}

/// Returns the claim, subscriber and group of each delivery with one of these claims. A timed-out one is stored negated.
pub(super) fn holders(sql: &Sql, claims: &[i64]) -> String {
    let stored = claims.iter().flat_map(|claim| [*claim, claim.saturating_neg()]);

    format!(
        "SELECT d.claim, d.subscriber, d.group_name FROM {} {}",
        sql.table([("token", Param::integers(stored))]),
        sql.join(&sql.deliveries("d", "claim"), "d", "d.claim = v.token"),
    )
}

pub(super) fn to_holder(mut row: Fields) -> Holder {
    let mut holder = Holder::default();
    holder.claim = integer(&mut row).unwrap_or_default().saturating_abs();
    holder.subscriber = text(&mut row);
    holder.group = row.lossy_text();
    holder
}

/// Adds the next version of each of the grant's limits. It adds none if another worker has changed one of them.
pub(super) fn append(sql: &Sql, exchange: &Exchange) -> String {
    let changes = &exchange.grant.limits;
    let names = || Param::texts(changes.iter().map(|change| change.name.as_str()));
    let versions = || Param::integers(changes.iter().map(|change| change.next.version));

    let expected = sql.table([("name", names()), ("version", versions())]);
    let outdated = sql.value_of(&format!(
        "SELECT count(*) FROM {expected} WHERE coalesce({}, 0) + 1 <> v.version",
        newest_version("v.name")
    ));

    let next_ats = changes.iter().map(|change| change.next.next_at.as_microsecond());
    let new = sql.table([
        ("name", names()),
        ("version", versions()),
        ("next_at", Param::integers(next_ats)),
        ("next_in", Param::integers(changes.iter().map(|change| change.next_in_us))),
        ("details", Param::texts(changes.iter().map(|change| change.next.details.as_str()))),
        (
            "tickets",
            Param::Texts(changes.iter().map(|change| change.tickets(exchange.claim)).collect()),
        ),
    ]);

    format!(
        "INSERT INTO sendoff_outbox_limit (name, version, next_at, changed_at, claim, details, tickets)
         SELECT v.name, v.version, {}(v.next_at, coalesce({now} + v.next_in, v.next_at)), {now}, {}, v.details, v.tickets
           FROM {new} WHERE {outdated} = 0",
        sql.greatest(),
        sql.integer(exchange.claim),
        now = sql.now(),
    )
}

/// A query that returns 1 if [`append`] has added its rows, and otherwise 0.
fn count_appended(sql: &Sql, exchange: &Exchange) -> Option<String> {
    let change = exchange.grant.limits.first()?;

    Some(format!(
        "SELECT count(*) FROM sendoff_outbox_limit g WHERE g.name = {} AND g.version = {} AND g.claim = {}",
        sql.text(change.name.as_str()),
        sql.integer(change.next.version),
        sql.integer(exchange.claim),
    ))
}

/// Whether the exchange may make the claims of its grant.
pub(super) fn is_granted(sql: &Sql, exchange: &Exchange) -> String {
    count_appended(sql, exchange)
        .map_or_else(|| "true".to_owned(), |count| format!("({count}) = 1"))
}

/// Deletes the versions that [`append`] has replaced. Naming each spares a search through older, dead ones.
pub(super) fn delete_replaced(sql: &Sql, exchange: &Exchange) -> String {
    let changes = &exchange.grant.limits;
    let replaced = sql.table([
        ("name", Param::texts(changes.iter().map(|change| change.name.as_str()))),
        ("version", Param::integers(changes.iter().map(|change| change.next.version - 1))),
    ]);
    let appended = sql.value_of(&count_appended(sql, exchange).unwrap_or_default());

    let is_replaced = "l.name = v.name AND l.version = v.version";
    match sql.dialect {
        Dialect::Postgres => format!(
            "DELETE FROM sendoff_outbox_limit WHERE ctid = ANY (ARRAY(
                 SELECT (SELECT l.ctid FROM sendoff_outbox_limit l WHERE {is_replaced}) FROM {replaced} WHERE {appended} = 1))"
        ),
        Dialect::MySql => format!(
            "DELETE l FROM {replaced} STRAIGHT_JOIN sendoff_outbox_limit l ON {is_replaced} WHERE {appended} = 1"
        ),
        Dialect::Sqlite => format!(
            "DELETE FROM sendoff_outbox_limit WHERE (name, version) IN (SELECT v.name, v.version FROM {replaced}) AND {appended} = 1"
        ),
    }
}

/// Gives a limit a ticket for this claim. The new version outdates every grant that was decided without it.
pub(super) fn add_ticket(sql: &Sql, name: &str, subscriber: &str, claim: i64) -> String {
    let name = sql.text(name);
    let ticket = sql.text(StoredLimit::ticket(subscriber, claim).as_str());
    let tickets = match sql.dialect {
        Dialect::MySql => format!("concat(tickets, {ticket})"),
        Dialect::Postgres | Dialect::Sqlite => format!("tickets || {ticket}"),
    };

    format!(
        "UPDATE sendoff_outbox_limit SET version = version + 1, tickets = {tickets} WHERE name = {name} AND version = {}",
        sql.value_of(&format!("SELECT {}", newest_version(&name))),
    )
}

fn horizon(sql: &Sql) -> String {
    format!("{} - {}", sql.now(), sql.micros(StoredLimit::KEPT_FOR))
}

/// Returns the names of limits that nobody has used for a long time.
pub(super) fn expired(sql: &Sql, rows_max: u32) -> String {
    format!(
        "SELECT l.name FROM {} WHERE l.changed_at >= 0 AND l.changed_at < {} ORDER BY l.changed_at LIMIT {}",
        sql.indexed("sendoff_outbox_limit", "l", "changed_at"),
        horizon(sql),
        sql.count(rows_max),
    )
}

pub(super) fn delete_expired(sql: &Sql, names: Param) -> String {
    format!(
        "DELETE FROM sendoff_outbox_limit WHERE name {} AND changed_at + 0 < {}",
        sql.is_in(names),
        horizon(sql)
    )
}
