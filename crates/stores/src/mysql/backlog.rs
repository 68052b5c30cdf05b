//! Counts messages: exactly for `status`, and otherwise up to a limit.

use sendoff_core::Result;
use sendoff_core::store::{Backlog, Stats};

use super::connection::{Connection, ResultSet, last};
use super::sql::health as sql;
use crate::sql::outbox::age;

/// Returns the backlog, and a description of a due message that has failed.
pub(super) async fn read(
    connection: &mut Connection,
    count_max: u32,
) -> Result<(Backlog, Option<String>)> {
    let [totals, due] = last(connection.batch(sql::backlog(count_max)).await?).map(ResultSet::row);
    let oldest = [totals.maybe_integer(4), due.maybe_integer(1)].into_iter().flatten().min();
    let backlog = Backlog {
        oldest_due: oldest.map(|since| age(totals.integer(0), since)),
        due: (totals.number::<u64>(1) + due.number::<u64>(0)).min(count_max.into()),
        held: totals.number(2),
        quarantined: totals.number(3),
    };
    Ok((backlog, due.maybe_text(2)))
}

pub(super) async fn stats(connection: &mut Connection, count_max: u32) -> Result<Stats> {
    let [totals, waiting, parked, cluster] =
        last(connection.start(sql::stats(count_max)).await?).map(ResultSet::row);
    connection.commit().await?;
    let oldest = [totals.maybe_integer(4), waiting.maybe_integer(3), parked.maybe_integer(2)];
    let oldest = oldest.into_iter().flatten().min().map(|since| age(totals.integer(0), since));
    let (ready, postponed): (u64, u64) = (totals.number(1), parked.number(1));
    Ok(Stats {
        pending: ready + postponed + waiting.number::<u64>(0),
        due: ready + postponed + waiting.number::<u64>(1),
        retrying: waiting.number(2),
        postponed,
        held: totals.number(2),
        paused: parked.number(0),
        quarantined: totals.number(3),
        published: cluster.number(0),
        oldest_due_ms: oldest.and_then(|age| age.as_millis().try_into().ok()),
        lanes: cluster.number(1),
        lanes_leased: cluster.number(2),
        relays: cluster.number(3),
    })
}
