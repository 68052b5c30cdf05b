//! Commits a step: validates its reads and applies its writes under the write lock.

use rusqlite::Connection;
use sendoff_core::step::{
    Assumed, BarrierAnswer, BarrierOperation, BarrierSnapshot, Conflict, Handled, ItemWrite, Step,
    StepEnd,
};

use super::{item, items};
use crate::sql::time::micros;
use crate::sqlite::barrier::step as barrier;
use crate::sqlite::error::Failure;
use crate::sqlite::worker::Written;
use crate::sqlite::{send, sql};

/// Why a step's writes are rolled back.
enum Abort {
    Failed(Failure),
    Ended(StepEnd),
}

impl From<Failure> for Abort {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<rusqlite::Error> for Abort {
    fn from(error: rusqlite::Error) -> Self {
        Self::Failed(error.into())
    }
}

pub(super) fn commit(tx: &Connection, step: &Step) -> Result<Written<StepEnd>, Failure> {
    match apply(tx, step) {
        Ok(()) => Ok(Written::Applied(StepEnd::Committed)),
        Err(Abort::Ended(ended)) => Ok(Written::RolledBack(ended)),
        Err(Abort::Failed(failure)) => Err(failure),
    }
}

fn apply(tx: &Connection, step: &Step) -> Result<(), Abort> {
    if let Some(Handled { consumer, source, id }) = &step.handled {
        let admitted = tx.prepare_cached(sql::ADMIT)?.execute((consumer, source, id))? == 1;
        if !admitted {
            return Err(Abort::Ended(StepEnd::Repeated));
        }
    }
    for assumed in &step.assumed {
        if let Some(detail) = find_conflict(tx, &step.tenant, assumed)? {
            return Err(conflict(detail, Vec::new()));
        }
    }
    apply_barriers(tx, &step.acts)?;
    for write in &step.items {
        self::write(tx, &step.tenant, write)?;
    }
    for message in &step.messages {
        send::insert(tx, message)?;
    }
    Ok(())
}

fn conflict(detail: impl Into<String>, answers: Vec<BarrierAnswer>) -> Abort {
    Abort::Ended(StepEnd::Conflict(Conflict { detail: detail.into(), answers }))
}

/// Describes what has changed since the step read it, if anything.
fn find_conflict(
    tx: &Connection,
    tenant: &str,
    assumed: &Assumed,
) -> Result<Option<String>, Failure> {
    match assumed {
        Assumed::Item { key, version } => {
            let found = item(tx, tenant, key)?.map(|item| item.version);
            Ok((found != *version).then(|| format!("the item {}", key.escape_ascii())))
        }
        Assumed::Items { query, found } => {
            let now = items(tx, tenant, query)?;
            let now: Vec<_> = now.into_iter().map(|item| (item.key, item.version)).collect();
            Ok((now != *found)
                .then(|| format!("the items that begin with {}", query.prefix.escape_ascii())))
        }
        Assumed::Barrier { id, standing } => {
            let status = barrier::status(tx, id)?;
            let found = status.as_ref().map(BarrierSnapshot::of);
            Ok((found != *standing).then(|| format!("the barrier {id}")))
        }
    }
}

fn apply_barriers(tx: &Connection, operations: &[BarrierOperation]) -> Result<(), Abort> {
    let mut answers = Vec::with_capacity(operations.len());
    for operation in operations {
        let answer = barrier::apply(tx, operation)?;
        let differs = answer.differs(operation);
        answers.push(answer);
        if differs {
            return Err(conflict(format!("the barrier {}", operation.id()), answers));
        }
    }
    Ok(())
}

fn write(tx: &Connection, tenant: &str, write: &ItemWrite) -> Result<(), rusqlite::Error> {
    match write {
        ItemWrite::Put { item, lives } => {
            let lives = lives.map(micros);
            let values = (tenant, &item.key[..], &item.value, &item.version, lives);
            tx.prepare_cached(sql::ITEM_PUT)?.execute(values)?;
        }
        ItemWrite::Delete { key } => {
            tx.prepare_cached(sql::ITEM_DELETE)?.execute((tenant, &key[..]))?;
        }
    }
    Ok(())
}
