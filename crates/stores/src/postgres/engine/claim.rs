//! Claims rows of an external table: one transaction per claim, running the user's statements.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::{try_join, try_join_all};
use sendoff_core::store::{
    ClaimRequest, ClaimStore, Claimed, ClaimedRow, Excluded, ExternalRow, Mark, Marked,
    ProgressCheck, Refused, Stats,
};
use sendoff_core::text::counted;
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::PostgresEngine;
use super::shape::Shape;
use super::sql;
use super::wire::{array, execute, query};
use crate::external::claim::{Batch, CLAIMING, MARKING, Marking, unmarkable, wrong_columns};
use crate::external::count::count;
use crate::external::engine::Statements;
use crate::external::guard;
use crate::external::named_sql::{NamedSql, Params};
use crate::external::table::Locked;
use crate::postgres::pool::Checkout;
use crate::postgres::sql::{COMMIT, ROLLBACK};

/// Limits the wait for a locked row, for claim statements that do not skip locked rows.
const LOCK_WAIT: &str = "SET LOCAL lock_timeout = 1000";
/// Marks may wait for other locks, for example in triggers. Only the statement timeout applies.
const MARK_LOCK_WAIT: &str = "SET LOCAL lock_timeout = 0";

const RELEASING: &str = "releasing claimed messages";

/// Rows locked by an open transaction. Dropping it closes the connection, which rolls back.
struct EngineClaim<'a> {
    engine: &'a PostgresEngine,
    checkout: Checkout<'a>,
    batch: Batch,
}

#[async_trait]
impl ClaimStore for PostgresEngine {
    fn address(&self) -> &str {
        &self.address
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        guard::claim(self, request, excluded).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        self.inspect().await
    }

    fn default_batch(&self) -> usize {
        self.table.default_batch()
    }

    fn can_quarantine(&self) -> bool {
        self.table.can_quarantine()
    }

    fn holds_keys(&self) -> bool {
        self.table.holds_keys()
    }

    async fn count(&self) -> Result<Stats> {
        count(self).await
    }
}

pub(super) async fn lock<'a>(
    engine: &'a PostgresEngine,
    request: &ClaimRequest,
    statements: Arc<Statements>,
    sql: (NamedSql, Params),
) -> Result<Option<Locked<'a>>> {
    let claimed = engine.claims.bounded(CLAIMING, claim(engine, request, statements, &sql)).await?;
    Ok(claimed
        .map(|claim| Locked { keys: Arc::clone(&claim.batch.keys), claimed: Box::new(claim) }))
}

async fn claim<'a>(
    engine: &'a PostgresEngine,
    request: &ClaimRequest,
    statements: Arc<Statements>,
    (statement, params): &(NamedSql, Params),
) -> Result<Option<EngineClaim<'a>>> {
    let checkout = engine.claims.checkout(CLAIMING).await?;
    let begun = sql::begun(request.lasts, engine.exclusive_table());
    let begin = format!("{}; {LOCK_WAIT}; {begun}", checkout.begin());
    let answer = checkout.client().simple_query(&begin).await;
    let answer = answer.map_err(|error| checkout.failed(error))?;
    if engine.exclusive_table().is_some() && !has_lock(&answer) {
        roll_back(checkout).await?;
        return Ok(None);
    }
    let found = query(checkout.client(), statement, params).await;
    let found = match found {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            roll_back(checkout).await?;
            return Err(row_is_locked(engine));
        }
        found => found.map_err(|error| checkout.failed(error))?,
    };
    checkout.deallocate_type_queries().await.map_err(|error| checkout.failed(error))?;
    let Some(first) = found.first() else {
        roll_back(checkout).await?;
        return Ok(None);
    };
    let read: Result<Vec<ExternalRow>> = match Shape::of(first.columns(), &*engine.table.reader) {
        Ok(shape) => found
            .into_iter()
            .map(|row| shape.row(&row).map_err(|error| checkout.failed(error)))
            .collect(),
        Err(why) => Err(wrong_columns(&engine.address, why)),
    };
    let reader = &*engine.table.reader;
    match read.and_then(|rows| Batch::read(&engine.address, rows, reader, request, statements)) {
        Ok(batch) => Ok(Some(EngineClaim { engine, checkout, batch })),
        Err(error) => {
            roll_back(checkout).await?;
            Err(error)
        }
    }
}

fn row_is_locked(engine: &PostgresEngine) -> Error {
    Error::new(ErrorKind::Locked, CLAIMING)
        .subject(format!("{} ({})", engine.address, engine.table.statements.name))
        .detail("another session has locked the row that comes next, or its table")
        .advice(
            "end that transaction (pg_stat_activity shows it); relays that share the rows (`relays = \
             \"many\"`) skip it, but do not keep order",
        )
}

/// Returns whether the advisory lock was acquired.
fn has_lock(answer: &[SimpleQueryMessage]) -> bool {
    answer.iter().any(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0) == Some("t"),
        _ => false,
    })
}

async fn roll_back(checkout: Checkout<'_>) -> Result<()> {
    let ended = checkout.client().batch_execute(ROLLBACK).await;
    ended.map_err(|error| checkout.failed(error))?;
    checkout.keep();
    Ok(())
}

#[async_trait]
impl Claimed for EngineClaim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        &self.batch.rows
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let engine = self.engine;
        engine.claims.bounded(MARKING, mark(*self, marks)).await
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        let Self { engine, checkout, .. } = *self;
        engine.claims.bounded(RELEASING, roll_back(checkout)).await
    }
}

/// Writes all marks and commits. Published rows are marked even if the table rejects a failure
/// mark, so that they are not published again.
async fn mark(claim: EngineClaim<'_>, marks: &[Mark]) -> Result<Marked> {
    let EngineClaim { engine, mut checkout, batch } = claim;
    checkout.set_operation(MARKING);
    let (markings, mut refused) = batch.markings(&engine.address, marks);
    let (published, others): (Vec<_>, Vec<_>) =
        markings.into_iter().partition(Marking::is_published);
    let client = checkout.client();
    let failed = |error| checkout.failed(error);
    // Pipelined in polling order: one round trip.
    let marked =
        try_join(client.batch_execute(MARK_LOCK_WAIT), mark_published(&batch, client, &published))
            .await;
    let ((), wrong) = marked.map_err(failed)?;
    if let Some(wrong) = wrong {
        roll_back(checkout).await?;
        return Err(wrong.subject(engine.address.as_str()));
    }
    // Try all together, then one by one, so that a rejected mark does not undo the others.
    let are_marked = others.len() > 1 && mark_in_savepoint(&checkout, &others).await?.is_none();
    if !are_marked {
        for one in &others {
            if let Some(error) = mark_in_savepoint(&checkout, std::slice::from_ref(one)).await? {
                Refused::add(&mut refused, one.seq, || error);
            }
        }
    }
    client.batch_execute(COMMIT).await.map_err(failed)?;
    checkout.keep();
    let published = u64::try_from(published.len()).unwrap_or(0);
    Ok(Marked { published, fenced: Vec::new(), refused })
}

/// Uses one statement for a layout's batch. Returns the error if the row count differs.
async fn mark_published(
    batch: &Batch,
    client: &Client,
    markings: &[Marking<'_>],
) -> Result<Option<Error>, tokio_postgres::Error> {
    let (Some(statement), wanted @ 2..) = (&batch.statements.published_many, markings.len()) else {
        return run(client, markings).await;
    };
    let params = vec![("seq", array(markings.iter().map(|one| one.row)))];
    let changed = execute(client, statement, &params).await?;
    Ok((changed != wanted as u64).then(|| {
        Error::new(ErrorKind::Unexpected, MARKING)
            .detail(format!("marking {wanted} rows published changed {}", counted(changed, "row")))
            .advice("check that the id column is unique, and the table's triggers and policies")
    }))
}

/// Writes marks inside a savepoint. Returns the cause if they were rolled back.
async fn mark_in_savepoint(
    checkout: &Checkout<'_>,
    markings: &[Marking<'_>],
) -> Result<Option<Error>> {
    let client = checkout.client();
    let written = try_join(client.batch_execute("SAVEPOINT apart"), run(client, markings)).await;
    let cause = match written {
        Ok(((), None)) => return Ok(None),
        Ok(((), Some(wrong))) => wrong.subject(checkout.address()),
        Err(error) if error.as_db_error().is_some() => unmarkable(checkout.failed(error)),
        Err(error) => return Err(checkout.failed(error)),
    };
    let undone = client.batch_execute("ROLLBACK TO SAVEPOINT apart").await;
    undone.map_err(|error| checkout.failed(error))?;
    Ok(Some(cause))
}

/// Pipelines the marks. Returns the error if one changed no row or several.
async fn run(
    client: &Client,
    markings: &[Marking<'_>],
) -> Result<Option<Error>, tokio_postgres::Error> {
    let sent = markings.iter().map(|one| execute(client, one.statement, &one.params));
    let changed = try_join_all(sent).await?;
    let wrong = markings.iter().zip(changed).find(|(_, changed)| *changed != 1);
    Ok(wrong.map(|(one, changed)| one.miscounted(changed)))
}
