//! Writes publish results. A batch of confirmations takes two round trips and locks no lane.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{Outcome, PublishResult, RelayId, Settled};

use super::connection::{Connection, last};
use super::executor::Row;
use super::holds;
use super::lease::LOCKED_IDLE_MAX;
use super::sql;
use super::store::MySqlStore;

/// The server rounds lock waits up to a second, so shorter ones than this do not wait at all.
const LOCK_WAIT_MIN: Duration = Duration::from_millis(100);

pub(super) async fn settle(
    store: &MySqlStore,
    relay: &RelayId,
    results: &[PublishResult],
    lock_wait: Option<Duration>,
) -> Result<Settled> {
    let needs_fence = |one: &&PublishResult| one.outcome != Outcome::Published { releases: false };
    let lanes: BTreeSet<u16> = results.iter().filter(needs_fence).map(|one| one.lane.0).collect();
    let lanes = Vec::from_iter(lanes);
    let mut open = Vec::new();
    if !lanes.is_empty() {
        open.push(sql::lease::owned(relay, Some(&lanes)));
    }
    if lock_wait.is_some_and(|wait| wait < LOCK_WAIT_MIN) {
        open.push(sql::settle::lock_now(results));
    }
    open.extend([sql::lease::owned(relay, None), delete(results)]);

    let mut connection = store.writes.get("settling messages").await?;
    let idle_max = if lanes.is_empty() { store.writes.timeout } else { LOCKED_IDLE_MAX };
    let sets = connection.begin_with(idle_max, lock_wait, &open.join("; ")).await?;
    let [owned, deleted, blockers] = last(sets);
    let epochs: HashMap<u16, i64> =
        owned.rows.iter().map(|row| (row.number(0), row.integer(1))).collect();
    let (current, fenced): (Vec<&PublishResult>, Vec<&PublishResult>) =
        results.iter().partition(|result| epochs.get(&result.lane.0) == Some(&result.epoch));

    let released = apply(&mut connection, &current, &blockers.rows).await?;
    connection.end(&sql::settle::count_and_commit(deleted.affected)).await?;
    let fenced = fenced.iter().map(|result| result.seq).collect();
    Ok(Settled { published: deleted.affected, fenced, released })
}

/// Two statements, which delete the published rows and find the blockers among all rows.
pub(super) fn delete(results: &[PublishResult]) -> String {
    let is_published =
        |result: &&PublishResult| matches!(result.outcome, Outcome::Published { .. });
    format!(
        "{}; {}",
        sql::settle::delete(&results.iter().filter(is_published).collect::<Vec<_>>()),
        sql::holds::blockers_among(results.iter().map(|result| result.seq))
    )
}

/// Does everything that follows [`delete`], for the results that are not fenced. Returns the
/// number of rows released.
pub(super) async fn apply(
    connection: &mut Connection,
    results: &[&PublishResult],
    blockers: &[Row],
) -> Result<u64> {
    let mut changes = Changes::default();
    results.iter().for_each(|result| changes.add(result));
    // Blockers that were deleted, or that failed under a policy that holds nothing.
    let ended = blockers.iter().filter(|b| !b.bool(2) || changes.passed.contains(&b.integer(0)));
    let ended: Vec<(i64, Option<i64>)> =
        ended.map(|b| (b.integer(0), b.maybe_integer(1))).collect();

    let mut statements = changes.statements();
    if !ended.is_empty() {
        statements.push(sql::holds::unblock(ended.iter().map(|(seq, _)| *seq)));
    }
    connection.each(statements).await?;
    holds::hold(connection, changes.held, &changes.holding).await?;

    // Last, so that rows which this settlement holds are released too.
    // The row that releases a key may be a held row that was published after the key's blocker.
    let of_key = results.iter().filter(|result| changes.releasing.contains(&result.key.as_deref()));
    let releasing: BTreeSet<i64> = of_key.map(|result| result.seq).collect();
    let hashes = |releases: bool| -> Vec<i64> {
        let of_kind = ended.iter().filter(|(seq, _)| releasing.contains(seq) == releases);
        of_kind.filter_map(|(_, hash)| *hash).collect::<BTreeSet<_>>().into_iter().collect()
    };
    let released = holds::release(connection, &hashes(true)).await?;
    holds::promote(connection, &hashes(false)).await?;
    Ok(released)
}

/// Publish results, grouped by what they write.
#[derive(Default)]
struct Changes<'a> {
    /// By their assignments.
    updates: BTreeMap<String, Vec<i64>>,
    /// New blockers, by mark.
    blockers: BTreeMap<Option<&'a str>, Vec<i64>>,
    /// Failures that hold their keys.
    holding: Vec<&'a PublishResult>,
    /// Failures that do not.
    passed: BTreeSet<i64>,
    held: Vec<i64>,
    releasing: BTreeSet<Option<&'a str>>,
    floors: BTreeMap<u16, i64>,
}

impl<'a> Changes<'a> {
    fn add(&mut self, result: &'a PublishResult) {
        let seq = result.seq;
        let (assignments, holds, mark) = match &result.outcome {
            Outcome::Published { releases: false } => return,
            Outcome::Published { releases: true } => {
                self.releasing.insert(result.key.as_deref());
                let floor = self.floors.entry(result.lane.0).or_insert(seq);
                *floor = seq.min(*floor);
                return;
            }
            Outcome::Held => return self.held.push(seq),
            Outcome::Parked { mark } => (sql::settle::park(), true, Some(&**mark)),
            Outcome::Retry { after, error, attempts, holds } => {
                (sql::settle::retry(*after, *attempts, error), *holds, None)
            }
            Outcome::Quarantined { reason, error, holds } => {
                (sql::settle::quarantine(*reason, error), *holds, None)
            }
        };
        self.updates.entry(assignments).or_default().push(seq);
        if holds {
            self.blockers.entry(mark).or_default().push(seq);
            // A parked row's followers are usually parked with it.
            self.holding.extend(mark.is_none().then_some(result));
        } else {
            self.passed.insert(seq);
        }
    }

    fn statements(&self) -> Vec<String> {
        // Blockers come first, because a quarantined row cannot become one.
        let blockers = self.blockers.iter().map(|(mark, seqs)| sql::holds::block(seqs, *mark));
        let updates = self.updates.iter().map(|(set, seqs)| sql::settle::update(set, seqs));
        let floors = self.floors.iter().map(|(lane, seq)| sql::holds::lower_floor(*lane, *seq));
        blockers.chain(updates).chain(floors).collect()
    }
}
