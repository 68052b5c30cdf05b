//! Claims rows of an external table. Each claim is one transaction.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::store::{
    Cell, ClaimRequest, ClaimStore, Claimed, ClaimedRow, Excluded, Mark, Marked, ProgressCheck,
    Refused, Stats,
};
use sendoff_core::{Error, ErrorKind, Result};

use super::values::{inline, query};
use super::{MySqlEngine, is_rejection, sql};
use crate::external::claim::{
    Batch, CLAIMING, Marking, missing_columns, unmarkable, wrong_columns,
};
use crate::external::count::count;
use crate::external::engine::Statements;
use crate::external::guard;
use crate::external::layout::Sharing;
use crate::external::named_sql::{NamedSql, Params};
use crate::external::stall::check_progress;
use crate::external::table::Locked;
use crate::mysql::connection::Connection;

/// The pauses before a locked row is tried again. A commit releases its locks just after its rows
/// become visible, so the first ones are short.
const LOCKED_PAUSES_MS: [u64; 4] = [2, 20, 200, 800];

/// Statements per round trip, which stays far below any `max_allowed_packet`.
const MARKS_PER_BATCH: usize = 200;

/// Dropping it closes the connection, which rolls back.
struct EngineClaim<'a> {
    engine: &'a MySqlEngine,
    connection: Connection,
    batch: Batch,
}

#[async_trait]
impl ClaimStore for MySqlEngine {
    fn address(&self) -> &str {
        self.claims.address.as_str()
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
        check_progress(self).await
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
    engine: &'a MySqlEngine,
    request: &ClaimRequest,
    statements: Arc<Statements>,
    sql: (NamedSql, Params),
) -> Result<Option<Locked<'a>>> {
    let mut connection = engine.claims.get(CLAIMING).await?;
    match engine.lock_rows(&mut connection, request, statements, sql).await {
        Ok(Some(batch)) => Ok(Some(Locked {
            keys: Arc::clone(&batch.keys),
            claimed: Box::new(EngineClaim { engine, connection, batch }),
        })),
        Ok(None) => connection.end(sql::ROLLBACK).await.map(|_| None),
        // Closing the connection would release the table too late for the next claim.
        Err(error) if is_rejection(&error) => {
            let _ = connection.end(sql::ROLLBACK).await;
            Err(error)
        }
        Err(error) => Err(error),
    }
}

impl MySqlEngine {
    async fn lock_rows(
        &self,
        connection: &mut Connection,
        request: &ClaimRequest,
        statements: Arc<Statements>,
        (statement, params): (NamedSql, Params),
    ) -> Result<Option<Batch>> {
        let layout = self.table.layout.as_ref();
        let mut setup = self.session.clone();
        if let Some(layout) = layout.filter(|layout| layout.sharing == Sharing::Alone) {
            setup = format!("{setup}; {}", sql::try_lock(layout.table()));
        }
        let results = connection.begin_with(request.lasts, None, &setup).await?;
        if results.iter().flat_map(|result| &result.rows).any(|has_lock| !has_lock.bool(0)) {
            return Ok(None);
        }
        let mut pauses = LOCKED_PAUSES_MS.into_iter().map(Duration::from_millis);
        loop {
            let (columns, rows) = query(connection, inline(&statement, &params)).await?;
            let Some(first) = rows.first() else { return Ok(None) };
            if let Some(why) = missing_columns(&columns, &*self.table.reader) {
                return Err(wrong_columns(self.address(), why));
            }
            if layout.is_none() || first.get("seq") != Some(&Cell::Null) {
                let reader = &*self.table.reader;
                return Batch::read(self.address(), rows, reader, request, statements).map(Some);
            }
            let Some(pause) = pauses.next() else {
                return Err(connection
                    .error(ErrorKind::Locked)
                    .detail("the next row is locked by another session, or its id is NULL")
                    .advice(
                        "end that transaction (see information_schema.innodb_trx); with `relays = \
                         \"many\"` locked rows are skipped, but order is not kept",
                    ));
            };
            tokio::time::sleep(pause).await;
        }
    }
}

#[async_trait]
impl Claimed for EngineClaim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        &self.batch.rows
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { engine, mut connection, batch } = *self;
        let address = engine.address();
        let (markings, mut refused) = batch.markings(address, marks);
        let (published, failed): (Vec<_>, Vec<_>) =
            markings.into_iter().partition(Marking::is_published);
        for markings in published.chunks(MARKS_PER_BATCH) {
            if let Some(wrong) = run(&mut connection, markings).await? {
                return Err(wrong.subject(address));
            }
        }
        // A failure that the table rejects must not undo the other marks.
        for marking in &failed {
            let error = match run(&mut connection, std::slice::from_ref(marking)).await {
                Ok(None) => continue,
                Ok(Some(wrong)) => wrong.subject(address),
                Err(error) if is_rejection(&error) => unmarkable(error),
                Err(error) => return Err(error),
            };
            connection.batch(sql::UNDO.to_owned()).await?;
            Refused::add(&mut refused, marking.seq, || error);
        }
        connection.end(sql::COMMIT).await?;
        Ok(Marked { published: published.len() as u64, fenced: Vec::new(), refused })
    }

    async fn give_back(mut self: Box<Self>) -> Result<()> {
        self.connection.end(sql::ROLLBACK).await.map(drop)
    }
}

/// Runs marks after a savepoint. Returns the error for one that did not change exactly one row.
async fn run(connection: &mut Connection, markings: &[Marking<'_>]) -> Result<Option<Error>> {
    let statements = markings.iter().map(|one| inline(one.statement, &one.params));
    let sql = statements.fold(sql::SAVEPOINT.to_owned(), |sql, next| sql + ";" + &next);
    let results = connection.batch(sql).await?;
    let wrong = markings.iter().zip(results.iter().skip(1)).find(|(_, one)| one.affected != 1);
    Ok(wrong.map(|(marking, result)| marking.miscounted(result.affected)))
}
