//! Requeues and discards quarantined messages, one page per transaction.

use std::collections::BTreeSet;

use rusqlite::Connection;
use sendoff_core::store::{RepairResult, Which};

use super::error::Failure;
use super::settle::HeldKey;
use super::sql;
use super::worker::Session;

/// Messages changed per transaction, to keep it short.
const PAGE_ROWS: usize = 1_000;

/// What to do with the selected messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Requeue,
    Discard,
}

/// Requeues or discards one page of messages with seqs above `after`. Returns the counts and, if
/// there may be more, the next cursor.
pub(super) fn page(
    session: &Session<'_>,
    which: &Which,
    action: Action,
    after: i64,
) -> Result<(RepairResult, Option<i64>), Failure> {
    session.write(|tx| {
        let now = Session::now(tx)?;
        let chosen = choose(tx, which, after)?;
        let mut changed_rows = RepairResult::default();
        let mut keys = BTreeSet::new();
        for (seq, key) in &chosen {
            let rows = match action {
                Action::Requeue => tx.prepare_cached(sql::REQUEUE)?.execute((seq, now))?,
                Action::Discard => tx.prepare_cached(sql::DISCARD)?.execute([seq])?,
            };
            changed_rows.messages += u64::try_from(rows).unwrap_or(0);
            keys.extend(key.as_deref());
        }
        // A requeued message remains the blocker of its key.
        if action == Action::Discard {
            for key in keys {
                let held = HeldKey::of(tx, key)?;
                changed_rows.released += held.stuck(tx)?;
                held.promote(tx, now)?;
            }
        }
        let next =
            (chosen.len() == PAGE_ROWS).then(|| chosen.last().map(|(seq, _)| *seq)).flatten();
        Ok((changed_rows, next))
    })
}

pub(super) fn requeue_listed(session: &Session<'_>, seqs: &[i64]) -> Result<(), Failure> {
    session.write(|tx| {
        let now = Session::now(tx)?;
        let mut requeue = tx.prepare_cached(sql::REQUEUE)?;

        for seq in seqs {
            requeue.execute((seq, now))?;
        }
        Ok(())
    })
}

/// A row's seq and key. The key is bytes, since another program may have stored invalid UTF-8.
type Selected = (i64, Option<Vec<u8>>);

fn choose(tx: &Connection, which: &Which, after: i64) -> Result<Vec<Selected>, Failure> {
    let (sql, third, fourth) = match which {
        Which::All => (sql::CHOSEN_ALL, None, None),
        Which::Reason(reason) => (sql::CHOSEN_BY_REASON, Some(reason.as_str()), None),
        Which::Id { id, source } => (sql::CHOSEN_BY_ID, Some(id.as_str()), source.as_deref()),
    };
    let mut chosen = tx.prepare_cached(sql)?;
    let chosen = chosen
        .query_map((after, PAGE_ROWS, third, fourth), |row| Ok((row.get(0)?, row.get(1)?)))?
        .collect::<Result<_, _>>()?;
    Ok(chosen)
}
